//! The entries of the history topic, and the state that results from them. Pure.
//!
//! Every run applies the same entries in the same order, so all runs agree on which of two competing claims is valid.
//! Invariant: a dead letter is either sent, in exactly one open claim, or neither.

use std::collections::{HashMap, HashSet};

use crc32c::{crc32c, crc32c_append};
use dlog_storage::record::Record;
use serde::{Deserialize, Serialize};

/// The identity of a dead letter, stored as `[partition, offset, checksum]`. The checksum distinguishes dead letters at the same
/// offset of a topic that was recreated or restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct LetterId(pub(crate) i32, pub(crate) i64, pub(crate) u32);

impl LetterId {
    pub(crate) fn of(partition: i32, record: &Record) -> Self {
        let headers = record.headers.iter();
        let headers = headers.flat_map(|it| [Some(&it.key), it.value.as_ref()]);
        let parts = [record.key.as_ref(), record.value.as_ref()];
        let start = crc32c(&record.timestamp_ms.to_be_bytes());
        let checksum = (parts.into_iter().chain(headers).flatten())
            .fold(start, |checksum, bytes| crc32c_append(checksum, bytes));
        Self(partition, record.offset, checksum)
    }
}

/// A batch that a run is about to send.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub(crate) topic: String,
    /// The producer id means nothing in a recreated topic, or in another cluster.
    pub(crate) topic_id: String,
    /// The idempotent producer that sends the batch. Its id also identifies the claim.
    pub(crate) producer_id: i64,
    pub(crate) producer_epoch: i16,
    /// The dead letters in the order of sending, each with its partition in `topic`.
    pub(crate) dead_letters: Vec<(LetterId, i32)>,
}

/// The value of a record in the history topic, as JSON.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Entry {
    Claim(Claim),
    /// Closes a claim. All its dead letters were sent, except those in `unsent`.
    Result {
        producer_id: i64,
        unsent: HashSet<LetterId>,
    },
}

#[derive(Debug, Default)]
pub(crate) struct Claims {
    sent: HashSet<LetterId>,
    /// The open claims, by producer id.
    open: HashMap<i64, Claim>,
    /// The producer id for each dead letter of an open claim.
    claimed: HashMap<LetterId, i64>,
}

impl Claims {
    /// Ignores a claim for any dead letter that is already sent or claimed, and a result for a claim that is not open.
    pub(crate) fn apply(&mut self, entry: Entry) {
        match entry {
            Entry::Claim(claim) => {
                let ids = || claim.dead_letters.iter().map(|(id, _)| *id);
                let is_taken = |id| self.is_sent(id) || self.claimed.contains_key(&id);
                if !ids().any(is_taken) && !self.open.contains_key(&claim.producer_id) {
                    self.claimed.extend(ids().map(|id| (id, claim.producer_id)));
                    self.open.insert(claim.producer_id, claim);
                }
            }
            Entry::Result {
                producer_id,
                unsent,
            } => {
                let claim = self.open.remove(&producer_id);
                for (id, _) in claim.into_iter().flat_map(|it| it.dead_letters) {
                    self.claimed.remove(&id);
                    if !unsent.contains(&id) {
                        self.sent.insert(id);
                    }
                }
            }
        }
    }

    pub(crate) fn is_sent(&self, id: LetterId) -> bool {
        self.sent.contains(&id)
    }

    /// The open claim that contains a dead letter.
    pub(crate) fn claim_of(&self, id: LetterId) -> Option<&Claim> {
        self.open.get(self.claimed.get(&id)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Also fixes the stored format.
    fn after(entries: &[&str]) -> Claims {
        let mut claims = Claims::default();
        for entry in entries {
            claims.apply(serde_json::from_str(entry).unwrap());
        }
        claims
    }

    const FIRST: &str = r#"{"claim":{"topic":"t","topic_id":"i","producer_id":1,"producer_epoch":0,"dead_letters":[[[0,0,9],3],[[0,1,9],3]]}}"#;
    const SECOND: &str = r#"{"claim":{"topic":"t","topic_id":"i","producer_id":2,"producer_epoch":0,"dead_letters":[[[0,1,9],3],[[0,2,9],3]]}}"#;

    fn owners(claims: &Claims) -> [Option<i64>; 3] {
        [0, 1, 2].map(|offset| Some(claims.claim_of(LetterId(0, offset, 9))?.producer_id))
    }

    #[test]
    fn the_identity_depends_on_the_content() {
        let id = |value: &'static str| {
            let record = Record {
                offset: 7,
                timestamp_ms: 0,
                key: None,
                value: Some(value.into()),
                headers: Vec::new(),
            };
            LetterId::of(1, &record)
        };
        assert_eq!(id("a"), LetterId(1, 7, crc32c(b"\0\0\0\0\0\0\0\0a")));
        assert_ne!(id("a"), id("b"));
    }

    #[test]
    fn the_first_of_two_overlapping_claims_wins() {
        let claims = after(&[FIRST, SECOND, r#"{"result":{"producer_id":2,"unsent":[]}}"#]);
        assert_eq!(owners(&claims), [Some(1), Some(1), None]);
        assert!(!claims.is_sent(LetterId(0, 2, 9)));
    }

    #[test]
    fn only_unsent_dead_letters_can_be_claimed_again() {
        let complete = r#"{"result":{"producer_id":1,"unsent":[]}}"#;
        assert_eq!(owners(&after(&[FIRST, complete, SECOND])), [None; 3]);
        let partial = r#"{"result":{"producer_id":1,"unsent":[[0,1,9]]}}"#;
        let claims = after(&[FIRST, partial, SECOND]);
        assert_eq!(owners(&claims), [None, Some(2), Some(2)]);
        assert!(claims.is_sent(LetterId(0, 0, 9)) && !claims.is_sent(LetterId(0, 0, 10)));
    }
}
