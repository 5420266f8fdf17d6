//! The users, ACLs and quotas of a source, as the commands that add them here.

use dlog_cli_common::text::shell::{quoted, word};
use dlog_security::acl::{Acl, AclHost, PatternType};
use dlog_security::quota::{QuotaEntity, QuotaName};
use dlog_view::mirrors::MissingAccess;

use crate::commands::acl::resource_option;

/// Returns the lines of a script. ACLs that deny come first, users come last, and an error ends the script. So no client has too many
/// rights at any line. Each line can run again.
pub(super) fn commands(missing: &MissingAccess) -> Vec<String> {
    if missing.count() == 0 {
        return Vec::new();
    }
    let users = missing
        .users
        .iter()
        .map(|name| format!("dlog user add --if-not-exists -- {}", user(name)));
    let mut acls: Vec<_> = missing.acls.iter().collect();
    acls.sort_by_key(|it| it.permission.code());
    let quotas = missing
        .quotas
        .iter()
        .map(|(entity, name, value)| quota(entity, name, value));
    std::iter::once("set -e".to_owned())
        .chain(acls.into_iter().map(acl))
        .chain(quotas)
        .chain(users)
        .collect()
}

/// Quotes the name of a user. Commands remove one `User:` before a name.
fn user(name: &str) -> String {
    let prefix = if name.starts_with("User:") {
        "User:"
    } else {
        ""
    };
    quoted(&format!("{prefix}{name}"))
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
    if acl.host != AclHost::Any {
        line += &format!(" --host {}", acl.host);
    }
    line
}

fn quota(entity: &QuotaEntity, name: &str, value: &str) -> String {
    let option =
        |name: &Option<QuotaName>, any: &str, named: &str, quote: fn(&str) -> String| match name {
            None => String::new(),
            Some(QuotaName::Any) => format!(" --{any}"),
            Some(QuotaName::Named(name)) => format!(" --{named}={}", quote(name)),
        };
    let (user, client) = (
        option(&entity.user, "any-user", "user", user),
        option(&entity.client_id, "any-client", "client-id", quoted),
    );
    let ip = option(&entity.ip, "any-ip", "ip", quoted);
    format!(
        "dlog quota set{user}{client}{ip} {}={}",
        quoted(name),
        quoted(value)
    )
}
