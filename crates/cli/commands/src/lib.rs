//! The command line of `dlog`: the server, its configuration, and the commands for administration.
//!
//! Exit codes: 0 done; 1 failed, with one line on standard error that says why; 2 wrong usage; the
//! commands that talk to a broker have more. If the reader closes the output early, the command
//! ends with success.

mod commands;
mod config;
mod ignored_flags;
#[cfg(test)]
mod suggested_commands;

use std::ffi::OsString;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context as _;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{CommandFactory, FromArgMatches as _, Parser, Subcommand};
use dlog_cli_common::connection;

use commands::serve::ServeArgs;

const EXIT_CODES: &str = "Exit codes: 0 success; 1 failure, with one line on standard error that says why; 2 usage error. \
 Commands that talk to a broker have more: see their --help.";

/// A Kafka-compatible distributed commit log.
///
/// The default command is `dlog serve`.
#[derive(Debug, Parser)]
#[command(name = "dlog", version = dlog_env::release::name(), max_term_width = 100, after_help = EXIT_CODES)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the server.
    Serve(Box<ServeArgs>),
    /// Run one node for development and tests, optionally for the duration of a command.
    Dev(Box<commands::dev::DevArgs>),
    /// Try a cluster: three nodes on this machine that you can kill and revive while records are
    /// written and read.
    Demo(commands::demo::DemoArgs),
    /// Print a server's configuration, or show and change the settings of running brokers.
    Config(commands::config::ConfigArgs),
    /// Check whether this machine suits the server, and say what to change.
    Doctor(Box<commands::doctor::DoctorArgs>),
    /// Send lines as records.
    ///
    /// The command succeeds only when every record is acknowledged. Ctrl-C sends the records that were already read,
    /// and reports their number.
    Produce(Box<dlog_cli_records::produce::ProduceArgs>),
    /// Print records.
    Consume(Box<dlog_cli_records::consume::ConsumeArgs>),
    /// Print the latest record of a key, or its history.
    ///
    /// All partitions are searched for committed records. The topic setting dlog.key.index makes that fast.
    Get(Box<dlog_cli_records::get::GetArgs>),
    /// Create, list, describe, alter and delete topics.
    Topic(commands::topic::TopicArgs),
    /// List the topics, as `dlog topic list` does.
    Ls(commands::topic::LsArgs),
    /// Show the cluster status, decommission nodes and rebalance partitions.
    Cluster(commands::cluster::ClusterArgs),
    /// List the clients that are connected.
    Client(commands::client::ClientArgs),
    /// Check whether the server on this machine serves clients. For health checks.
    Health(commands::health::HealthArgs),
    /// List, describe and delete groups, diagnose consumer lag and reset offsets.
    Group(commands::group::GroupArgs),
    /// List, describe and abort transactions.
    Transaction(commands::transaction::TransactionArgs),
    /// Migrate topics and groups from another cluster, preserving their offsets.
    Mirror(commands::mirror::MirrorArgs),
    /// List, register, check and delete the schemas of the registry.
    Schema(commands::schema::SchemaArgs),
    /// Add, change, remove and list users with passwords.
    User(commands::user::UserArgs),
    /// Allow and deny operations, and show what was denied.
    Acl(commands::acl::AclArgs),
    /// Sign in to a cluster with your identity provider.
    Login(commands::login::LoginArgs),
    /// Remove the token of `dlog login`.
    Logout(commands::login::ClusterArg),
    /// Show your user and your groups, or the ACL that decides a request of yours.
    Whoami(commands::whoami::WhoamiArgs),
    /// Set client quotas for bandwidth, request time, partition changes and connections.
    Quota(commands::quota::QuotaArgs),
    /// Check, inspect and repair the data in object storage (preview for cloud stores).
    Remote(commands::remote::StoreArgs),
    /// Create, list, verify, copy and delete backups in object storage.
    Backup(commands::backup::BackupArgs),
    /// Start a new cluster with the data of a lost one, from object storage.
    Recover(Box<commands::recover::RecoverArgs>),
    /// Run the Helm chart's internal steps, which call the Kubernetes API from its pods.
    Kubernetes(commands::kubernetes::KubernetesArgs),
    /// Measure a broker: throughput and latency.
    Bench(dlog_cli_records::bench::BenchArgs),
    /// Inspect, check and repair the segments of a log, offline.
    Log(commands::log::LogArgs),
    /// Print the version, as `--version` does.
    Version,
    /// Print a completion script for a shell.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Print a manual page: of dlog, or of one of its commands.
    Man {
        /// The command, for example: topic create.
        command: Vec<String>,
        /// Write the pages of all commands into this directory instead.
        #[arg(long, value_name = "DIR", conflicts_with = "command", value_parser = dlog_cli_common::paths::parser())]
        dir: Option<PathBuf>,
    },
}

