//! Checks the deliveries of a queue against its topics. Workers and nodes have the same clock.
//!
//! A worker notes a delivery after it has happened, and an acknowledgement before. So a slow worker can hide a fault.

use std::collections::{BTreeMap, BTreeSet};

use super::history::{Action, Content, Delivery, Letter, Topics};

/// The server's clock and the timestamps of letters have whole milliseconds.
const MICROS_PER_MS: u64 = 1000;

/// The settings of the group.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rules {
    pub lock_ms: u64,
    pub delivery_limit: u32,
    pub backoff_ms: u64,
    pub backoff_max_ms: u64,
}

/// A broken promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    /// A delivery or a letter differs from the record, or has no record.
    WrongContent,
    /// A first delivery came before the end of the previous record of its key.
    OutOfOrder,
    BeforeDelay,
    BeforeBackoff,
    /// A record was not accepted, and has no letter.
    Lost,
    /// The server confirmed two ends of a record, or wrote a letter for an accepted one.
    FinishedTwice,
    /// A record has a letter without a rejection, and below the delivery limit.
    LetterWithoutCause,
}

/// The offsets of the records with each fault.
pub(super) type Findings = BTreeMap<Fault, Vec<u64>>;

/// The events of one offset.
#[derive(Default)]
struct Life<'a> {
    deliveries: Vec<&'a Delivery>,
    letters: Vec<&'a Letter>,
}

pub(super) fn judge(deliveries: &[Delivery], topics: &Topics, rules: Rules) -> Findings {
    let offsets = topics.records.keys();
    let mut lives: BTreeMap<_, _> = offsets.map(|offset| (*offset, Life::default())).collect();
    for delivery in deliveries {
        let life = lives.entry(delivery.offset).or_default();
        life.deliveries.push(delivery);
    }
    for letter in &topics.letters {
        lives.entry(letter.offset).or_default().letters.push(letter);
    }
    let mut findings = Findings::new();
    let mut key_ends_us = BTreeMap::<&str, u64>::new();
    for (offset, life) in &lives {
        let mut report = |fault| findings.entry(fault).or_default().push(*offset);
        let Some(record) = topics.records.get(offset) else {
            report(Fault::WrongContent);
            continue;
        };
        let key_end_us = key_ends_us.entry(&record.key).or_default();
        life.faults(record, *key_end_us, rules).for_each(report);
        *key_end_us = life.end_us(rules).unwrap_or(0).max(*key_end_us);
    }
    findings
}

impl Life<'_> {
    /// `key_end_us` is the end of all earlier records of the key.
    fn faults(
        &self,
        record: &Content,
        key_end_us: u64,
        rules: Rules,
    ) -> impl Iterator<Item = Fault> {
        let is_before = |time_us| {
            self.deliveries
                .iter()
                .any(|each| each.received_us < time_us)
        };
        let delivered = self.deliveries.iter().map(|delivery| &delivery.content);
        let mut contents = delivered.chain(self.letters.iter().map(|letter| &letter.content));
        let due_us = record.due_ms.unwrap_or(0) * MICROS_PER_MS;
        let checks = [
            (Fault::WrongContent, contents.any(|each| each != record)),
            (Fault::OutOfOrder, is_before(key_end_us)),
            (Fault::BeforeDelay, is_before(due_us)),
            (Fault::BeforeBackoff, self.is_retried_early(rules)),
            (Fault::Lost, self.end_us(rules).is_none()),
            (Fault::FinishedTwice, self.is_finished_twice(rules)),
            (Fault::LetterWithoutCause, self.has_needless_letter(rules)),
        ];
        let found = checks.into_iter().filter(|(_, is_found)| *is_found);
        found.map(|(fault, _)| fault)
    }

    fn acknowledged(&self, action: Action) -> impl Iterator<Item = &Delivery> {
        let deliveries = self.deliveries.iter().copied();
        deliveries.filter(move |each| each.action == action && each.acknowledged_us.is_some())
    }

    /// The acknowledgements that certainly had their effect.
    ///
    /// As in Kafka, an acknowledgement below the start offset succeeds without an effect. So a confirmation proves nothing after
    /// a later delivery, or after a letter at the delivery limit. A new leader repeats a delivery with the same count. That is
    /// assumed only if the lock can have expired, so that two simultaneous locks of a record remain a fault.
    fn effective(&self, action: Action, rules: Rules) -> impl Iterator<Item = &Delivery> {
        self.acknowledged(action).filter(move |delivery| {
            let time_us = delivery.acknowledged_us.unwrap_or(0);
            let is_stale = time_us > delivery.prefetch_us + rules.lock_ms * MICROS_PER_MS;
            let mut later = self.deliveries.iter().filter(|each| {
                let is_repeated = each.count == delivery.count && each.worker != delivery.worker;
                each.count > delivery.count || (is_stale && is_repeated)
            });
            let mut letters = self
                .letters
                .iter()
                .filter(|each| each.count >= rules.delivery_limit);
            delivery.is_confirmed
                && !later.any(|each| each.received_us < time_us)
                && !letters.any(|each| each.timestamp_ms * MICROS_PER_MS < time_us)
        })
    }

    /// The earliest time at which the record can have finished.
    fn end_us(&self, rules: Rules) -> Option<u64> {
        let time_us = |delivery: &Delivery| delivery.acknowledged_us;
        let letter_ms = self.letters.iter().map(|letter| letter.timestamp_ms).min();
        let accepted_us = self
            .effective(Action::Accept, rules)
            .filter_map(time_us)
            .min();
        accepted_us
            .or(letter_ms.map(|ms| ms * MICROS_PER_MS))
            .or_else(|| self.acknowledged(Action::Accept).filter_map(time_us).min())
    }

    /// The deliveries with a higher count to other workers. The same worker can have fetched its next delivery ahead, after the
    /// lock had expired.
    fn retries(&self, earlier: &Delivery) -> impl Iterator<Item = &Delivery> {
        let deliveries = self.deliveries.iter().copied();
        deliveries.filter(|each| each.count > earlier.count && each.worker != earlier.worker)
    }

    fn is_retried_early(&self, rules: Rules) -> bool {
        self.effective(Action::Release, rules).any(|release| {
            let doubled_ms = rules.backoff_ms << release.count.saturating_sub(1);
            let backoff_us = doubled_ms.min(rules.backoff_max_ms) * MICROS_PER_MS;
            let due_us = release.acknowledged_us.unwrap_or(0) + backoff_us;
            self.retries(release)
                .any(|retry| retry.received_us + MICROS_PER_MS < due_us)
        })
    }

    fn is_finished_twice(&self, rules: Rules) -> bool {
        let accepted = || self.effective(Action::Accept, rules);
        let ends = accepted().chain(self.effective(Action::Reject, rules));
        let workers: BTreeSet<_> = ends.map(|delivery| delivery.worker).collect();
        workers.len() > 1 || (accepted().next().is_some() && !self.letters.is_empty())
    }

    fn has_needless_letter(&self, rules: Rules) -> bool {
        let is_rejected = self.acknowledged(Action::Reject).next().is_some();
        let is_early = |letter: &&Letter| letter.count < rules.delivery_limit;
        !is_rejected && self.letters.iter().any(is_early)
    }
}

