//! Parses the lines of the [workers](super::workers), and the report that `Jobs.java` prints about the topics.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail};

/// A record, as a client has read it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Content {
    pub key: String,
    pub value: String,
    /// The time in the delay header.
    pub due_ms: Option<u64>,
}

/// A worker's acknowledgement of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Accept,
    Release,
    Reject,
}

/// One delivery of a record to a worker. Times are Unix microseconds.
#[derive(Clone, Debug)]
pub(super) struct Delivery {
    /// The numbers of the process and the thread.
    pub worker: (usize, usize),
    pub offset: u64,
    pub count: u32,
    pub content: Content,
    pub action: Action,
    /// The time of the thread's previous poll with records. From then on, its client can have prefetched this record.
    pub prefetch_us: u64,
    /// A time after the server has sent the record.
    pub received_us: u64,
    /// A time before the worker has sent its acknowledgement. `None` if it never did.
    pub acknowledged_us: Option<u64>,
    /// Whether the server has confirmed the acknowledgement. An unconfirmed one can have had its effect too.
    pub is_confirmed: bool,
}

/// A dead letter.
#[derive(Clone, Debug)]
pub(super) struct Letter {
    /// The offset in the source.
    pub offset: u64,
    pub timestamp_ms: u64,
    pub count: u32,
    pub content: Content,
}

/// The source and its dead letters at the end of a run.
#[derive(Debug, Default)]
pub(super) struct Topics {
    pub records: BTreeMap<u64, Content>,
    pub letters: Vec<Letter>,
}

/// Parses the output of one process. A kill can cut its last line.
pub(super) fn deliveries(process: usize, output: &str) -> Result<Vec<Delivery>> {
    let mut deliveries: Vec<Delivery> = Vec::new();
    // For each thread, the indexes of the deliveries of its last poll.
    let mut open = BTreeMap::<&str, Vec<usize>>::new();
    // For each thread, the times of its previous and of its last poll.
    let mut polls_us = BTreeMap::<&str, (u64, u64)>::new();
    let complete = output.rsplit_once('\n').map_or("", |(lines, _)| lines);
    for line in complete.lines() {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["got", thread, time, offset, count, letter, ref rest @ ..] => {
                let (received_us, poll) = (time.parse()?, open.entry(thread).or_default());
                let times_us = polls_us.entry(thread).or_insert((received_us, received_us));
                if poll.is_empty() {
                    *times_us = (times_us.1, received_us);
                }
                poll.push(deliveries.len());
                deliveries.push(Delivery {
                    worker: (process, thread.parse()?),
                    offset: offset.parse()?,
                    count: count.parse()?,
                    content: content(rest)?,
                    action: action(letter)?,
                    prefetch_us: times_us.0,
                    received_us,
                    acknowledged_us: None,
                    is_confirmed: false,
                });
            }
            ["says", thread, time] => {
                for index in open.get(thread).into_iter().flatten() {
                    deliveries[*index].acknowledged_us = Some(time.parse()?);
                }
            }
            [answer @ ("stored" | "failed"), thread, ..] => {
                for index in open.remove(thread).into_iter().flatten() {
                    deliveries[index].is_confirmed = answer == "stored";
                }
            }
            _ => bail!("process {process} has printed {line:?}"),
        }
    }
    Ok(deliveries)
}

pub(super) fn count_workers(deliveries: &[Delivery]) -> usize {
    let workers = deliveries.iter().map(|delivery| delivery.worker);
    workers.collect::<BTreeSet<_>>().len()
}

pub(super) fn topics(report: &str) -> Result<Topics> {
    let mut topics = Topics::default();
    for line in report.lines() {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["record", offset, ref rest @ ..] => {
                topics.records.insert(offset.parse()?, content(rest)?);
            }
            ["letter", offset, time, count, ref rest @ ..] => topics.letters.push(Letter {
                offset: offset.parse()?,
                timestamp_ms: time.parse()?,
                count: count.parse()?,
                content: content(rest)?,
            }),
            _ => bail!("the report has the line {line:?}"),
        }
    }
    Ok(topics)
}

fn content(words: &[&str]) -> Result<Content> {
    let [key, value, due] = *words.first_chunk().context("a record lacks fields")?;
    Ok(Content {
        key: key.to_owned(),
        value: value.to_owned(),
        due_ms: (due != "-").then(|| due.parse()).transpose()?,
    })
}

fn action(letter: &str) -> Result<Action> {
    Ok(match letter {
        "A" | "H" => Action::Accept,
        "R" => Action::Release,
        "J" => Action::Reject,
        _ => bail!("a plan has the letter {letter:?}"),
    })
}
