//! Finds the users, ACLs and quotas of a source that this cluster lacks.

use dlog_client::{ClientError, ListedAcl, QuotaTarget};
use dlog_metadata::security::SecurityImage;
use dlog_security::UserName;
use dlog_security::acl::{Acl, AclFields};
use dlog_security::quota::{self, QuotaEntity, QuotaName};
use dlog_view::mirrors::CutoverCheck;
use kafka_protocol::ResponseError;

use super::source::{SourceClient, explain};

/// The code that selects all values of a field.
const ANY: i8 = 1;

const ALL_ACLS: AclFields<'_> = AclFields {
    resource_type: ANY,
    pattern_type: ANY,
    name: None,
    principal: None,
    host: None,
    operation: ANY,
    permission: ANY,
};

/// Adds them to a check. Those that this cluster would refuse, and lists that the source refuses, become notes.
pub(super) async fn compare(source: &SourceClient, own: &SecurityImage, check: &mut CutoverCheck) {
    let client = &source.client;
    let users = listed("users", client.users().await, &mut check.notes);
    let is_known = |name: &str| UserName::new(name).is_ok_and(|name| own.users.contains(&name));
    check.missing.users = users
        .into_iter()
        .map(|it| it.name)
        .filter(|it| !is_known(it))
        .collect();
    for acl in listed("ACLs", client.acls(&ALL_ACLS).await, &mut check.notes) {
        compare_acl(&acl, own, check);
    }
    for (target, values) in listed("quotas", client.quotas().await, &mut check.notes) {
        for (name, value) in values {
            match quota_of(&target, &name, value) {
                Ok((entity, _))
                    if own
                        .quotas_of(&entity)
                        .is_some_and(|it| it.contains_key(&name)) => {}
                Ok((entity, value)) => check.missing.quotas.push((entity, name, value)),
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

fn compare_acl(listed: &ListedAcl, own: &SecurityImage, check: &mut CutoverCheck) {
    match Acl::from_fields(&listed.fields()) {
        Ok(acl) if own.acls.contains(&acl) => {}
        Ok(acl) => check.missing.acls.push(acl),
        Err(reason) => check.notes.push(format!(
            "an ACL of the source for {} on {} has no counterpart here: {reason}",
            listed.principal, listed.name
        )),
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
    let mut entity = QuotaEntity::default();
    for (kind, name) in target {
        let (place, name) = match kind.as_str() {
            "user" => (&mut entity.user, name.as_deref().map(QuotaName::user)),
            "client-id" => (
                &mut entity.client_id,
                name.as_deref().map(QuotaName::client_id),
            ),
            _ => return Err(format!("there are no quotas for `{kind}`")),
        };
        let name = name.transpose().map_err(|error| error.to_string())?;
        *place = Some(name.unwrap_or(QuotaName::Any));
    }
    let value = quota::check(name, value).map_err(|error| error.to_string())?;
    Ok((entity, value))
}
