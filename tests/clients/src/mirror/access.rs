//! The steps of docs/MIGRATION.md for users and ACLs.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::eos::run::PREFIX;
use crate::operator::Operator;
use crate::process::must;
use crate::retry;
use crate::secured::Secured;
use crate::users::PASSWORD;

/// The user of all clients.
const APPLICATION: &str = "app";

/// Adds the user of the clients at the source, with its rights and a quota.
pub(super) fn add_application(source: &Operator) -> Result<()> {
    source.add_user(APPLICATION)?;
    for resource in ["topic", "transactional-id"] {
        let rights = format!("--operation all --{resource} {PREFIX} --prefixed");
        source.allow(APPLICATION, &rights)?;
    }
    source.allow(APPLICATION, "--operation read --group *")?;
    let quota = format!("quota set --user {APPLICATION} producer_byte_rate=50000000");
    source.run(&quota).map(drop)
}

/// The login of the clients in a cluster.
pub(super) fn of_application(cluster: &Secured) -> Secured {
    Secured {
        dir: cluster.dir.clone(),
        user: APPLICATION.to_owned(),
        password: PASSWORD.to_owned(),
    }
}

/// The file of the source `production`.
pub(super) struct SourceFile {
    /// The value of `dlog.mirror.dir`.
    pub(super) folder: PathBuf,
    source: Operator,
    authority: PathBuf,
}

impl SourceFile {
    /// Runs the commands of the guide's first step at the source, and writes the file.
    pub(super) fn create(source: &Operator, secured: &Secured, folder: PathBuf) -> Result<Self> {
        let guide = include_str!("../../../../docs/MIGRATION.md");
        let block = guide.split("```sh\n").nth(1);
        let commands = block.and_then(|block| block.split("```").next());
        let output = shell(source, commands.context("the guide has no commands")?)?;
        fs::create_dir_all(&folder)?;
        let file = Self {
            folder,
            source: source.clone(),
            authority: secured.authority(),
        };
        file.write(&output)?;
        Ok(file)
    }

    /// Changes the password at the source and in the file. Only new connections need it.
    pub(super) fn change_password(&self) -> Result<()> {
        self.write(&self.source.run("user passwd mirror --generate")?)
    }

    /// Writes the file with the password that a command has printed.
    fn write(&self, output: &str) -> Result<()> {
        let mut lines = output.lines();
        let password = lines.find_map(|line| line.strip_prefix("password: "));
        let text = format!(
            "bootstrap.servers={}\n\
             security.protocol=SASL_SSL\n\
             sasl.mechanism=SCRAM-SHA-512\n\
             sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"mirror\" password=\"{}\";\n\
             ssl.truststore.type=PEM\n\
             ssl.truststore.location={}\n",
            self.source.bootstrap,
            password.context("no password was printed")?,
            self.authority.display()
        );
        Ok(fs::write(self.folder.join("production.properties"), text)?)
    }
}

/// Runs the commands that a dry run prints. Another dry run must then print none.
pub(super) fn copy_access(target: &Operator, folder: &Path) -> Result<()> {
    let dry_run = || retry("a dry run", || target.run("mirror cutover old --dry-run"));
    let password = folder.join("password");
    fs::write(&password, PASSWORD)?;
    // There is no terminal to type on.
    let add = format!("user add --password-file '{}'", password.display());
    shell(target, &dry_run()?.replace("user add", &add))?;
    retry("the new rights", || {
        let left = dry_run()?;
        ensure!(left.is_empty(), "this cluster still lacks\n{left}");
        Ok(())
    })
}

/// Runs commands as an administrator's shell does.
fn shell(side: &Operator, commands: &str) -> Result<String> {
    let script = format!("dlog() {{ \"$0\" \"$@\"; }}\n{commands}");
    let mut shell = Command::new("sh");
    shell.args(["-e", "-c", &script]).arg(&side.program);
    shell.env("DLOG_BOOTSTRAP", &side.bootstrap);
    must(shell.envs(side.login.iter().map(|it| ("DLOG_COMMAND_CONFIG", it))))
}
