//! Reads partitions of topics from a position to their ends, or without an end.
//!
//! Invariants: with `--follow`, partitions and topics that are added later are read from their first record. An offline partition
//! does not delay the others, and is read as soon as it is back.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use dlog_cli_common::{connection, render};
use dlog_client::{Client, ClientError, ConsumerConfig, Fetcher, Polled, Position, TopicPartition};
use dlog_storage::record::RecordError;
use indicatif::{ProgressBar, ProgressStyle};
use kafka_protocol::ResponseError;
use regex::Regex;
use uuid::Uuid;

use super::{ConsumeArgs, Output, RETRY_PAUSE, is_worth_waiting};

/// How long to wait silently for the start offsets of all partitions. After that, the user gets a
/// note.
const START_NOTE_DELAY: Duration = Duration::from_secs(1);
/// Interval between searches for new partitions.
const SEARCH_INTERVAL: Duration = Duration::from_secs(2);

/// Prints the records of all requested partitions.
pub(super) async fn consume(arguments: &ConsumeArgs, output: &mut Output<'_>) -> Result<()> {
    let client = connect(arguments).await?;
    output.connect(&client);
    let config = ConsumerConfig {
        committed_only: !arguments.uncommitted,
        ..ConsumerConfig::default()
    };
    let mut reading = Reading {
        arguments,
        pattern: arguments.regex.then(|| arguments.pattern()).transpose()?,
        fetcher: Fetcher::new(client.clone(), config),
        client,
        known: BTreeSet::new(),
        ids: BTreeMap::new(),
        pending: BTreeMap::new(),
        last_error: None,
        has_begun: false,
        ends: (!arguments.follows()).then(BTreeMap::new),
        has_open_transactions: false,
        next_search: Instant::now(),
        damaged: 0,
        idle_polls: 0,
        progress: ProgressBar::hidden(),
    };
    let mut retries = RetryLimit::for_connecting(arguments);
    while let Err(error) = reading.find_partitions().await {
        retries.wait_or_fail(error).await?;
    }
    reading.has_begun = true;
    ensure!(
        !reading.known.is_empty() || !reading.pending.is_empty() || arguments.follows(),
        "no topic matches"
    );
    // A new partition gets its leader soon.
    let began = Instant::now();
    while !reading.pending.is_empty() && began.elapsed() < START_NOTE_DELAY {
        tokio::time::sleep(RETRY_PAUSE).await;
        reading.search_again().await;
    }
    match &reading.last_error {
        Some(error) if !reading.pending.is_empty() => {
            connection::note(&format!(
                "{error}; trying again, and reading the other partitions"
            ));
        }
        _ => {
            let ends = reading.ends.iter().flat_map(BTreeMap::values).copied();
            // With an open transaction, these ends may lie before the last record.
            let are_all = !reading.has_open_transactions;
            connection::check_position(arguments.from(), ends, are_all)?;
        }
    }
    let starts_at_end_by_default = arguments.from.is_none() && arguments.from() == Position::End;
    if starts_at_end_by_default && output.writer.is_terminal {
        connection::note(
            "waiting for new records; to read the existing ones, add --from beginning",
        );
    }
    reading.show_progress();
    while !output.is_full() {
        let Some(polled) = reading.next().await? else {
            break;
        };
        for (partition, fetched) in &polled.fetched {
            let end = reading.ends.as_ref();
            let end = end.and_then(|ends| ends.get(partition).copied());
            if let Err(error) = output.print(partition, fetched, end).await {
                reading.skip_damaged(partition, &damaged_record(error)?);
            }
        }
        output.flush()?;
    }
    reading.progress.finish_and_clear();
    if reading.has_open_transactions && !output.is_full() {
        // --until conflicts with --follow.
        let wait = if arguments.until.is_none() {
            "--follow waits for it, and "
        } else {
            ""
        };
        connection::note(&format!(
            "stopped before an open transaction, so later records are missing; {wait}--uncommitted prints them"
        ));
    }
    ensure!(
        reading.damaged == 0,
        "{} could not be read completely",
        render::count(reading.damaged, "partition")
    );
    Ok(())
}

/// Extracts the error of a damaged record.
///
/// # Errors
/// Any other error, for example when the output was closed.
pub(super) fn damaged_record(error: anyhow::Error) -> Result<ClientError> {
    match error.downcast::<ClientError>() {
        Ok(error @ ClientError::Record { .. }) => Ok(error),
        Ok(error) => Err(error.into()),
        Err(error) => Err(error),
    }
}

