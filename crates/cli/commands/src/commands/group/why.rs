//! `dlog group why`: the causes of a group's lag.

use std::io::{self, Write};
use std::time::Duration;

use anyhow::{Result, bail};
use dlog_broker_context::operator_messages::{Question, Reply};
use dlog_cli_common::connection::{self, RemoteArgs};
use dlog_cli_common::operator::ask;
use dlog_cli_common::text::write_line;
use dlog_client::Client;
use dlog_view::why::{Explanation, Verdict};
use tokio::time::{Instant, sleep};

/// The command watches a group for at most this time.
const MAX_WATCH: Duration = Duration::from_secs(80);

/// Pause between two questions.
const PAUSE: Duration = Duration::from_secs(2);

/// Asks until the node has watched the group for long enough, and prints the result.
pub(super) async fn run(remote: &RemoteArgs, client: &Client, group: String) -> Result<()> {
    let (question, deadline) = (Question::Why { group }, Instant::now() + MAX_WATCH);
    let mut is_first = true;
    let found = loop {
        let Reply::Why(found) = ask(client, &question).await? else {
            bail!("unexpected response");
        };
        if !found.is_measuring || Instant::now() >= deadline {
            break found;
        }
        if std::mem::take(&mut is_first) {
            connection::note("watching the group, for 15 to 80 s");
        }
        sleep(PAUSE).await;
    };
    match remote.json {
        true => connection::print_json(&found),
        false => Ok(print(&found)?),
    }
}

fn print(found: &Explanation) -> io::Result<()> {
    let mut lines = match found.verdict {
        Verdict::Healthy => vec!["The group is not behind.".to_owned()],
        Verdict::Unknown => vec!["The cause is unknown.".to_owned()],
        Verdict::Explained => Vec::new(),
    };
    for (cause, number) in found.causes.iter().zip(1..) {
        lines.push(format!("{number}. {}.", cause.title));
        lines.push(format!("   {}", cause.detail));
        lines.push(format!("   Remedy: {}", cause.remedy));
    }
    lines.extend_from_slice(&found.facts);
    if let Some(queue) = &found.queue {
        lines.extend(queue.sentences());
        let blocker = queue.blocker.as_ref().map(|it| it.detail.clone());
        let is_new = |detail: &String| !found.causes.iter().any(|it| it.detail.contains(detail));
        lines.extend(blocker.filter(is_new));
    }
    let mut out = io::stdout().lock();
    lines.iter().try_for_each(|line| write_line!(out, "{line}"))
}
