//! The partitions of one sender, grouped by leader.
//!
//! A sender keeps its partitions for the whole run. They begin with one leader, and may have several after a failure.

use std::sync::Arc;

use dlog_client::{Client, ClientError, Connection};

use crate::bench::load::{self, Lane};

/// A connection to a leader, and the sender's partitions there.
pub(super) struct Route {
    pub connection: Arc<Connection>,
    /// Sorted, and never empty.
    partitions: Vec<i32>,
    /// Index of the partition that gets the next batch.
    next: usize,
}

impl Route {
    pub(super) fn leads(&self, partition: i32) -> bool {
        self.partitions.binary_search(&partition).is_ok()
    }
}

/// Chooses the connection and the partitions of each request.
pub(super) struct Routes {
    partitions: Arc<Vec<i32>>,
    /// Never empty. Each of `partitions` is in exactly one route.
    routes: Vec<Route>,
    /// Index of the route of the last request.
    turn: usize,
    /// Most partitions in a request.
    width: usize,
}

impl Routes {
    /// One route, which begins with the partition at index `first`.
    pub(super) fn new(lane: &Lane, first: usize, width: usize) -> Self {
        let route = Route {
            connection: lane.connection.clone(),
            partitions: lane.partitions.to_vec(),
            next: first,
        };
        Self {
            partitions: lane.partitions.clone(),
            routes: vec![route],
            turn: 0,
            width,
        }
    }

    pub(super) fn all(&self) -> &[Route] {
        &self.routes
    }

    pub(super) fn partition_count(&self) -> usize {
        self.partitions.len()
    }

    pub(super) fn width(&self) -> usize {
        self.width
    }

    /// The connection and the partitions of the next request.
    pub(super) fn next(&mut self) -> (Arc<Connection>, Vec<i32>) {
        self.turn = (self.turn + 1) % self.routes.len();
        let route = &mut self.routes[self.turn];
        let chosen = take_turns(&route.partitions, &mut route.next, self.width);
        (route.connection.clone(), chosen)
    }

    /// Asks for the current leaders and connects to them. An error leaves the routes as they were.
    pub(super) async fn refresh(
        &mut self,
        client: &Client,
        topic: &str,
    ) -> Result<(), ClientError> {
        client.refresh(topic, false).await?;
        let mut routes = Vec::new();
        for (address, partitions) in load::by_leader(client, topic, &self.partitions).await? {
            let mut known = self.routes.iter().map(|route| &route.connection);
            let open = known.find(|open| open.address() == address && !open.is_closed());
            let connection = match open {
                Some(open) => open.clone(),
                None => Arc::new(client.connect_to(&address).await?),
            };
            routes.push(Route {
                connection,
                partitions,
                next: 0,
            });
        }
        self.routes = routes;
        Ok(())
    }
}

/// Returns up to `width` different partitions from index `next` on, and moves `next` behind them.
fn take_turns(partitions: &[i32], next: &mut usize, width: usize) -> Vec<i32> {
    let count = width.min(partitions.len());
    let (before, after) = partitions.split_at(*next);
    *next = (*next + count) % partitions.len();
    after.iter().chain(before).take(count).copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_take_turns_and_none_is_twice_in_a_request() {
        let (partitions, mut next) = ([0, 3, 6, 9, 12], 1);
        assert_eq!(take_turns(&partitions, &mut next, 3), [3, 6, 9]);
        assert_eq!(take_turns(&partitions, &mut next, 3), [12, 0, 3]);
        assert_eq!(take_turns(&partitions, &mut next, 8), [6, 9, 12, 0, 3]);
        assert_eq!(take_turns(&partitions, &mut next, 1), [6]);
    }
}
