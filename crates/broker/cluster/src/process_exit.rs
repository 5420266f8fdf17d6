//! Detects at once that the process of another node has exited, because a connection to it breaks. The controller then elects other
//! leaders, and meanwhile the other nodes omit that broker from their responses.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;

use super::{Cluster, address_in};

/// Pause between the end of a connection and the check whether the port is closed.
const PORT_CLOSE_DELAY: Duration = Duration::from_millis(5);

/// Watches the processes of other nodes.
#[derive(Default)]
pub(crate) struct ProcessWatcher<'a> {
    watched: BTreeSet<String>,
    next: FuturesUnordered<BoxFuture<'a, String>>,
}

impl<'a> ProcessWatcher<'a> {
    /// Also watches brokers that are new, or are back.
    pub(crate) fn watch(&mut self, cluster: &'a Cluster) {
        let image = cluster.image();
        let others = image
            .brokers()
            .map(|broker| broker.node_id)
            .filter(|node| *node != cluster.identity.node_id && image.is_active(*node));
        for address in others.filter_map(|node| address_in(&image, node)) {
            if self.watched.insert(address.clone()) {
                self.next.push(Box::pin(async move {
                    // The next connection shows why this one ended.
                    let _ = cluster.links.until_gone(&address).await;
                    address
                }));
            }
        }
    }

    /// Waits for `tick`, or until a process ends.
    pub(crate) async fn pause(&mut self, tick: Duration) {
        tokio::select! {
            biased;
            Some(ended) = self.next.next() => {
                self.watched.remove(&ended);
                // A process that ends closes its connections before its port.
                tokio::time::sleep(PORT_CLOSE_DELAY).await;
            }
            () = tokio::time::sleep(tick) => {}
        }
    }
}
