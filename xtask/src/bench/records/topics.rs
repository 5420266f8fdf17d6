//! Keeps the topics of a contender from round to round. Creating thousands of partitions takes longer than a short round.

use anyhow::Result;

use super::catalog::Work;
use super::figures::{Figures, Measure};
use super::trial::Trial;
use crate::bench::machine::Filler;

/// Topics are replaced when their replicas hold this much, so that the disk does not fill.
const MAX_STORED_MB: f64 = 4000.0;

/// The topics of one trial.
pub struct Topics<'a> {
    pub trial: Trial<'a>,
    filler: Option<&'a Filler>,
    round_seconds: u64,
    /// `None` while the topics do not exist.
    stored_mb: Option<f64>,
}

impl<'a> Topics<'a> {
    /// Creates the topics for rounds of this length.
    pub fn create(
        trial: Trial<'a>,
        filler: Option<&'a Filler>,
        round_seconds: u64,
    ) -> Result<Self> {
        trial.prepare(round_seconds)?;
        Ok(Self {
            trial,
            filler,
            round_seconds,
            stored_mb: Some(0.0),
        })
    }

    /// Runs the load for a round, or for a window of a warm-up.
    pub fn measure(&mut self, seconds: u64) -> Result<Figures> {
        if self.stored_mb.is_none() {
            self.trial.prepare(self.round_seconds)?;
        }
        let stored_mb = self.stored_mb.get_or_insert(0.0);
        self.filler.map_or(Ok(()), Filler::fill_page_cache)?;
        let figures = self.trial.measure(seconds)?;
        if !matches!(self.trial.load.work, Work::Fetch { .. } | Work::Idle) {
            let replicas = self.trial.client.broker.pids().len();
            *stored_mb += figures[&Measure::MbPerS] * seconds as f64 * replicas as f64;
        }
        if *stored_mb >= MAX_STORED_MB {
            self.delete()?;
        }
        Ok(figures)
    }

    /// Deletes the topics if they exist.
    pub fn delete(&mut self) -> Result<()> {
        self.stored_mb.take().map_or(Ok(()), |_| self.trial.clean())
    }
}
