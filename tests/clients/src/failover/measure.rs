//! Measures how long a producer's writes waited, from its history.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Seek as _, SeekFrom};
use std::ops::Range;
use std::path::Path;
use std::thread;
use std::time::Duration;

use anyhow::Result;
use dlog_history::merge::{Timed, read_timed};
use dlog_history::{Op, Phase};

use crate::eos::clients::now;

/// Reads the new events of a client's history.
pub struct Tail {
    lines: BufReader<File>,
    /// A line that has no end yet.
    begun: Vec<u8>,
    sends: Sends,
    /// The time at which each value was first received.
    deliveries: BTreeMap<i64, u64>,
}

/// Sends by their values: partition, when they began, when they were acknowledged.
#[derive(Default)]
struct Sends(BTreeMap<i64, (String, u64, Option<u64>)>);

impl Tail {
    /// Starts at the end of the file. If that is within a line, the line is left out.
    pub fn at_the_end(path: &Path) -> Result<Self> {
        let mut file = File::open(path)?;
        let end = file.seek(SeekFrom::End(0))?;
        let mut lines = BufReader::new(file);
        if end > 0 {
            lines.seek(SeekFrom::Start(end - 1))?;
            lines.skip_until(b'\n')?;
        }
        Ok(Self {
            lines,
            begun: Vec::new(),
            sends: Sends::default(),
            deliveries: BTreeMap::new(),
        })
    }

    /// Reads the new events.
    pub fn read(&mut self) -> Result<()> {
        while self.lines.read_until(b'\n', &mut self.begun)? > 0 && self.begun.ends_with(b"\n") {
            for event in read_timed(self.begun.as_slice())? {
                if let Op::Poll { records, .. } = &event.event.op {
                    for (_, value) in records.values().flatten() {
                        self.deliveries.entry(*value).or_insert(event.at);
                    }
                }
                self.sends.add(event);
            }
            self.begun.clear();
        }
        Ok(())
    }

    /// The time from `since` until each of these partitions has acknowledged a record that was sent after `since`; `None` while
    /// one has not.
    pub fn wait(&self, since: u64, logs: &[String]) -> Option<Duration> {
        self.sends.wait(since, logs)
    }

    /// The longest time between two acknowledgements of one partition, among those times that overlap `span`.
    pub fn longest_pause(&self, span: &Range<u64>) -> Duration {
        let sends = self.sends.0.values();
        let mut acknowledged: Vec<_> = sends
            .filter_map(|(log, _, at)| Some((log, (*at)?)))
            .collect();
        acknowledged.sort_unstable();
        let pauses = acknowledged.windows(2).filter_map(|pair| {
            let ((log, from), (next_log, to)) = (pair[0], pair[1]);
            (log == next_log && from < span.end && to > span.start).then(|| to - from)
        });
        Duration::from_nanos(pauses.max().unwrap_or_default())
    }

    /// The 99th percentile of the latency of the records that were sent in `span`. It is `None` if there are none, or if more
    /// than 1 % of them have no acknowledgement.
    pub fn p99(&self, span: &Range<u64>) -> Option<Duration> {
        self.latencies(span).percentile(99)
    }

    /// The times until the records that were sent in `span` were acknowledged.
    pub fn latencies(&self, span: &Range<u64>) -> Latencies {
        self.latencies_until(span, |_, acknowledged| acknowledged)
    }

    /// The times until a consumer received the records that were sent in `span`.
    pub fn latencies_to(&self, consumer: &Self, span: &Range<u64>) -> Latencies {
        self.latencies_until(span, |value, _| consumer.deliveries.get(&value).copied())
    }

    fn latencies_until(
        &self,
        span: &Range<u64>,
        end: impl Fn(i64, Option<u64>) -> Option<u64>,
    ) -> Latencies {
        let sends = self.sends.0.iter();
        let mut times: Vec<_> = sends
            .filter(|(_, (_, began, _))| span.contains(began))
            .map(|(value, (_, began, at))| end(*value, *at).map(|at| at.saturating_sub(*began)))
            .collect();
        times.sort_unstable_by_key(|time| time.unwrap_or(u64::MAX));
        Latencies(times)
    }
}

/// Times in ns, in ascending order. `None` stands for a record that has not arrived.
pub struct Latencies(Vec<Option<u64>>);

