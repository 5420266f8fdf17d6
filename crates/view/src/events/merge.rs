//! Completes the events of one node with those of the others.

use super::{Event, Fencing, Kind, MAX_EVENTS, NodeEvents};

/// The events of a node, the oldest first. Other nodes fill its gaps where they can, and controllers add when they lost a node. All
/// answers have the same clock, and come with the id of their node.
pub fn merge(own: &(i32, NodeEvents), others: &[(i32, NodeEvents)]) -> Vec<Event> {
    let mut events = own.1.events.clone();
    for (_, other) in others {
        events = events
            .into_iter()
            .flat_map(|it| filled(it, other))
            .collect();
    }
    events.retain(|it| it.kind != Kind::Unknown);
    // A node that was paused has applied the entries before its fencing late.
    let mut next_ms = i64::MAX;
    for event in events.iter_mut().rev() {
        if event.times_ms.0 > next_ms {
            event.times_ms = (next_ms, next_ms);
        }
        next_ms = event.times_ms.0;
    }
    for (controller, answer) in others.iter().chain([own]) {
        for fencing in &answer.fencings {
            add_fencing(&mut events, *controller, fencing);
        }
    }
    events.sort_by_key(|it| it.times_ms.0);
    events.split_off(events.len().saturating_sub(MAX_EVENTS))
}

/// An event, or the events of another node in its place if it is a gap and that node knows more.
fn filled(event: Event, other: &NodeEvents) -> Vec<Event> {
    let (first, last) = event.entries;
    if !event.kind.is_gap() || other.applied < last {
        return vec![event];
    }
    let mut known: Vec<_> = other
        .events
        .iter()
        .filter(|it| it.is_in(event.entries))
        .cloned()
        .collect();
    for gap in known.iter_mut().filter(|it| it.kind.is_gap()) {
        gap.entries = (gap.entries.0.max(first), gap.entries.1.min(last));
        if gap.entries == event.entries {
            return vec![event];
        }
    }
    known
}

fn add_fencing(events: &mut Vec<Event>, controller: i32, fencing: &Fencing) {
    let is_fencing = |it: &Event| {
        it.kind == Kind::NodeFenced
            && it.node == Some(fencing.node)
            && it.entries.0 <= fencing.entry
    };
    let Some(at) = events.iter().rposition(is_fencing) else {
        return;
    };
    let fenced = &mut events[at];
    if fenced.controller.is_some() {
        return;
    }
    fenced.controller = Some(controller);
    let since_ms = fencing.since_ms.min(fenced.times_ms.0);
    let lost = Event {
        kind: if fencing.has_ended {
            Kind::NodeEnded
        } else {
            Kind::NodeSilent
        },
        times_ms: (since_ms, since_ms),
        ..fenced.clone()
    };
    events.insert(at, lost);
}
