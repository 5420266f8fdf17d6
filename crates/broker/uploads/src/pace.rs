//! Limits the rate of the uploads or downloads of tiered topics on a node.

use std::time::Duration;

use dlog_broker_node::NodeState;
use dlog_broker_node::throttle::Throttle;
use parking_lot::Mutex;

/// Time between two looks at the limit during a wait.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// The transfers that share a limit.
#[derive(Default)]
pub(super) struct Pace(Mutex<Throttle>);

impl Pace {
    /// Waits until the limit has let the earlier transfers pass, and counts this one. A changed limit applies at once.
    pub(super) async fn wait(&self, node: &NodeState, bytes: u64, limit: fn(&NodeState) -> i64) {
        let spend = |throttle: &mut Throttle, bytes, rate: i64| {
            let now_ns = node.monotonic_ms() as u64 * 1_000_000;
            Duration::from_nanos(throttle.spent(now_ns, bytes, rate as f64))
        };
        let mut rate = limit(node);
        let mut rest = {
            let mut throttle = self.0.lock();
            let earlier = spend(&mut throttle, 0, rate);
            spend(&mut throttle, bytes, rate);
            earlier
        };
        while !rest.is_zero() {
            tokio::time::sleep(rest.min(LOOK_INTERVAL)).await;
            rest = rest.saturating_sub(LOOK_INTERVAL);
            if rate != limit(node) {
                rate = limit(node);
                rest = spend(&mut self.0.lock(), 0, rate);
            }
        }
    }
}
