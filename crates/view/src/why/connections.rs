//! Matches members with connections, by client id and address.
//!
//! Several members may share both, so a connection counts for a member only with a fetch from one of its partitions. *An ambiguous
//! match gives no cause.*

use std::collections::{BTreeSet, HashMap};

use uuid::Uuid;

use super::facts::{Facts, Partition, Reader};
use super::reports::{FetchPosition, Fetcher};

/// A connection is idle after this time without a fetch.
pub(super) const IDLE_AFTER_MS: i64 = 30_000;

/// A delay by a quota counts for this long.
const THROTTLED_WITHIN_MS: i64 = 60_000;

/// All connections, by client id and address.
pub(super) struct Clients<'a>(HashMap<&'a (String, String), Client<'a>>);

#[derive(Default)]
struct Client<'a> {
    fetches: HashMap<(Uuid, i32), Vec<(&'a Fetcher, &'a FetchPosition)>>,
    /// A fetch that `fetches` lacks is at least this old, by the member of the connection. `None` stands for any member.
    unnoted_ms: HashMap<Option<usize>, i64>,
    /// Whether a connection without positions is throttled. A quota may have paused it during the whole watch.
    has_throttled: bool,
}

/// The connections of one reader.
pub(super) struct Connections {
    /// The reader has not fetched for at least this time.
    pub(super) idle_ms: i64,
    has_throttled: bool,
    /// Whether two connections fetch the same partition. One of them belongs to another group.
    is_ambiguous: bool,
    /// The offset of the recent fetch from each partition.
    fetched: HashMap<(Uuid, i32), i64>,
}

fn is_throttled(fetcher: &Fetcher) -> bool {
    fetcher
        .throttled_ms
        .is_some_and(|ms| ms <= THROTTLED_WITHIN_MS)
}

/// The only member from whose partitions a connection has fetched recently. The connection belongs to no other member.
fn member_of(fetcher: &Fetcher, owners: &HashMap<(Uuid, i32), usize>) -> Option<usize> {
    let recent = fetcher
        .positions
        .iter()
        .filter(|it| it.age_ms < IDLE_AFTER_MS);
    let mut members = recent.filter_map(|it| owners.get(&(it.topic, it.partition)));
    let first = members.next()?;
    members.all(|it| it == first).then_some(*first)
}

impl<'a> Clients<'a> {
    /// `None` if a node has not reported its connections.
    pub(super) fn new(facts: &'a Facts) -> Option<Self> {
        let fetchers = facts.fetchers.as_ref()?;
        let owners = facts
            .partitions
            .iter()
            .filter_map(|it| Some(((it.topic_id, it.index), it.owner?)));
        let owners = owners.collect();
        let mut clients: HashMap<_, Client<'_>> = HashMap::new();
        for fetcher in fetchers {
            let client = clients.entry(&fetcher.client).or_default();
            for position in &fetcher.positions {
                client
                    .fetches
                    .entry((position.topic, position.partition))
                    .or_default()
                    .push((fetcher, position));
            }
            // Fetches of share groups have no positions.
            let is_noted = !fetcher.positions.is_empty();
            let unnoted_ms = fetcher
                .idle_ms
                .max(if is_noted { fetcher.watched_ms } else { 0 });
            let least_ms = client
                .unnoted_ms
                .entry(member_of(fetcher, &owners))
                .or_insert(i64::MAX);
            *least_ms = unnoted_ms.min(*least_ms);
            client.has_throttled |= !is_noted && is_throttled(fetcher);
        }
        Some(Self(clients))
    }

    pub(super) fn of(&self, reader: &Reader<'_>) -> Connections {
        let mut found = Connections {
            idle_ms: i64::MAX,
            has_throttled: false,
            is_ambiguous: false,
            fetched: HashMap::new(),
        };
        let member = reader.partitions.first().and_then(|it| it.owner);
        let mut names = BTreeSet::new();
        names.extend(reader.members.iter().map(|it| &it.client));
        for client in names.into_iter().filter_map(|name| self.0.get(name)) {
            let unnoted_ms = [None, member]
                .into_iter()
                .filter_map(|it| client.unnoted_ms.get(&it).copied());
            found.idle_ms = unnoted_ms.fold(found.idle_ms, i64::min);
            found.has_throttled |= client.has_throttled;
            let partitions = reader
                .partitions
                .iter()
                .take_while(|_| !client.fetches.is_empty());
            let fetches = partitions.filter_map(|it| client.fetches.get(&(it.topic_id, it.index)));
            for (fetcher, position) in fetches.flatten() {
                found.idle_ms = found.idle_ms.min(position.age_ms);
                found.has_throttled |= is_throttled(fetcher);
                if position.age_ms < IDLE_AFTER_MS {
                    found.is_ambiguous |= found
                        .fetched
                        .insert((position.topic, position.partition), position.offset)
                        .is_some();
                }
            }
        }
        found
    }
}

impl Connections {
    pub(super) fn are_throttled(&self) -> bool {
        self.has_throttled && !self.is_ambiguous
    }

    /// The records between the commits and the fetches. Without a commit they count from the start of the window.
    pub(super) fn ahead(&self, reader: &Reader<'_>) -> Option<i64> {
        let ahead = |it: &&Partition| {
            let first = it.first_unread().or(it.before.map(|it| it.end))?;
            let fetched = self.fetched.get(&(it.topic_id, it.index))?;
            let offsets = fetched.saturating_sub(first).max(0);
            // A fetch may have passed the gap of a recovery, which `done` has.
            Some(offsets - if offsets >= it.done { it.done } else { 0 })
        };
        (!self.is_ambiguous).then(|| {
            reader
                .lagging
                .iter()
                .filter_map(ahead)
                .fold(0, i64::saturating_add)
        })
    }
}
