//! The limits of connections on the gRPC and HTTP ports: in total, and for each address.
//!
//! A port cannot tell a health check from another client before it has read a request. So a connection above a limit gets a *spare*
//! place. It may check the health there for a short time, and needs a *regular* place for each other request.
//!
//! # Invariants
//! - A new connection always gets a place. If all spare places are taken, the oldest spare connection of the address with the most
//!   of them ends.
//! - A port has at most `total` regular places and [`MAX_SPARE`] spare places.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, OnceCell, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout, timeout_at};

/// Number of spare places of a port.
pub const MAX_SPARE: usize = 64;

/// A connection ends after this time, unless it has a regular place by then.
const SPARE_TIME: Duration = Duration::from_secs(10);

/// Time that a request waits for a regular place while the port is full.
const WAIT_TIME: Duration = Duration::from_secs(5);

/// Shortest time between two log lines about refusals.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The limit that keeps a connection from a regular place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoPlace {
    /// The limit for one address.
    #[error("this address has reached its limit of {0} connections: close one, and try again")]
    OfAddress(usize),
    /// The limit of the port.
    #[error("the port has reached its limit of {0} connections: try again later")]
    Total(usize),
}

/// The places of one port.
#[derive(Debug)]
pub struct Places {
    total: usize,
    per_address: Option<usize>,
    free: Arc<Semaphore>,
    /// The regular places by address, and the requests that wait for one. Empty without a limit for addresses.
    by_address: Mutex<BTreeMap<IpAddr, usize>>,
    /// The spare places, oldest first, each with the signal that ends its connection.
    spare: Mutex<VecDeque<(IpAddr, Arc<Notify>)>>,
    logged_at: Mutex<Option<Instant>>,
}

/// The place of a connection, until it is dropped.
#[derive(Debug)]
pub struct Place {
    places: Arc<Places>,
    address: IpAddr,
    since: Instant,
    regular: OnceCell<(Counted, OwnedSemaphorePermit)>,
    displaced: Arc<Notify>,
}

/// Counts towards the limit of an address until it is dropped.
#[derive(Debug)]
struct Counted(Arc<Places>, IpAddr);

impl Places {
    /// A port with `total` regular places, of which one address may have `per_address`.
    #[must_use]
    pub fn new(total: usize, per_address: Option<usize>) -> Arc<Self> {
        Arc::new(Self {
            total,
            per_address,
            free: Arc::new(Semaphore::new(total)),
            by_address: Mutex::default(),
            spare: Mutex::default(),
            logged_at: Mutex::default(),
        })
    }

    /// The place for a new connection.
    pub fn admit(self: &Arc<Self>, address: IpAddr) -> Place {
        let (address, displaced) = (address.to_canonical(), Arc::new(Notify::new()));
        let counted = self.count(address).ok();
        let regular =
            counted.and_then(|it| Some((it, self.free.clone().try_acquire_owned().ok()?)));
        if regular.is_none() {
            let mut spare = self.spare.lock();
            if spare.len() >= MAX_SPARE {
                displace_one(&mut spare);
            }
            spare.push_back((address, displaced.clone()));
        }
        Place {
            places: self.clone(),
            address,
            since: Instant::now(),
            regular: OnceCell::new_with(regular),
            displaced,
        }
    }

    fn count(self: &Arc<Self>, address: IpAddr) -> Result<Counted, NoPlace> {
        if let Some(limit) = self.per_address {
            let mut by_address = self.by_address.lock();
            let count = by_address.get(&address).copied().unwrap_or(0);
            if count >= limit {
                return Err(NoPlace::OfAddress(limit));
            }
            by_address.insert(address, count + 1);
        }
        Ok(Counted(self.clone(), address))
    }
}

/// Ends the oldest spare connection of the address that has the most.
fn displace_one(spare: &mut VecDeque<(IpAddr, Arc<Notify>)>) {
    let count = |address: IpAddr| spare.iter().filter(|(other, _)| *other == address).count();
    // Of equal elements, `max_by_key` returns the last one.
    let chosen = (0..spare.len()).rev().max_by_key(|at| count(spare[*at].0));
    if let Some((_, displaced)) = chosen.and_then(|at| spare.remove(at)) {
        displaced.notify_one();
    }
}