#[cfg(test)]
mod tests {
    use super::super::history;
    use super::*;

    const RULES: Rules = Rules {
        lock_ms: 25,
        delivery_limit: 3,
        backoff_ms: 10,
        backoff_max_ms: 15,
    };

    /// Offset 0 is released and then accepted. Offset 1 has the same key and a delay, and is rejected.
    const HISTORY: &str = "\
got 0 1000 0 1 R k RA:0 -\nsays 0 2000\nstored 0
got 1 12000 0 2 A k RA:0 -\nsays 1 13000\nstored 1
got 0 20000 1 1 J k J:1 18\nsays 0 21000\nstored 0
got 1 cut by a ki";
    const REPORT: &str = "record 0 k RA:0 -\nrecord 1 k J:1 18\nletter 1 22 1 k J:1 18";

    /// The faults after `old` was replaced with `new`.
    fn faults(old: &str, new: &str) -> Vec<Fault> {
        let deliveries = history::deliveries(0, &HISTORY.replace(old, new)).unwrap();
        let topics = history::topics(&REPORT.replace(old, new)).unwrap();
        judge(&deliveries, &topics, RULES).into_keys().collect()
    }

    #[test]
    fn each_broken_promise_is_found() {
        let cases = [
            ("A k RA:0", "A k RA:9", Fault::WrongContent),
            ("says 1 13000", "says 1 20001", Fault::OutOfOrder),
            ("got 0 20000", "got 0 17999", Fault::BeforeDelay),
            ("got 1 12000", "got 1 10999", Fault::BeforeBackoff),
            ("\nletter 1 22 1 k J:1 18", "", Fault::Lost),
            ("says 1 13000\nstored 1\n", "", Fault::Lost),
            ("0 1 R k", "0 1 A k", Fault::FinishedTwice),
            ("1 1 J k", "1 1 R k", Fault::LetterWithoutCause),
        ];
        for (old, new, fault) in cases {
            assert_eq!(faults(old, new), [fault], "{old:?} to {new:?}");
        }
    }

    #[test]
    fn lost_answers_late_answers_and_repeated_letters_are_no_faults() {
        let late = "got 2 900 0 1 A k RA:0 -\nsays 2 30000\nstored 2\ngot 0 1000";
        assert_eq!(faults("got 0 1000", late), []);
        assert_eq!(faults("stored 1", "failed 1 disconnected"), []);
        assert_eq!(faults("letter 1", "letter 1 23 1 k J:1 18\nletter 1"), []);
    }

    #[test]
    fn an_equal_count_is_a_later_delivery_only_for_a_lock_that_can_have_expired() {
        let after_poll_at = |poll_us: u64| {
            let history = format!(
                "got 2 {poll_us} 0 1 R k RA:0 -\nsays 2 29000\nfailed 2 expired\n\
                 got 2 29500 0 2 A k RA:0 -\nsays 2 30000\nstored 2\ngot 0 1000"
            );
            faults("got 0 1000", &history)
        };
        assert_eq!(after_poll_at(4000), []);
        assert_eq!(after_poll_at(6000), [Fault::FinishedTwice]);
    }
}