/// Tells the user that the rest of a partition is not read.
pub(super) fn report_damage(error: &ClientError) {
    let advice = match error {
        ClientError::Record {
            topic,
            partition,
            source: RecordError::Undecodable { last_offset, .. },
            ..
        } => {
            let next = last_offset + 1;
            format!(
                "its producer wrote it this way; skip it with `--partition {partition} --from {next}`, or for a group with \
                 `dlog group reset-offsets GROUP --topic {topic}:{partition} --to-offset {next} --execute`"
            )
        }
        _ => "`dlog cluster verify` repairs it from another replica; if there is none, use `dlog log salvage`".to_owned(),
    };
    connection::note(&format!(
        "{error}; the rest of this partition is not read: {advice}"
    ));
}

/// Connects. Waits if the broker is not up yet.
pub(super) async fn connect(arguments: &ConsumeArgs) -> Result<Client> {
    let mut retries = RetryLimit::for_connecting(arguments);
    loop {
        match arguments.remote.connect().await {
            Ok(client) => return Ok(client),
            Err(error) => retries.wait_or_fail(error).await?,
        }
    }
}

/// Limits retries while a broker is away: to `--timeout`, or not at all when following.
struct RetryLimit {
    began: Instant,
    limit: Option<Duration>,
    has_reported: bool,
}

impl RetryLimit {
    fn new(arguments: &ConsumeArgs) -> Self {
        Self {
            began: Instant::now(),
            limit: (!arguments.follows()).then_some(arguments.remote.timeout),
            has_reported: false,
        }
    }

    /// Limits the first connection unless --follow is given: the address is probably wrong.
    fn for_connecting(arguments: &ConsumeArgs) -> Self {
        Self {
            limit: (!arguments.follow).then_some(arguments.remote.timeout),
            ..Self::new(arguments)
        }
    }

    /// Waits before the next attempt.
    ///
    /// # Errors
    /// The error, if another attempt is not allowed.
    async fn wait_or_fail(&mut self, error: ClientError) -> Result<()> {
        let is_over = self
            .limit
            .is_some_and(|limit| self.began.elapsed() >= limit);
        if is_over || !is_worth_waiting(&error) {
            return Err(error.into());
        }
        if !std::mem::replace(&mut self.has_reported, true) {
            connection::note(&format!("{error}; trying again"));
        }
        tokio::time::sleep(RETRY_PAUSE).await;
        Ok(())
    }
}

struct Reading<'a> {
    arguments: &'a ConsumeArgs,
    pattern: Option<Regex>,
    client: Client,
    fetcher: Fetcher,
    /// All partitions that are or were read.
    known: BTreeSet<TopicPartition>,
    /// The ids of their topics.
    ids: BTreeMap<Arc<str>, Uuid>,
    /// Partitions whose start offset is not known yet, with the position where they are to begin.
    pending: BTreeMap<TopicPartition, Position>,
    /// The error that the last of them returned.
    last_error: Option<ClientError>,
    /// Whether all partitions that existed at the start were found.
    has_begun: bool,
    /// The offset at which reading of each partition ends; `None` when following.
    ends: Option<BTreeMap<TopicPartition, i64>>,
    /// Whether one of these offsets is the start of an open transaction.
    has_open_transactions: bool,
    /// Time of the next search for partitions.
    next_search: Instant,
    /// Number of partitions that were not read to the end because of damaged records.
    damaged: u64,
    /// Polls in a row without records.
    idle_polls: u32,
    progress: ProgressBar,
}

