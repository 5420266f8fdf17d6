//! `dlog acl`: permissions. `add`, `remove` and `list` work with any Kafka cluster, the others with dlog's brokers only.

mod denied;
mod rules;

use std::io::{self, Write as _};
use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use dlog_broker_context::compat::FurtherQuestion;
use dlog_broker_context::operator_messages::{AclCheck, Question, Reply};
use dlog_cli_common::connection::{self, EXIT_CODES, NotFound, RemoteArgs};
use dlog_cli_common::operator::ask;
use dlog_cli_common::text::{Escaped, write_line};
use dlog_client::{Client, ListedAcl};
use dlog_security::acl::{Acl, AclPrincipal, CLUSTER_NAME, Operation, ResourceType};
use dlog_security::profile::GROUP_PREFIX;
use dlog_security::{AccessMode, GroupName};
use serde_json::json;

use rules::{RuleArgs, Selection};

const EXAMPLES: &str = "Examples:
  dlog acl add --allow billing --consumer --topic orders --group billing
  dlog acl add --allow shop --producer --topic orders- --prefixed
  dlog acl add --deny '*' --operation delete,alter --topic audit
  dlog acl add --allow Group:finance --operation read --topic invoices
  dlog acl check billing read orders
  dlog acl check ada read invoices --member-of finance";

/// Options of `dlog acl`.
#[derive(Args, Debug)]
#[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct AclArgs {
    #[command(flatten)]
    remote: RemoteArgs,
    #[command(subcommand)]
    command: AclCommand,
}

