//! The I/O of a query: looks up the ranges of partitions, and sends the fetches of a scan.

use std::collections::BTreeMap;
use std::time::Duration;

use dlog_client::{Client, ClientError, ConsumerConfig, FetchAt, FetchResult, Fetched, Position};
use dlog_metadata::TopicImage;
use kafka_protocol::ResponseError;
use tokio::time::{Instant, timeout};

use super::cursor::Range;
use super::indexed::KeySearches;
use super::lane::{Order, Piece};
use super::query::RecordQuery;
use super::scan::{Outcome, ROUND_BYTES, Scan};
use super::{Place, unpacking};
use crate::api::caller::{Caller, ends_of};
use crate::api::error::{ApiError, Result};

/// A request begins no further round of fetches after this time.
const SCAN_TIME: Duration = Duration::from_millis(500);

/// Time limit of a leader for a fetch, and for the lookup of a time.
const LEADER_TIMEOUT: Duration = Duration::from_millis(1500);

/// Limit of the fetches for the outcomes of one round's transactions. A leader may have to download the records again.
const COMMITTED_FETCHES: usize = 4;

/// The reading of one request.
pub(super) struct Reading<'a> {
    pub(super) caller: &'a Caller,
    pub(super) client: &'a Client,
    pub(super) topic: &'a TopicImage,
    pub(super) query: &'a RecordQuery,
    pub(super) place: Place,
}

