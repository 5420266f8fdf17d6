//! One load against one contender: creates its topics, runs its clients, and deletes the topics.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};

use super::catalog::{Contender, EVERYDAY_RATE, Library, Load, PACED, Requests, Work};
use super::client::Client;
use super::client_program::{ClientProgram, Scenario};
use super::disk::Disk;
use super::figures::{Figures, Measure};
use super::kernel_events::Counters;
use super::libraries::{self, Java, Librdkafka};
use super::limits;
use super::meter::{self, Traffic};
use super::plan::RecordOptions;
use crate::bench::brokers::{Durability, Kind, topic_setting};

/// Size of the backlog for each second of a round.
const BACKLOG_BYTES_PER_S: u64 = 100_000_000;
/// Kafka refuses to create 10,000 partitions in one request.
const MAX_PARTITIONS_PER_REQUEST: u32 = 5000;
/// The requests of the producer beside a consumer of many partitions.
const FOLLOWED: Requests = Requests::of(1, 1).at(500);
/// Time in which this server drains its write buffers after a load. It begins after an idle second.
const DRAIN_TIME: Duration = Duration::from_secs(2);

/// A load with all that it needs to run.
#[derive(Clone, Copy)]
pub struct Trial<'a> {
    pub options: &'a RecordOptions,
    pub client: Client<'a>,
    pub disk: &'a Disk,
    /// Needed if the load has a Java client.
    pub java: Option<&'a Java>,
    /// Needed if the load has a Python client.
    pub librdkafka: Option<&'a Librdkafka>,
    pub load: Load,
    pub contender: Contender,
}

