//! One request of a query, as a state machine: it names fetches, takes their answers, and merges the partitions. Only its
//! decoder may wait, for the registry.
//!
//! A match is delivered once all other partitions were read up to its time. A live tail waits for no other partition.

use dlog_client::FetchAt;

use super::cursor::Range;
use super::decoding::Decoder;
use super::filter::Matcher;
use super::lane::{Gap, KeyMatches, Lane, Order, Piece, Round};
use super::shown::Record;
use crate::api::error::Result;

/// Limit of the bytes that a request reads, and of those that it unpacks.
const MAX_READ_BYTES: usize = 32 << 20;

/// Size limit of the records in an answer.
const MAX_ANSWER_BYTES: usize = 1 << 20;

/// Size limit of the fetches of one round.
pub(super) const ROUND_BYTES: usize = 8 << 20;

/// The bytes that the partitions of a round share without a filter. Few records fill an answer then.
const BROWSING_BYTES: usize = 512 << 10;

/// The least size limit of a partition's fetch.
const MIN_FETCH_BYTES: usize = 8 << 10;

/// The least limit of the matches that a partition keeps.
const MIN_MATCHES: usize = 4;

/// The result of the fetch of a partition.
#[derive(Debug)]
pub(super) enum Outcome {
    Piece(Piece),
    Matches(KeyMatches),
    /// The fetch offset is not between this start and end of the log.
    OutOfRange(i64, i64),
    /// The leader still downloads the records from the object store. The next round asks again.
    Loading,
    /// The partition cannot be read now, for this reason.
    Unavailable(String),
}

impl Outcome {
    /// The size of the fetched batches.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Piece(piece) => piece.batches.iter().map(|it| it.bytes().len()).sum(),
            Self::Matches(found) => found.read_bytes,
            Self::OutOfRange(..) | Self::Loading | Self::Unavailable(_) => 0,
        }
    }
}

#[derive(Debug)]
pub(super) struct Scan {
    order: Order,
    matcher: Matcher,
    decoder: Decoder,
    max_records: usize,
    lanes: Vec<Lane>,
    /// The lanes of the last fetches, with these.
    asked: Vec<(usize, FetchAt)>,
    pub(super) records: Vec<Record>,
    pub(super) gaps: Vec<Gap>,
    answer_bytes: usize,
    /// Bytes that were fetched.
    read_bytes: usize,
    unpacked_bytes: usize,
}

impl Scan {
    pub(super) fn new(
        order: Order,
        matcher: Matcher,
        max_records: usize,
        ranges: &[Range],
    ) -> Self {
        Self {
            order,
            matcher,
            decoder: Decoder::default(),
            max_records,
            lanes: ranges
                .iter()
                .map(|range| Lane::new(*range, order))
                .collect(),
            asked: Vec::new(),
            records: Vec::new(),
            gaps: Vec::new(),
            answer_bytes: 0,
            read_bytes: 0,
            unpacked_bytes: 0,
        }
    }

    /// Lets the scan decode keys and values.
    pub(super) fn with_decoder(self, decoder: Decoder) -> Self {
        Self { decoder, ..self }
    }

    /// Fails if the last round may have missed matches, because the registry was not available.
    pub(super) fn check_decoded(&self) -> Result<()> {
        match self.matcher.decodes() {
            true => self.decoder.check_available(),
            false => Ok(()),
        }
    }

    /// The fetches of the next round; none when the answer is complete. The partitions that hold the others back come first.
    pub(super) fn next_fetches(&mut self) -> Vec<FetchAt> {
        if self.is_full() || self.read_bytes.max(self.unpacked_bytes) >= MAX_READ_BYTES {
            return Vec::new();
        }
        let mut hungry: Vec<usize> = (0..self.lanes.len())
            .filter(|at| self.lanes[*at].is_hungry())
            .collect();
        hungry.sort_by_key(|at| self.turn(self.lanes[*at].range.reached_ms));
        let shared = if self.matcher.is_search() {
            ROUND_BYTES
        } else {
            BROWSING_BYTES
        };
        let share_bytes = (shared / hungry.len().max(1)).max(MIN_FETCH_BYTES);
        let mut room = ROUND_BYTES as i64;
        let fetches = hungry
            .into_iter()
            .map(|at| (at, self.lanes[at].next_fetch(share_bytes)));
        let fetches = fetches.take_while(|(_, fetch)| {
            room -= i64::from(fetch.max_bytes);
            room >= 0
        });
        self.asked = fetches.collect();
        self.asked.iter().map(|(_, fetch)| *fetch).collect()
    }

