//! Logins and object storage during an upgrade: both programs must use what the other one has stored.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::features;
use super::roll::Versions;
use crate::cluster::Cluster;
use crate::operator::Operator;
use crate::process::must;
use crate::retry;
use crate::users::PASSWORD;

/// Whether a release has logins and object storage. Both came with 84e6af41.
pub fn is_known_to(program: &Path) -> Result<bool> {
    Ok(must(Command::new(program).arg("--help"))?.contains("\n  backup "))
}

/// Starts nodes with TLS, logins and a folder as their store.
pub fn start(program: &Path, folder: &Path, nodes: usize) -> Result<Cluster> {
    let store = folder.join("store").display().to_string();
    let sources = folder.display().to_string();
    let mut settings = vec![
        ("dlog.remote.url", &*store),
        ("dlog.remote.tail.ms", "2000"),
    ];
    if features::are_known_to(program)? {
        settings.extend(features::settings(&sources));
    }
    Cluster::start_secured(program, folder, nodes, &settings)
}

/// Adds a user and a backup in each turn, and checks those of all turns.
pub struct Checks<'a> {
    folder: &'a Path,
    versions: &'a Versions,
    turns: usize,
}

impl<'a> Checks<'a> {
    pub fn new(folder: &'a Path, versions: &'a Versions) -> Self {
        Self {
            folder,
            versions,
            turns: 0,
        }
    }

    /// Does one turn, with the program that the nodes got last.
    pub fn go_on(&mut self, cluster: &Cluster) -> Result<()> {
        let (admin, name) = (cluster.operator(), format!("turn-{}", self.turns));
        self.turns += 1;
        admin.add_user(&name)?;
        admin.allow(&name, "--operation describe --cluster")?;
        admin.run(&format!("quota set producer_byte_rate=1MB --user {name}"))?;
        for turn in 0..self.turns {
            let login = Some(self.login_file(cluster, &format!("turn-{turn}"))?);
            Operator {
                login,
                ..admin.clone()
            }
            .until_each_node_accepts("cluster status")?;
        }
        admin.run(&format!("backup create {name}"))?;
        for program in [&self.versions.old, &self.versions.new] {
            let reader = Operator {
                program: program.clone(),
                ..admin.clone()
            };
            // The first copy of a new partition may be under way.
            retry("sound copies", || reader.run("remote verify"))?;
        }
        Ok(())
    }

    /// Writes the administrator's file with another user.
    fn login_file(&self, cluster: &Cluster, user: &str) -> Result<PathBuf> {
        let secured = cluster.secured().context("the cluster has logins")?;
        let text = std::fs::read_to_string(secured.for_java())?;
        let text = text.replace(&format!("\"{}\"", secured.user), &format!("\"{user}\""));
        let path = self.folder.join(format!("{user}.properties"));
        std::fs::write(&path, text.replace(&secured.password, PASSWORD))?;
        Ok(path)
    }
}
