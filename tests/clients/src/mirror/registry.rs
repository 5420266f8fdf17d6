//! The ids of another registry resolve before, during and after a cut-over. A new schema gets an unused id.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::thread;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::pair::Pair;
use crate::eos::programs::Programs;
use crate::operator::{Operator, input};
use crate::process::must;
use crate::retry;
use crate::server::http_answer;

/// The ids of the other registry. It writes the last one during the copy.
const IDS: [i64; 3] = [1, 7, 42];

pub(super) fn run(programs: &Programs, folder: &Path) -> Result<()> {
    let pair = Pair::start(programs, folder)?;
    let (source, target) = (&pair.source, &pair.target);
    let http = pair.node.http.context("the node has an HTTP port")?;
    pair.create_topic("_schemas", "--partitions 1 --config cleanup.policy=compact")?;
    let [first @ .., last] = IDS;
    first.iter().try_for_each(|id| write(source, *id))?;
    pair.mirror()?;
    write(source, last)?;
    retry("the copy", || resolve_all(http))?;

    let file = folder.join("new.avsc");
    fs::write(&file, schema(0))?;
    let register = || must(target.command("schema register new --json").arg(&file));
    let refusal = register().err().context("a copy has taken a new schema")?;
    ensure!(refusal.to_string().contains("mirror old"), "{refusal}");

    let lookups = thread::scope(|scope| {
        let cutover = scope.spawn(|| target.run("mirror cutover old"));
        let mut lookups = 0;
        while !cutover.is_finished() {
            resolve_all(http)?;
            lookups += IDS.len();
        }
        cutover.join().ok().context("the cut-over panicked")??;
        anyhow::Ok(lookups)
    })?;
    let id = register()?.parse::<Value>()?["id"].as_i64();
    ensure!(id > Some(last), "the new schema has the id {id:?}");
    println!("  {lookups} lookups during the cut-over");
    resolve_all(http)
}

fn schema(id: i64) -> String {
    json!({"type": "fixed", "name": format!("S{id}"), "size": 1}).to_string()
}

/// Writes a version as Karapace does.
fn write(source: &Operator, id: i64) -> Result<()> {
    let subject = format!("subject-{id}");
    let key = format!(r#"{{"subject":"{subject}","version":1,"magic":1,"keytype":"SCHEMA"}}"#);
    let value =
        json!({"subject": subject, "version": 1, "id": id, "deleted": false, "schema": schema(id)});
    let mut command = source.command("produce _schemas -k \\t");
    must(command.stdin(input(&format!("{key}\t{value}"))?)).map(drop)
}

fn resolve_all(http: SocketAddr) -> Result<()> {
    IDS.iter().try_for_each(|id| {
        let answer = http_answer(http, &format!("/registry/schemas/ids/{id}"))?;
        let expected = json!(schema(*id)).to_string();
        ensure!(answer.contains(&expected), "the id {id} gives {answer}");
        Ok(())
    })
}
