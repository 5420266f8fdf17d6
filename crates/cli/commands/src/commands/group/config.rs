//! `dlog group config`: shows and changes the settings of a group.

use std::io::{self, Write};

use anyhow::Result;
use clap::Args;
use dlog_cli_common::connection::{self, RemoteArgs, check_names, setting};
use dlog_cli_common::text::{shell, write_line};
use dlog_client::{Client, ConfigResource, Setting};
use dlog_metadata::configs::group::queue::QueueValues;
use kafka_protocol::ResponseError;
use serde_json::json;

/// Options of `dlog group config`.
#[derive(Args, Debug)]
pub(super) struct ConfigArgs {
    /// The group. It need not exist yet.
    group: String,
    /// Set a setting, name=value; may be repeated.
    #[arg(long = "set", short = 'c', visible_alias = "config", value_parser = setting, value_name = "NAME=VALUE")]
    sets: Vec<(String, String)>,
    /// Reset a setting to its default; may be repeated.
    #[arg(long = "reset", value_name = "NAME")]
    resets: Vec<String>,
    /// Also show settings that have their default value.
    #[arg(long)]
    all: bool,
}

/// Applies the changes. Shows the settings if there are no changes, or with `--all`.
pub(super) async fn run(remote: &RemoteArgs, client: &Client, arguments: ConfigArgs) -> Result<()> {
    let group = &arguments.group;
    if !arguments.resets.is_empty() {
        // Brokers ignore the reset of an unknown name.
        let settings = client.group_settings(group).await?;
        check_names(&settings, &format!("group {group}"), &arguments.resets)?;
    }
    let sets = arguments.sets.into_iter().map(|it| (it.0, Some(it.1)));
    let resets = arguments.resets.into_iter().map(|name| (name, None));
    let changes: Vec<_> = sets.chain(resets).collect();
    if !changes.is_empty() {
        client.change_group_settings(group, &changes).await?;
        warn_of_unusable_dead_letter_topic(client, &changes).await;
        if !arguments.all {
            return super::done(remote, "altered", group);
        }
    }
    let mut settings = client.group_settings(group).await?;
    settings.retain(|setting| arguments.all || setting.is_set);
    if remote.json {
        let configs = settings.into_iter().map(|it| (it.name, json!(it.value)));
        let configs: serde_json::Map<_, _> = configs.collect();
        return connection::print_json(&json!({"group": group, "configs": configs}));
    }
    let mut out = io::stdout().lock();
    write_line!(out, "group {group}")?;
    for setting in &settings {
        let value = setting.value.as_deref().unwrap_or("(unset)");
        write_line!(out, "  {} = {value}", setting.name)?;
    }
    if settings.is_empty() {
        connection::note("all settings have their default; --all shows them");
    }
    Ok(())
}

/// The broker accepts a dead-letter topic that is missing or not enabled, so a mistake would show only when a record fails.
async fn warn_of_unusable_dead_letter_topic(client: &Client, changes: &[(String, Option<String>)]) {
    let setting = QueueValues::errors_deadletterqueue_topic_name.name;
    let value = changes.iter().rfind(|it| it.0 == setting);
    let Some(topic) = value
        .and_then(|it| it.1.as_deref())
        .map(str::trim)
        .filter(|it| !it.is_empty())
    else {
        return;
    };
    let (name, flag) = (shell::quoted(topic), "errors.deadletterqueue.group.enable");
    let is_disabled = |it: &Setting| it.name == flag && it.value.as_deref() == Some("false");
    let error = client.refresh(topic, false).await.err();
    if error.and_then(|it| it.response_error()) == Some(ResponseError::UnknownTopicOrPartition) {
        connection::note(&format!(
            "the dead-letter topic {topic} does not exist yet; create it with: dlog topic create {name} --config {flag}=true"
        ));
    } else if let Ok(settings) = client.settings(ConfigResource::Topic(topic)).await
        && settings.iter().any(is_disabled)
    {
        connection::note(&format!(
            "the topic {topic} does not accept dead letters yet; run: dlog topic alter {name} --config {flag}=true"
        ));
    }
}
