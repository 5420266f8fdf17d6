//! Runs the loads of one setup, and saves each round.
//!
//! Kafka runs on from load to load, so that it stays warm, unless only one of the two uses TLS. This server starts without data for
//! each load, so that its memory is that of the load. The contenders take turns within a round, so that changes in the speed of the
//! machine affect all of them.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};

use super::catalog::{Contender, Load, Work};
use super::client::Client;
use super::disk::Disk;
use super::figures::{self, Figures, Measure};
use super::launcher::{Launcher, Running};
use super::libraries::Java;
use super::plan::Step;
use super::results::{Machine, Results, Series, Setup};
use super::trial::Trial;
use super::warm_up::{self, FIRST_SECONDS, WINDOW_SECONDS, WarmUp};
use super::{limits, restart};
use crate::bench::BenchOptions;
use crate::bench::brokers::Kind;
use crate::bench::machine::{self, Filler};

/// A warm-up replaces its topics when it has moved this much, so that the disk does not fill.
const MAX_WARM_UP_MB: f64 = 4000.0;

/// The rounds of a comparison of builds share their topics if they last at most this long together. Longer ones could fill the disk.
const MAX_SHARED_TOPIC_SECONDS: u64 = 15;

/// One setup with its brokers and its disk.
pub struct Session<'a> {
    pub options: &'a BenchOptions,
    pub results_file: PathBuf,
    pub setup: Setup,
    pub launcher: Launcher<'a>,
    pub disk: &'a Disk,
    pub java: Option<&'a Java>,
    pub filler: Option<&'a Filler>,
}

