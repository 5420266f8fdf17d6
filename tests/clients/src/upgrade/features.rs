//! A tiered topic, a running mirror and schemas, which grow in turns. Each turn checks the data of all turns, so each program must use
//! the data of the others.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::operator::Operator;
use crate::process::must;
use crate::retry;
use crate::server::{Server, ServerOptions};

/// The topic that the mirror copies.
pub const MIRRORED: &str = "mirrored";
/// The topic whose records must match their schemas.
pub const TYPED: &str = "typed";
const TIERED: &str = "tiered";

/// Whether a release has these features. They came with 1ab28e9f.
pub(super) fn are_known_to(program: &Path) -> Result<bool> {
    Ok(must(Command::new(program).arg("--help"))?.contains("\n  mirror "))
}

/// The settings that the nodes need besides a store. `folder` is that of [`Features::start`].
pub fn settings(folder: &str) -> [(&str, &str); 2] {
    [
        ("dlog.mirror.dir", folder),
        ("log.retention.check.interval.ms", "200"),
    ]
}

/// The source of the mirror, and the number of finished turns.
pub struct Features {
    source: Server,
    at_source: Operator,
    folder: PathBuf,
    turns: usize,
}

impl Features {
    /// Starts the source on `source` in `folder`, which may have the data of earlier turns.
    ///
    /// # Errors
    /// When the source does not start.
    pub fn start(program: &Path, folder: &Path) -> Result<Self> {
        let options = ServerOptions::of(program, folder.join("source"));
        let source = options
            .set("log.retention.ms", -1)
            .set("offsets.retention.minutes", i32::MAX)
            .start()?;
        let bootstrap = source.kafka.to_string();
        fs::write(
            folder.join("source.properties"),
            format!("bootstrap.servers={bootstrap}\n"),
        )?;
        let at_source = Operator {
            program: program.to_owned(),
            bootstrap,
            login: None,
        };
        at_source.create_topic(MIRRORED, 1)?;
        let turns = at_source.numbers(MIRRORED)?.len();
        Ok(Self {
            source,
            at_source,
            folder: folder.to_owned(),
            turns,
        })
    }

    /// Does one turn. The first one creates the topics and the mirror `old`.
    ///
    /// # Errors
    /// When a command fails, or data of a turn is missing.
    pub fn go_on(&mut self, admin: &Operator) -> Result<()> {
        if self.turns == 0 {
            let lasting = "--partitions 1 --config retention.ms=-1";
            admin.run(&format!("topic create {TIERED} {lasting} --config remote.storage.enable=true --config local.retention.bytes=0 --config local.retention.ms=1"))?;
            admin.run(&format!(
                "topic create {TYPED} {lasting} --config dlog.schema.check=payload"
            ))?;
            admin.run("mirror create old --source source --rate 10MB")?;
        }
        self.turns += 1;
        let turn = self.turns.to_string();
        admin.produce(TIERED, &turn)?;
        self.at_source.produce(MIRRORED, &turn)?;
        self.at_source.run(&format!(
            "group reset-offsets {MIRRORED} --topic {MIRRORED}:0 --to-offset {turn} --execute"
        ))?;
        self.add_schema(admin).context("schemas")?;
        retry("offloaded and mirrored records", || {
            self.check_copies(admin)
        })
    }

    /// Registers the next version, writes a record with it, and decodes the records of all versions.
    fn add_schema(&self, admin: &Operator) -> Result<()> {
        let field = |turn| format!("f{turn}");
        let fields = [json!({"name": field(self.turns), "type": "int", "default": 0})];
        let file = self.folder.join("turn.avsc");
        fs::write(
            &file,
            json!({"type": "record", "name": "Turn", "fields": fields}).to_string(),
        )?;
        let mut register = admin.command(&format!("schema register {TYPED}-value"));
        let registered = must(register.arg(file))?;
        ensure!(
            registered.contains(&format!("version {},", self.turns)),
            "{registered}"
        );
        let record = |turn| json!({field(turn): turn}).to_string();
        admin.produce(&format!("{TYPED} --schema"), &record(self.turns))?;
        let decoded = admin.consume(&format!("{TYPED} --decode"))?;
        ensure!(
            decoded.lines().eq((1..=self.turns).map(record)),
            "{decoded}"
        );
        Ok(())
    }

    fn check_copies(&self, admin: &Operator) -> Result<()> {
        for (command, offset) in [
            (format!("group describe {MIRRORED}"), "/offsets/0/offset"),
            (
                format!("topic describe {TIERED}"),
                "/partitions/0/local_start_offset",
            ),
        ] {
            let described: Value = admin.run(&format!("{command} --json"))?.parse()?;
            ensure!(
                described.pointer(offset) == Some(&json!(self.turns)),
                "{described}"
            );
        }
        for topic in [TIERED, MIRRORED] {
            let found = admin.numbers(topic)?;
            ensure!(
                found == Vec::from_iter(1..=self.turns),
                "{topic} has {found:?}"
            );
        }
        Ok(())
    }

    /// Stops the source.
    ///
    /// # Errors
    /// When it does not stop cleanly.
    pub fn stop(self) -> Result<()> {
        self.source.stop()
    }
}
