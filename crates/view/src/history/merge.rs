//! Joins the recordings of all nodes. Their steps are aligned by age, so their clocks do not matter.

use std::ops::Range;

use super::series::Combine;
use super::{Recording, Span, Subject, Values};

/// A history of the whole cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Merged {
    /// The time and the values of each step, the oldest first.
    pub points: Vec<(i64, Values)>,
    /// The times in which the part of a node is missing.
    pub gaps: Vec<Gap>,
    /// Whether a node has more topics or groups than room, so that some may be missing.
    pub is_full: bool,
}

/// A time in which the part of a node is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The node.
    pub node: i32,
    /// The reason.
    pub reason: GapReason,
    /// The time of its first step.
    pub from_ms: i64,
    /// The time after its last step.
    pub until_ms: i64,
}

/// The reason for a [`Gap`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GapReason {
    /// The node started at the end of the gap.
    Started,
    /// No page was open, and no metrics were scraped; or the node was paused.
    NotRecorded,
    /// The node does not answer, or its release has no history.
    Silent,
}

impl Recording {
    /// The place of a step in its lists. Step 0 is the present one, which a node may not have recorded yet.
    fn place(&self, span: Span, step: usize) -> Option<usize> {
        let missed = (self.age_ms / span.step_ms()).max(0) as usize;
        step.checked_sub(if missed > 1 { missed } else { 0 })
    }

    fn has(&self, span: Span, step: usize) -> bool {
        self.place(span, step).and_then(|at| self.recorded.get(at)) == Some(&true)
    }
}

/// Joins the answers of the nodes; `None` stands for a silent one. The times of the result count from `now_ms`.
pub fn merge(
    subject: &Subject,
    span: Span,
    answers: &[(i32, Option<Recording>)],
    now_ms: i64,
) -> Merged {
    let recordings = answers.iter().filter_map(|(_, it)| it.as_ref());
    let is_recorded = |step: &usize| recordings.clone().any(|it| it.has(span, *step));
    let steps = (0..span.points())
        .rfind(is_recorded)
        .map_or(0, |oldest| oldest + 1);
    let phase_ms = recordings
        .clone()
        .next()
        .map_or(0, |it| it.age_ms.rem_euclid(span.step_ms()));
    let time = |step: usize| now_ms - phase_ms - step as i64 * span.step_ms();
    let point = |step| {
        let known = recordings
            .clone()
            .filter_map(|it| it.points.get(it.place(span, step)?).copied());
        (time(step), Combine::values(subject.across_nodes(), known))
    };
    let mut points: Vec<_> = (0..steps).map(point).collect();
    let is_unknown = |step: usize| points[step].1 == [None; 2];
    // One node has the whole lag of most groups, so the gaps of the others do not matter.
    let matters = |steps: &Range<usize>| {
        !matches!(
            subject,
            Subject::Lag {
                is_share: false,
                ..
            }
        ) || steps.clone().any(is_unknown)
    };
    let mut gaps = Vec::new();
    for (node, recording) in answers {
        let missing = missing(recording.as_ref(), span, steps).into_iter();
        gaps.extend(
            missing
                .filter(|it| matters(&it.0))
                .map(|(steps, reason)| Gap {
                    node: *node,
                    reason,
                    from_ms: time(steps.end - 1),
                    until_ms: match (reason, recording) {
                        (GapReason::Started, Some(it)) => now_ms - it.uptime_ms,
                        _ => now_ms.min(time(steps.start) + span.step_ms()),
                    },
                }),
        );
    }
    while gaps.is_empty() && points.pop_if(|it| it.1 == [None; 2]).is_some() {}
    points.reverse();
    Merged {
        points,
        gaps,
        is_full: recordings.clone().any(|it| it.is_full),
    }
}

/// The ranges of the newest `steps` that a node lacks.
fn missing(
    recording: Option<&Recording>,
    span: Span,
    steps: usize,
) -> Vec<(Range<usize>, GapReason)> {
    let reason = |step: usize| match recording {
        None => Some(GapReason::Silent),
        Some(it) if it.has(span, step) => None,
        Some(it) if it.place(span, step) >= Some(it.recorded.len()) => Some(GapReason::Started),
        Some(_) => Some(GapReason::NotRecorded),
    };
    let mut found: Vec<(Range<usize>, GapReason)> = Vec::new();
    for (step, reason) in (0..steps).filter_map(|step| Some((step, reason(step)?))) {
        match found.last_mut() {
            Some((range, last)) if range.end == step && *last == reason => range.end += 1,
            _ => found.push((step..step + 1, reason)),
        }
    }
    // The steps of two nodes begin at different times, so one of them may have an older step.
    found.retain(|(range, reason)| *reason == GapReason::Silent || range.start + 1 < steps);
    found
}
