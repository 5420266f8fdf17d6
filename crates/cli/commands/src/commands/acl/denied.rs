//! `dlog acl denied`: denied requests as the commands that allow them.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::process::ExitCode;

use anyhow::{Result, bail};
use dlog_broker_context::access::Denial;
use dlog_broker_context::compat::{FurtherQuestion, FurtherReply};
use dlog_broker_context::operator_messages::{Question, Reply};
use dlog_cli_common::connection::{self, RemoteArgs};
use dlog_cli_common::operator::{ask, send};
use dlog_cli_common::text::shell::{quoted, word};
use dlog_cli_common::times;
use dlog_client::Client;
use dlog_security::acl::{Acl, Operation, PatternType, ResourceType};
use serde_json::json;

/// Lists the denials of all nodes.
pub(super) async fn list(remote: &RemoteArgs, client: &Client) -> Result<ExitCode> {
    let Reply::Denied(denied) = ask(client, &Question::AclDenied).await? else {
        bail!("unexpected response");
    };
    let rules = deny_rules(client).await?;
    // One command allows the requests from all addresses.
    let mut commands: BTreeMap<String, (u64, i64)> = BTreeMap::new();
    for (denial, times) in &denied.kinds {
        let rule = rules.get(denial);
        let command = rule.map_or_else(|| command(denial), |acl| blocked(denial, acl));
        if remote.json {
            let mut line = serde_json::to_value(denial)?;
            line["count"] = times.count.into();
            line["last_ms"] = times.last_ms.into();
            line["command"] = json!(command);
            line["denied_by"] = json!(rule.map(ToString::to_string));
            connection::print_json(&line)?;
            continue;
        }
        let sum = commands.entry(command).or_default();
        sum.0 += times.count;
        sum.1 = sum.1.max(times.last_ms);
    }
    for (command, (count, last_ms)) in commands {
        let last = times::shown(last_ms);
        writeln!(io::stdout(), "{command}  # {count} time(s), last {last}")?;
    }
    for node in &denied.silent {
        connection::note(&format!("node {node} did not report its denials"));
    }
    Ok(ExitCode::from(u8::from(!denied.silent.is_empty())))
}

/// The DENY that matches each request, if there is one. Earlier releases refuse the question.
async fn deny_rules(client: &Client) -> Result<BTreeMap<Denial, Acl>> {
    let answer = send(client, &FurtherQuestion::DenyRules).await?;
    Ok(match serde_json::from_slice(&answer) {
        Ok(FurtherReply::DenyRules(rules)) => rules.into_iter().collect(),
        _ => BTreeMap::new(),
    })
}

/// The command that removes the DENY for a request. It is a comment, because operators run the whole list.
fn blocked(denial: &Denial, acl: &Acl) -> String {
    let pattern = match acl.pattern_type {
        PatternType::Prefixed => " --prefixed",
        PatternType::Literal => "",
    };
    format!(
        "# a DENY blocks {} for {}, and no ALLOW overrides it: dlog acl remove --deny={} --operation {} {}{pattern} --host={}",
        word(denial.operation.name()),
        quoted(&denial.principal),
        quoted(&acl.principal.to_string()),
        word(acl.operation.name()),
        super::resource_option(acl.resource_type, &acl.name),
        quoted(&acl.host.to_string()),
    )
}

/// The command that allows a denied request, for a shell.
fn command(denial: &Denial) -> String {
    let principal = quoted(&denial.principal);
    if denial.operation == Operation::ClusterAction {
        return format!("# no ACL allows {principal} to act as a node");
    }
    if denial.resource_type == ResourceType::User {
        let user = quoted(&denial.resource);
        return format!(
            "# no ACL allows {principal} to change the password of {user}, a super user"
        );
    }
    // Clients choose names, and in an ACL this one stands for all.
    if denial.resource == "*" {
        return format!("# {principal} used the name *, and an ACL for it would allow all names");
    }
    let resource = super::resource_option(denial.resource_type, &denial.resource);
    let operation = word(denial.operation.name());
    // Operators run the whole list, and each client can add to it.
    let warning = match (denial.operation, denial.resource_type) {
        _ if denial.principal == "User:ANONYMOUS" => "# for all unauthenticated clients: ",
        (Operation::Alter, ResourceType::Cluster) => "# lets the user change all ACLs: ",
        _ => "",
    };
    format!("{warning}dlog acl add --allow={principal} --operation {operation} {resource}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deny_is_printed_as_a_comment_on_one_line() {
        let denial = Denial {
            principal: "User:ada".to_owned(),
            host: "10.0.0.5".to_owned(),
            operation: Operation::Read,
            resource_type: ResourceType::Group,
            resource: "a\nbc".to_owned(),
        };
        let acl = Acl {
            resource_type: ResourceType::Group,
            pattern_type: PatternType::Prefixed,
            name: "a\nb".into(),
            principal: "Group:new hires".parse().unwrap(),
            host: "10.0.0.0/8".parse().unwrap(),
            operation: Operation::All,
            permission: dlog_security::acl::Permission::Deny,
        };
        assert_eq!(
            blocked(&denial, &acl),
            r##"# a DENY blocks read for User:ada, and no ALLOW overrides it: dlog acl remove --deny='Group:new hires' --operation all --group="$(printf 'a\012b')" --prefixed --host=10.0.0.0/8"##
        );
    }

    #[test]
    fn commands_are_quoted_for_a_shell() {
        let denial = |principal: &str, resource_type, resource: &str| Denial {
            principal: principal.to_owned(),
            host: "10.0.0.5".to_owned(),
            operation: Operation::AlterConfigs,
            resource_type,
            resource: resource.to_owned(),
        };
        for (denial, expected) in [
            (
                denial("User:billing", ResourceType::Topic, "orders"),
                "dlog acl add --allow=User:billing --operation alter-configs --topic=orders",
            ),
            (
                denial("User:CN=a b,O=x", ResourceType::Group, "it's $(x)"),
                r"dlog acl add --allow='User:CN=a b,O=x' --operation alter-configs --group='it'\''s $(x)'",
            ),
            (
                denial("User:ANONYMOUS", ResourceType::TransactionalId, "a\n'\x1b"),
                r##"# for all unauthenticated clients: dlog acl add --allow=User:ANONYMOUS --operation alter-configs --transactional-id="$(printf 'a\012\047\033')""##,
            ),
            (
                denial("User:a", ResourceType::Cluster, "kafka-cluster"),
                "dlog acl add --allow=User:a --operation alter-configs --cluster",
            ),
            (
                denial("User:a", ResourceType::Group, "*"),
                "# User:a used the name *, and an ACL for it would allow all names",
            ),
            (
                denial("User:a", ResourceType::User, "admin"),
                "# no ACL allows User:a to change the password of admin, a super user",
            ),
        ] {
            assert_eq!(command(&denial), expected);
        }
    }
}
