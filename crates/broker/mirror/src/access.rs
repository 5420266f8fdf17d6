//! Finds the users, ACLs and quotas of a source that this cluster lacks.

use dlog_client::{Client, ClientError, ConfigResource, ListedAcl, QuotaTarget};
use dlog_metadata::security::SecurityImage;
use dlog_security::acl::{Acl, AclFields, Permission, import};
use dlog_security::profile::GROUP_PREFIX;
use dlog_security::quota::QuotaEntity;
use dlog_security::{AccessMode, UserName};
use dlog_view::mirrors::CutoverCheck;
use kafka_protocol::ResponseError;

use super::facilities::feature_levels;
use super::source::{SourceClient, explain};

const MODE_IS_OFF: &str = "the source has ACLs, and the access mode here is off: run `dlog acl mode watch` before you add them, and `dlog acl mode on` afterwards";
const MODE_IS_WATCH: &str = "the source has ACLs, and the access mode here is watch: no ACL stops a client until `dlog acl mode on`";
pub(super) const HIDDEN_ACLS: &str = "the access mode of the source is off, which hides any ACLs that it has stored: to compare them, run `dlog acl mode watch` there";
const MAY_STAY_OPEN: &str = "if this cluster allows everyone on resources without ACLs, a resource whose ACLs are all left out stays open: give it another ACL";
const IDLE_RANGE: &str = "Kafka before 4.4 ignores ACLs for address ranges, but this cluster would apply them; the source does not report metadata.version 4.4 or later";

/// The `metadata.version` from which Kafka has address ranges: 4.4-IV1. Older brokers store any text as a host.
const RANGES_LEVEL: i16 = 32;

/// Adds them to a check. Those that this cluster would refuse, and lists that the source refuses, become notes.
pub(super) async fn compare(source: &SourceClient, own: &SecurityImage, check: &mut CutoverCheck) {
    let client = &source.client;
    for user in listed("users", client.users().await, &mut check.notes) {
        match UserName::new(&user.name) {
            Ok(name) if own.users.contains(&name) => {}
            Ok(_) => check.missing.users.push(user.name),
            Err(reason) => check.notes.push(format!(
                "the user {} of the source has no counterpart here: {reason}",
                user.name
            )),
        }
    }
    let acls = client.acls(&AclFields::ALL).await;
    let refusal = acls.as_ref().err().and_then(ClientError::response_error);
    if refusal == Some(ResponseError::SecurityDisabled) && is_dlog(client).await {
        check.notes.push(HIDDEN_ACLS.to_owned());
    }
    let acls = listed("ACLs", acls, &mut check.notes);
    let may_differ = |it: &ListedAcl| {
        import::differs_from_java(&it.host) || it.principal.starts_with(GROUP_PREFIX)
    };
    let is_foreign = acls.iter().any(may_differ) && !is_dlog(client).await;
    let ignores_ranges = acls.iter().any(|it| it.host.contains('/')) && !knows_ranges(client).await;
    compare_acls(&acls, is_foreign, ignores_ranges, own, check);
    for (target, values) in listed("quotas", client.quotas().await, &mut check.notes) {
        for (name, value) in values {
            match quota_of(&target, &name, value) {
                Ok((entity, value)) => match own.quotas_of(&entity).and_then(|it| it.get(&name)) {
                    None => check.missing.quotas.push((entity, name, value)),
                    Some(here) if *here == value => {}
                    Some(here) => check.notes.push(format!(
                        "the quota {name} for {} is {value} at the source, and stays {here} here",
                        name_of(&target)
                    )),
                },
                Err(reason) => check.notes.push(format!(
                    "a quota of the source for {} has no counterpart here: {reason}",
                    name_of(&target)
                )),
            }
        }
    }
}

fn listed<T: Default>(what: &str, result: Result<T, ClientError>, notes: &mut Vec<String>) -> T {
    result.unwrap_or_else(|error| {
        if error.response_error() != Some(ResponseError::SecurityDisabled) {
            notes.push(format!(
                "the {what} of the source are not compared: {}",
                explain(&error)
            ));
        }
        T::default()
    })
}