impl Trial<'_> {
    /// The topic of the load. Two contenders that share a broker differ in their durability.
    fn topic(&self) -> &'static str {
        match self.contender.durability() {
            Durability::Fsync => "load_fsync",
            Durability::Os => "load_os",
        }
    }

    /// The topic that readers of old records read.
    fn backlog(&self) -> &'static str {
        match self.contender.durability() {
            Durability::Fsync => "backlog_fsync",
            Durability::Os => "backlog_os",
        }
    }

    fn has_backlog(&self) -> bool {
        matches!(self.load.work, Work::Fetch { .. } | Work::CatchUp)
    }

    /// Creates the topics for rounds of this length.
    pub fn prepare(&self, seconds: u64) -> Result<()> {
        self.create_topic(self.topic(), self.load.partitions)?;
        self.touch_partitions()?;
        if self.has_backlog() {
            self.create_topic(self.backlog(), 6)?;
            self.client
                .fill(self.backlog(), seconds * BACKLOG_BYTES_PER_S)?;
        }
        Ok(())
    }

    /// Deletes the topics, and waits until their files are gone.
    pub fn clean(&self) -> Result<()> {
        let Client { brokers, broker } = self.client;
        if self.has_backlog() {
            brokers.delete_topic(broker, self.backlog())?;
        }
        brokers.delete_topic(broker, self.topic())
    }

    fn create_topic(&self, topic: &str, partitions: u32) -> Result<()> {
        let Client { brokers, broker } = self.client;
        let setting = topic_setting((broker.kind, self.contender.durability()));
        let mut created = partitions.min(MAX_PARTITIONS_PER_REQUEST);
        brokers.create_topic_with(broker, topic, created, setting)?;
        while created < partitions {
            created = partitions.min(created + MAX_PARTITIONS_PER_REQUEST);
            brokers.grow_topic(broker, topic, created)?;
        }
        Ok(())
    }

    /// Writes to every partition, because the first write to a new one costs both brokers more than later ones.
    fn touch_partitions(&self) -> Result<()> {
        let requests = Requests {
            record_bytes: 10,
            connections: 1,
            ..Requests::of(100, 1)
        };
        // Each run begins with the same partition, so one run must reach them all.
        for seconds in [1, 4, 16, 64] {
            let written = self.client.produce(self.topic(), requests, seconds)?;
            if written.records >= 2 * u64::from(self.load.partitions) {
                return Ok(());
            }
        }
        bail!("the broker needs more than a minute to write to each partition twice")
    }

    /// Runs the clients for so many seconds.
    pub fn measure(&self, seconds: u64) -> Result<Figures> {
        let (client, time) = (self.client, Duration::from_secs(seconds));
        let (address, topic) = (&client.broker.address, self.topic());
        let produce = |requests| Ok(Traffic::from(client.produce(topic, requests, seconds)?));
        match self.load.work {
            Work::Everyday(library) => {
                let rate = Some(EVERYDAY_RATE);
                self.with_clients(library, Scenario::Everyday, rate, |clients| {
                    self.counted(|| clients.run(rate, seconds))
                })
            }
            Work::Idle => {
                let rate = Some(EVERYDAY_RATE);
                self.with_clients(Library::Librdkafka, Scenario::Everyday, rate, |_| {
                    self.idle(time)
                })
            }
            Work::Sequential { assigned } => {
                let scenario = Scenario::Sequential { assigned };
                self.with_clients(Library::Librdkafka, scenario, None, |clients| {
                    self.counted(|| clients.run(None, seconds))
                })
            }
            Work::Production { is_paced } => {
                let rate = is_paced.then_some(self.options.production_rate);
                self.with_clients(Library::Java, Scenario::Production, rate, |clients| {
                    self.metered(|| clients.run(rate, seconds))
                })
            }
            Work::Produce(requests) => self.metered(|| produce(requests)),
            Work::Paced => {
                let mut figures = self.metered(|| produce(PACED))?;
                if Contender::PUBLISHED.contains(&self.contender) {
                    figures.extend(limits::paced_latencies(self.disk, time)?);
                }
                Ok(figures)
            }
            Work::EndToEnd => {
                let line = format!(
                    "e2e {topic} --seconds {seconds} --record-bytes 1000 --batch-records 1 --rate 500"
                );
                self.metered(|| Ok(client.run(&line)?.into()))
            }
            Work::Keyed(Library::Java) => {
                self.metered(|| self.java()?.produce(address, topic, seconds))
            }
            Work::Keyed(Library::Librdkafka) => {
                self.metered(|| libraries::librdkafka_produce(address, topic, time))
            }
            Work::Follow { busy, assigned } => self.follow(busy, assigned, seconds),
            Work::Fetch { is_cold } => self.metered(|| self.read_backlog(is_cold, time)),
            Work::CatchUp => {
                let mut figures = self.metered(|| {
                    let (mut live, read) = self.beside_reader(time, || produce(PACED))?;
                    let reader_mb_per_s = read.figures[&Measure::MbPerS];
                    live.figures.insert(Measure::ReaderMbPerS, reader_mb_per_s);
                    Ok(live)
                })?;
                if Contender::PUBLISHED.contains(&self.contender) {
                    let plain = || limits::paced_latencies(self.disk, time);
                    figures.extend(self.beside_reader(time, plain)?.0);
                }
                Ok(figures)
            }
            Work::Restart => bail!("a restart cannot use a running broker"),
        }
    }

    fn metered(&self, clients: impl FnOnce() -> Result<Traffic> + Send) -> Result<Figures> {
        // With fewer partitions the buffers hold a negligible part of a round.
        let fills_buffers = self.load.partitions >= 1000
            && self.load.fills_journal()
            && (self.contender.kind(), self.contender.durability())
                == (Kind::Dlog, Durability::Fsync);
        let drain_time = if fills_buffers {
            DRAIN_TIME
        } else {
            Duration::ZERO
        };
        meter::measure(self.client.broker, self.disk, drain_time, || {
            let traffic = clients()?;
            ensure!(traffic.records > 0, "the clients have moved no records");
            Ok(traffic)
        })
    }

    /// As [`Self::metered`], and also counts context switches and system calls.
    fn counted(&self, clients: impl FnOnce() -> Result<Traffic> + Send) -> Result<Figures> {
        let counters = Counters::start(&self.client.broker.pids())?;
        self.metered(|| {
            let mut traffic = clients()?;
            if let Some(counters) = counters {
                traffic
                    .figures
                    .extend(counters.per_record(traffic.records)?);
            }
            Ok(traffic)
        })
    }

    /// Measures the broker after it has written out the records of the warm-up.
    fn idle(&self, time: Duration) -> Result<Figures> {
        thread::sleep(DRAIN_TIME);
        meter::measure(self.client.broker, self.disk, Duration::ZERO, || {
            thread::sleep(time);
            Ok(Traffic::default())
        })
    }

    fn java(&self) -> Result<&Java> {
        self.java.context("the Java clients were not compiled")
    }

    /// Runs a round with new clients, after they have warmed up at `rate`.
    fn with_clients(
        &self,
        library: Library,
        scenario: Scenario,
        rate: Option<u32>,
        round: impl FnOnce(&mut ClientProgram) -> Result<Figures>,
    ) -> Result<Figures> {
        let open_and_measure = |clients: &mut ClientProgram| {
            clients.open(scenario, self.client.broker, self.topic())?;
            clients.warm_up(rate, self.options.warm_up_cap)?;
            let figures = round(clients)?;
            clients.close()?;
            Ok(figures)
        };
        match library {
            Library::Java => self.java()?.with_program(open_and_measure),
            Library::Librdkafka => {
                let librdkafka = self.librdkafka.context("librdkafka was not installed")?;
                open_and_measure(&mut librdkafka.start()?)
            }
        }
    }

    fn follow(&self, busy: u32, assigned: u32, seconds: u64) -> Result<Figures> {
        let mut consumer = None;
        if assigned > 0 {
            consumer = Some(self.java()?.follow(
                &self.client.broker.address,
                self.topic(),
                assigned,
            )?);
        }
        let line = self.client.produce_line(self.topic(), FOLLOWED, seconds);
        let mut written = 0;
        let figures = self.metered(|| {
            let output = self
                .client
                .run(&format!("{line} --busy-partitions {busy}"))?;
            written = output.records;
            Ok(output.into())
        })?;
        if let Some(consumer) = consumer {
            let read = consumer.finish()?;
            ensure!(
                read == written,
                "the consumer has read {read} of {written} records"
            );
        }
        Ok(figures)
    }

    /// Reads the whole backlog, again and again for `time`.
    fn read_backlog(&self, is_cold: bool, time: Duration) -> Result<Traffic> {
        let began = Instant::now();
        let (mut records, mut bytes, mut seconds) = (0, 0, 0.0);
        while began.elapsed() < time {
            if is_cold {
                self.evict_backlog()?;
            }
            let left_seconds = time.saturating_sub(began.elapsed()).as_secs() + 1;
            let read = self.client.run(&format!(
                "fetch {} --seconds {left_seconds}",
                self.backlog()
            ))?;
            records += read.records;
            bytes += read.bytes;
            seconds += read.seconds;
        }
        let figures = Figures::from([(Measure::MbPerS, bytes as f64 / 1e6 / seconds)]);
        Ok(Traffic {
            records,
            bytes,
            figures,
        })
    }

    /// Runs `work` while a reader fetches the backlog from the disk. Returns the results of both.
    fn beside_reader<T>(
        &self,
        time: Duration,
        work: impl FnOnce() -> Result<T>,
    ) -> Result<(T, Traffic)> {
        thread::scope(|scope| {
            let reader = scope.spawn(|| self.read_backlog(true, time));
            let result = work()?;
            let read = reader.join().map_err(|_| anyhow!("the reader panicked"))?;
            Ok((result, read?))
        })
    }

    /// Removes the segments of the backlog from the page cache. They must be synced.
    fn evict_backlog(&self) -> Result<()> {
        let Client { brokers, broker } = self.client;
        brokers.evict(broker.kind, self.backlog())
    }
}