impl Reading<'_> {
    /// Starts to read all partitions that are not read yet. An error with one topic does not stop the others.
    async fn find_partitions(&mut self) -> Result<(), ClientError> {
        let topics: Vec<String> = match &self.pattern {
            Some(pattern) => {
                let topics = self.client.topics().await?.into_iter();
                // Internal topics match only if the pattern begins with `_`.
                let wants_internal = self.arguments.names().any(|name| name.starts_with('_'));
                let named = topics.filter(|topic| {
                    pattern.is_match(&topic.name) && (wants_internal || !topic.internal)
                });
                named.map(|topic| topic.name).collect()
            }
            None => self.arguments.names().cloned().collect(),
        };
        let mut looked = Ok(());
        for topic in topics {
            let result = self.find_partitions_of(topic.into()).await;
            looked = looked.and(result);
        }
        looked
    }

    /// Searches for partitions again. An error is kept in `last_error`, and reported only when no other partition is left.
    async fn search_again(&mut self) {
        let began = Instant::now();
        if let Err(error) = self.find_partitions().await {
            self.last_error = Some(error);
        }
        // A broker that does not answer must not delay all other partitions.
        self.next_search = Instant::now() + SEARCH_INTERVAL.max(began.elapsed() * 10);
    }

    async fn find_partitions_of(&mut self, topic: Arc<str>) -> Result<(), ClientError> {
        let info = self.client.refresh(&topic, false).await?;
        if self.ids.get(&topic).is_some_and(|id| *id != info.id) {
            self.forget(&topic);
        }
        let mut new = info.choose(&self.arguments.partitions)?;
        new.retain(|partition| !self.known.contains(&(topic.clone(), *partition)));
        self.ids.insert(topic.clone(), info.id);
        let from = self.arguments.from();
        let usual = if self.has_begun {
            Position::Beginning
        } else {
            from
        };
        let mut places: Vec<(Position, Vec<i32>)> = Vec::new();
        for partition in new {
            let place = self.pending.get(&(topic.clone(), partition));
            let place = *place.unwrap_or(&usual);
            match places.iter_mut().find(|(other, _)| *other == place) {
                Some((_, partitions)) => partitions.push(partition),
                None => places.push((place, vec![partition])),
            }
        }
        for (place, partitions) in places {
            self.begin(&topic, &partitions, place).await?;
        }
        Ok(())
    }

    /// Starts to read those partitions whose start offsets are known.
    async fn begin(
        &mut self,
        topic: &Arc<str>,
        partitions: &[i32],
        from: Position,
    ) -> Result<(), ClientError> {
        if partitions.is_empty() {
            return Ok(());
        }
        let later = from.from_now_on(&self.client);
        let committed = !self.arguments.uncommitted;
        let at = |place| {
            self.client
                .known_offsets(topic, partitions, place, committed)
        };
        let (starts, mut failed) = at(from).await;
        let mut ends = BTreeMap::new();
        if self.ends.is_some() {
            let end = Position::End;
            // The uncommitted ends come first, so that new records do not look like an open transaction.
            let mut uncommitted_ends = BTreeMap::new();
            if committed {
                let client = &self.client;
                let reachable = Vec::from_iter(starts.keys().copied());
                (uncommitted_ends, _) = client.known_offsets(topic, &reachable, end, false).await;
            }
            let (found, error) = at(end).await;
            (ends, failed) = (found, failed.or(error));
            let is_held_back =
                |(index, end)| uncommitted_ends.get(index).is_some_and(|it| it > end);
            self.has_open_transactions |= ends.iter().any(is_held_back);
        }
        for index in partitions {
            let partition = (topic.clone(), *index);
            let has_end = self.ends.is_none() || ends.contains_key(index);
            let Some(start) = starts.get(index).filter(|_| has_end) else {
                self.pending.insert(partition, later);
                continue;
            };
            if let Some(all) = &mut self.ends {
                all.extend(ends.get(index).map(|end| (partition.clone(), *end)));
            }
            self.idle_polls = 0;
            self.pending.remove(&partition);
            self.fetcher.read(partition.clone(), *start);
            self.known.insert(partition);
        }
        match failed {
            Some(error) if !is_worth_waiting(&error) => Err(error),
            failed => {
                self.last_error = failed.or(self.last_error.take());
                Ok(())
            }
        }
    }

    /// Whether the topic was deleted. Another one with its name may exist.
    async fn is_gone(&self, topic: &str) -> bool {
        match self.client.refresh(topic, false).await {
            Ok(info) => self.ids.get(topic) != Some(&info.id),
            Err(error) => error.response_error() == Some(ResponseError::UnknownTopicOrPartition),
        }
    }

    /// Stops reading a deleted topic, until a new one with its name exists.
    fn forget(&mut self, topic: &Arc<str>) {
        connection::note(&format!(
            "topic {topic} was deleted; a new one of this name is read from its beginning"
        ));
        let of_topic = |partition: &TopicPartition| partition.0 == *topic;
        let read: Vec<_> = self
            .known
            .iter()
            .filter(|at| of_topic(at))
            .cloned()
            .collect();
        for partition in read {
            self.fetcher.stop(&partition);
            self.known.remove(&partition);
        }
        self.pending.retain(|partition, _| !of_topic(partition));
        self.ids.remove(topic);
    }

    /// Shows a progress bar if standard error is a terminal and standard output is not.
    fn show_progress(&mut self) {
        let is_watched = io::stderr().is_terminal() && !io::stdout().is_terminal();
        let Some(ends) = self.ends.as_ref().filter(|_| is_watched) else {
            return;
        };
        let left = self.fetcher.positions().map(|(partition, next)| {
            let end = ends.get(partition).copied().unwrap_or(next);
            u64::try_from(end.saturating_sub(next)).unwrap_or(0)
        });
        let bar = ProgressBar::new(left.sum());
        if let Ok(style) =
            ProgressStyle::with_template("{bar:40} {pos} of {len} offsets  {eta} left")
        {
            self.progress = bar.with_style(style);
        }
    }

    /// The next records; `None` at the end.
    async fn next(&mut self) -> Result<Option<Polled>> {
        let mut retries = RetryLimit::new(self.arguments);
        loop {
            if !self.drop_finished() {
                // All other partitions are finished.
                let Some(error) = self.last_error.take().filter(|_| !self.pending.is_empty())
                else {
                    return Ok(None);
                };
                retries.wait_or_fail(error).await?;
                self.search_again().await;
                continue;
            }
            if self.ends.is_none() && Instant::now() >= self.next_search {
                self.search_again().await;
            }
            if self.fetcher.is_empty() {
                if self.damaged > 0 && self.pending.is_empty() {
                    return Ok(None);
                }
                tokio::time::sleep(RETRY_PAUSE).await;
                continue;
            }
            let mut polled = self.fetcher.poll().await;
            self.note_progress(&polled);
            if self.idle_polls > 0 && self.waits_for_download().await {
                self.idle_polls = 0;
            }
            let mut failed = None;
            for (partition, error) in std::mem::take(&mut polled.failed) {
                if !self.known.contains(&partition) {
                    continue;
                }
                match self.handle_error(&partition, error).await {
                    Ok(left) => failed = failed.or(left),
                    // The error comes again with the next poll, and the records of other partitions
                    // are not lost.
                    Err(_) if polled.has_records() => {}
                    Err(error) => return Err(error),
                }
            }
            // One broken partition must not stop the others.
            match failed.filter(|_| !polled.has_records()) {
                Some(error) => retries.wait_or_fail(error).await?,
                None => return Ok(Some(polled)),
            }
        }
    }

    /// Stops reading a partition that has damaged records. The others are still read.
    fn skip_damaged(&mut self, partition: &TopicPartition, error: &ClientError) {
        report_damage(error);
        self.fetcher.stop(partition);
        self.damaged += 1;
    }

    /// Handles an error of a partition. Returns the error if only a retry can help.
    async fn handle_error(
        &mut self,
        partition: &TopicPartition,
        error: ClientError,
    ) -> Result<Option<ClientError>> {
        if matches!(error, ClientError::Record { .. }) {
            self.skip_damaged(partition, &error);
            return Ok(None);
        }
        let is_about = |wanted| error.response_error() == Some(wanted);
        let is_deleted = is_about(ResponseError::OffsetOutOfRange);
        let is_odd = is_deleted || is_about(ResponseError::UnknownTopicOrPartition);
        if is_odd && self.ends.is_none() && self.is_gone(&partition.0).await {
            self.forget(&partition.0);
            return Ok(None);
        }
        // With an explicit offset the user wants that record and no other.
        if is_deleted && !matches!(self.arguments.from(), Position::Offset(_)) {
            self.skip_deleted(partition, error).await?;
            return Ok(None);
        }
        Ok(Some(error))
    }

    fn note_progress(&mut self, polled: &Polled) {
        let gone = polled.fetched.iter().map(|(_, fetched)| fetched.moved_by());
        let gone: u64 = gone.sum();
        self.progress.inc(gone);
        // The last offsets may have no records any more. Then the broker has nothing more to send.
        let is_at_end = self.ends.as_ref().is_some_and(|ends| {
            self.fetcher.positions().all(|(partition, _)| {
                let end = ends.get(partition).copied().unwrap_or(0);
                let mut fetched = polled.fetched.iter();
                fetched.any(|(at, of)| at == partition && of.high_watermark >= end)
            })
        });
        self.idle_polls = match gone == 0 && is_at_end {
            true => self.idle_polls + 1,
            false => 0,
        };
    }

    /// Whether the next record of a partition is in tiered storage.
    async fn waits_for_download(&self) -> bool {
        for ((topic, partition), next) in self.fetcher.positions() {
            if self.client.may_be_offloaded(topic, *partition, next).await {
                return true;
            }
        }
        false
    }

    /// Stops reading finished partitions. Returns false if none is left.
    fn drop_finished(&mut self) -> bool {
        let Some(ends) = &self.ends else {
            return true;
        };
        let positions = self.fetcher.positions();
        let finished: Vec<TopicPartition> = positions
            .filter(|(partition, next)| ends.get(*partition).is_some_and(|end| next >= end))
            .map(|(partition, _)| partition.clone())
            .collect();
        for partition in finished {
            self.fetcher.stop(&partition);
        }
        self.idle_polls < 2 && !self.fetcher.is_empty()
    }

    /// Continues at the first remaining record if the next ones were deleted.
    async fn skip_deleted(&mut self, partition: &TopicPartition, error: ClientError) -> Result<()> {
        let (topic, index) = partition;
        let committed = !self.arguments.uncommitted;
        let first = self
            .client
            .offsets(topic, &[*index], Position::Beginning, committed)
            .await?;
        let next = self.fetcher.positions().find(|(at, _)| *at == partition);
        let first = first.get(index).copied();
        let Some(first) = first.filter(|first| next.is_some_and(|(_, next)| next < *first)) else {
            return Err(error.into());
        };
        connection::note(&format!(
            "records of {topic}-{index} were deleted before they were read; continuing at offset {first}"
        ));
        self.fetcher.seek(partition, first);
        Ok(())
    }
}
