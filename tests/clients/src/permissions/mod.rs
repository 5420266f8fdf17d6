//! `cargo xtask permissions`: which rights each request needs, tried with every API and version.
//!
//! * `table`: the rows. `cases` derives from them what is tried, and what should come of it.
//! * `brokers`, `prepare`, `client`: a broker with users, and the requests. `answer` and `newer` read the answers.
//! * [`audit`]: each row that changes something has a line in the audit log.
//! * `report`: the result, and `docs/PERMISSIONS.md`. `differences` has what Kafka does otherwise.

mod answer;
pub mod audit;
mod brokers;
mod cases;
mod client;
mod differences;
mod newer;
mod prepare;
mod report;
mod streams;
mod table;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, ValueEnum};
use kafka_protocol::messages::ApiKey;

use crate::server;
use crate::steps::Steps;
use brokers::Broker;
use cases::{Case, Users};
use client::{Answered, Clients, Seen};
use report::Finding;

/// The broker that is tested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Against {
    /// This repository's server.
    Dlog,
    /// The newest Apache Kafka.
    Kafka,
    /// One after the other.
    Both,
}

/// Options of `cargo xtask permissions`.
#[derive(Clone, Debug, Args)]
pub struct PermissionsOptions {
    /// The broker to start.
    #[arg(long, value_enum, default_value = "dlog")]
    pub against: Against,
    /// The server's program instead of the one that cargo builds.
    #[arg(long, env = "DLOG_BIN")]
    pub dlog: Option<PathBuf>,
    /// Write docs/PERMISSIONS.md instead of checking it.
    #[arg(long)]
    pub write: bool,
}

/// An API that the server answers, by name, with its oldest and newest version.
pub type Served = (String, i16, i16);

/// Tries all requests. `served` reads the server's table of APIs.
pub fn run(
    steps: &mut Steps,
    options: &PermissionsOptions,
    served: impl Fn(&Path) -> Result<Vec<Served>>,
) {
    let mut planned = Vec::new();
    steps.step("table of permissions", |root| {
        planned = cases::plan(&known(&served(root)?)?);
        report::document(root, options.write)
    });
    if planned.is_empty() {
        return;
    }
    let users = prepare::users(&planned);
    if options.against != Against::Kafka {
        steps.step("permissions", |root| {
            let program = options
                .dlog
                .clone()
                .map_or_else(|| server::build(root), Ok)?;
            let folder = tempfile::tempdir()?;
            let broker = Broker::dlog(&program, folder.path(), &users)?;
            report::agree(&compare(&broker, &users, &planned)?)
        });
    }
    if options.against != Against::Dlog {
        steps.step("permissions of Kafka", |root| {
            let folder = tempfile::tempdir()?;
            let broker = Broker::kafka(root, folder.path(), &users)?;
            report::explain(&compare(&broker, &users, &planned)?)
        });
    }
}

/// The APIs by their keys. Fails when one has a version without a row.
fn known(served: &[Served]) -> Result<Vec<(ApiKey, RangeInclusive<i16>)>> {
    let mut known = Vec::new();
    for (name, oldest, newest) in served {
        let Some(api) = ApiKey::iter().find(|api| format!("{api:?}") == *name) else {
            bail!("{name} is not an API of Kafka");
        };
        for version in *oldest..=*newest {
            let has_row =
                table::rows().any(|row| row.key() == api as i16 && row.versions.contains(&version));
            ensure!(has_row, "the table has no row for {name} {version}");
        }
        known.push((api, *oldest..=*newest));
    }
    Ok(known)
}

/// Tries the cases. Returns those with another result than the table says.
fn compare<'a>(broker: &Broker, users: &Users, cases: &'a [Case]) -> Result<Vec<Finding<'a>>> {
    let mut clients = prepare::prepare(broker.address, users, cases)?;
    let started = Instant::now();
    let mut findings = Vec::new();
    for case in cases {
        let seen = clients.try_case(case).with_context(|| case.to_string())?;
        let Some(Seen { outcome, revealed }) = seen else {
            continue;
        };
        let came = match revealed {
            _ if outcome != case.expected => outcome.to_string(),
            Some(revealed) => revealed.to_owned(),
            None => continue,
        };
        findings.push(Finding {
            case,
            expected: case.expected.to_string(),
            came,
        });
    }
    findings.extend(strangers(&clients, cases)?);
    println!(
        "{} cases in {:.1} s",
        cases.len(),
        started.elapsed().as_secs_f64()
    );
    Ok(findings)
}

/// Tries the newest version of each API without a login, and behind a wrong password.
fn strangers<'a>(clients: &Clients, cases: &'a [Case]) -> Result<Vec<Finding<'a>>> {
    let mut newest: BTreeMap<i16, &Case> = BTreeMap::new();
    for case in cases {
        let known = newest.entry(case.row.key()).or_insert(case);
        if known.version < case.version {
            *known = case;
        }
    }
    let newest: Vec<&Case> = newest.into_values().collect();
    let mut findings = Vec::new();
    for (case, came) in newest.iter().zip(clients.ask_as_strangers(&newest)?) {
        let is_open = matches!(case.row.api, ApiKey::ApiVersions | ApiKey::SaslHandshake);
        let expected = Answered {
            without_login: is_open,
            with_wrong_password: false,
        };
        if came != expected {
            findings.push(Finding {
                case,
                expected: format!("{expected:?}"),
                came: format!("{came:?}"),
            });
        }
    }
    Ok(findings)
}
