//! The stages of CI, their time budgets, and the table that compares the two.
//!
//! CI consists of several processes, so each stage writes its duration in seconds to `target/stages/NAME`.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::time::Instant;

use dlog_test_clients::steps::Steps;

const DIRECTORY: &str = "target/stages";

/// The budget of each stage in seconds, for two cores. `.ci/run` measures the first and the last one. `computing-tests` and `lint`
/// run beside other stages.
const BUDGETS: [(&str, u64); 9] = [
    ("build-xtask", 100),
    ("build-tests", 550),
    ("quick-tests", 350),
    ("waiting-tests", 550),
    ("shared-parts", 450),
    ("computing-tests", 1050),
    ("exclusive-parts", 750),
    ("lint", 1750),
    ("total", 2700),
];

/// Runs a stage, and records its duration.
pub fn timed(steps: &mut Steps, name: &str, stage: impl FnOnce(&mut Steps)) {
    assert!(
        BUDGETS.iter().any(|it| it.0 == name),
        "{name} has no budget"
    );
    let started = Instant::now();
    stage(steps);
    let (directory, seconds) = (steps.root().join(DIRECTORY), started.elapsed().as_secs());
    let written = fs::create_dir_all(&directory)
        .and_then(|()| fs::write(directory.join(name), seconds.to_string()));
    if let Err(error) = written {
        println!("warning: cannot record the duration of {name}: {error}");
    }
}

/// The last duration of each stage, followed by a warning for each exceeded budget. A slow machine is not a failure.
pub fn report(root: &Path) -> String {
    let (mut table, mut warnings) = (
        format!("{:<18}{:>8}{:>8}\n", "stage", "seconds", "budget"),
        String::new(),
    );
    for (name, budget) in BUDGETS {
        let text = fs::read_to_string(root.join(DIRECTORY).join(name));
        let seconds = text.as_deref().map_or("-", str::trim);
        // Writing to a string cannot fail.
        let _ = writeln!(table, "{name:<18}{seconds:>8}{budget:>8}");
        if seconds.parse().is_ok_and(|seconds: u64| seconds > budget) {
            let _ = writeln!(
                warnings,
                "warning: {name} took {seconds} s, and its budget is {budget} s"
            );
        }
    }
    table + &warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stage_above_its_budget_gets_a_warning() {
        let root = tempfile::tempdir().unwrap();
        timed(&mut Steps::new(root.path().to_owned()), "lint", |_| ());
        fs::write(root.path().join(DIRECTORY).join("total"), "99999\n").unwrap();
        let report = report(root.path());
        assert_eq!(report.matches(" - ").count(), BUDGETS.len() - 2, "{report}");
        let warnings: Vec<_> = report
            .lines()
            .filter(|it| it.starts_with("warning"))
            .collect();
        assert!(
            matches!(warnings[..], [only] if only.contains("total took 99999 s")),
            "{report}"
        );
    }
}
