//! One redrive: selects dead letters, and collects them into batches.

mod batch;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::Range;

use dlog_client::{Client, ClientError, Position};
use dlog_storage::record::Record;

use crate::Result;
use crate::claims::LetterId;
use crate::filter::Filter;
use crate::history::History;
use crate::job::{Job, JobBuilder, JobError, Placement};
use crate::reader::{self, Lookup};
use crate::report::Report;
use crate::source::Source;

/// The limits of the jobs that wait to be sent.
const MAX_PENDING_JOBS: usize = 1000;
const MAX_PENDING_BYTES: usize = 4 << 20;

/// How to redrive.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Which dead letters to send.
    pub filter: Filter,
    /// Which partitions to send them to.
    pub placement: Placement,
    /// Whether to only report what would be sent.
    pub is_dry_run: bool,
    /// Whether to neither read nor write the history, so that dead letters are sent again.
    pub ignores_history: bool,
    /// Whether to send the record at the offset of a dead letter without a copy, even if the topic id is missing or different.
    pub trusts_offsets: bool,
}

/// A redrive of one dead-letter topic.
pub struct Redrive {
    client: Client,
    topic: String,
    options: Options,
    history: Option<History>,
    builder: JobBuilder,
    /// By source topic, each job with its partition.
    pending: BTreeMap<String, Vec<(Job, i32)>>,
    pending_jobs: usize,
    pending_bytes: usize,
    /// The dead letters in the batches of other runs that this run has completed. They are already in the report.
    resumed: HashSet<LetterId>,
    report: Report,
}

impl Redrive {
    /// Reads the history of a dead-letter topic.
    ///
    /// # Errors
    /// [`Error::History`](crate::Error::History).
    pub async fn open(client: Client, topic: &str, options: Options) -> Result<Self> {
        let mut history = None;
        if !options.ignores_history {
            history = Some(History::load(&client, topic).await?);
        }
        Ok(Self {
            builder: JobBuilder::new(client.clone(), options.trusts_offsets),
            client,
            topic: topic.to_owned(),
            options,
            history,
            pending: BTreeMap::new(),
            pending_jobs: 0,
            pending_bytes: 0,
            resumed: HashSet::new(),
            report: Report::default(),
        })
    }

    /// The outcome so far. It is also valid after an error.
    pub fn report(&self) -> &Report {
        &self.report
    }

    /// Redrives the committed dead letters in a range of offsets.
    ///
    /// # Errors
    /// Any error that does not concern a single dead letter.
    pub async fn send_range(&mut self, partition: i32, mut offsets: Range<i64>) -> Result<()> {
        while !offsets.is_empty() {
            let page = reader::fetch(&self.client, (&self.topic, partition), offsets.start, true);
            let page = page.await;
            if matches!(page, Err(ClientError::Record { .. })) {
                // Otherwise the dead letters before an unreadable batch could never be sent.
                self.flush().await?;
            }
            let Some(page) = page? else {
                // Either retention has deleted the offset, or compaction has removed the rest of the log.
                let (client, partitions) = (&self.client, [partition]);
                let starts = client.offsets(&self.topic, &partitions, Position::Beginning, false);
                match starts.await?.get(&partition) {
                    Some(start) if *start > offsets.start => offsets.start = *start,
                    _ => break,
                }
                continue;
            };
            for record in page.records {
                if offsets.contains(&record.offset) {
                    self.add(partition, record).await?;
                }
            }
            offsets.start = page.offsets.end;
        }
        self.flush().await
    }

    /// Redrives the dead letters at these partitions and offsets, whether or not they are committed.
    ///
    /// # Errors
    /// Any error that does not concern a single dead letter.
    pub async fn send_selected(&mut self, positions: &BTreeSet<(i32, i64)>) -> Result<()> {
        let mut letters = Lookup::default();
        for &(partition, offset) in positions {
            let letter = letters.record(&self.client, (&self.topic, partition), offset);
            if let Some(record) = letter.await? {
                self.add(partition, record).await?;
            } else {
                let reason = "the dead letter was deleted".to_owned();
                self.report
                    .add_failure(LetterId(partition, offset, 0), reason);
            }
        }
        self.flush().await
    }

    /// Applies the filter to a dead letter, and queues its job.
    async fn add(&mut self, partition: i32, record: Record) -> Result<()> {
        let (filter, letter) = (&self.options.filter, LetterId::of(partition, &record));
        let source = Source::of(&record.headers);
        if self.resumed.contains(&letter) {
            return Ok(());
        }
        if !filter.matches_letter(&record, source.as_ref()) {
            self.report.unmatched += 1;
            return Ok(());
        }
        let Some(source) = source else {
            self.report.without_source += 1;
            return Ok(());
        };
        let is_sent = (self.history.as_ref()).is_some_and(|it| it.claims().is_sent(letter));
        if is_sent && !filter.needs_content() {
            self.report.already_sent += 1;
            return Ok(());
        }
        let job = match self.builder.build(letter, record, &source).await {
            Ok(job) if !filter.matches_content(&job.record) => {
                self.report.unmatched += 1;
                return Ok(());
            }
            Ok(_) if is_sent => {
                self.report.already_sent += 1;
                return Ok(());
            }
            Ok(job) => job,
            Err(JobError::Unsendable(_)) if is_sent => return Ok(()),
            Err(error) => return self.fail(letter, error),
        };
        let placement = self.options.placement;
        match self.builder.partition(&job, &source, placement).await {
            Ok(target) => self.queue(source.topic, job, target).await,
            Err(error) => self.fail(letter, error),
        }
    }

    fn fail(&mut self, letter: LetterId, error: JobError) -> Result<()> {
        match error {
            JobError::Unsendable(reason) => self.report.add_failure(letter, reason),
            JobError::Client(error) => return Err(error.into()),
        }
        Ok(())
    }

    async fn queue(&mut self, topic: String, job: Job, partition: i32) -> Result<()> {
        if self.options.is_dry_run {
            self.report.add_sent(&topic, &job);
            return Ok(());
        }
        self.pending_jobs += 1;
        self.pending_bytes += job.bytes();
        self.pending
            .entry(topic)
            .or_default()
            .push((job, partition));
        if self.pending_jobs >= MAX_PENDING_JOBS || self.pending_bytes >= MAX_PENDING_BYTES {
            self.flush().await?;
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<()> {
        (self.pending_jobs, self.pending_bytes) = (0, 0);
        for (topic, jobs) in std::mem::take(&mut self.pending) {
            self.send_batch(&topic, jobs).await?;
        }
        Ok(())
    }
}
