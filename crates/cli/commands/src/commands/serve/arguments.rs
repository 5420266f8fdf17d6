//! The flags of `dlog serve`, made from the table of settings: one flag for each.

use std::path::PathBuf;

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use dlog_cli_common::paths;
use dlog_metadata::configs::ConfigKind;
use dlog_metadata::configs::broker::ServerValues;

use crate::config::resolve::{self, Resolved};
use crate::config::sources::{self, Given, Origin};
use crate::config::table::{SETTINGS, Setting};
use crate::config::{ConfigError, budgets, cgroup};

/// The flags of the command line. The default is a command line without flags.
#[derive(Clone, Debug, Default)]
pub struct ServeArgs {
    config: Option<PathBuf>,
    given: Vec<Given>,
    /// Values that count unless the file, the environment or a flag has another one.
    defaults: Vec<Given>,
    /// Values that override the file, and yield to `DLOG_*` variables and flags.
    of_kafka: Vec<Given>,
}

const CONFIG: &str = "config-file";

/// The settings that `-h` shows, each with a summary that fits on one line.
const COMMON_SETTINGS: [(&str, &str); 8] = [
    ("data.dir", "Data directory"),
    ("kafka", "Listeners for Kafka clients"),
    (
        "advertised.listeners",
        "Addresses advertised to clients, each NAME://host:port",
    ),
    ("http", "Console and metrics address, or off"),
    ("node.id", "Id of this node"),
    ("peer", "Address for traffic between the nodes of a cluster"),
    ("join", "Peer addresses of the cluster to bootstrap or join"),
    ("log.level", "error, warn, info, debug or trace"),
];

impl ServeArgs {
    /// The ids of all flags, for clap's rules.
    pub fn ids() -> impl Iterator<Item = &'static str> {
        SETTINGS.iter().map(|it| it.def.name).chain([CONFIG])
    }

    /// A command line with only `--config`, or without flags.
    pub fn with_config(config: Option<PathBuf>) -> Self {
        Self {
            config,
            ..Self::default()
        }
    }

    /// The same command line, with another default for one setting.
    pub fn with_default(mut self, name: &str, value: &str) -> Self {
        self.defaults.push(Given {
            name: name.to_owned(),
            value: value.to_owned(),
            origin: Origin::Default,
        });
        self
    }

    /// The same command line, with settings that were translated from Kafka's.
    pub fn with_kafka_settings(self, of_kafka: Vec<Given>) -> Self {
        Self { of_kafka, ..self }
    }

    /// Merges file, environment and flags.
    ///
    /// # Errors
    /// The first setting that does not exist or value that is not allowed, with its place.
    pub fn resolve(&self) -> Result<Resolved, ConfigError> {
        resolve::resolve(self.collect()?)
    }

    /// Returns the unchecked settings of all sources, from the weakest to the strongest.
    ///
    /// # Errors
    /// When the file or a variable cannot be read.
    pub fn collect(&self) -> Result<Vec<Given>, ConfigError> {
        let variable = std::env::var_os("DLOG_CONFIG").filter(|path| !path.is_empty());
        let file = self.config.clone().or(variable.map(PathBuf::from));
        let mut all = match file {
            Some(path) => {
                let expanded = paths::expand(&path).map_err(|reason| ConfigError::Read {
                    path,
                    source: std::io::Error::other(reason),
                })?;
                sources::read_file(&expanded)?
            }
            None => Vec::new(),
        };
        all.extend(self.of_kafka.iter().cloned());
        all.extend(sources::from_environment(std::env::vars_os())?);
        all.extend(self.given.iter().cloned());
        let memory_limit = cgroup::Limits::of_process().memory_bytes;
        let mut defaults = self.defaults.clone();
        defaults.extend(memory_limit.into_iter().flat_map(budgets::lowered));
        defaults.extend(memory_limit.map(budgets::max_partitions));
        defaults.retain(|default| all.iter().all(|given| given.name != default.name));
        Ok([defaults, all].concat())
    }

    fn read(matches: &ArgMatches) -> Self {
        let config = matches.get_one::<PathBuf>(CONFIG).cloned();
        let given = SETTINGS.iter().filter_map(|setting| {
            let values = matches.get_many::<String>(setting.def.name)?;
            let values: Vec<&str> = values.map(String::as_str).collect();
            Some(Given {
                name: setting.def.name.to_owned(),
                value: values.join(","),
                origin: Origin::Flag(setting.flag.to_owned()),
            })
        });
        Self {
            config,
            given: given.collect(),
            ..Self::default()
        }
    }
}

impl FromArgMatches for ServeArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self::read(matches))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::read(matches);
        Ok(())
    }
}

impl Args for ServeArgs {
    fn augment_args(command: Command) -> Command {
        let config = Arg::new(CONFIG)
            .long("config")
            .value_name("path")
            .value_parser(clap::value_parser!(PathBuf))
            .help("TOML configuration file. Every setting is also a flag: --help lists them all")
            .long_help(
                "TOML configuration file, in the format of `dlog config print` [env: DLOG_CONFIG]",
            )
            .help_heading("Settings: flags override the environment, which overrides the file");
        SETTINGS
            .iter()
            .map(argument)
            .fold(command.arg(config), Command::arg)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

fn argument(setting: &'static Setting) -> Arg {
    let default = match &setting.default {
        // The table's default applies only to a single node.
        _ if setting.def.name == ServerValues::node_id.name => " [default: automatic]".to_owned(),
        Some(default) => format!(" [default: {default}]"),
        None => String::new(),
    };
    let description = setting.def.doc.trim_end_matches('.');
    let long_help = format!("{description}{default} [env: {}]", setting.variable());
    let common = COMMON_SETTINGS
        .iter()
        .find(|(name, _)| *name == setting.def.name);
    let summary = common.map_or(description, |(_, summary)| *summary);
    let action = match setting.def.kind {
        ConfigKind::List => ArgAction::Append,
        _ => ArgAction::Set,
    };
    Arg::new(setting.def.name)
        .long(setting.flag)
        .value_name(setting.def.form())
        // Shell completions use `help`. Manual pages need `long_help` for a flag that `-h` hides.
        .help(format!("{summary}{default}"))
        .long_help(long_help)
        .hide_short_help(common.is_none())
        .help_heading(setting.def.section.title())
        // A hidden flag is still accepted, with a warning.
        .hide(!setting.is_served())
        .action(action)
        // Some numbers are negative: -1 is "no limit" in many of Kafka's settings.
        .allow_negative_numbers(true)
}