impl Reading<'_> {
    /// The ranges that the query covers in these partitions. Partitions whose leader does not answer are left out.
    ///
    /// `until_ms` ends no range, because an older record can follow a later one. If the query reads backwards, each range comes
    /// with the offset of its first record of that time or later, so that the query can begin there.
    ///
    /// `began_ms` is the time of the first request, if this is a later one: a live tail must not begin at the current end then.
    pub(super) async fn ranges(
        &self,
        partitions: &[i32],
        began_ms: Option<i64>,
    ) -> Vec<(Range, i64)> {
        let query = self.query;
        let positions: Vec<_> = partitions
            .iter()
            .map(|at| ends_of(self.topic, *at))
            .collect();
        let ends = partitions.iter().zip(self.caller.ahead(&positions).await);
        let ends: Vec<_> = ends.filter_map(|(at, ends)| Some((*at, ends?))).collect();
        let answering: Vec<i32> = ends.iter().map(|(at, _)| *at).collect();
        let until = query.until_ms.filter(|_| query.order == Order::Newest);
        let until = until.map(|it| Position::Timestamp(it.0));
        let (firsts, lasts) = tokio::join!(
            self.offsets_at(&answering, self.beginning(began_ms), i64::MIN),
            self.offsets_at(&answering, until, i64::MAX)
        );
        let ranges = ends.into_iter().filter_map(|(partition, ends)| {
            let from = query
                .from_offset
                .map_or(0, |it| it.0)
                .max(*firsts.get(&partition)?);
            let to = query.until_offset.map_or(i64::MAX, |it| it.0);
            let range = Range::new(
                partition,
                from.min(ends.end).max(ends.start),
                to.min(ends.end),
            );
            Some((range, *lasts.get(&partition)?))
        });
        ranges.collect()
    }

    /// The position at which the query begins, unless that is an offset or the start of the log.
    fn beginning(&self, began_ms: Option<i64>) -> Option<Position> {
        let query = self.query;
        let is_from_end = query.order == Order::Live && query.from_offset.is_none();
        let given = query.from_ms.map(|it| Position::Timestamp(it.0));
        given.or(is_from_end.then(|| began_ms.map_or(Position::End, Position::Timestamp)))
    }

    /// The offset of a position in each partition. Without a position it is `otherwise`.
    async fn offsets_at(
        &self,
        partitions: &[i32],
        position: Option<Position>,
        otherwise: i64,
    ) -> BTreeMap<i32, i64> {
        let Some(position) = position.filter(|_| !partitions.is_empty()) else {
            return partitions.iter().map(|at| (*at, otherwise)).collect();
        };
        // A tail of committed records begins before an open transaction, which may still commit.
        let is_stable = self.query.committed_only && position == Position::End;
        let looking = self
            .client
            .known_offsets(&self.topic.name, partitions, position, is_stable);
        timeout(LEADER_TIMEOUT, looking)
            .await
            .map(|found| found.0)
            .unwrap_or_default()
    }

    /// Fetches until the scan is complete, or its time is over. The first round is always sent.
    pub(super) async fn run(
        &self,
        mut scan: Scan,
        mut searches: Option<&mut KeySearches>,
    ) -> Result<Scan> {
        let (limits, deadline) = (&self.caller.api.reading, Instant::now() + SCAN_TIME);
        loop {
            let (fetches, began) = (scan.next_fetches(), Instant::now());
            if fetches.is_empty() {
                return Ok(scan);
            }
            let mut outcomes = match searches.as_mut().filter(|it| it.is_usable()) {
                Some(searches) => {
                    let ranges = (&*self.topic.name, &scan.asked_ranges()[..]);
                    searches.round(self.client, ranges, LEADER_TIMEOUT).await?
                }
                None => {
                    let results = self.fetch(&fetches, self.query.committed_only).await;
                    self.outcomes(&fetches, results).await?
                }
            };
            let mut bytes = outcomes.iter().map(Outcome::bytes).sum();
            if !self.query.committed_only {
                bytes += self.mark_uncommitted(&fetches, &mut outcomes).await;
            }
            limits.count(bytes, began);
            let taking = move || {
                scan.take(outcomes);
                scan
            };
            scan = unpacking(&self.place, taking).await?;
            scan.check_decoded()?;
            // The next request reports the quota, instead of waiting for its pause.
            let is_throttled = self.client.current_throttle().is_some();
            if is_throttled || Instant::now() >= deadline || !limits.wait_for_rate(deadline).await {
                return Ok(scan);
            }
        }
    }

    pub(super) async fn fetch(
        &self,
        fetches: &[FetchAt],
        committed_only: bool,
    ) -> Vec<FetchResult> {
        let config = ConsumerConfig {
            max_bytes: ROUND_BYTES as i32,
            committed_only,
            ..ConsumerConfig::default()
        };
        self.client
            .fetch_once(&self.topic.name, fetches, &config, LEADER_TIMEOUT)
            .await
    }

    /// Repeats the fetches that returned transactions, because only a fetch of committed records names the aborted ones. Returns
    /// the bytes that this has read.
    async fn mark_uncommitted(&self, fetches: &[FetchAt], outcomes: &mut [Outcome]) -> usize {
        let has_transactions = |outcome: &Outcome| matches!(outcome, Outcome::Piece(piece) if piece.transactional().next().is_some());
        let all = fetches.iter().copied().zip(outcomes);
        let mut rest: Vec<_> = all.filter(|(_, it)| has_transactions(it)).collect();
        let bytes = rest.iter().map(|(_, outcome)| outcome.bytes()).sum();
        for _ in 0..COMMITTED_FETCHES {
            let again: Vec<_> = rest.iter().map(|(at, _)| *at).collect();
            let answers = self.fetch(&again, true).await;
            for ((at, outcome), committed) in std::mem::take(&mut rest).into_iter().zip(answers) {
                match (&mut *outcome, committed) {
                    (_, Ok(committed)) if self.may_be_loading(&committed) => {
                        rest.push((at, outcome));
                    }
                    (Outcome::Piece(piece), Ok(committed)) => piece.compare(&committed),
                    (_, Err(error)) => *outcome = Outcome::Unavailable(error.to_string()),
                    (_, Ok(_)) => {}
                }
            }
            if rest.is_empty() {
                break;
            }
        }
        for (_, outcome) in rest {
            *outcome = Outcome::Loading;
        }
        bytes
    }

    /// Whether an answer may be empty because its leader downloads offloaded records.
    fn may_be_loading(&self, fetched: &Fetched) -> bool {
        // A topic also has offloaded records for a while after its tiering has ended.
        let has_tiering = || self.caller.node().image().tiering().store_id().is_some();
        !fetched.has_moved() && fetched.next_offset() < fetched.end && has_tiering()
    }

    async fn outcomes(
        &self,
        fetches: &[FetchAt],
        results: Vec<FetchResult>,
    ) -> Result<Vec<Outcome>> {
        let needs_ends = |result: &FetchResult| match result {
            Ok(fetched) => self.may_be_loading(fetched),
            Err(_) => is(result, ResponseError::OffsetOutOfRange),
        };
        let unclear = fetches
            .iter()
            .zip(&results)
            .filter(|(_, result)| needs_ends(result));
        let positions: Vec<_> = unclear
            .map(|(at, _)| ends_of(self.topic, at.partition))
            .collect();
        let mut ends = self.caller.ahead(&positions).await.into_iter();
        let outcomes = results.into_iter().map(|result| {
            let is_asked = needs_ends(&result);
            let ends = is_asked.then(|| ends.next().flatten()).flatten();
            let is_local =
                |offset| ends.is_some_and(|it| it.local_start.is_none_or(|start| start <= offset));
            let is_forbidden = is(&result, ResponseError::TopicAuthorizationFailed);
            match (result, ends) {
                (Err(error), _) if is_forbidden => Err(ApiError::of_read(&error)),
                (Err(_), Some(ends)) => Ok(Outcome::OutOfRange(ends.start, ends.end)),
                (Err(error), None) => Ok(Outcome::Unavailable(error.to_string())),
                (Ok(fetched), _) if is_asked && !is_local(fetched.next_offset()) => {
                    Ok(Outcome::Loading)
                }
                (Ok(fetched), _) => Ok(Outcome::Piece(Piece {
                    next: fetched.next_offset(),
                    end: fetched.end,
                    high_watermark: fetched.high_watermark,
                    batches: fetched.batches.into(),
                    uncommitted: BTreeMap::new(),
                })),
            }
        });
        outcomes.collect()
    }
}

pub(super) fn is(result: &FetchResult, code: ResponseError) -> bool {
    let error: Option<&ClientError> = result.as_ref().err().map(|error| &**error);
    error.and_then(ClientError::response_error) == Some(code)
}
