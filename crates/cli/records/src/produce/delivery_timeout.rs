//! The option `--delivery-timeout`, whose default depends on whether `--timeout` is given.

use std::time::Duration;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use dlog_cli_common::times;

const ID: &str = "delivery-timeout";
const TIMEOUT_ID: &str = "timeout";
const DEFAULT: Duration = Duration::from_secs(120);

/// The time limits of a record.
#[derive(Clone, Copy, Debug)]
pub(super) struct DeliveryTimeout {
    /// The limit of all attempts together.
    pub(super) total: Duration,
    /// The time within which attempts may begin. `--timeout` limits only this, because a slow upload may take longer.
    pub(super) retries: Duration,
}

impl FromArgMatches for DeliveryTimeout {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let has_timeout = matches.value_source(TIMEOUT_ID) == Some(ValueSource::CommandLine);
        let timeout = matches.get_one(TIMEOUT_ID).filter(|_| has_timeout);
        let given: Option<&Duration> = matches.get_one(ID);
        let retries = *given.or(timeout).unwrap_or(&DEFAULT);
        let total = given.copied().unwrap_or(retries.max(DEFAULT));
        Ok(Self { total, retries })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for DeliveryTimeout {
    fn augment_args(command: Command) -> Command {
        let help = "How long to retry a record, for example while a broker restarts: a number of seconds, or a duration such as \
                    5m [default: --timeout if it is given, otherwise 120]";
        let argument = Arg::new(ID)
            .long(ID)
            .value_name("SECONDS")
            .display_order(100);
        command.arg(argument.value_parser(times::seconds).help(help))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}