#[derive(Debug, Subcommand)]
enum AclCommand {
    /// Allow or deny operations on topics, groups, transactional ids or the cluster.
    Add(RuleArgs),
    /// Remove all ACLs that match the options, which are the same as for `add`.
    #[command(visible_alias = "rm")]
    Remove {
        #[command(flatten)]
        selection: Selection,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// List ACLs. Given a resource name, list all ACLs that apply to it, including prefixed and wildcard ACLs. With
    /// --prefixed, list only the ACLs of that prefix.
    #[command(visible_alias = "ls")]
    List(Selection),
    /// Show or change whether ACLs are enforced.
    Mode {
        /// off: every client may do everything. watch: the same, but `dlog acl denied` lists what the ACLs would deny.
        /// on: the ACLs are enforced.
        mode: Option<AccessMode>,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// For each denied request, print the `acl add` command that would allow it, or the DENY that blocks it.
    Denied,
    /// Show whether a user may perform an operation, and the deciding rule. Exits with 1 if the operation is denied.
    Check {
        /// The user; ANONYMOUS is an unauthenticated client.
        user: AclUser,
        /// The operation, such as read, write, create, describe or alter.
        operation: Operation,
        /// topic:NAME, group:NAME, transactional-id:NAME or cluster. A name alone is a topic.
        #[arg(value_parser = resource)]
        resource: (ResourceType, String),
        /// Address of the client. By default, only ACLs for all addresses are considered.
        #[arg(long, value_name = "ADDRESS")]
        host: Option<std::net::IpAddr>,
        /// A group in the user's token; may be repeated.
        #[arg(long, value_name = "GROUP", value_parser = |it: &str| GroupName::new(it.strip_prefix(GROUP_PREFIX).unwrap_or(it)))]
        member_of: Vec<GroupName>,
    },
}

/// A user in an ACL, with or without `User:` before it, or `Group:NAME`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct AclUser(AclPrincipal);

impl std::str::FromStr for AclUser {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // A DENY for the user `group:ops` would deny nothing, so that text is refused.
        let has_type = text.starts_with("User:") || text.to_ascii_lowercase().starts_with("group:");
        let principal = if has_type {
            text.parse()
        } else {
            format!("User:{text}").parse()
        };
        principal
            .map(Self)
            .map_err(|error: dlog_security::PrincipalError| error.to_string())
    }
}

pub(super) fn resource(text: &str) -> Result<(ResourceType, String), String> {
    if text.eq_ignore_ascii_case("cluster") {
        return Ok((ResourceType::Cluster, CLUSTER_NAME.to_owned()));
    }
    let (kind, name) = text.split_once(':').unwrap_or(("topic", text));
    let kind: ResourceType = kind
        .parse()
        .map_err(|error: dlog_security::acl::UnknownName| error.to_string())?;
    match name {
        "" => Err(format!("{text:?} has no name: write topic:NAME")),
        name => Ok((kind, name.to_owned())),
    }
}

/// Runs `dlog acl`.
pub fn run(arguments: AclArgs) -> Result<ExitCode> {
    let AclArgs { remote, command } = arguments;
    connection::run(async move {
        let client = remote.connect().await?;
        match command {
            AclCommand::Add(rules) => {
                let acls = rules.acls()?;
                let fields: Vec<_> = acls.iter().map(ListedAcl::fields).collect();
                client.add_acls(&fields).await?;
                acls.iter().try_for_each(|acl| print(&remote, acl))?;
                warn_about_groups(&client, &acls).await;
            }
            AclCommand::Remove { selection, yes } => {
                remove(&remote, &client, &selection, yes).await?;
            }
            AclCommand::List(selection) => {
                let selected = select(&client, &selection.filters_for_names()?).await?;
                selected.iter().try_for_each(|acl| print(&remote, acl))?;
            }
            AclCommand::Mode { mode: None, .. } => show_mode(&remote, &client).await?,
            AclCommand::Mode {
                mode: Some(mode),
                yes,
            } => change_mode(&remote, &client, mode, yes).await?,
            AclCommand::Denied => return denied::list(&remote, &client).await,
            AclCommand::Check {
                user,
                operation,
                resource,
                host,
                member_of,
            } => {
                if let AclPrincipal::Group(group) = &user.0 {
                    bail!("name a user, and add --member-of {group}");
                }
                let question = AclCheck {
                    principal: user.0.to_string(),
                    host,
                    operation,
                    resource_type: resource.0,
                    resource: resource.1,
                };
                if member_of.is_empty() {
                    note_unchecked_groups(&client, question.resource_type, &question.resource)
                        .await;
                    return check(&remote, &client, &Question::AclCheck(question)).await;
                }
                let question = FurtherQuestion::MemberCheck {
                    check: question,
                    groups: member_of,
                };
                return check(&remote, &client, &question).await;
            }
        }
        Ok(ExitCode::SUCCESS)
    })
}

/// Prints the node's warnings about new ACLs for groups. Kafka brokers and earlier releases have none.
async fn warn_about_groups(client: &Client, added: &[ListedAcl]) {
    let acls = added.iter().flat_map(|acl| Acl::from_fields(&acl.fields()));
    let for_groups: Vec<_> = acls.filter(Acl::has_group).collect();
    if for_groups.is_empty() {
        return;
    }
    let question = FurtherQuestion::AclWarnings(for_groups);
    if let Ok(Reply::Reasons(warnings)) = ask(client, &question).await {
        for warning in warnings {
            connection::note(&format!("warning: {warning}"));
        }
    }
}

/// Notes that the groups of a user could change the result of a check. Only the user's token contains them.
async fn note_unchecked_groups(client: &Client, kind: ResourceType, name: &str) {
    let acls = client
        .acls(&rules::Filter::applying_to(kind, name).fields())
        .await;
    let is_for_group = |acl: &ListedAcl| acl.principal.starts_with(GROUP_PREFIX);
    if acls.is_ok_and(|acls| acls.iter().any(is_for_group)) {
        connection::note(
            "ACLs for groups apply to this resource; to include them, add --member-of for each group of the user",
        );
    }
}

/// The ACLs that any of the filters selects, each once.
async fn select(client: &Client, filters: &[rules::Filter]) -> Result<Vec<ListedAcl>> {
    let mut selected = Vec::new();
    for filter in filters {
        selected.extend(client.acls(&filter.fields()).await?);
    }
    selected.sort();
    selected.dedup();
    Ok(selected)
}

async fn remove(
    remote: &RemoteArgs,
    client: &Client,
    selection: &Selection,
    yes: bool,
) -> Result<()> {
    let selected = select(client, &selection.filters()?).await?;
    if selected.is_empty() {
        return Err(NotFound("no ACL matches these options".to_owned()).into());
    }
    selected.iter().try_for_each(|acl| print(remote, acl))?;
    connection::confirm(&format!("Remove {} ACL(s)?", selected.len()), yes)?;
    let fields: Vec<_> = selected.iter().map(ListedAcl::fields).collect();
    let removed = client.remove_acls(&fields).await?;
    connection::note(&format!("{removed} ACL(s) removed"));
    Ok(())
}

/// The name that the options have for a code of Kafka, or the code.
fn name_of(name: Option<&str>, code: i8) -> String {
    name.map_or_else(|| code.to_string(), str::to_ascii_lowercase)
}

fn print(remote: &RemoteArgs, acl: &ListedAcl) -> Result<()> {
    use dlog_security::acl::{PatternType, Permission};
    let permission = Permission::from_code(acl.permission).map(Permission::name);
    let permission = name_of(permission, acl.permission);
    let operation = Operation::from_code(acl.operation).map(Operation::name);
    let operation = name_of(operation, acl.operation);
    let kind = ResourceType::from_code(acl.resource_type).map(ResourceType::name);
    let kind = name_of(kind, acl.resource_type);
    let pattern = PatternType::from_code(acl.pattern_type);
    if remote.json {
        return connection::print_json(&json!({
            "principal": acl.principal,
            "permission": permission,
            "operation": operation,
            "resource_type": kind,
            "resource": acl.name,
            "pattern_type": name_of(pattern.map(PatternType::name), acl.pattern_type),
            "host": acl.host,
        }));
    }
    let resource = match (pattern, &*acl.name) {
        (_, CLUSTER_NAME) if kind == "cluster" => "the cluster".to_owned(),
        (Some(PatternType::Prefixed), name) => format!("each {kind} that begins with {name}"),
        (_, "*") => format!("each {kind}"),
        (_, name) => format!("{kind} {name}"),
    };
    let host = match &*acl.host {
        "*" => String::new(),
        host => format!("  from {host}"),
    };
    let (principal, out) = (&acl.principal, &mut io::stdout());
    write_line!(
        out,
        "{principal}  {permission}  {operation}  {resource}{host}"
    )?;
    Ok(())
}

async fn show_mode(remote: &RemoteArgs, client: &Client) -> Result<()> {
    let Reply::AccessMode { mode, users, acls } = ask(client, &Question::AclMode).await? else {
        bail!("unexpected response");
    };
    if remote.json {
        return connection::print_json(
            &json!({ "mode": mode, "users": users, "acls": acls.len() }),
        );
    }
    writeln!(io::stdout(), "{mode}\n{}", summary(&users, acls.len()))?;
    Ok(())
}

fn summary(users: &[String], acls: usize) -> String {
    let names = match users {
        [] => String::new(),
        users => format!(": {}", users.join(", ")),
    };
    format!("{} user(s){}\n{acls} ACL(s)", users.len(), Escaped(names))
}

async fn change_mode(
    remote: &RemoteArgs,
    client: &Client,
    mode: AccessMode,
    yes: bool,
) -> Result<()> {
    let Reply::AccessMode { users, acls, .. } = ask(client, &Question::AclMode).await? else {
        bail!("unexpected response");
    };
    if !yes {
        eprintln!("{}", summary(&users, acls.len()));
    }
    let effect = match mode {
        AccessMode::Off => "Every client may then do everything, and ACLs have no effect.",
        AccessMode::Watch => {
            "Requests succeed without an ACL, and dlog acl denied lists them. Changing users and ACLs still \
             requires permission."
        }
        AccessMode::On => "Requests that no ACL allows then fail; dlog acl denied lists them.",
    };
    connection::confirm(&format!("{effect} Change the mode to {mode}?"), yes)?;
    ask(client, &Question::SetAclMode(mode)).await?;
    match remote.json {
        true => connection::print_json(&json!({ "mode": mode })),
        false => Ok(writeln!(io::stdout(), "the mode is {mode}")?),
    }
}

/// Prints the decision that a question asks for.
pub(super) async fn check(
    remote: &RemoteArgs,
    client: &Client,
    question: &impl serde::Serialize,
) -> Result<ExitCode> {
    let Reply::Decision {
        is_allowed,
        rule,
        mode,
    } = ask(client, question).await?
    else {
        bail!("unexpected response");
    };
    if remote.json {
        let decision = json!({ "allowed": is_allowed, "rule": rule, "mode": mode });
        connection::print_json(&decision)?;
    } else {
        write_line!(io::stdout(), "{rule}")?;
        if mode != AccessMode::On {
            connection::note(&format!(
                "the mode is {mode}: requests succeed whatever the ACLs say, until dlog acl mode on"
            ));
        }
    }
    Ok(ExitCode::from(u8::from(!is_allowed)))
}

/// Returns the option of `dlog acl add` that names a resource.
pub(super) fn resource_option(kind: ResourceType, name: &str) -> String {
    use dlog_cli_common::text::shell::{quoted, word};
    match kind {
        ResourceType::Cluster => "--cluster".to_owned(),
        // A name may begin with a dash.
        _ => format!("--{}={}", word(kind.name()), quoted(name)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_and_users() {
        for (text, kind, name) in [
            ("orders", ResourceType::Topic, "orders"),
            ("group:a:b", ResourceType::Group, "a:b"),
            ("transactional-id:x", ResourceType::TransactionalId, "x"),
            ("cluster", ResourceType::Cluster, CLUSTER_NAME),
        ] {
            assert_eq!(resource(text), Ok((kind, name.to_owned())));
        }
        for text in ["", "topic:", "queue:x"] {
            resource(text).expect_err(text);
        }
        for (text, expected) in [("*", "User:*"), ("User:a", "User:a"), ("a", "User:a")] {
            assert_eq!(text.parse::<AclUser>().unwrap().0.to_string(), expected);
        }
    }
}