impl Session<'_> {
    /// Measures the limits of the machine, and then each step.
    pub fn run(&self, steps: &[Step], results: &mut Results) -> Result<()> {
        if !self.options.records.is_comparison() {
            results.put_machine(self.machine()?);
        }
        let mut kafka = None;
        for step in steps {
            println!("{}: {}", step.load.name, step.load.title);
            let measured = if matches!(step.load.work, Work::Restart) {
                kafka = None;
                self.restarts(step, results)
            } else {
                self.loads(step, &mut kafka, results)
            };
            measured.with_context(|| format!("{} with {}", step.load.name, self.setup))?;
        }
        Ok(())
    }

    fn machine(&self) -> Result<Machine> {
        let mut rounds = Vec::new();
        for _ in 0..self.options.rounds {
            self.fill_page_cache()?;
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

    fn fill_page_cache(&self) -> Result<()> {
        self.filler.map_or(Ok(()), Filler::fill_page_cache)
    }

    fn restarts(&self, step: &Step, results: &mut Results) -> Result<()> {
        self.rounds(step, None, results, |contender| {
            let brokers = self.launcher.brokers(contender)?;
            restart::measure(&brokers, contender, self.options.records.recovery_gib)
        })
    }

    /// Starts and warms the brokers that a step needs, and runs its rounds.
    fn loads(&self, step: &Step, kafka: &mut Option<Running>, results: &mut Results) -> Result<()> {
        let load = step.load;
        let first_of = |base| {
            step.contenders
                .iter()
                .copied()
                .find(|one| one.base() == base)
        };
        drop(kafka.take_if(|running| running.broker.login.is_some() != load.is_secured));
        let mut warm_up = None;
        if let Some(contender) = first_of(Contender::Kafka) {
            let (running, least_seconds) = match kafka {
                Some(running) => (running, 0),
                None => (
                    kafka.insert(self.launcher.start(contender, load)?),
                    FIRST_SECONDS,
                ),
            };
            let trial = self.trial(running, load, contender);
            warm_up = Some(self.warm_kafka(&trial, least_seconds)?);
        }
        let shares_topics = self.shares_topics(step);
        let mut ours = Vec::new();
        let builds = [Contender::Dlog].into_iter().chain(Contender::OTHER_BUILDS);
        for contender in builds.filter_map(first_of) {
            let running = self.launcher.start(contender, load)?;
            let trial = self.trial(&running, load, contender);
            if shares_topics {
                trial.prepare(self.options.seconds)?;
            } else {
                self.warm_dlog(&trial)?;
            }
            ours.push(running);
        }
        self.rounds(step, warm_up, results, |contender| {
            let mut all = ours.iter().chain(kafka.as_ref());
            let running = all.find(|running| running.base == contender.base());
            let running = running.context("the broker is not running")?;
            let trial = self.trial(running, load, contender);
            if shares_topics {
                self.fill_page_cache()?;
                trial.measure(self.options.seconds)
            } else {
                self.round(&trial, self.options.seconds)
            }
        })
    }

    /// Whether each broker keeps its topics for all rounds, which saves time. Their first writes are then its only warm-up.
    fn shares_topics(&self, step: &Step) -> bool {
        let is_build = |one: &Contender| one.kind() == Kind::Dlog && one.base() == *one;
        self.options.records.is_comparison()
            && step.contenders.iter().all(is_build)
            && self.options.seconds * u64::from(self.options.rounds) <= MAX_SHARED_TOPIC_SECONDS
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
            load,
            contender,
        }
    }

    fn round(&self, trial: &Trial<'_>, seconds: u64) -> Result<Figures> {
        trial.prepare(seconds)?;
        self.fill_page_cache()?;
        let figures = trial.measure(seconds)?;
        trial.clean()?;
        Ok(figures)
    }

    /// Length of a window of a warm-up; 0 if there is no warm-up.
    fn window_seconds(&self) -> u64 {
        WINDOW_SECONDS.min(self.options.records.warm_up_cap)
    }

    /// Runs the load for one window, so that the server has its threads, buffers and files.
    fn warm_dlog(&self, trial: &Trial<'_>) -> Result<()> {
        if self.window_seconds() > 0 {
            self.round(trial, self.window_seconds())?;
        }
        Ok(())
    }

    /// Runs the load for `least_seconds` and until Kafka's speed is steady, but not beyond the cap.
    fn warm_kafka(&self, trial: &Trial<'_>, least_seconds: u64) -> Result<WarmUp> {
        let (window, cap) = (self.window_seconds(), self.options.records.warm_up_cap);
        let (mut speeds, mut seconds) = (Vec::new(), 0);
        let is_over = |speeds: &[f64], seconds| {
            seconds >= cap || (seconds >= least_seconds && warm_up::is_steady(speeds))
        };
        while !is_over(&speeds, seconds) {
            trial.prepare(window)?;
            self.fill_page_cache()?;
            let mut moved_mb = 0.0;
            while !is_over(&speeds, seconds) && moved_mb < MAX_WARM_UP_MB {
                let figures = trial.measure(window)?;
                speeds.extend(warm_up::speed(&figures));
                seconds += window;
                moved_mb += figures[&Measure::MbPerS] * window as f64;
            }
            trial.clean()?;
        }
        let is_steady = warm_up::is_steady(&speeds);
        let verdict = if is_steady { "steady" } else { "not steady" };
        println!("  Kafka is {verdict} after {seconds} s; speeds of the windows: {speeds:.3?}");
        Ok(WarmUp { seconds, is_steady })
    }

    /// Measures each contender once in each round, in an order that changes with the round.
    fn rounds(
        &self,
        step: &Step,
        kafka_warm_up: Option<WarmUp>,
        results: &mut Results,
        measure: impl Fn(Contender) -> Result<Figures>,
    ) -> Result<()> {
        let mut order = Vec::new();
        for &contender in &step.contenders {
            order.push(Series {
                setup: self.setup,
                load: step.load.name.to_owned(),
                contender,
                broker: self
                    .launcher
                    .programs(contender)?
                    .describe(contender.kind())?,
                seconds: self.options.seconds,
                warm_up: kafka_warm_up.filter(|_| contender.kind() == Kind::Kafka),
                rounds: Vec::new(),
            });
        }
        for round in 1..=self.options.rounds {
            for series in &mut order {
                let title = series.contender.title();
                let figures = measure(series.contender).context(title)?;
                let line = figures::line(&figures, step.load.work.measures());
                println!("  round {round}, {title}: {line}");
                series.rounds.push(figures);
                results.put(series.clone());
                results.save(&self.results_file)?;
            }
            order.rotate_left(1);
        }
        Ok(())
    }
}
