//! Compares this server with other builds of it. These tables are only for the terminal.

use super::tables::{ratio_cells, table};
use crate::bench::records::catalog::{self, Contender, Work};
use crate::bench::records::figures::Measure::{
    self, CpuPerGib, DiskBurstMb, DiskMbPerMb, MbPerS, MemoryMib, P99Ms,
};
use crate::bench::records::results::{Results, Setup};

/// The table of the loads that this server and `other` have both run in a setup.
pub fn table_of(results: &Results, setup: Setup, other: Contender) -> String {
    let mut rows = Vec::new();
    for load in catalog::select(&["all"]) {
        let measures: &[Measure] = match load.work {
            Work::Everyday(_) | Work::Idle | Work::Sequential { .. } | Work::Restart => {
                load.work.measures()
            }
            Work::Paced => &[CpuPerGib, P99Ms, DiskMbPerMb, DiskBurstMb, MemoryMib],
            _ => &[CpuPerGib, MbPerS, P99Ms, MemoryMib],
        };
        for &measure in measures {
            let of = |contender| results.spread(setup, load.name, contender, measure);
            let (ours, theirs) = (of(Contender::Dlog), of(other));
            if ours.is_some() && theirs.is_some() {
                let mut row = vec![load.name.to_owned(), measure.title().to_owned()];
                row.extend(ratio_cells(ours, theirs, measure));
                rows.push(row);
            }
        }
    }
    let head = [
        "load",
        "measure",
        Contender::Dlog.title(),
        other.title(),
        "ratio",
    ];
    table(&head.map(str::to_owned), &rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_needs_both_builds_and_divides_the_new_by_the_old() {
        let results = Results::default()
            .with("6x1", Contender::Dlog, CpuPerGib, &[2.0])
            .with("6x1", Contender::Old, CpuPerGib, &[8.0])
            .with("6x6", Contender::Dlog, CpuPerGib, &[3.0]);
        let text = table_of(&results, Setup::ONE_NODE, Contender::Old);
        let rows: Vec<_> = text.lines().skip(2).collect();
        assert_eq!(rows, ["| 6x1 | broker CPU s/GiB | 2.00 | 8.00 | 0.25 |"]);
    }
}
