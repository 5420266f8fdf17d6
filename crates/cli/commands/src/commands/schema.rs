//! `dlog schema`: the subjects and versions of the schema registry.
//!
//! `api` sends the requests. `file` reads schemas, and `show` prints them. `transfer` has export, import and adoption.
//! `download` reads another registry, through the HTTP client in `source`.

mod download;
mod file;
mod show;
mod source;
mod transfer;

use std::io::{self, Write as _};
use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand};
use dlog_cli_common::connection::{self, RemoteArgs};
use dlog_cli_common::registry::{Api, Incompatible, encoded, note_warnings};
use dlog_cli_common::text::write_line;
use serde_json::{Value, json};

use file::SchemaFile;

const HELP: &str = "Examples:
  dlog schema register orders-value order.avsc
  dlog schema check orders-value order.avsc      # in a build pipeline
  dlog schema diff orders-value latest order.avsc
  dlog schema level orders-value --set FULL_TRANSITIVE
  dlog schema import --from http://old-registry:8081

Exit codes: 0 success; 1 failure; 2 usage error; 3 there is no such subject, version or id; 5 the broker cannot be reached or does not respond; 7 the schema is incompatible.";

/// The exit code of an incompatible schema.
const INCOMPATIBLE: u8 = 7;

/// Options of `dlog schema`.
#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub struct SchemaArgs {
    #[command(flatten)]
    remote: RemoteArgs,
    #[command(subcommand)]
    command: SchemaCommand,
}

#[derive(Debug, Subcommand)]
enum SchemaCommand {
    /// List the subjects with their latest versions.
    #[command(visible_alias = "ls")]
    List(show::ListArgs),
    /// Print a schema.
    Show(show::ShowArgs),
    /// Add a schema to a subject. A schema that the subject has already keeps its version.
    Register(SchemaFile),
    /// Check whether a subject would accept a schema. Nothing is changed.
    Check(SchemaFile),
    /// Show the difference of two versions, or of a version and a file.
    Diff(show::DiffArgs),
    /// Show or change the compatibility level.
    Level(LevelArgs),
    /// Delete a subject or one version.
    #[command(visible_alias = "rm")]
    Delete(DeleteArgs),
    /// Take over the topic _schemas of another registry, which cannot write to it afterwards.
    Adopt {
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
        /// Only list what this registry does not support, and change nothing.
        #[arg(long)]
        dry_run: bool,
    },
    /// Print all versions with their ids, and all settings, as lines of JSON.
    Export,
    /// Add versions with their ids. Versions that the registry has already are skipped.
    Import(transfer::ImportArgs),
}

#[derive(Args, Debug)]
struct LevelArgs {
    /// The subject. Omit it for the global level.
    subject: Option<String>,
    /// NONE, BACKWARD, FORWARD, FULL, or one of the last three with _TRANSITIVE.
    #[arg(long, value_name = "LEVEL")]
    set: Option<String>,
    /// Return to the default.
    #[arg(long, conflicts_with = "set")]
    reset: bool,
}