/// Whether the settings of a broker show that the source is DistributedLog.
async fn is_dlog(client: &Client) -> bool {
    let cluster = client.cluster().await.ok();
    let Some(broker) = cluster.and_then(|it| Some(it.brokers.first()?.id)) else {
        return false;
    };
    let settings = client.settings(ConfigResource::Broker(broker)).await;
    settings.is_ok_and(|all| all.iter().any(|it| it.name.starts_with("dlog.")))
}

async fn knows_ranges(client: &Client) -> bool {
    let levels = feature_levels(client).await.unwrap_or_default();
    levels
        .get("metadata.version")
        .is_some_and(|level| *level >= RANGES_LEVEL)
}

fn compare_acls(
    listed: &[ListedAcl],
    is_foreign: bool,
    ignores_ranges: bool,
    own: &SecurityImage,
    check: &mut CutoverCheck,
) {
    let listed: Vec<_> = listed.iter().map(ListedAcl::fields).collect();
    let counterparts = if is_foreign {
        import::counterparts(&listed, true)
    } else {
        import::own_counterparts(&listed)
    };
    let mut left_out = Vec::new();
    for (fields, found) in listed.iter().zip(counterparts) {
        match found {
            _ if Acl::from_fields(fields).is_ok_and(|acl| own.acls.contains(&acl)) => {}
            Ok(acl) if own.acls.contains(&acl) => {}
            Ok(acl) if ignores_ranges && acl.has_range() && acl.permission == Permission::Allow => {
                left_out.push(format!(
                    "an ACL of the source is left out, {fields}: {IDLE_RANGE}"
                ));
            }
            Ok(acl) => check.missing.acls.push(acl),
            Err(reason) => left_out.push(format!(
                "an ACL of the source is left out, {fields}: {reason}"
            )),
        }
    }
    if !left_out.is_empty() {
        check.notes.extend(left_out);
        check.notes.push(MAY_STAY_OPEN.to_owned());
    }
    match own.mode {
        _ if listed.is_empty() => {}
        AccessMode::Off => check.notes.push(MODE_IS_OFF.to_owned()),
        AccessMode::Watch => check.notes.push(MODE_IS_WATCH.to_owned()),
        AccessMode::On => {}
    }
}

fn name_of(target: &QuotaTarget) -> String {
    let part = |(kind, name): (&String, &Option<String>)| match name {
        Some(name) => format!("the {kind} {name}"),
        None => format!("any {kind}"),
    };
    Vec::from_iter(target.iter().map(part)).join(" with ")
}

fn quota_of(target: &QuotaTarget, name: &str, value: f64) -> Result<(QuotaEntity, String), String> {
    if !target
        .values()
        .flatten()
        .all(|it| import::fits_argument(it))
    {
        return Err(import::LeftOut::Name.to_string());
    }
    let parts = target
        .iter()
        .map(|(kind, name)| (kind.as_str(), name.as_deref()));
    let entity = QuotaEntity::of_parts(parts).map_err(|error| error.to_string())?;
    let value = entity
        .check(name, value)
        .map_err(|error| error.to_string())?;
    Ok((entity, value))
}

#[cfg(test)]
mod tests {
    use dlog_security::acl::{Operation, PatternType, ResourceType};

    use super::*;

    #[test]
    fn an_allow_for_a_range_that_the_source_ignores_is_left_out() {
        let acls = [Permission::Deny, Permission::Allow].map(|permission| ListedAcl {
            principal: "User:a".to_owned(),
            resource_type: ResourceType::Topic.code(),
            name: "t".to_owned(),
            pattern_type: PatternType::Literal.code(),
            permission: permission.code(),
            operation: Operation::Write.code(),
            host: "10.0.0.0/8".to_owned(),
        });
        for (ignores_ranges, count) in [(false, 2), (true, 1)] {
            let (own, mut check) = (SecurityImage::default(), CutoverCheck::default());
            compare_acls(&acls, false, ignores_ranges, &own, &mut check);
            assert_eq!(check.missing.acls.len(), count);
            assert_eq!(check.missing.acls[0].permission, Permission::Deny);
            let is_named = check.notes.iter().any(|it| it.ends_with(IDLE_RANGE));
            assert_eq!(is_named, ignores_ranges);
        }
    }
}