impl Place {
    /// Whether the connection may send all requests.
    pub fn is_regular(&self) -> bool {
        self.regular.initialized()
    }

    /// Takes a regular place, unless the connection has one. `make_room` runs while the port is full, and may end another connection.
    ///
    /// # Errors
    /// The limit that is reached.
    pub async fn make_regular(&self, make_room: impl Future<Output = ()>) -> Result<(), NoPlace> {
        let places = &self.places;
        let take = async || {
            let counted = places.count(self.address)?;
            let mut free = std::pin::pin!(places.free.clone().acquire_owned());
            let waiting = async {
                tokio::select! {
                    biased;
                    permit = &mut free => permit,
                    () = make_room => free.await,
                }
            };
            let Ok(Ok(permit)) = timeout(WAIT_TIME, waiting).await else {
                return Err(NoPlace::Total(places.total));
            };
            self.leave_spare();
            Ok((counted, permit))
        };
        self.regular.get_or_try_init(take).await.map(drop)
    }

    /// Waits until the connection must end. That never happens in a regular place.
    pub async fn until_lost(&self) {
        if !self.is_regular() {
            let _ = timeout_at(self.since + SPARE_TIME, self.displaced.notified()).await;
        }
        if self.is_regular() {
            std::future::pending::<()>().await;
        }
    }

    /// Whether a refusal should be logged now. A port logs one each minute.
    pub fn is_log_due(&self) -> bool {
        let mut logged_at = self.places.logged_at.lock();
        let is_due = logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL);
        if is_due {
            *logged_at = Some(Instant::now());
        }
        is_due
    }

    fn leave_spare(&self) {
        let mut spare = self.places.spare.lock();
        spare.retain(|(_, displaced)| !Arc::ptr_eq(displaced, &self.displaced));
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.leave_spare();
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let mut by_address = self.0.by_address.lock();
        match by_address.get_mut(&self.1) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(by_address.remove(&self.1)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    fn host(last: u8) -> IpAddr {
        [10, 0, 0, last].into()
    }

    async fn is_lost(place: &Place) -> bool {
        timeout(Duration::ZERO, place.until_lost()).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_has_its_share_and_gets_a_freed_place_back() {
        let places = Places::new(10, Some(2));
        let mapped = "::ffff:10.0.0.1".parse().unwrap();
        let [first, second, third] = [host(1), host(1), mapped].map(|one| places.admit(one));
        assert!(first.is_regular() && second.is_regular() && places.admit(host(2)).is_regular());
        let refused = third.make_regular(pending()).await;
        assert_eq!(refused, Err(NoPlace::OfAddress(2)));
        drop(first);
        assert_eq!(third.make_regular(pending()).await, Ok(()));
        assert!(timeout(2 * SPARE_TIME, third.until_lost()).await.is_err());
        drop((second, third));
        assert!(places.by_address.lock().is_empty() && places.spare.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_port_makes_room_or_refuses_after_a_wait() {
        let places = Places::new(1, None);
        let [first, second] = [host(1), host(1)].map(|one| places.admit(one));
        let refused = second.make_regular(pending()).await;
        assert_eq!(refused, Err(NoPlace::Total(1)));
        assert_eq!(second.make_regular(async { drop(first) }).await, Ok(()));
        let (third, start) = (places.admit(host(1)), Instant::now());
        third.until_lost().await;
        assert_eq!(start.elapsed(), SPARE_TIME);
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_displaces_only_its_own_connections() {
        let places = Places::new(0, None);
        let check = places.admit(host(2));
        let flood: Vec<_> = (0..1000).map(|_| places.admit(host(1))).collect();
        assert!(!is_lost(&check).await);
        for (at, place) in flood.iter().enumerate() {
            assert_eq!(is_lost(place).await, at <= flood.len() - MAX_SPARE, "{at}");
        }
    }
}
