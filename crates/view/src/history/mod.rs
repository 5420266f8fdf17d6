//! Traffic and lag of the last 24 hours.
//!
//! Each node records its own topics and the groups that it coordinates, in a [`History`]. A page asks all nodes for a [`Recording`],
//! and [`merge`] joins them. `series` holds the points of one line, and `table` decides which lines have room.
//!
//! *Nodes of different releases exchange [`Subject`], [`Span`] and [`Recording`].*

mod merge;
mod series;
mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::figures::GroupLag;
use crate::reading::{Reading, Traffic, p99};
pub use merge::{Gap, GapReason, Merged, merge};
use series::{Combine, Series};
use table::Table;

/// Time between two samples.
pub const STEP_MS: i64 = 15_000;

/// Limit of topics with a history. The busiest ones have it.
const MAX_TOPICS: usize = 500;

/// Limit of pairs of a group and a topic with a history. Those with the highest lag have it.
const MAX_LAGS: usize = 1_500;

/// A group with a longer name has no history.
const MAX_NAME_BYTES: usize = 255;

/// The two values of a point; see [`Subject`].
pub type Values = [Option<f64>; 2];

/// The time that a history covers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Span {
    /// One hour, in steps of 15 s.
    #[default]
    Hour,
    /// 24 hours, in steps of 5 min.
    Day,
}

impl Span {
    /// Time between two points.
    pub const fn step_ms(self) -> i64 {
        match self {
            Self::Hour => STEP_MS,
            Self::Day => 20 * STEP_MS,
        }
    }

    const fn points(self) -> usize {
        match self {
            Self::Hour => 240,
            Self::Day => 288,
        }
    }
}

/// The subject of a history. Without a set of topics it covers all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    /// Records and bytes received per second. "All" leaves out the topics of the servers.
    Traffic(Option<BTreeSet<Uuid>>),
    /// The 99th percentile of produce requests in ms, on the slowest node.
    Latency,
    /// The lag of a group in ms and in records.
    Lag {
        /// The group.
        group: String,
        /// Whether it is a share group. Each node has a part of its lag then.
        is_share: bool,
        /// The topics.
        topics: Option<BTreeSet<Uuid>>,
    },
}

impl Subject {
    /// How the values of several topics become one.
    fn across_topics(&self) -> [Combine; 2] {
        match self {
            Self::Traffic(_) => [Combine::Sum; 2],
            Self::Latency | Self::Lag { .. } => [Combine::Max, Combine::Sum],
        }
    }

    /// How the values of several nodes become one. A group that moves may have the same step on two nodes.
    fn across_nodes(&self) -> [Combine; 2] {
        match self {
            Self::Lag {
                is_share: false, ..
            } => [Combine::Max; 2],
            _ => self.across_topics(),
        }
    }
}

/// The part of a history that one node has. Lists begin with the newest step.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Recording {
    /// The time since the newest step began.
    pub age_ms: i64,
    /// The time since the node started.
    pub uptime_ms: i64,
    /// Whether the node has recorded each step.
    pub recorded: Vec<bool>,
    /// The values of each step.
    pub points: Vec<Values>,
    /// Whether the node has more topics or groups than room.
    pub is_full: bool,
}

/// The history of one node. Its times are ms since the start of the node.
#[derive(Debug, Default)]
pub struct History {
    last_step: i64,
    /// Has a value for each recorded step.
    recorded: Series,
    traffic: Series,
    latency: Series,
    topics: Table<Uuid, MAX_TOPICS>,
    lags: Table<(Arc<str>, Uuid), MAX_LAGS>,
}

impl History {
    /// Records one step. `is_of_users` says whether a topic counts for the total traffic.
    pub fn record(
        &mut self,
        now_ms: i64,
        reading: &Reading,
        lags: &[GroupLag],
        is_of_users: impl Fn(Uuid) -> bool,
    ) {
        let step = now_ms / STEP_MS;
        self.last_step = step;
        self.recorded.record(step, [Some(1.0), None], Combine::Max);
        let values = |it: Traffic| [Some(it.records_in), Some(it.bytes_in)];
        if reading.has_rates() {
            let of_users = reading.all_traffic().filter(|(id, _)| is_of_users(*id));
            let total = of_users.fold(Traffic::default(), |sum, (_, it)| sum.plus(it));
            self.traffic.record(step, values(total), Combine::Mean);
        }
        let p99_ms = p99(reading.produce_latency()).map(|us| us as f64 / 1000.0);
        self.latency.record(step, [p99_ms, None], Combine::Max);
        let topics = reading.all_traffic().map(|(id, it)| (id, values(it)));
        self.topics.record(step, topics, Combine::Mean);
        self.lags.record(step, lag_values(lags), Combine::Max);
    }

    /// This node's part of a history.
    pub fn read(&self, subject: &Subject, span: Span, now_ms: i64) -> Recording {
        let (series, is_full): (Vec<&Series>, _) = match subject {
            Subject::Traffic(None) => (vec![&self.traffic], false),
            Subject::Latency => (vec![&self.latency], false),
            Subject::Traffic(Some(ids)) => {
                let found = self.topics.series.iter().filter(|(id, _)| ids.contains(id));
                (found.map(|(_, it)| it).collect(), self.topics.is_full)
            }
            Subject::Lag { group, topics, .. } => {
                let key = |id| (Arc::from(group.as_str()), id);
                let found = self.lags.series.range(key(Uuid::nil())..=key(Uuid::max()));
                let found =
                    found.filter(|((_, id), _)| topics.as_ref().is_none_or(|it| it.contains(id)));
                (found.map(|(_, it)| it).collect(), self.lags.is_full)
            }
        };
        let newest = self.last_step * STEP_MS / span.step_ms();
        let steps = (0..=newest).rev().take(span.points());
        let point = |step| {
            Combine::values(
                subject.across_topics(),
                series.iter().map(|it| it.at(span, step)),
            )
        };
        Recording {
            age_ms: now_ms - newest * span.step_ms(),
            uptime_ms: now_ms,
            recorded: steps
                .clone()
                .map(|step| self.recorded.at(span, step)[0].is_some())
                .collect(),
            points: steps.map(point).collect(),
            is_full,
        }
    }
}

/// A lag of which a part is unknown gets no point. Unread records without a timestamp have no age.
fn lag_values(lags: &[GroupLag]) -> impl Iterator<Item = ((Arc<str>, Uuid), Values)> {
    let groups = lags.iter().filter(|it| it.id.len() <= MAX_NAME_BYTES);
    groups.flat_map(|group| {
        let known = group
            .topics
            .iter()
            .filter(|(_, lag)| lag.unknown_partitions == 0);
        known.map(|(topic, lag)| {
            let age_ms = lag.age_ms.or((lag.records == 0).then_some(0));
            (
                (group.id.clone(), *topic),
                [age_ms.map(|ms| ms as f64), Some(lag.records as f64)],
            )
        })
    })
}