#[derive(Args, Debug)]
struct DeleteArgs {
    /// The subject.
    subject: String,
    /// A number or latest; by default all versions.
    version: Option<String>,
    /// Permanently remove soft-deleted versions. Records with these schemas cannot be decoded afterwards.
    #[arg(long)]
    permanent: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

/// Runs `dlog schema`.
pub fn run(arguments: SchemaArgs) -> Result<ExitCode> {
    let SchemaArgs { remote, command } = arguments;
    connection::run(async move {
        let api = Api::connect(&remote).await?;
        match execute(&api, command).await {
            Err(error) if error.is::<Incompatible>() => {
                connection::print_error(&error);
                Ok(ExitCode::from(INCOMPATIBLE))
            }
            done => done.map(|()| ExitCode::SUCCESS),
        }
    })
}

async fn execute(api: &Api, command: SchemaCommand) -> Result<()> {
    match command {
        SchemaCommand::List(arguments) => show::list(api, &arguments).await,
        SchemaCommand::Show(arguments) => show::show(api, &arguments).await,
        SchemaCommand::Diff(arguments) => show::diff(api, &arguments).await,
        SchemaCommand::Register(file) => register(api, &file).await,
        SchemaCommand::Check(file) => check(api, &file).await,
        SchemaCommand::Level(arguments) => level(api, &arguments).await,
        SchemaCommand::Delete(arguments) => delete(api, &arguments).await,
        SchemaCommand::Adopt { yes, dry_run } => transfer::adopt(api, yes, dry_run).await,
        SchemaCommand::Export => transfer::export(api).await,
        SchemaCommand::Import(arguments) => transfer::import(api, &arguments).await,
    }
}

async fn register(api: &Api, file: &SchemaFile) -> Result<()> {
    let (subject, normalize) = (&file.subject, file.normalize);
    let target = format!(
        "/subjects/{}/versions?normalize={normalize}",
        encoded(subject)
    );
    let done = api.send("POST", &target, &file.body()?).await?;
    note_warnings(&done);
    let (version, id) = (&done["version"], &done["id"]);
    let json = json!({"subject": subject, "version": version, "id": id, "guid": done["guid"]});
    api.report(&json, &format!("{subject}: version {version}, id {id}"))
}

async fn check(api: &Api, file: &SchemaFile) -> Result<()> {
    let (subject, normalize) = (&file.subject, file.normalize);
    let target = format!(
        "/compatibility/subjects/{}/versions?verbose=true&normalize={normalize}",
        encoded(subject)
    );
    let verdict = api.send("POST", &target, &file.body()?).await?;
    note_warnings(&verdict);
    let config = effective_config(api, subject).await?;
    let level = match config["alias"].as_str() {
        Some(target) => format!("of {target}"),
        None => level_in(&config).to_owned(),
    };
    if verdict["is_compatible"] == true {
        return api.report(
            &verdict,
            &format!("compatible with {subject} at the level {level}"),
        );
    }
    if api.prints_json {
        connection::print_json(&verdict)?;
    } else {
        let reasons = verdict["messages"].as_array().into_iter().flatten();
        for reason in reasons.filter_map(Value::as_str) {
            // The exit code must not depend on a reader of the output.
            let _ = write_line!(io::stdout(), "{reason}");
        }
    }
    Err(Incompatible(format!(
        "the schema is incompatible with {subject} at the level {level}"
    ))
    .into())
}

async fn effective_config(api: &Api, subject: &str) -> Result<Value> {
    api.get(&format!(
        "/config/{}?defaultToGlobal=true",
        encoded(subject)
    ))
    .await
}

fn level_in(config: &Value) -> &str {
    config["compatibilityLevel"].as_str().unwrap_or_default()
}

/// Removes the level of a scope. Its other settings stay.
async fn reset_level(api: &Api, target: &str) -> Result<Value> {
    if api
        .get(target)
        .await?
        .as_object()
        .is_some_and(|it| it.len() > 1)
    {
        return api
            .send("PUT", target, &json!({"compatibility": null}))
            .await;
    }
    api.call("DELETE", target, String::new()).await
}

async fn level(api: &Api, arguments: &LevelArgs) -> Result<()> {
    let subject = arguments.subject.as_deref().unwrap_or_default();
    let target = format!("/config/{}", encoded(subject));
    if let Some(level) = &arguments.set {
        api.send(
            "PUT",
            &target,
            &json!({"compatibility": level.replace('-', "_")}),
        )
        .await?;
    } else if arguments.reset {
        reset_level(api, &target).await?;
    }
    let config = effective_config(api, subject).await?;
    let level = level_in(&config);
    api.report(
        &json!({"subject": arguments.subject, "level": level}),
        level,
    )
}

async fn delete(api: &Api, arguments: &DeleteArgs) -> Result<()> {
    let DeleteArgs {
        subject, permanent, ..
    } = arguments;
    let (path, what) = match &arguments.version {
        Some(version) => (
            format!("/versions/{}", encoded(version)),
            format!("version {version} of {subject}"),
        ),
        None => (String::new(), format!("all versions of {subject}")),
    };
    let question = match permanent {
        true => format!("Remove {what}? Records with these schemas cannot be decoded afterwards."),
        false => format!("Delete {what}?"),
    };
    connection::confirm(&question, arguments.yes)?;
    let target = format!("/subjects/{}{path}?permanent={permanent}", encoded(subject));
    let versions = match api.call("DELETE", &target, String::new()).await? {
        Value::Array(versions) => versions,
        version => vec![version],
    };
    let result = if *permanent { "removed" } else { "deleted" };
    let numbers: Vec<_> = versions.iter().map(Value::to_string).collect();
    let text = format!("{result} version {} of {subject}", numbers.join(", "));
    api.report(
        &json!({"subject": subject, "versions": versions, "result": result}),
        &text,
    )
}
