//! Starts the broker of a contender without data, with the program and the security that a load needs.
//!
//! Both brokers use their default settings, except that the files of a deleted topic are removed after a second, and a new group
//! does not wait for more members.

use std::fs;

use anyhow::{Context, Result};

use super::catalog::{Contender, Load};
use super::disk::Disk;
use super::plan::RecordOptions;
use crate::bench::brokers::{Broker, Brokers, Programs};
use crate::bench::find;

/// Settings of all brokers. They shorten two waits between rounds: for the files of a deleted topic, and for a new group.
const SETTINGS: [(&str, &str); 2] = [
    ("log.segment.delete.delay.ms", "1000"),
    ("group.initial.rebalance.delay.ms", "0"),
];

/// The programs, the disk and the number of nodes of a setup.
pub struct Launcher<'a> {
    pub options: &'a RecordOptions,
    pub programs: &'a Programs,
    pub disk: &'a Disk,
    pub nodes: u32,
}

/// A running broker. Dropping it kills the processes.
pub struct Running {
    /// The [`Contender::base`] of the contenders that use it.
    pub base: Contender,
    pub brokers: Brokers,
    pub broker: Broker,
}

impl Launcher<'_> {
    /// Deletes the data of a contender's broker, which must not be running. Returns the means to start it.
    pub fn brokers(&self, contender: Contender) -> Result<Brokers> {
        let folder = self.disk.folder.join(contender.base().title());
        fs::create_dir_all(&folder)?;
        let mut programs = self.programs(contender)?;
        programs.server = self
            .disk
            .limited(&programs.server, contender.base().title())?;
        programs.java = self.disk.limited(&programs.java, "java")?;
        let brokers = Brokers::new(&folder, programs)?;
        Ok(brokers.of_nodes(self.nodes as usize).with(&SETTINGS))
    }

    pub fn programs(&self, contender: Contender) -> Result<Programs> {
        let mut programs = self.programs.clone();
        if let Some(program) = self.options.program_of(contender) {
            programs.server = find(program)?;
        }
        if contender == Contender::Old {
            // An older build would refuse a new setting.
            programs.server_settings.clear();
        }
        Ok(programs)
    }

    pub fn start(&self, contender: Contender, load: Load) -> Result<Running> {
        let mut brokers = self.brokers(contender)?;
        if load.is_secured {
            brokers = brokers.secured()?;
        }
        let started = brokers.start(contender.kind());
        Ok(Running {
            base: contender.base(),
            broker: started.with_context(|| format!("{} does not start", contender.title()))?,
            brokers,
        })
    }
}