    /// The partitions of the last fetches, with all their offsets that were not scanned.
    pub(super) fn asked_ranges(&self) -> Vec<(i32, std::ops::Range<i64>)> {
        let ranges = self.asked.iter().map(|(at, _)| self.lanes[*at].range);
        ranges.map(|it| (it.partition, it.from..it.to)).collect()
    }

    /// Takes the results of the last fetches, in their order, and delivers the matches whose turn has come.
    pub(super) fn take(&mut self, outcomes: Vec<Outcome>) {
        let asked = std::mem::take(&mut self.asked);
        let room_bytes = MAX_READ_BYTES - self.unpacked_bytes;
        self.decoder.reset();
        let mut round = Round {
            matcher: &self.matcher,
            decoder: &mut self.decoder,
            max_matches: (2 * self.max_records / asked.len().max(1))
                .max(MIN_MATCHES)
                .min(self.max_records),
            room_bytes,
            has_batches: false,
            gaps: &mut self.gaps,
        };
        for ((at, fetch), outcome) in asked.into_iter().zip(outcomes) {
            let lane = &mut self.lanes[at];
            self.read_bytes += outcome.bytes();
            match outcome {
                Outcome::Piece(piece) => {
                    lane.take(fetch, &piece, &mut round);
                    round.has_batches |= piece.next > fetch.offset;
                }
                Outcome::Matches(found) => lane.take_matches(&found, &mut round),
                Outcome::OutOfRange(start, end) => lane.fit(start, end, round.gaps),
                Outcome::Loading => {}
                Outcome::Unavailable(reason) => {
                    lane.is_paused = true;
                    round.gaps.push(Gap::unavailable(fetch.partition, reason));
                }
            }
        }
        self.unpacked_bytes += room_bytes - round.room_bytes;
        while !self.is_full() && self.deliver_one() {}
    }

    fn deliver_one(&mut self) -> bool {
        let heads = self.lanes.iter().enumerate().filter_map(|(at, lane)| {
            let first = lane.matches.front()?;
            Some((self.turn(Some(first.timestamp_ms.0)), at))
        });
        let Some((turn, at)) = heads.min() else {
            return false;
        };
        let holds_back = |lane: &Lane| lane.is_hungry() && self.turn(lane.range.reached_ms) < turn;
        if self.order != Order::Live && self.lanes.iter().any(holds_back) {
            return false;
        }
        let record = self.lanes[at].matches.pop_front();
        self.answer_bytes += record.as_ref().map_or(0, Record::answer_bytes);
        self.records.extend(record);
        true
    }

    /// Orders timestamps by their delivery. A partition that was not read yet comes first.
    fn turn(&self, timestamp_ms: Option<i64>) -> Option<i64> {
        match self.order {
            Order::Newest => timestamp_ms.map(|ms| !ms),
            Order::Oldest | Order::Live => timestamp_ms,
        }
    }

    fn is_full(&self) -> bool {
        self.records.len() >= self.max_records || self.answer_bytes >= MAX_ANSWER_BYTES
    }

    /// The offsets that were not delivered, for each range that the request began with.
    pub(super) fn rest(&self) -> Vec<Range> {
        self.lanes.iter().map(Lane::rest).collect()
    }

    /// The time up to which all unfinished partitions were read.
    pub(super) fn reached_ms(&self) -> Option<i64> {
        let unfinished = self
            .lanes
            .iter()
            .map(Lane::rest)
            .filter(|range| range.len() > 0);
        unfinished
            .map(|range| range.reached_ms)
            .min_by_key(|ms| self.turn(*ms))?
    }
}
