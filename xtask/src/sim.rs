//! `cargo xtask sim`: builds the simulator with some optimisation, and runs it. Needs no network.

use anyhow::Result;
use clap::Args;
use dlog_test_clients::steps::{Steps, cargo};

/// Options of `cargo xtask sim`.
#[derive(Clone, Debug, Args)]
pub struct SimOptions {
    /// Arguments of the simulator: `--seed N`, `--seeds K`, `--minutes M`, `--work SECONDS`, `--history FILE`, `--trace FILE`,
    /// `--without FEATURE`, a preset such as `--tiered`, `--planted FAULT` to put a fault into the server, or `--all-planted` to search for each of these faults;
    /// `--help` lists them.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// Runs simulations. If one finds a fault, the step fails, and the output says how to repeat the
/// run.
pub fn run(steps: &mut Steps, options: &SimOptions) {
    steps.step("simulation", |root| -> Result<()> {
        let mut arguments = vec!["run", "--locked", "--package", "dlog-sim"];
        // A fault that is not switched on costs one load, so one build serves all runs.
        arguments.extend(["--features", "planted", "--profile", "sim", "--"]);
        arguments.extend(options.arguments.iter().map(String::as_str));
        cargo(root, &arguments, &[])
    });
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::SimOptions;

    #[derive(Parser)]
    struct Arguments {
        #[command(flatten)]
        sim: SimOptions,
    }

    #[test]
    fn all_arguments_go_to_the_simulator() {
        let given = ["--seed", "7", "--planted", "ForgottenSegment"];
        let parsed = Arguments::parse_from(["sim"].iter().chain(&given));
        assert_eq!(parsed.sim.arguments, given);
    }
}
