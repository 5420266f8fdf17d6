//! The clients that this node has throttled recently.
//!
//! *Clients choose their ids, so the number of entries, their size and the number of metric series are bounded.*

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::{Kind, SWEEP_INTERVAL_MS};

/// Maximum number of remembered clients.
const MAX_CLIENTS: usize = 1_000;

/// Maximum number of clients with a metric series.
const MAX_SERIES: usize = 100;

/// Bytes of a client id that are remembered.
const MAX_ID_BYTES: usize = 200;

/// A client is forgotten after this time without throttling.
const REMEMBERED_MS: i64 = 600_000;

/// A throttled client.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClientName {
    User { user: String, client_id: String },
    Address(IpAddr),
}

impl ClientName {
    pub(in crate::access) fn user(user: &str, client_id: &str) -> Self {
        Self::User {
            user: user.to_owned(),
            client_id: client_id[..client_id.floor_char_boundary(MAX_ID_BYTES)].to_owned(),
        }
    }
}

/// The number of delayed or rejected requests, and the sum of their delays.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub requests: u64,
    pub delay: Duration,
}

impl Counts {
    fn add(&mut self, delay: Duration) {
        self.requests += 1;
        self.delay = self.delay.saturating_add(delay);
    }
}

/// How one quota has throttled one client.
#[derive(Clone, Copy, Debug, Default)]
pub struct Entry {
    pub counts: Counts,
    pub limit: f64,
    pub last_ms: i64,
    /// Whether the metrics include this client. It keeps its series until it is forgotten, so that series rarely change.
    pub has_series: bool,
}

/// The recently throttled clients, and the totals since the start.
#[derive(Clone, Debug, Default)]
pub struct ThrottledClients {
    entries: BTreeMap<(&'static str, ClientName), Entry>,
    totals: BTreeMap<&'static str, Counts>,
    series: usize,
    /// The last time that a client did not fit.
    overflow_ms: Option<i64>,
    next_sweep_ms: i64,
}

impl ThrottledClients {
    /// Counts a request that the quota of this kind, with the value `limit`, has delayed or rejected.
    pub(super) fn record(
        &mut self,
        (kind, client): (Kind, ClientName),
        limit: f64,
        delay: Duration,
        now_ms: i64,
    ) {
        self.totals.entry(kind.key()).or_default().add(delay);
        if now_ms >= self.next_sweep_ms {
            self.forget_old(now_ms);
        }
        let key = (kind.key(), client);
        if self.entries.len() >= MAX_CLIENTS && !self.entries.contains_key(&key) {
            self.overflow_ms = Some(now_ms);
            return;
        }
        let entry = self.entries.entry(key).or_default();
        entry.counts.add(delay);
        (entry.limit, entry.last_ms) = (limit, now_ms);
        if !entry.has_series && self.series < MAX_SERIES {
            entry.has_series = true;
            self.series += 1;
        }
    }

    pub(super) fn forget_old(&mut self, now_ms: i64) {
        let is_recent = |time_ms: i64| now_ms - time_ms < REMEMBERED_MS;
        self.entries.retain(|_, entry| is_recent(entry.last_ms));
        self.series = self.entries.values().filter(|it| it.has_series).count();
        self.overflow_ms = self.overflow_ms.filter(|time_ms| is_recent(*time_ms));
        self.next_sweep_ms = now_ms + SWEEP_INTERVAL_MS;
    }

    /// Each client with the name of the quota that has throttled it.
    pub fn entries(&self) -> impl Iterator<Item = (&'static str, &ClientName, &Entry)> {
        let entries = self.entries.iter();
        entries.map(|((quota, client), entry)| (*quota, client, entry))
    }

    /// The totals of all quotas, including those that have throttled nobody.
    pub fn totals(&self) -> [(&'static str, Counts); 5] {
        let total = |quota| (quota, self.totals.get(quota).copied().unwrap_or_default());
        Kind::ALL.map(Kind::key).map(total)
    }

    /// Whether recently throttled clients are missing.
    pub fn has_more(&self) -> bool {
        self.overflow_ms.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn record(clients: &mut ThrottledClients, id: &str, now_ms: i64) {
        let client = (Kind::Time, ClientName::user("ada", id));
        clients.record(client, 5.0, SECOND, now_ms);
    }

    fn sizes(clients: &ThrottledClients) -> (usize, usize, bool) {
        let with_series = clients.entries().filter(|it| it.2.has_series).count();
        (clients.entries().count(), with_series, clients.has_more())
    }

    #[test]
    fn changing_client_ids_cannot_grow_the_list_or_the_metrics() {
        let mut clients = ThrottledClients::default();
        for id in 0..3 * MAX_CLIENTS {
            record(&mut clients, &id.to_string(), 0);
        }
        assert_eq!(sizes(&clients), (MAX_CLIENTS, MAX_SERIES, true));
        let totals = clients.totals().map(|(_, counts)| counts.requests);
        assert_eq!(totals, [0, 0, 3_000, 0, 0]);

        record(&mut clients, "999", REMEMBERED_MS - SWEEP_INTERVAL_MS);
        record(&mut clients, "new", REMEMBERED_MS);
        assert_eq!(sizes(&clients), (2, 1, false));
    }

    #[test]
    fn long_client_ids_are_cut_between_characters() {
        let mut clients = ThrottledClients::default();
        for ending in ["a", "b"] {
            record(&mut clients, &("€".repeat(10_000) + ending), 0);
        }
        let entries: Vec<_> = clients.entries().collect();
        let [(_, client, entry)] = entries[..] else {
            panic!("{entries:?}");
        };
        assert_eq!(*client, ClientName::user("ada", &"€".repeat(66)));
        assert_eq!((entry.counts.requests, entry.counts.delay), (2, 2 * SECOND));
    }
}
