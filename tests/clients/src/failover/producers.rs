//! The producers of a trial. They keep their default settings, and write to all partitions at the same time.

use std::path::Path;
use std::thread;
use std::time::Instant;

use anyhow::{Result, ensure};

use super::measure::Tail;
use super::{LIBRARIES, PREFIX, RECOVERY_TIMEOUT, TOPIC};
use crate::chaos::run::{must_notice, read_to_end};
use crate::eos::clients::{CHECK_INTERVAL, Clients, Role, Setting, now};
use crate::eos::programs::{Library, Programs};
use crate::retry;

/// Interval between two records to the same partition, which is the resolution of a pause.
const SEND_INTERVAL: &str = "every.ms=20";

/// A producer of each library, and its history.
pub(super) struct Producers<'a> {
    clients: Clients<'a>,
    partitions: usize,
    pub(super) tails: Vec<Tail>,
}

impl<'a> Producers<'a> {
    pub(super) fn start(
        programs: &'a Programs,
        bootstrap: String,
        partitions: usize,
        folder: &Path,
    ) -> Result<Self> {
        let mut clients = Clients::new(Setting {
            programs,
            bootstrap,
            secured: None,
            prefix: PREFIX.to_owned(),
            protocol: "default",
            given: vec![SEND_INTERVAL.to_owned()],
            folder: folder.to_owned(),
            seed: 0,
        });
        for library in LIBRARIES {
            clients.add(Role::Send(library), library.name())?;
        }
        let tail = |place| retry("a history", || Tail::at_the_end(&clients.history(place)));
        let tails = (0..LIBRARIES.len()).map(tail).collect::<Result<_>>()?;
        let mut producers = Self {
            clients,
            partitions,
            tails,
        };
        producers.until_all_partitions_acknowledge()?;
        Ok(producers)
    }

    /// Starts a consumer of Java, and returns its history.
    pub(super) fn add_consumer(&mut self) -> Result<Tail> {
        self.clients.add(Role::Watch(Library::Java), "consumer")?;
        let history = self.clients.history(LIBRARIES.len());
        retry("a history", || Tail::at_the_end(&history))
    }

    /// Waits until each partition has acknowledged a new record of each producer.
    pub(super) fn until_all_partitions_acknowledge(&mut self) -> Result<()> {
        let (since, begun) = (now(), Instant::now());
        let logs: Vec<_> = (0..self.partitions)
            .map(|it| format!("{TOPIC}-{it}"))
            .collect();
        for tail in &mut self.tails {
            while tail.wait(since, &logs).is_none() {
                ensure!(
                    begun.elapsed() < RECOVERY_TIMEOUT,
                    "a partition took no record for {RECOVERY_TIMEOUT:?}"
                );
                thread::sleep(CHECK_INTERVAL * 10);
                self.clients.attend()?;
                tail.read()?;
            }
        }
        Ok(())
    }

    /// Reads the topic, and fails if an acknowledged record is lost, duplicated or out of order.
    pub(super) fn stop_and_check(&mut self) -> Result<()> {
        self.clients.stop()?;
        read_to_end(&mut self.clients, "", &["in"])?;
        let events = dlog_history::merge::merge(self.clients.histories()?);
        let report = dlog_history::check(&events)?;
        ensure!(report.findings.is_empty(), "{report}");
        must_notice(&events, 0)
    }
}