impl Latencies {
    /// `None` if there are no records, or too many have not arrived.
    pub fn percentile(&self, percent: usize) -> Option<Duration> {
        let rank = (self.0.len() * percent).div_ceil(100).checked_sub(1)?;
        self.0[rank].map(Duration::from_nanos)
    }
}

/// Sleeps, and returns that span on the clock of the histories.
pub fn let_pass(time: Duration) -> Range<u64> {
    let start = now();
    thread::sleep(time);
    start..now()
}

impl Sends {
    fn add(&mut self, event: Timed) {
        let Op::Send { log, value, .. } = event.event.op else {
            return;
        };
        match event.event.phase {
            Phase::Invoke => {
                self.0.insert(value, (log, event.at, None));
            }
            Phase::Ok => {
                if let Some((_, _, acknowledged)) = self.0.get_mut(&value) {
                    *acknowledged = Some(event.at);
                }
            }
            Phase::Fail | Phase::Info => {}
        }
    }

    fn wait(&self, since: u64, logs: &[String]) -> Option<Duration> {
        let first = |wanted: &String| {
            let sends = self.0.values();
            let after = sends.filter(|(log, began, _)| log == wanted && *began > since);
            after.filter_map(|(_, _, acknowledged)| *acknowledged).min()
        };
        let last = logs.iter().map(first).collect::<Option<Vec<_>>>()?;
        let last = last.into_iter().max()?;
        Some(Duration::from_nanos(last - since))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    fn line(at: u64, phase: &str, log: &str, value: i64) -> String {
        format!(
            r#"{{"at":{at},"process":1,"type":"{phase}","f":"send","log":"{log}","value":{value}}}"#
        ) + "\n"
    }

    #[test]
    fn a_busy_partition_hides_no_pause_and_a_missing_acknowledgement_counts() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        let mut tail = Tail::at_the_end(file.path()).unwrap();
        let sends = [
            ("a-0", 1, 10),
            ("a-0", 20, 90),
            ("a-1", 30, 40),
            ("a-1", 50, 60),
            ("a-0", 95, 99),
        ];
        for (value, (log, began, ended)) in (1..).zip(sends) {
            let lines = line(began, "invoke", log, value) + &line(ended, "ok", log, value);
            file.write_all(lines.as_bytes()).unwrap();
        }
        file.write_all(line(100, "invoke", "a-1", 9).as_bytes())
            .unwrap();
        tail.read().unwrap();
        assert_eq!(tail.longest_pause(&(30..70)), Duration::from_nanos(80));
        assert_eq!(tail.longest_pause(&(91..99)), Duration::from_nanos(9));
        assert_eq!(tail.p99(&(0..100)), Some(Duration::from_nanos(70)));
        assert_eq!(tail.p99(&(30..100)), Some(Duration::from_nanos(10)));
        assert_eq!(tail.p99(&(0..101)), None);
        assert_eq!(tail.p99(&(200..300)), None);
    }

    #[test]
    fn only_records_that_were_sent_afterwards_count() {
        let path = std::env::temp_dir().join(format!("dlog-tail-{}", std::process::id()));
        let mut file = File::create(&path).unwrap();
        let mut write = |text: &str| file.write_all(text.as_bytes()).unwrap();
        write(&line(5, "invoke", "a-0", 1));
        let second = line(10, "invoke", "a-0", 2);
        let (half, rest) = second.split_at(20);
        let mut tail = Tail::at_the_end(&path).unwrap();
        write(half);
        tail.read().unwrap();
        write(rest);
        write(&line(101, "ok", "a-0", 2));
        write(&line(102, "invoke", "a-0", 3));
        write(&line(103, "invoke", "a-1", 4));
        tail.read().unwrap();
        let logs = ["a-0".to_owned(), "a-1".to_owned()];
        assert_eq!(tail.wait(100, &logs[..1]), None);
        write(&line(140, "ok", "a-0", 3));
        tail.read().unwrap();
        assert_eq!(tail.wait(100, &logs[..1]), Some(Duration::from_nanos(40)));
        assert_eq!(tail.wait(100, &logs), None);
        write(&line(190, "ok", "a-1", 4));
        tail.read().unwrap();
        assert_eq!(tail.wait(100, &logs), Some(Duration::from_nanos(90)));
        std::fs::remove_file(path).unwrap();
    }
}
