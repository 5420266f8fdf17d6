//! `dlog mirror`: moves topics and groups here from another cluster.

mod access;
mod status;

use std::io::{self, Write as _};
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, Subcommand};
use dlog_broker_cluster::mirror_commands::PlanChange;
use dlog_broker_context::operator_messages::{Question, Reply};
use dlog_broker_mirror::{
    Cutover, MirrorQuestion, MirrorReply, MirrorTask, SourceFile, SourceWithTokens,
};
use dlog_cli_common::connection::{
    self, EXIT_CODES, RemoteArgs, client_file, confirm, note, print_json,
};
use dlog_cli_common::operator::ask;
use dlog_cli_common::registry::Api;
use dlog_cli_common::render::count;
use dlog_cli_common::text::write_line;
use dlog_cli_common::units::bytes_in;
use dlog_client::Client;
use dlog_env::Net;
use dlog_metadata::mirror::{MirrorPlan, MirrorState, Source};
use dlog_metadata::schemas_topic;
use dlog_view::mirrors::{CutoverCheck, MirrorStatus};
use serde_json::json;

/// The time between two looks at a cut-over.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// The longest wait for the end of a cut-over. A controller tries for up to 15 minutes, and each new one begins again.
const MAX_WAIT: Duration = Duration::from_secs(1_200);

const EXAMPLES: &str = "Examples:
  dlog mirror create old --from 127.0.0.1:19092
  dlog mirror create old --source production --topics 'orders-.*,_schemas' --rate 50MB
  dlog mirror alter old --rate 200MB
  dlog mirror status
  dlog mirror cutover old --dry-run";

/// Options of `dlog mirror`.
#[derive(Args, Debug)]
#[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct MirrorArgs {
    #[command(flatten)]
    remote: RemoteArgs,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Start copying topics and group offsets. The topics are read-only until their cut-over.
    Create(CreateArgs),
    /// Change the rate or the patterns of a mirror. A new list replaces the old one.
    Alter {
        /// The mirror.
        name: String,
        #[command(flatten)]
        change: AlterArgs,
    },
    /// Show the lag of each topic, each partition that does not advance, and what is not copied.
    #[command(visible_alias = "list")]
    Status {
        /// The mirror. Default: all mirrors.
        name: Option<String>,
    },
    /// Stop sending requests to the source. This also cancels a cut-over that is waiting for the source.
    Pause {
        /// The mirror.
        name: String,
    },
    /// Resume a paused mirror, and retry its stopped partitions.
    Resume {
        /// The mirror.
        name: String,
    },
    /// Delete a mirrored topic in this cluster, and copy it again. Its group offsets are reset to those of the source.
    Restart {
        /// The topic.
        topic: String,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Stop mirroring topics and make them writable. Stop the producers at the source first.
    ///
    /// The command refuses to start if a partition does not advance, a replica is missing in this cluster, a partition has no leader at
    /// the source, a group's offsets cannot be copied, or the mirror has not yet applied a new topic or setting. Lag, recent writes, open
    /// transactions, active groups and anything that is not copied only produce notes.
    ///
    /// The controller waits until the source has had no writes and no open transaction for 10 s, and all records are committed and flushed.
    /// Meanwhile producers receive a retriable error. After 60 s without success, or up to 15 minutes on a slow link, mirroring resumes.
    /// The cut-over continues if this command, a leader or the controller is killed; `dlog mirror pause` cancels it.
    Cutover(CutoverArgs),
    /// Delete a mirror whose topics were cut over. The topics are kept.
    Delete {
        /// The mirror.
        name: String,
    },
}

#[derive(Args, Debug)]
struct CreateArgs {
    /// A name for the mirror.
    name: String,
    /// The source cluster. Each node reads the addresses, TLS settings and credentials from SOURCE.properties in its dlog.mirror.dir.
    #[arg(long, required_unless_present = "from", conflicts_with = "from")]
    source: Option<String>,
    /// Brokers of a source that uses neither TLS nor authentication, separated by commas.
    #[arg(long, value_name = "HOST:PORT")]
    from: Option<String>,
    /// The topics, as regular expressions of whole names, separated by commas. Matching topics that are created later are added within 30 s.
    #[arg(
        long,
        value_name = "PATTERNS",
        value_delimiter = ',',
        default_value = ".*"
    )]
    topics: Vec<String>,
    /// The topics to exclude.
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',')]
    exclude: Vec<String>,
    /// The groups whose offsets and settings are copied.
    #[arg(
        long,
        value_name = "PATTERNS",
        value_delimiter = ',',
        default_value = ".*"
    )]
    groups: Vec<String>,
    /// Maximum bytes per second, such as 50MB. Each node gets an equal share.
    #[arg(long, value_name = "BYTES", value_parser = bytes_in::<u64>(1..=1 << 40))]
    rate: Option<u64>,
}

