//! Ends the wait for another node before the time limit of the request, so that a sick node stalls no healthy one.
//!
//! *The request is always sent, and the node has a short time to answer. As after any timeout, it may have been carried out.*

use std::io;
use std::pin::Pin;
use std::time::Duration;

use dlog_client::ClientError;
use dlog_coordination::partition_for_name;
use dlog_metadata::MetadataImage;
use dlog_metadata::verdicts::{Sign, degraded_for};
use tokio::time::timeout;

use super::Cluster;

/// Interval of the checks whether a wait still makes sense. A distant node answers from memory within this time.
const CHECK_INTERVAL: Duration = Duration::from_millis(125);

impl Cluster {
    /// Waits for the answer of `node` while `is_leader` holds. A verdict alone does not end the wait, because a degraded node
    /// still leads the partitions that have no other candidate.
    pub async fn while_leader<T>(
        &self,
        node: i32,
        is_leader: impl Fn(&MetadataImage) -> bool,
        answer: Pin<&mut impl Future<Output = Result<T, ClientError>>>,
    ) -> Result<T, ClientError> {
        let answer = wait_while(move || is_leader(&self.image()), answer).await;
        answer.unwrap_or_else(|| {
            Err(ClientError::Disconnected {
                address: format!("node {node}"),
                reason: "it is no longer the leader, or cannot be reached".to_owned(),
            })
        })
    }

    /// As [`Self::while_leader`], for a request that may be repeated. The wait also ends when the link to `node` is cut: this node
    /// may be the degraded end, and its client must go to the new leader.
    pub async fn while_linked_leader<T>(
        &self,
        node: i32,
        is_leader: impl Fn(&MetadataImage) -> bool,
        answer: Pin<&mut impl Future<Output = Result<T, ClientError>>>,
    ) -> Result<T, ClientError> {
        let is_expected =
            move |image: &MetadataImage| is_leader(image) && !self.is_link_cut(image, node);
        self.while_leader(node, is_expected, answer).await
    }

    /// Whether a verdict names the link to a node, and that node is still silent.
    fn is_link_cut(&self, image: &MetadataImage, node: i32) -> bool {
        let own = self.identity.node_id;
        names_link(own, node, |of| degraded_for(image, of)) && self.watchdog.is_silent(node)
    }

    /// Waits for the answer of `node`, unless that node is stuck.
    pub(super) async fn unless_stuck<T>(
        &self,
        node: i32,
        answer: Pin<&mut impl Future<Output = io::Result<T>>>,
    ) -> io::Result<T> {
        let answer = wait_while(|| !self.is_stuck(node), answer).await;
        answer.unwrap_or_else(|| {
            let text = format!("node {node} does not respond: it or the link to it is degraded");
            Err(io::Error::new(io::ErrorKind::TimedOut, text))
        })
    }

    /// Whether a node is degraded for a fault that prevents answers, and still has it. A verdict can outlast its fault by minutes.
    fn is_stuck(&self, node: i32) -> bool {
        let (image, own) = (self.image(), self.identity.node_id);
        if !prevents_answers(own, node, |of| degraded_for(&image, of)) {
            return false;
        }
        let findings = self.watchdog.findings();
        // The ends of a cut link lack each other's reports, so they have no finding.
        self.watchdog.is_silent(node)
            || prevents_answers(own, node, |of| findings.get(&of).copied())
    }
}

/// Whether `node` leads a partition.
pub fn leads(image: &MetadataImage, node: i32, topic: &str, index: i32) -> bool {
    let partition = image.topic(topic).and_then(|topic| topic.partition(index));
    partition.is_some_and(|partition| partition.leader == Some(node))
}

/// Whether `node` leads the partition of a coordinator's topic that has the state of `name`.
pub fn coordinates(image: &MetadataImage, node: i32, topic: &str, name: &str) -> bool {
    image.topic(topic).is_some_and(|found| {
        let count = u32::try_from(found.partitions.len()).unwrap_or(u32::MAX);
        let index = i32::try_from(partition_for_name(name, count));
        index.is_ok_and(|index| leads(image, node, topic, index))
    })
}

/// Whether the signs of two nodes keep `asked` from answering `asking`.
fn prevents_answers(asking: i32, asked: i32, sign_of: impl Fn(i32) -> Option<Sign>) -> bool {
    match sign_of(asked) {
        Some(Sign::Stall { .. } | Sign::Blocked { .. } | Sign::Unreachable) => true,
        _ => names_link(asking, asked, sign_of),
    }
}

/// Whether the sign of either node names the link between them.
fn names_link(one: i32, other: i32, sign_of: impl Fn(i32) -> Option<Sign>) -> bool {
    let names = |of, peer| sign_of(of) == Some(Sign::Link { peer });
    names(one, other) || names(other, one)
}

async fn wait_while<F: Future>(
    is_expected: impl Fn() -> bool,
    mut answer: Pin<&mut F>,
) -> Option<F::Output> {
    loop {
        if let Ok(answer) = timeout(CHECK_INTERVAL, answer.as_mut()).await {
            return Some(answer);
        }
        if !is_expected() {
            return None;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use tokio::time::{Instant, sleep};

    use super::*;

    #[test]
    fn only_some_signs_prevent_answers() {
        for (sick, sign, expected) in [
            (2, Sign::Stall { for_ms: 1_000 }, true),
            (2, Sign::Unreachable, true),
            (2, Sign::Link { peer: 1 }, true),
            (1, Sign::Link { peer: 2 }, true),
            (2, Sign::Link { peer: 3 }, false),
            (2, Sign::Full { free_bytes: 0 }, false),
            (1, Sign::Unreachable, false),
        ] {
            let found = prevents_answers(1, 2, |node| (node == sick).then_some(sign));
            assert_eq!(found, expected, "node {sick}: {sign:?}");
            let is_named = names_link(1, 2, |node| (node == sick).then_some(sign));
            assert_eq!(is_named, expected && matches!(sign, Sign::Link { .. }));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_ends_with_its_condition_but_takes_a_quick_answer() {
        let quick = pin!(sleep(CHECK_INTERVAL / 2));
        assert_eq!(wait_while(|| false, quick).await, Some(()));
        let change = Instant::now() + CHECK_INTERVAL * 3;
        let late = pin!(sleep(CHECK_INTERVAL * 5));
        assert_eq!(wait_while(|| Instant::now() < change, late).await, None);
        assert!(Instant::now() >= change);
    }
}
