//! Runs the loads of one setup, and saves each round.
//!
//! Kafka runs on from load to load, so that it stays warm, unless only one of the two uses TLS. This server starts without data for
//! each load, so that its memory is that of the load. The contenders take turns within a round, so that changes in the speed of the
//! machine affect all of them. A contender that fails leaves the load, and the others go on.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::catalog::{Contender, Load, Work};
use super::client::Client;
use super::disk::Disk;
use super::figures::{self, Figures, Measure};
use super::launcher::{Launcher, Running};
use super::libraries::{Java, Librdkafka};
use super::plan::Step;
use super::progress::Progress;
use super::results::{Machine, Results, Series, Setup};
use super::topics::Topics;
use super::trial::Trial;
use super::warm_up::{self, WINDOW_SECONDS, WarmUp};
use super::{limits, restart};
use crate::bench::BenchOptions;
use crate::bench::brokers::Kind;
use crate::bench::machine::{self, Filler};

/// One setup with its brokers and its disk.
pub struct Session<'a> {
    pub options: &'a BenchOptions,
    pub results_file: PathBuf,
    pub progress: &'a Progress,
    pub setup: Setup,
    pub launcher: Launcher<'a>,
    pub disk: &'a Disk,
    pub java: Option<&'a Java>,
    pub librdkafka: Option<&'a Librdkafka>,
    pub filler: Option<&'a Filler>,
}

