//! Checks the audit log against the table: an allowed change has a line with its user, and no other request has one.
//!
//! *A row counts as a change unless `has_line` exempts it.* So a new API fails here until it has a line, or a reason for none.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::{
    ApiKey, BrokerId, RequestKind, alter_configs_request, incremental_alter_configs_request,
};

use super::cases::{self, Case, Outcome, User};
use super::prepare;
use super::table::{Effect, Row, rows, text};
use crate::server::{Server, ServerOptions};
use crate::users::{self, ADMIN, log_in};

/// APIs that only read, besides those with `Describe` or `List` in their names.
const READING: &[ApiKey] = &[
    ApiKey::ApiVersions,
    ApiKey::SaslHandshake,
    ApiKey::SaslAuthenticate,
    ApiKey::Metadata,
    ApiKey::FindCoordinator,
    ApiKey::Fetch,
    ApiKey::OffsetFetch,
    ApiKey::OffsetForLeaderEpoch,
];

/// The daily work of producers and consumers. Operators also use LeaveGroup, InitProducerId and TxnOffsetCommit; those requests
/// have lines, and tests of their own.
const DAILY_WORK: &[ApiKey] = &[
    ApiKey::Produce,
    ApiKey::InitProducerId,
    ApiKey::AddPartitionsToTxn,
    ApiKey::AddOffsetsToTxn,
    ApiKey::TxnOffsetCommit,
    ApiKey::EndTxn,
    ApiKey::JoinGroup,
    ApiKey::SyncGroup,
    ApiKey::Heartbeat,
    ApiKey::LeaveGroup,
    ApiKey::ConsumerGroupHeartbeat,
    ApiKey::ShareGroupHeartbeat,
    ApiKey::ShareFetch,
    ApiKey::ShareAcknowledge,
];

/// APIs that never change anything in this server.
const WITHOUT_EFFECT: &[&str] = &[
    "AlterReplicaLogDirs",
    "AddRaftVoter",
    "RemoveRaftVoter",
    "UnregisterController",
    "CreateDelegationToken",
    "RenewDelegationToken",
    "ExpireDelegationToken",
];

/// The node that the table unregisters.
const GONE_NODE: i32 = 77;

/// Whether an allowed request of this row must have a line.
fn has_line(row: &Row) -> bool {
    let name = row.api_name();
    let reads = name.contains("Describe") || name.starts_with("List") || READING.contains(&row.api);
    let is_exempt = reads || DAILY_WORK.contains(&row.api) || WITHOUT_EFFECT.contains(&&*name);
    row.effect != Effect::Keeps || !(is_exempt || row.is_for_nodes())
}

/// Sends the newest version of each row as a user with its rights, and as one without. `folder` gets the files of the servers.
///
/// # Errors
/// The requests with a missing or a surplus line.
pub fn check(folder: &Path) -> Result<()> {
    let node = |name: &str| -> Result<ServerOptions> {
        let options = users::with_logins(ServerOptions::new(folder.join(name)), folder)?;
        Ok(options
            .set("peer", "127.0.0.1:0")
            .set("dlog.probe.interval.ms", 0))
    };
    let server = node("first")?.start()?;
    let cases = plan(&server)?;
    let names = prepare::users(&cases);
    // The table removes the user `unknown`.
    users::create(
        server.kafka,
        names.values().map(String::as_str).chain(["unknown"]),
    )?;
    let mut clients = prepare::prepare(server.kafka, &names, &cases)?;
    clients.adapt = make_effective;
    let (mut faults, mut lines) = (Vec::new(), 0);
    for case in &cases {
        let must_log = has_line(case.row) && case.expected == Outcome::allowed();
        if must_log && case.row.api == ApiKey::UnregisterBroker {
            let mut fields = server.ready.split_whitespace();
            let peer = fields.find_map(|field| field.strip_prefix("peer="));
            let gone = node("gone")?.set("node.id", GONE_NODE);
            gone.set("join", peer.context("no peer port")?)
                .start()?
                .stop()?;
        }
        let before = server.log()?.len();
        clients.try_case(case).with_context(|| case.to_string())?;
        let (log, user) = (server.log()?, &names[&case.user]);
        let has =
            |line: &&str, name, value: &str| line.contains(&format!("\"{name}\":\"{value}\""));
        let logged = log[before..].lines().find(|line| {
            has(line, "target", "audit")
                && has(line, "principal", &format!("User:{user}"))
                && has(line, "result", "done")
        });
        lines += usize::from(logged.is_some());
        if logged.is_some() != must_log {
            faults.push(format!("{case}: {}", logged.unwrap_or("no line")));
        }
    }
    println!("{} requests, {lines} with a line", cases.len());
    ensure!(faults.is_empty(), "{}", faults.join("\n"));
    Ok(())
}

/// For each row, the first case with its rights and the case without any. The removal of a node is last, because a second node moves
/// replicas.
fn plan(server: &Server) -> Result<Vec<Case>> {
    let apis = log_in(server.kafka, ADMIN)?.api_versions()?;
    let newest = apis.iter().filter_map(|api| {
        let key = ApiKey::try_from(api.api_key).ok()?;
        Some((key, api.max_version..=api.max_version))
    });
    let all = cases::plan(&newest.collect::<Vec<_>>());
    let without_rights = User::With(BTreeSet::new());
    let mut chosen: Vec<Case> = Vec::new();
    for row in rows() {
        let mut of_row = all.iter().filter(|case| std::ptr::eq(case.row, row));
        let allowed = of_row.next();
        let denied = of_row.find(|case| case.user == without_rights);
        chosen.extend(denied.into_iter().chain(allowed).cloned());
    }
    chosen.sort_by_key(|case| case.row.api == ApiKey::UnregisterBroker);
    Ok(chosen)
}

/// Makes a request of the table change something. Many only validate, so that they can be repeated.
fn make_effective(request: &mut RequestKind) {
    match request {
        RequestKind::CreateTopics(request) => request.validate_only = false,
        RequestKind::CreatePartitions(request) => request.validate_only = false,
        RequestKind::AlterClientQuotas(request) => request.validate_only = false,
        RequestKind::AlterConfigs(request) => {
            request.validate_only = false;
            for resource in &mut request.resources {
                let (name, value) = setting_of(resource.resource_type);
                let config = alter_configs_request::AlterableConfig::default();
                resource.configs = vec![config.with_name(text(name)).with_value(Some(text(value)))];
            }
        }
        RequestKind::IncrementalAlterConfigs(request) => {
            request.validate_only = false;
            for resource in &mut request.resources {
                let (name, value) = setting_of(resource.resource_type);
                let config = incremental_alter_configs_request::AlterableConfig::default();
                resource.configs = vec![config.with_name(text(name)).with_value(Some(text(value)))];
            }
        }
        RequestKind::AlterPartitionReassignments(request) => {
            for partition in request.topics.iter_mut().flat_map(|it| &mut it.partitions) {
                partition.replicas = Some(vec![BrokerId(1)]);
            }
        }
        RequestKind::UpdateFeatures(request) => {
            request.validate_only = false;
            for update in &mut request.feature_updates {
                update.feature = text("group.version");
            }
        }
        _ => {}
    }
}

/// A setting for a type of resource: a topic, a node, its loggers, the metrics of clients, or a group.
fn setting_of(resource_type: i8) -> (&'static str, &'static str) {
    match resource_type {
        2 => ("retention.ms", "86400000"),
        4 => ("max.connections", "5000"),
        // All later lines must still be written.
        8 => ("root", "ERROR"),
        16 => ("interval.ms", "60000"),
        _ => ("consumer.session.timeout.ms", "50000"),
    }
}
