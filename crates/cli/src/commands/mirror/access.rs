//! The users, ACLs and quotas of a source, as the commands that add them here.

use dlog_security::acl::{Acl, AclHost, PatternType};
use dlog_security::quota::{QuotaEntity, QuotaName};
use dlog_view::mirrors::MissingAccess;

use crate::commands::acl::resource_option;
use crate::text::shell::{quoted, word};

/// ACLs that deny come first, so that no client has too many rights in between.
pub(super) fn commands(missing: &MissingAccess) -> Vec<String> {
    let users = missing
        .users
        .iter()
        .map(|name| format!("dlog user add -- {}", quoted(name)));
    let mut acls: Vec<_> = missing.acls.iter().collect();
    acls.sort_by_key(|it| it.permission.code());
    let quotas = missing
        .quotas
        .iter()
        .map(|(entity, name, value)| quota(entity, name, value));
    users
        .chain(acls.into_iter().map(acl))
        .chain(quotas)
        .collect()
}

fn acl(acl: &Acl) -> String {
    let mut line = format!(
        "dlog acl add --{}={} --operation {} {}",
        word(acl.permission.name()),
        quoted(&acl.principal.to_string()),
        word(acl.operation.name()),
        resource_option(acl.resource_type, &acl.name)
    );
    if acl.pattern_type == PatternType::Prefixed {
        line += " --prefixed";
    }
    if let AclHost::Address(address) = acl.host {
        line += &format!(" --host {address}");
    }
    line
}

fn quota(entity: &QuotaEntity, name: &str, value: &str) -> String {
    let option = |name: &Option<QuotaName>, any: &str, named: &str| match name {
        None => String::new(),
        Some(QuotaName::Any) => format!(" --{any}"),
        Some(QuotaName::Named(name)) => format!(" --{named}={}", quoted(name)),
    };
    let (user, client) = (
        option(&entity.user, "any-user", "user"),
        option(&entity.client_id, "any-client", "client-id"),
    );
    format!(
        "dlog quota set{user}{client} {}={}",
        quoted(name),
        quoted(value)
    )
}