#[derive(Args, Debug)]
#[group(required = true)]
struct AlterArgs {
    /// The topics, as regular expressions of whole names, separated by commas. They must include those that are being copied.
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',')]
    topics: Option<Vec<String>>,
    /// The topics to exclude; '' for none.
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',')]
    exclude: Option<Vec<String>>,
    /// The groups whose offsets and settings are copied.
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',')]
    groups: Option<Vec<String>>,
    /// Maximum bytes per second, such as 50MB.
    #[arg(long, value_name = "BYTES", value_parser = bytes_in::<u64>(1..=1 << 40))]
    rate: Option<u64>,
    /// Remove the rate limit.
    #[arg(long, conflicts_with = "rate")]
    no_rate: bool,
}

#[derive(Args, Debug)]
struct CutoverArgs {
    /// The mirror.
    name: String,
    /// The topics, as regular expressions of whole names, separated by commas.
    #[arg(
        long,
        value_name = "PATTERNS",
        value_delimiter = ',',
        default_value = ".*"
    )]
    topics: Vec<String>,
    /// Only run the checks, and print a script that adds the missing users, ACLs and quotas.
    #[arg(long)]
    dry_run: bool,
    /// Cut over without the source: abort open transactions, and skip 1,000,000,000 offsets. This cannot be undone.
    ///
    /// The cut-over waits, without a time limit, until the start offsets of share groups are stored. `dlog mirror status` lists the
    /// groups that delay it or could not receive their offsets.
    #[arg(long)]
    source_is_lost: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

/// Reads the file of a source for a node.
///
/// # Errors
/// As [`client_file::read`].
pub fn read_source_file(path: &Path) -> Result<SourceWithTokens, String> {
    let file = client_file::read(path)?;
    let source = SourceFile {
        bootstrap: file.bootstrap,
        client_id: file.client_id,
        tls: match file.net {
            Net::Tls(tls) => Some(tls),
            _ => None,
        },
        login: file.login,
    };
    Ok((source, file.tokens))
}

/// Runs `dlog mirror`.
pub fn run(arguments: MirrorArgs) -> Result<ExitCode> {
    connection::run(async move {
        let session = Session {
            client: arguments.remote.connect().await?,
            prints_json: arguments.remote.json,
        };
        match arguments.action {
            Action::Create(new) => session.create(new).await,
            Action::Alter { name, change } => session.alter(&name, &change).await,
            Action::Status { name } => session.print_status(name).await,
            Action::Pause { name } => {
                session
                    .change(MirrorQuestion::Pause(name.clone()), "paused", &name)
                    .await
            }
            Action::Resume { name } => {
                session
                    .change(MirrorQuestion::Resume(name.clone()), "resumed", &name)
                    .await
            }
            Action::Delete { name } => {
                session
                    .change(MirrorQuestion::Delete(name.clone()), "deleted", &name)
                    .await
            }
            Action::Restart { topic, yes } => session.restart(&topic, yes).await,
            Action::Cutover(arguments) => session.cut_over(&arguments).await,
        }?;
        Ok(ExitCode::SUCCESS)
    })
}

/// People write a space after a comma.
fn trimmed(patterns: &[String]) -> Vec<String> {
    patterns
        .iter()
        .map(|pattern| pattern.trim().to_owned())
        .collect()
}

struct Session {
    client: Client,
    prints_json: bool,
}

impl Session {
    async fn ask(&self, question: MirrorQuestion) -> Result<MirrorReply> {
        match ask(&self.client, &Question::Mirror(question)).await? {
            Reply::Mirror(reply) => Ok(reply),
            _ => bail!("the broker sent an unexpected response"),
        }
    }

    /// Prints the lines of the answer as notes.
    async fn ask_with_notes(&self, question: MirrorQuestion) -> Result<()> {
        if let MirrorReply::Done(lines) = self.ask(question).await? {
            lines.iter().for_each(|line| note(line));
        }
        Ok(())
    }

    async fn status(&self, name: Option<String>) -> Result<Vec<MirrorStatus>> {
        match self.ask(MirrorQuestion::Status(name)).await? {
            MirrorReply::Status(all) => Ok(all),
            _ => bail!("the broker sent an unexpected response"),
        }
    }

    async fn print_status(&self, name: Option<String>) -> Result<()> {
        let mut all = Vec::new();
        for mirror in self.status(name).await? {
            let mut notes = match ask(&self.client, &MirrorTask::LeftOut(mirror.name.clone())).await
            {
                Ok(Reply::Mirror(MirrorReply::Done(lines))) => lines,
                // A node of release 0.2.0 has no such list.
                _ => vec!["the node does not say what the mirror leaves out".to_owned()],
            };
            notes.retain(|note| {
                !mirror
                    .problems
                    .iter()
                    .any(|it| note.strip_prefix("the topic ") == Some(it))
            });
            all.push((mirror, notes));
        }
        status::print(&all, self.prints_json)
    }

    async fn alter(&self, name: &str, new: &AlterArgs) -> Result<()> {
        let mut change = PlanChange::default();
        [change.topics, change.exclude, change.groups] =
            [&new.topics, &new.exclude, &new.groups].map(|it| it.as_deref().map(trimmed));
        change.rate = new.rate.or(new.no_rate.then_some(0));
        ask(&self.client, &MirrorTask::Alter(name.to_owned(), change)).await?;
        self.report("altered", name)
    }

