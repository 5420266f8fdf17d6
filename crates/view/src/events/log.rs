//! The last events of one node.

use std::collections::VecDeque;
use std::sync::Arc;

use super::{Event, Kind, MAX_EVENTS};

/// Limit of topics in all events together. The newest event stays whatever its size.
const MAX_TOPICS: usize = 200_000;

/// A change joins a similar event whose last change is at most this old.
const JOIN_PAUSE_MS: i64 = 5_000;

/// An event grows for at most this time, so that steady changes keep their place in the list.
const MAX_EVENT_SPAN_MS: i64 = 600_000;

/// Number of earlier events that a change can join.
const JOIN_DISTANCE: usize = 32;

/// The last events of a node, by its monotonic clock. A copy shares the events.
#[derive(Clone, Debug, Default)]
pub struct EventLog {
    events: VecDeque<Arc<Event>>,
    /// The gap that stands for dropped events.
    dropped: Option<Arc<Event>>,
    /// Number of topics in all events.
    topics: usize,
}

impl EventLog {
    /// Adds an event of these entries. `own` is the id of this node.
    pub fn push(&mut self, own: i32, mut event: Event, entries: (u64, u64), now_ms: i64) {
        (event.entries, event.times_ms) = (entries, (now_ms, now_ms));
        match self.similar(&event) {
            Some(at) => self.join(at, event),
            None => {
                self.topics += event.topics.len();
                self.events.push_back(Arc::new(event));
            }
        }
        while self.events.len() > MAX_EVENTS || (self.topics > MAX_TOPICS && self.events.len() > 1)
        {
            let Some(oldest) = self.events.pop_front() else {
                break;
            };
            self.topics -= oldest.topics.len();
            self.dropped = Some(Arc::new(Event {
                entries: (0, oldest.entries.1),
                times_ms: (oldest.times_ms.0, oldest.times_ms.0),
                ..Event::new(Kind::GapDropped, Some(own))
            }));
        }
    }

    /// The place of the event that a change joins. No event spans a gap, a step in the life of a node, or the creation or
    /// deletion of one of its topics.
    fn similar(&self, new: &Event) -> Option<usize> {
        let is_same =
            |it: &Event| (it.kind, it.node, &it.setting) == (new.kind, new.node, &new.setting);
        if new.kind.is_gap() {
            return self
                .events
                .back()
                .is_some_and(|it| is_same(it))
                .then(|| self.events.len() - 1);
        }
        let recent = self.events.iter().enumerate().rev().take(JOIN_DISTANCE);
        let begins_or_ends_topic = |it: &Event| {
            matches!(it.kind, Kind::TopicCreated | Kind::TopicDeleted)
                && !is_same(it)
                && new.topics.keys().any(|topic| it.topics.contains_key(topic))
        };
        let mut recent = recent.take_while(|(_, it)| {
            !it.kind.is_gap() && !it.kind.is_of_node() && !begins_or_ends_topic(it)
        });
        let (at, old) = recent.find(|(_, it)| is_same(it))?;
        let now_ms = new.times_ms.0;
        (now_ms - old.times_ms.1 <= JOIN_PAUSE_MS && now_ms - old.times_ms.0 <= MAX_EVENT_SPAN_MS)
            .then_some(at)
    }

    fn join(&mut self, at: usize, new: Event) {
        let old = Arc::make_mut(&mut self.events[at]);
        (old.entries.1, old.times_ms.1) = (new.entries.1, new.times_ms.1);
        self.topics -= old.topics.len();
        for (topic, count) in new.topics {
            let sum = old.topics.entry(topic).or_default();
            *sum = sum.saturating_add(count);
        }
        self.topics += old.topics.len();
    }

    /// The events in these ranges of entries, with times that count from `now_ms`.
    pub fn list(&self, ranges: &[(u64, u64)], now_ms: i64) -> Vec<Event> {
        let all = self.dropped.iter().chain(&self.events);
        let wanted = all.filter(|it| ranges.iter().any(|range| it.is_in(*range)));
        let mut events: Vec<_> = wanted.map(|it| Event::clone(it)).collect();
        events.iter_mut().for_each(|it| it.shift(-now_ms));
        events
    }
}
