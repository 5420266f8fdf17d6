//! The results of all runs so far, in a JSON file that is saved after each round.
//!
//! A new measurement of a load replaces the earlier one with the same setup and contender. All others stay.

use std::fmt;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use super::catalog::Contender;
use super::disk::DiskKind;
use super::figures::{Figures, Measure, Spread};
use super::warm_up::WarmUp;

/// The nodes and the disk that loads run on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Setup {
    pub disk: DiskKind,
    pub nodes: u32,
}

impl Setup {
    pub const ONE_NODE: Self = Self {
        disk: DiskKind::Own,
        nodes: 1,
    };
    pub const THREE_NODES: Self = Self {
        disk: DiskKind::Own,
        nodes: 3,
    };
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let noun = if self.nodes == 1 { "node" } else { "nodes" };
        write!(f, "{} {noun} on {}", self.nodes, self.disk.title())
    }
}

/// The rounds of one load against one contender.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Series {
    pub setup: Setup,
    pub load: String,
    pub contender: Contender,
    /// The broker's name, version and settings.
    pub broker: String,
    /// Length of a round.
    pub seconds: u64,
    /// Kafka's warm-up for this load.
    pub warm_up: Option<WarmUp>,
    pub rounds: Vec<Figures>,
}

/// The machine of a setup, and its limits without a broker.
#[derive(Debug, Serialize, Deserialize)]
pub struct Machine {
    pub setup: Setup,
    pub description: String,
    pub limits: Vec<Figures>,
}

/// All saved measurements.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Results {
    pub machines: Vec<Machine>,
    pub series: Vec<Series>,
}

impl Results {
    /// Reads the file. A missing file has no results.
    pub fn read(path: &Path) -> Result<Self> {
        match fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            read => serde_json::from_slice(&read?).with_context(|| {
                let path = path.display();
                format!("{path} has no results of this version: delete it, or name another file with --results")
            }),
        }
    }

    /// Replaces the file in one step, so that an interruption cannot damage it.
    pub fn save(&self, path: &Path) -> Result<()> {
        let beside = path.with_extension("new");
        fs::write(&beside, serde_json::to_vec_pretty(self)?)
            .and_then(|()| fs::rename(&beside, path))
            .with_context(|| format!("cannot save {}", path.display()))
    }

    pub fn put_machine(&mut self, machine: Machine) {
        self.machines.retain(|old| old.setup != machine.setup);
        self.machines.push(machine);
    }

    pub fn machine(&self, setup: Setup) -> Option<&Machine> {
        self.machines.iter().find(|machine| machine.setup == setup)
    }

    pub fn put(&mut self, series: Series) {
        let key = (series.setup, &series.load, series.contender);
        self.series
            .retain(|old| (old.setup, &old.load, old.contender) != key);
        self.series.push(series);
    }

    pub fn get(&self, setup: Setup, load: &str, contender: Contender) -> Option<&Series> {
        let mut all = self.series.iter();
        all.find(|series| {
            (series.setup, &*series.load, series.contender) == (setup, load, contender)
        })
    }

    pub fn spread(
        &self,
        setup: Setup,
        load: &str,
        contender: Contender,
        measure: Measure,
    ) -> Option<Spread> {
        Spread::of(&self.get(setup, load, contender)?.rounds, measure)
    }
}

#[cfg(test)]
impl Results {
    /// Adds a series with one measure, on one node.
    pub fn with(
        mut self,
        load: &str,
        contender: Contender,
        measure: Measure,
        values: &[f64],
    ) -> Self {
        let rounds = values
            .iter()
            .map(|value| Figures::from([(measure, *value)]));
        self.put(Series {
            setup: Setup::ONE_NODE,
            load: load.to_owned(),
            contender,
            broker: contender.title().to_owned(),
            seconds: 20,
            warm_up: None,
            rounds: rounds.collect(),
        });
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_run_replaces_only_the_series_that_it_measures() {
        let first = Results::default()
            .with("6x1", Contender::Dlog, Measure::MbPerS, &[1.0, 2.0, 3.0])
            .with("6x1", Contender::Kafka, Measure::MbPerS, &[5.0]);
        let read: Results = serde_json::from_str(&serde_json::to_string(&first).unwrap()).unwrap();
        let second = read.with("6x1", Contender::Dlog, Measure::MbPerS, &[9.0, 7.0]);
        let shown = Contender::DEFAULTS.map(|contender| {
            let spread = second.spread(Setup::ONE_NODE, "6x1", contender, Measure::MbPerS);
            spread.unwrap().to_string()
        });
        assert_eq!(shown, ["8.00 (7.00–9.00)", "5.00"]);
    }
}