    async fn change(&self, question: MirrorQuestion, result: &str, name: &str) -> Result<()> {
        self.ask_with_notes(question).await?;
        self.report(result, name)
    }

    fn report(&self, result: &str, name: &str) -> Result<()> {
        match self.prints_json {
            true => print_json(&json!({"name": name, "result": result})),
            false => Ok(write_line!(io::stdout(), "{result} {name}")?),
        }
    }

    async fn create(&self, new: CreateArgs) -> Result<()> {
        let source = new
            .source
            .map(Source::File)
            .or(new.from.map(Source::Address));
        let plan = MirrorPlan {
            source: source.context("specify the source with --source or --from")?,
            topics: trimmed(&new.topics),
            exclude: trimmed(&new.exclude),
            groups: trimmed(&new.groups),
            rate: new.rate,
        };
        self.change(
            MirrorQuestion::Create(new.name.clone(), plan),
            "created",
            &new.name,
        )
        .await
    }

    async fn restart(&self, topic: &str, yes: bool) -> Result<()> {
        let question = |is_dry_run| MirrorQuestion::Restart {
            topic: topic.to_owned(),
            is_dry_run,
        };
        self.ask_with_notes(question(true)).await?;
        confirm(
            &format!(
                "Delete the records of {topic} here? Records that the source lacks are lost, and groups get the offsets of the source again."
            ),
            yes,
        )?;
        self.ask(question(false)).await?;
        self.report("restarted", topic)
    }

    async fn check(&self, arguments: &CutoverArgs, is_dry_run: bool) -> Result<CutoverCheck> {
        let request = Cutover {
            name: arguments.name.clone(),
            topics: trimmed(&arguments.topics),
            is_dry_run,
            is_source_lost: arguments.source_is_lost,
        };
        match self.ask(MirrorQuestion::Cutover(request)).await? {
            MirrorReply::Checked(check) => Ok(check),
            _ => bail!("the broker sent an unexpected response"),
        }
    }

    /// Only the commands of a dry run go to standard output, so that they can be saved as a script.
    fn print_check(&self, check: &CutoverCheck, is_dry_run: bool) -> Result<()> {
        check
            .notes
            .iter()
            .chain(&check.refusals)
            .for_each(|line| note(line));
        if let count @ 1.. = check.missing.count() {
            let hint = if is_dry_run {
                ""
            } else {
                "; --dry-run prints their commands"
            };
            note(&format!(
                "this cluster lacks {count} of the users, ACLs and quotas of the source{hint}"
            ));
        }
        if self.prints_json {
            print_json(&json!(check))?;
        } else if is_dry_run {
            for line in access::commands(&check.missing) {
                write_line!(io::stdout(), "{line}")?;
            }
        }
        Ok(())
    }

    async fn cut_over(&self, arguments: &CutoverArgs) -> Result<()> {
        let mut check = self
            .check(arguments, arguments.dry_run || arguments.source_is_lost)
            .await?;
        self.print_check(&check, arguments.dry_run)?;
        let topics = count(check.topics.len() as u64, "topic");
        ensure!(
            check.refusals.is_empty(),
            "nothing was changed: the cut-over cannot begin"
        );
        if arguments.dry_run {
            note(&format!("the cut-over of {topics} can begin"));
            return Ok(());
        }
        if arguments.source_is_lost {
            confirm(
                &format!(
                    "Cut {topics} over without the source? Records that exist only at the source will never be copied."
                ),
                arguments.yes,
            )?;
            check = self.check(arguments, false).await?;
        } else {
            note(
                "waiting until the source has had no writes for 10 s; the cut-over continues if this command is interrupted",
            );
        }
        self.await_cutover(&arguments.name, &check.topics).await?;
        if check
            .topics
            .iter()
            .any(|topic| topic == schemas_topic::NAME)
        {
            let adopted = Api::of(self.client.clone())
                .call("POST", "/dlog/adopt", String::new())
                .await;
            let adopted = adopted.context(
                "the topics were cut over, but the registry is not ready: run `dlog schema adopt`",
            )?;
            dlog_cli_common::registry::note_warnings(&adopted);
            note("the built-in registry has adopted _schemas");
        }
        self.report("cut over", &topics)
    }

    /// Waits until all topics are done. The node that it asks may fail meanwhile.
    async fn await_cutover(&self, name: &str, topics: &[String]) -> Result<()> {
        let began = Instant::now();
        while began.elapsed() < MAX_WAIT {
            if let Some(mirror) = self
                .status(Some(name.to_owned()))
                .await
                .unwrap_or_default()
                .pop()
            {
                let states = || {
                    mirror
                        .topics
                        .iter()
                        .filter(|it| topics.binary_search(&it.name).is_ok())
                        .map(|it| it.state)
                };
                if states().all(MirrorState::is_done) {
                    return Ok(());
                }
                if let (Some(reason), true) = (
                    &mirror.failure,
                    states().any(|it| it == MirrorState::Copying),
                ) {
                    bail!("the cut-over has failed, and mirroring has resumed: {reason}");
                }
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
        bail!("the cut-over is still in progress: follow it with `dlog mirror status {name}`")
    }
}
