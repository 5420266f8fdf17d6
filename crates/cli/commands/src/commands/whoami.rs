//! `dlog whoami`: the caller as the cluster sees it.

use std::io::{self, Write as _};
use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::Args;
use dlog_broker_context::compat::{FurtherQuestion, FurtherReply};
use dlog_cli_common::connection::{self, EXIT_CODES, RemoteArgs};
use dlog_cli_common::operator::{reply_in, send};
use dlog_cli_common::text::write_line;
use dlog_client::Client;
use dlog_security::acl::{Operation, ResourceType};
use dlog_security::profile::GROUP_PREFIX;
use serde_json::json;

use super::acl;

const EXAMPLES: &str = "Examples:
  dlog whoami
  dlog whoami read orders   # exit code 1 if that is denied";

/// Options of `dlog whoami`.
#[derive(Args, Debug)]
#[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct WhoamiArgs {
    #[command(flatten)]
    remote: RemoteArgs,
    /// Show the rule that decides this operation, such as read or write.
    #[arg(requires = "resource")]
    operation: Option<Operation>,
    /// topic:NAME, group:NAME, transactional-id:NAME or cluster. A name alone is a topic.
    #[arg(value_parser = acl::resource)]
    resource: Option<(ResourceType, String)>,
}

/// Runs `dlog whoami`.
pub fn run(arguments: WhoamiArgs) -> Result<ExitCode> {
    let WhoamiArgs {
        remote,
        operation,
        resource,
    } = arguments;
    connection::run(async move {
        let client = remote.connect().await?;
        let Some((operation, (resource_type, resource))) = operation.zip(resource) else {
            return show(&client, remote.json).await.map(|()| ExitCode::SUCCESS);
        };
        let question = FurtherQuestion::OwnCheck {
            operation,
            resource_type,
            resource,
        };
        acl::check(&remote, &client, &question).await
    })
}

/// Prints the user of a client, and one line for each of its groups.
pub(super) async fn show(client: &Client, as_json: bool) -> Result<()> {
    let answer = send(client, &FurtherQuestion::Caller).await?;
    let Ok(FurtherReply::Caller {
        principal,
        profile,
        is_super,
    }) = serde_json::from_slice(&answer)
    else {
        reply_in(&answer)?;
        bail!("unexpected response");
    };
    let (person, groups) = (profile.person(), profile.groups());
    if as_json {
        return connection::print_json(
            &json!({ "principal": principal, "person": person, "groups": groups, "groups_unknown": profile.has_unknown_groups(), "super_user": is_super }),
        );
    }
    let person = person.map(|name| format!(" ({name})")).unwrap_or_default();
    let rights = if is_super { ", a super user" } else { "" };
    write_line!(io::stdout(), "{principal}{person}{rights}")?;
    for group in groups {
        write_line!(io::stdout(), "{GROUP_PREFIX}{group}")?;
    }
    Ok(())
}
