//! Finds the settings and other state of a source's whole cluster that this cluster lacks. The mirror copies none of them.

use dlog_client::{ClientError, ConfigResource, Setting};
use dlog_metadata::configs::broker::{self, SecurityValues};
use dlog_metadata::configs::{Served, resolve_broker};
use dlog_security::AccessMode;
use kafka_protocol::messages::ListTransactionsRequest;

use super::describe::{self, Kind};
use super::omissions::Omissions;
use super::source::{SourceClient, SourceError, explain};
use super::{Handle, facilities};

const SETTING: &str = "server setting";

const ALLOW_EVERYONE: &str = SecurityValues::allow_everyone_if_no_acl_found.name;

/// The beginnings of the settings that name the addresses, the folders, the keys and the identity of a machine.
const OF_MACHINES: [&str; 27] = [
    "advertised.",
    "broker.id",
    "broker.rack",
    "cluster.",
    "controller.",
    "data.dir",
    "dlog.admin.file",
    "grpc",
    "http",
    "inter.broker.",
    "join",
    "kafka",
    "listener",
    "log.dir",
    "log.format",
    "log.level",
    "metadata.log.",
    "node.id",
    "peer",
    "pid.file",
    "process.roles",
    "registry",
    "sasl.mechanism.",
    "ssl.key",
    "ssl.truststore.",
    "tls.dir",
    "zookeeper.",
];

pub(super) const TRANSACTIONAL_IDS: &str = "transactional ids are not copied: their producers register here when they restart, and cannot resume a transaction of the source";

/// Compares both clusters. The list of transactional ids may be long, so it is not read if the source is known to have some.
pub(super) async fn compare(
    handle: &Handle,
    source: &SourceClient,
    has_transactional_ids: bool,
) -> Result<Omissions, SourceError> {
    let mut found = Omissions::default();
    match settings(source).await {
        Ok((broker, all)) => {
            for it in &all {
                compare_setting(handle, it, &mut found);
            }
            Box::pin(facilities::compare(&source.client, broker, &all, &mut found)).await;
        }
        Err(error) if error.is_retriable() => return Err(error.into()),
        Err(error) => found.add_sentence(format!(
            "the server settings of the source, such as {ALLOW_EVERYONE}, are not compared, nor its log levels, delegation tokens, backups and mirrors: {}",
            explain(&error)
        )),
    }
    facilities::compare_features(&source.client, &mut found).await;
    // This fails if the source was lost meanwhile, so that the stored list stays.
    source.topics(Some(&[])).await?;
    let image = handle.state().image();
    for name in describe::configured(source, Kind::ClientMetrics)
        .await?
        .unwrap_or_default()
    {
        if image.client_metrics(&name).is_none() {
            found.add("client metrics subscription", &name, "is not copied");
        }
    }
    if has_transactional_ids || shows_transactional_ids(source).await.unwrap_or(false) {
        found.add_sentence(TRANSACTIONAL_IDS);
    }
    Ok(found)
}

/// Fails for brokers before Kafka 3.0, which have no such list.
async fn shows_transactional_ids(source: &SourceClient) -> Result<bool, ClientError> {
    for broker in source.client.cluster().await?.brokers {
        let connection = source.client.broker(broker.id).await?;
        let answer = connection
            .call(&ListTransactionsRequest::default(), 0)
            .await?;
        if !answer.transaction_states.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the first broker that answers, and its settings.
async fn settings(source: &SourceClient) -> Result<(i32, Vec<Setting>), ClientError> {
    let mut last = Ok((-1, Vec::new()));
    for broker in source.client.cluster().await?.brokers {
        last = source
            .client
            .settings(ConfigResource::Broker(broker.id))
            .await
            .map(|all| (broker.id, all));
        if !last.as_ref().is_err_and(ClientError::is_retriable) {
            break;
        }
    }
    last
}

fn compare_setting(handle: &Handle, theirs: &Setting, found: &mut Omissions) {
    let (state, name) = (handle.state(), theirs.name.as_str());
    let (image, def) = (state.image(), broker::find(name));
    let here =
        def.map(|def| resolve_broker(def, &image, Some(state.node_id()), &state.settings().given));
    let canonical = |value: Option<&str>| Some(def?.canonical(value?));
    let (here, there) = (
        canonical(here.as_ref().and_then(|it| it.value())),
        canonical(theirs.value.as_deref()),
    );
    let reason = match (name, there.as_deref()) {
        // Kafka lists this setting only if it is set, and hides its value.
        (ALLOW_EVERYONE, None | Some("true")) => {
            let there = there.as_deref().unwrap_or("set to a hidden value");
            &format!(
                "is {there} at the source, and {} here: with true, clients need no ACL for a resource that has none, and its first ACL locks them out",
                here.unwrap_or_default()
            )
        }
        _ if !theirs.is_set || OF_MACHINES.iter().any(|start| name.starts_with(start)) => return,
        ("authorizer.class.name", _) if image.security().mode == AccessMode::On => return,
        ("authorizer.class.name", _) => {
            "makes the source enforce ACLs: `dlog acl mode on` does that here"
        }
        _ if def.is_none_or(|def| matches!(def.served, Served::No(_))) => {
            "is set at the source, and has no effect here"
        }
        (_, None) => "is set at the source, which hides its value",
        _ if there == here => return,
        _ => "has another value at the source, and is not copied",
    };
    found.add(SETTING, name, reason);
}
