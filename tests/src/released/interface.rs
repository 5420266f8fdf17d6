//! The names that scripts and programs use: flags, settings, metrics, and the routes and fields of the REST API.
//!
//! Each kind is a file with one line for each name. *A later version has each of these lines.*

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;

use super::Release;
use crate::operator::Operator;
use crate::process::must;
use crate::server::Server;

type Lines = BTreeSet<String>;

/// Stores the names of a release. `server` runs its program.
pub(super) fn keep(program: &Path, server: &Server, release: &Release) -> Result<()> {
    std::fs::create_dir_all(&release.dir)?;
    for (file, lines) in all(program, server)? {
        let text: String = lines.into_iter().map(|line| line + "\n").collect();
        release.write(file, &text)?;
    }
    Ok(())
}

/// The lines of a release that this program lacks. `server` runs it on the data of the release.
///
/// # Errors
/// When the program or the server fails.
pub fn missing(program: &Path, server: &Server, release: &Release) -> Result<Vec<String>> {
    let mut missing = Vec::new();
    for (file, lines) in all(program, server)? {
        let released = release.text(file)?;
        let gone = released.lines().filter(|line| !lines.contains(*line));
        missing.extend(gone.map(|line| format!("{file}: {line}")));
    }
    Ok(missing)
}

fn all(program: &Path, server: &Server) -> Result<[(&'static str, Lines); 5]> {
    let mut commands = Lines::new();
    add_flags(program, &[], &mut commands)?;
    Ok([
        ("commands.txt", commands),
        ("settings.txt", settings(program)?),
        ("metrics.txt", metrics(server)?),
        ("routes.txt", routes(server)?),
        ("access.txt", access(program, server)?),
    ])
}

/// Adds the flags of a command and of those below it. Flags of settings are left out.
fn add_flags(program: &Path, words: &[&str], lines: &mut Lines) -> Result<()> {
    let help = must(Command::new(program).args(words).arg("-h"))?;
    let name = [&["dlog"], words].concat().join(" ");
    let section = |title: &str| {
        let lines = help.lines().skip_while(|line| *line != title).skip(1);
        lines
            .take_while(|line| line.starts_with(' '))
            .collect::<Vec<_>>()
    };
    for line in section("Options:")
        .into_iter()
        .filter(|line| !line.starts_with("       "))
    {
        let flags = line.split([' ', ',']).filter(|word| !word.is_empty());
        let flags = flags.take_while(|word| word.starts_with('-'));
        lines.extend(flags.map(|flag| format!("{name} {flag}")));
    }
    for command in command_names(&section("Commands:")) {
        add_flags(program, &[words, &[&command]].concat(), lines)?;
    }
    Ok(())
}

/// The names and aliases in the list of commands that `-h` prints.
fn command_names(list: &[&str]) -> Vec<String> {
    let entries = list.iter().filter(|line| !line.starts_with("   "));
    let names = entries.filter_map(|line| line.split_whitespace().next());
    let text = list.join(" ");
    let aliases = text
        .split("[alias")
        .skip(1)
        .filter_map(|rest| rest.split([':', ']']).nth(1));
    let all = names.chain(aliases.flat_map(|list| list.split(',')).map(str::trim));
    all.filter(|name| *name != "help")
        .map(str::to_owned)
        .collect()
}

fn settings(program: &Path) -> Result<Lines> {
    let text = must(Command::new(program).args(["config", "print", "--defaults", "--json"]))?;
    let settings: Vec<Value> = serde_json::from_str(&text)?;
    let names = settings
        .iter()
        .filter_map(|setting| setting["name"].as_str());
    Ok(names.map(str::to_owned).collect())
}

fn metrics(server: &Server) -> Result<Lines> {
    let text = server.metrics("/metrics")? + &server.metrics("/metrics/partitions")?;
    let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    Ok(types.map(str::to_owned).collect())
}

/// The routes with their parameters, and the fields of requests and answers with their types.
fn routes(server: &Server) -> Result<Lines> {
    let answer = server.metrics("/api/v1/openapi.json")?;
    let (_, body) = answer.split_once("\r\n\r\n").context("no body")?;
    let (api, mut lines) = (serde_json::from_str::<Value>(body)?, Lines::new());
    for (path, methods) in api["paths"].as_object().context("no paths")? {
        for (method, route) in methods.as_object().into_iter().flatten() {
            lines.insert(format!("{method} {path}"));
            let parameters = route["parameters"].as_array().into_iter().flatten();
            let names = parameters.filter_map(|parameter| parameter["name"].as_str());
            lines.extend(names.map(|name| format!("{method} {path} {name}")));
        }
    }
    for (name, schema) in api["components"]["schemas"]
        .as_object()
        .context("no schemas")?
    {
        add_fields(name, schema, &mut lines);
    }
    Ok(lines)
}

fn add_fields(name: &str, schema: &Value, lines: &mut Lines) {
    for (field, schema) in schema["properties"].as_object().into_iter().flatten() {
        add_fields(&format!("{name}.{field}"), schema, lines);
    }
    let parts = ["oneOf", "allOf"]
        .into_iter()
        .filter_map(|key| schema[key].as_array());
    parts
        .flatten()
        .for_each(|part| add_fields(name, part, lines));
    let values = schema["enum"].as_array().into_iter().flatten();
    lines.extend(values.map(|value| format!("{name} = {value}")));
    let kind = schema.get("type").or(schema.get("$ref"));
    lines.extend(kind.map(|kind| format!("{name}: {kind}")));
}

/// The users, ACLs and quotas, as the commands print them.
fn access(program: &Path, server: &Server) -> Result<Lines> {
    let operator = Operator {
        program: program.to_owned(),
        bootstrap: server.kafka.to_string(),
        login: None,
    };
    let mut lines = Lines::new();
    for kind in ["user", "acl", "quota"] {
        let text = operator.run(&format!("{kind} list --json"))?;
        lines.extend(text.lines().map(|line| format!("{kind} {line}")));
    }
    Ok(lines)
}