impl Session<'_> {
    /// Measures the limits of the machine, and then each step.
    pub fn run(&self, steps: &[Step], results: &mut Results) -> Result<()> {
        if !self.options.records.is_comparison() {
            results.put_machine(self.machine()?);
        }
        let mut kafka = None;
        for (index, step) in steps.iter().enumerate() {
            let load = step.load;
            self.progress
                .check_time()
                .with_context(|| format!("from {} on", load.name))?;
            println!(
                "{}: {} (minute {:.1})",
                load.name,
                load.title,
                self.progress.minutes()
            );
            if matches!(load.work, Work::Restart) {
                self.restarts(step, results)?;
                continue;
            }
            let keeps_kafka = steps.get(index + 1).is_some_and(|next| {
                next.load.is_secured == load.is_secured && !matches!(next.load.work, Work::Restart)
            });
            kafka = self.loads(step, kafka, keeps_kafka, results)?;
        }
        Ok(())
    }

    fn machine(&self) -> Result<Machine> {
        let mut rounds = Vec::new();
        for _ in 0..self.options.rounds {
            self.filler.map_or(Ok(()), Filler::fill_page_cache)?;
            let round = limits::throughputs(self.disk, Duration::from_secs(self.options.seconds))?;
            let measures = [Measure::SequentialMbPerS, Measure::LoopbackMbPerS];
            println!("limits: {}", figures::line(&round, &measures));
            rounds.push(round);
        }
        Ok(Machine {
            setup: self.setup,
            description: machine::describe(&self.disk.folder),
            limits: rounds,
        })
    }

    /// Returns the value, or records the failure of a contender.
    fn record<T>(&self, load: Load, contender: Contender, result: Result<T>) -> Option<T> {
        let part = format!("{}, {}, {}", self.setup, load.name, contender.title());
        self.progress.record(part, result)
    }

    fn round_seconds(&self, load: Load) -> u64 {
        self.options
            .records
            .round_seconds(load, self.options.seconds)
    }

    fn restarts(&self, step: &Step, results: &mut Results) -> Result<()> {
        let entrant = |&contender| Ok((self.series(step.load, contender)?, contender));
        let mut entrants = step.contenders.iter().map(entrant).collect::<Result<_>>()?;
        self.rounds(step.load, &mut entrants, results, |&mut contender| {
            let brokers = self.launcher.brokers(contender)?;
            restart::measure(&brokers, contender, self.options.records.recovery_gib)
        })
    }

    /// Starts and warms the brokers that a step needs, and runs its rounds. Returns Kafka if it is to be kept and has not failed.
    fn loads(
        &self,
        step: &Step,
        kafka: Option<Running>,
        keeps_kafka: bool,
        results: &mut Results,
    ) -> Result<Option<Running>> {
        let load = step.load;
        let is_kafka_new = kafka.is_none();
        let mut brokers = Vec::from_iter(kafka);
        for &contender in &step.contenders {
            if brokers.iter().all(|one| one.base != contender.base()) {
                brokers.extend(self.record(load, contender, self.launcher.start(contender, load)));
            }
        }
        let mut entrants = Vec::new();
        for running in &brokers {
            let users = step
                .contenders
                .iter()
                .filter(|one| one.base() == running.base);
            for (index, &contender) in users.enumerate() {
                let entrant = self.prepare(
                    self.trial(running, load, contender),
                    index == 0,
                    is_kafka_new,
                );
                entrants.extend(self.record(load, contender, entrant));
            }
        }
        self.rounds(load, &mut entrants, results, |topics| {
            topics.measure(self.round_seconds(load))
        })?;
        let mut kafkas = step
            .contenders
            .iter()
            .filter(|one| one.kind() == Kind::Kafka);
        let is_kept = keeps_kafka
            && kafkas.all(|&contender| {
                let entrant = entrants
                    .iter_mut()
                    .find(|(series, _)| series.contender == contender);
                entrant.is_some_and(|(_, topics)| {
                    self.record(load, contender, topics.delete()).is_some()
                })
            });
        Ok(brokers
            .into_iter()
            .find(|one| is_kept && one.base == Contender::Kafka))
    }

    /// Creates the topics of a contender. Only the first contender of a broker `warms` it.
    fn prepare<'t>(
        &'t self,
        trial: Trial<'t>,
        warms: bool,
        is_kafka_new: bool,
    ) -> Result<(Series, Topics<'t>)> {
        let mut series = self.series(trial.load, trial.contender)?;
        let mut topics = Topics::create(trial, self.filler, series.seconds)?;
        if warms {
            match trial.contender.kind() {
                Kind::Dlog => self.warm_dlog(&mut topics)?,
                Kind::Kafka => series.warm_up = Some(self.warm_kafka(&mut topics, is_kafka_new)?),
            }
        }
        Ok((series, topics))
    }

    fn trial<'t>(&'t self, running: &'t Running, load: Load, contender: Contender) -> Trial<'t> {
        Trial {
            options: &self.options.records,
            client: Client {
                brokers: &running.brokers,
                broker: &running.broker,
            },
            disk: self.disk,
            java: self.java,
            librdkafka: self.librdkafka,
            load,
            contender,
        }
    }

    /// Runs the load for one window if the journal must grow for it.
    fn warm_dlog(&self, topics: &mut Topics<'_>) -> Result<()> {
        let options = &self.options.records;
        let window = WINDOW_SECONDS.min(options.warm_up_cap);
        if window > 0 && topics.trial.load.fills_journal() && !options.is_comparison() {
            topics.measure(window)?;
        }
        Ok(())
    }

    /// Runs the load until Kafka's speed is steady or the cap is reached. A new broker first gets its shortest warm-up.
    fn warm_kafka(&self, topics: &mut Topics<'_>, is_new: bool) -> Result<WarmUp> {
        let options = &self.options.records;
        let least = if is_new {
            options.first_warm_up_seconds(self.setup.nodes, topics.trial.load.is_secured)
        } else {
            0
        };
        let cap = options.warm_up_cap.max(least);
        let (began, mut speeds, mut seconds) = (Instant::now(), Vec::new(), 0);
        while seconds < least || (seconds < cap && !warm_up::is_steady(&speeds)) {
            speeds.extend(warm_up::speed(&topics.measure(WINDOW_SECONDS.min(cap))?));
            seconds = began.elapsed().as_secs();
        }
        let is_steady = warm_up::is_steady(&speeds);
        let verdict = if is_steady {
            "steady"
        } else {
            "not known to be steady"
        };
        println!("  Kafka is {verdict} after {seconds} s; speeds of the windows: {speeds:.4?}");
        Ok(WarmUp { seconds, is_steady })
    }

    /// A series without rounds.
    fn series(&self, load: Load, contender: Contender) -> Result<Series> {
        let programs = self.launcher.programs(contender)?;
        Ok(Series {
            setup: self.setup,
            load: load.name.to_owned(),
            contender,
            broker: programs.describe(contender.kind())?,
            seconds: self.round_seconds(load),
            warm_up: None,
            rounds: Vec::new(),
        })
    }

    /// Measures each entrant once in each round, in an order that changes with the round. Removes those that fail.
    fn rounds<T>(
        &self,
        load: Load,
        entrants: &mut Vec<(Series, T)>,
        results: &mut Results,
        measure: impl Fn(&mut T) -> Result<Figures>,
    ) -> Result<()> {
        let shown = [load.work.measures(), &[Measure::CompilerPercent]].concat();
        for round in 1..=self.options.rounds as usize {
            for (series, subject) in entrants.iter_mut() {
                let Some(figures) = self.record(load, series.contender, measure(subject)) else {
                    continue;
                };
                let line = figures::line(&figures, &shown);
                println!("  round {round}, {}: {line}", series.contender.title());
                series.rounds.push(figures);
                results.put(series.clone());
                results.save(&self.results_file)?;
            }
            entrants.retain(|(series, _)| series.rounds.len() == round);
            entrants.reverse();
        }
        Ok(())
    }
}
