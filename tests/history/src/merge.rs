//! Merges the histories of several processes, each with its own files, into one.
//!
//! A line is an event as [`super::event`] has it, with one field more: `at`, the nanoseconds of
//! `CLOCK_MONOTONIC`, which all processes of a machine share, when it happened:
//!
//! ```json
//! {"at":8103772051,"process":1,"type":"invoke","f":"send","log":"orders-0","value":7}
//! ```
//!
//! The `at` of an `invoke` is read before the request leaves, that of an end after the answer came. Each start of a client has
//! its own number as `process`. If another process killed the client, that one adds a `crash` ([`crash`]). Empty polls can be
//! left out. A line is one write: *a killed process leaves complete lines, except perhaps the last one, which is then ignored.*

use std::io::{BufRead, Read};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use super::event::{Event, Op, Phase};

/// Longest line that is accepted, enough for a poll of the whole history.
const MAX_LINE_BYTES: u64 = 1 << 28;

/// An event with its time.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Timed {
    /// Nanoseconds of `CLOCK_MONOTONIC`.
    pub at: u64,
    /// The event.
    #[serde(flatten)]
    pub event: Event,
}

/// The end of a process that was killed, or ended in the middle of something.
pub fn crash(at: u64, process: u32) -> Timed {
    let event = Event::new(process, Phase::Info, Op::Crash);
    Timed { at, event }
}

/// Reads the history of one process. An incomplete last line is ignored.
///
/// # Errors
/// The reader's error, a line that is not an event, or one that is longer than any event.
pub fn read_timed(mut from: impl BufRead) -> Result<Vec<Timed>> {
    let mut all = Vec::new();
    for number in 1.. {
        let mut line = String::new();
        let taken = from.by_ref().take(MAX_LINE_BYTES).read_line(&mut line);
        taken.with_context(|| format!("line {number} cannot be read"))?;
        if !line.ends_with('\n') {
            let length = line.len() as u64;
            ensure!(length < MAX_LINE_BYTES, "line {number} is too long");
            break;
        }
        let timed = serde_json::from_str(&line);
        all.push(timed.with_context(|| format!("line {number} is no event with a time"))?);
    }
    Ok(all)
}

/// Sorts events by time. Events with the same time keep their order.
pub fn merge(mut events: Vec<Timed>) -> Vec<Event> {
    events.sort_by_key(|timed| timed.at);
    events.into_iter().map(|timed| timed.event).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::index::{Index, Outcome};
    use crate::{Anomaly, check};

    const SENDER: &str = r#"{"at":10,"process":1,"type":"invoke","f":"send","log":"a-0","value":7}
{"at":30,"process":1,"type":"ok","f":"send","log":"a-0","value":7,"offset":0}
{"at":40,"process":1,"type":"invoke","f":"send","log":"a-0","value":8}
{"at":50,"process":1,"type":"ok","f":"se"#;
    const READER: &str = r#"{"at":20,"process":2,"type":"invoke","f":"poll","isolation":"read_committed"}
{"at":60,"process":2,"type":"ok","f":"poll","isolation":"read_committed","records":{"a-0":[[0,7],[1,9]]}}
"#;

    #[test]
    fn files_become_one_history_in_the_order_of_time() {
        let mut all = read_timed(READER.as_bytes()).unwrap();
        all.extend(read_timed(SENDER.as_bytes()).unwrap());
        all.push(crash(45, 1));
        let events = merge(all);
        let shown: Vec<_> = events.iter().map(|e| (e.process, e.phase)).collect();
        use Phase::{Info, Invoke, Ok};
        let expected = [
            (1, Invoke),
            (2, Invoke),
            (1, Ok),
            (1, Invoke),
            (1, Info),
            (2, Ok),
        ];
        assert_eq!(shown, expected);
        let report = check(&events).unwrap();
        assert_eq!(report.anomalies(), [Anomaly::Unsent], "{report}");
    }

    #[test]
    fn a_send_may_end_twice_unless_both_outcomes_are_known() {
        let outcome_of = |phases: [&str; 3]| {
            let lines = phases.map(|phase| {
                format!(
                    r#"{{"at":1,"process":1,"type":"{phase}","f":"send","log":"a-0","value":7}}"#
                )
            });
            let events = merge(read_timed((lines.join("\n") + "\n").as_bytes()).unwrap());
            Index::new(&events).map(|index| index.sends[0].outcome)
        };
        assert_eq!(outcome_of(["invoke", "info", "info"]), Ok(Outcome::Unknown));
        assert_eq!(outcome_of(["invoke", "info", "ok"]), Ok(Outcome::Done));
        assert_eq!(outcome_of(["invoke", "ok", "info"]), Ok(Outcome::Done));
        let error = outcome_of(["invoke", "ok", "fail"]).unwrap_err();
        assert_eq!(error.to_string(), "line 3: process 1 ends a send twice");
    }

    #[test]
    fn lines_that_are_no_events_are_refused_except_a_torn_end() {
        for text in ["{}\n", "{\"at\":1}\n", "\n", "x\n"] {
            assert!(read_timed(text.as_bytes()).is_err(), "{text:?}");
        }
        for text in ["", "{", r#"{"at":1,"process":1,"type":"info","f":"crash"}"#] {
            assert_eq!(read_timed(text.as_bytes()).unwrap(), [], "{text:?}");
        }
    }
}
