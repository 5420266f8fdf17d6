//! The profiles of sessions that have too many groups for a cookie. The cookie has their digest.
//!
//! They are only in memory. A node that lacks one asks the others. *If no node has it, the session has ended.*

use std::collections::VecDeque;
use std::time::Duration;

use dlog_broker_cluster::{Cluster, PeerAnswer, PeerRequest, Purpose};
use dlog_security::Profile;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;

/// Most memory of all profiles. It suffices for over 1,000 people with 200 groups each.
const MAX_BYTES: usize = 16 << 20;

/// The memory of a group besides its name.
const GROUP_BYTES: usize = 40;

const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// The profiles of this node. The one with the oldest use is first, and makes room.
#[derive(Default)]
pub struct Profiles(Mutex<VecDeque<Kept>>);

struct Kept {
    digest: String,
    profile: Profile,
    size_bytes: usize,
}

impl Profiles {
    pub(super) fn keep(&self, profile: Profile) {
        let sizes = profile
            .groups()
            .iter()
            .map(|it| it.as_str().len() + GROUP_BYTES);
        let (digest, size_bytes) = (profile.digest(), sizes.sum());
        let mut all = self.0.lock();
        all.retain(|kept| kept.digest != digest);
        all.push_back(Kept {
            digest,
            profile,
            size_bytes,
        });
        let mut total_bytes: usize = all.iter().map(|kept| kept.size_bytes).sum();
        while total_bytes > MAX_BYTES
            && let Some(oldest) = all.pop_front()
        {
            total_bytes -= oldest.size_bytes;
        }
    }

    pub fn get(&self, digest: &str) -> Option<Profile> {
        let mut all = self.0.lock();
        let at = all.iter().rposition(|kept| kept.digest == digest)?;
        let kept = all.remove(at)?;
        let profile = kept.profile.clone();
        all.push_back(kept);
        Some(profile)
    }

    /// As [`Self::get`], or else the first right answer of another node.
    pub(super) async fn find(&self, cluster: &Cluster, digest: &str) -> Option<Profile> {
        if let Some(profile) = self.get(digest) {
            return Some(profile);
        }
        let (image, request) = (cluster.image(), PeerRequest::Profile(digest.to_owned()));
        let mut answers = FuturesUnordered::new();
        for broker in image
            .brokers()
            .filter(|it| it.node_id != cluster.identity.node_id)
        {
            answers.push(cluster.ask_node(
                broker.node_id,
                Purpose::Figures,
                &request,
                PEER_TIMEOUT,
            ));
        }
        while let Some(answer) = answers.next().await {
            if let Ok(PeerAnswer::Profile(Some(profile))) = answer
                && profile.digest() == digest
            {
                self.keep(profile.clone());
                return Some(profile);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use dlog_security::GroupName;

    use super::*;

    #[test]
    fn the_profile_with_the_oldest_use_makes_room() {
        let large = |person: usize| {
            Profile::of_groups(
                (0..1000).map(|n| GroupName::new(&format!("{person} {n:500}")).unwrap()),
            )
        };
        let (profiles, [used, unused]) = (Profiles::default(), [0, 1].map(|it| large(it).digest()));
        for person in 0..40 {
            profiles.keep(large(person));
            assert!(profiles.get(&used).is_some());
        }
        assert_eq!(profiles.get(&unused), None);
    }
}