fn completions(shell: clap_complete::Shell) -> anyhow::Result<()> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Arguments::command(), "dlog", &mut script);
    std::io::stdout().write_all(&script)?;
    Ok(())
}

fn man(command: &[String], dir: Option<&Path>) -> anyhow::Result<()> {
    let mut all = Arguments::command();
    if let Some(dir) = dir {
        std::fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        return clap_mangen::generate_to(all, dir)
            .with_context(|| format!("cannot write to {}", dir.display()));
    }
    // Sets the full names of the commands, as users type them.
    all.build();
    let mut found = &all;
    for word in command {
        let Some(next) = found.find_subcommand(word) else {
            let message = format!("there is no command {}", command.join(" "));
            Arguments::command()
                .error(ErrorKind::InvalidSubcommand, message)
                .exit();
        };
        found = next;
    }
    let mut page = Vec::new();
    clap_mangen::Man::new(found.clone()).render(&mut page)?;
    std::io::stdout().write_all(&page)?;
    Ok(())
}

fn run(command: Option<Command>) -> anyhow::Result<ExitCode> {
    match command {
        None => return commands::serve::run(&ServeArgs::default()),
        Some(Command::Serve(arguments)) => return commands::serve::run(&arguments),
        Some(Command::Dev(arguments)) => return commands::dev::run(&arguments),
        Some(Command::Demo(arguments)) => return commands::demo::run(&arguments),
        Some(Command::Config(arguments)) => return commands::config::run(arguments),
        Some(Command::Doctor(arguments)) => return commands::doctor::run(&arguments),
        Some(Command::Produce(arguments)) => return dlog_cli_records::produce::run(*arguments),
        Some(Command::Get(arguments)) => return dlog_cli_records::get::run(*arguments),
        Some(Command::Consume(arguments)) => return dlog_cli_records::consume::run(*arguments),
        Some(Command::Topic(arguments)) => return commands::topic::run(arguments),
        Some(Command::Ls(arguments)) => return commands::topic::ls(arguments),
        Some(Command::Cluster(arguments)) => return commands::cluster::run(arguments),
        Some(Command::Client(arguments)) => return commands::client::run(arguments),
        Some(Command::Health(arguments)) => return commands::health::run(&arguments),
        Some(Command::Group(arguments)) => return commands::group::run(arguments),
        Some(Command::Transaction(arguments)) => return commands::transaction::run(arguments),
        Some(Command::Mirror(arguments)) => return commands::mirror::run(arguments),
        Some(Command::Schema(arguments)) => return commands::schema::run(arguments),
        Some(Command::User(arguments)) => return commands::user::run(arguments),
        Some(Command::Acl(arguments)) => return commands::acl::run(arguments),
        Some(Command::Login(arguments)) => return commands::login::run(arguments),
        Some(Command::Logout(arguments)) => return commands::login::log_out(&arguments),
        Some(Command::Whoami(arguments)) => return commands::whoami::run(arguments),
        Some(Command::Quota(arguments)) => return commands::quota::run(arguments),
        Some(Command::Remote(arguments)) => return commands::remote::run(arguments),
        Some(Command::Backup(arguments)) => return commands::backup::run(arguments),
        Some(Command::Recover(arguments)) => return commands::recover::run(&arguments),
        Some(Command::Kubernetes(arguments)) => return commands::kubernetes::run(arguments),
        Some(Command::Bench(arguments)) => return dlog_cli_records::bench::run(arguments),
        Some(Command::Log(arguments)) => return commands::log::run(&arguments),
        Some(Command::Version) => {
            write!(
                std::io::stdout(),
                "{}",
                Arguments::command().render_version()
            )?;
        }
        Some(Command::Completions { shell }) => completions(shell)?,
        Some(Command::Man { command, dir }) => man(&command, dir.as_deref())?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Flags of other Kafka programs, and what to use here instead.
const FLAG_HINTS: [(&str, &str); 25] = [
    (
        "--topic",
        "topics are named without a flag: dlog produce orders, dlog topic describe orders",
    ),
    ("--create", "it is a command: dlog topic create orders"),
    (
        "--list",
        "it is a command: dlog topic list, dlog group list",
    ),
    (
        "--describe",
        "it is a command: dlog topic describe orders, dlog group describe billing",
    ),
    ("--delete", "it is a command: dlog topic delete orders"),
    ("--alter", "it is a command: dlog topic alter orders"),
    ("--listeners", "the flag is --kafka"),
    ("--replication-factor", "the flag is --replicas"),
    (
        "--add",
        "it is a command: dlog acl add --allow billing --operation read --topic orders",
    ),
    (
        "--resource-pattern-type",
        "the flag is --prefixed; by default, names match exactly",
    ),
    (
        "--password",
        "other users could see a password in a flag: use --password-file, or --command-config to authenticate",
    ),
    (
        "--property",
        "dlog produce has --key and --key-separator; dlog consume has --template",
    ),
    (
        "--producer-property",
        "dlog produce --help has the settings of a producer",
    ),
    (
        "--consumer-property",
        "dlog consume --help has the settings of a consumer",
    ),
    (
        "-t",
        "topics are named without a flag: dlog produce orders, dlog topic describe orders",
    ),
    (
        "-g",
        "groups are named without a flag: dlog group describe billing",
    ),
    (
        "--group",
        "groups are named without a flag: dlog group describe billing",
    ),
    ("--group-id", "the flag is --group"),
    ("--max-messages", "the flag is --count"),
    ("--dry-run", "nothing is changed without --execute"),
    ("-C", "it is a command: dlog consume orders"),
    ("-P", "it is a command: dlog produce orders"),
    ("-c", "the flag is --count, or -n"),
    (
        "-e",
        "dlog consume stops at the last record unless --follow is given: dlog consume orders --from beginning",
    ),
    ("-q", "there is no such flag: dlog prints only the results"),
];

/// Parses a command line, whose first word is the program.
fn try_parse(
    command: &mut clap::Command,
    words: impl IntoIterator<Item = OsString>,
) -> Result<Arguments, clap::Error> {
    let mut matches = command.try_get_matches_from_mut(words)?;
    ignored_flags::check(&matches)?;
    Arguments::from_arg_matches_mut(&mut matches).map_err(|error| error.format(command))
}

/// The command line. An argument that other programs have, or a setting without `serve` before it, gets a hint.
fn parse() -> Arguments {
    try_parse(&mut Arguments::command(), std::env::args_os()).unwrap_or_else(|mut error| {
        if error.kind() == ErrorKind::UnknownArgument
            && let Some(tip) = tip(&error)
        {
            // Otherwise clap would show its own guess too.
            error.remove(ContextKind::SuggestedArg);
            error.insert(
                ContextKind::Suggested,
                ContextValue::StyledStrs(vec![tip.into()]),
            );
        }
        error.exit()
    })
}

fn tip(error: &clap::Error) -> Option<String> {
    let first = std::env::args().nth(1).unwrap_or_default();
    let flag = first.split('=').next().unwrap_or_default();
    if is_setting(flag) {
        // A common mistake, because `dlog` alone runs the server.
        let tip = format!("settings of the server come after `serve`: dlog serve {flag} …");
        return Some(tip);
    }
    if ["-b", "--bootstrap", "--bootstrap-server", "--brokers"].contains(&flag) {
        return Some(
            "it comes after the command: dlog topic list --bootstrap HOST:PORT".to_owned(),
        );
    }
    let Some(ContextValue::String(unknown)) = error.get(ContextKind::InvalidArg) else {
        return None;
    };
    let found = FLAG_HINTS.iter().find(|(theirs, _)| theirs == unknown);
    found.map(|(_, ours)| (*ours).to_owned())
}

fn is_setting(flag: &str) -> bool {
    let name = flag.strip_prefix("--");
    name.is_some_and(|name| {
        name == "config" || config::table::SETTINGS.iter().any(|one| one.flag == name)
    })
}

/// Runs the command that the arguments of the process name, and returns the exit code.
pub fn main() -> ExitCode {
    if let Some(code) = commands::kafka_tools::run() {
        return code;
    }
    match run(parse().command) {
        Ok(code) => code,
        Err(error) if connection::is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            connection::print_error(&error);
            ExitCode::FAILURE
        }
    }
}
