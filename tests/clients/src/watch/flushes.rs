//! Simulates slow and failing flushes for real nodes, with a library that their processes load before the C library
//! (`flushes.c`).

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use crate::process::{must, write_script};

/// Controls the flushes of the nodes.
pub(super) struct Flushes {
    orders: PathBuf,
    /// The server's program, with the library.
    pub(super) program: PathBuf,
}

impl Flushes {
    /// Flushes succeed at first. All files that are needed go into the folder.
    pub(super) fn new(dlog: &Path, folder: &Path) -> Result<Self> {
        let (source, library) = (folder.join("flushes.c"), folder.join("flushes.so"));
        fs::write(&source, include_str!("flushes.c"))?;
        let mut compiler = Command::new("cc");
        compiler.args(["-std=gnu23", "-shared", "-fPIC", "-Wall", "-Werror", "-o"]);
        must(compiler.arg(&library).arg(&source))?;
        let (orders, program) = (folder.join("flushes"), folder.join("dlog"));
        let command = format!(
            "LD_PRELOAD='{}' DLOG_TEST_FLUSHES='{}' exec '{}' \"$@\"",
            library.display(),
            orders.display(),
            dlog.display()
        );
        write_script(&program, &command)?;
        Ok(Self { orders, program })
    }

    /// Makes flushes of this topic take seconds from now on.
    pub(super) fn are_slow(&self, topic: &str) -> Result<()> {
        Ok(fs::write(&self.orders, format!("slow /{topic}-"))?)
    }

    /// Makes flushes of this topic fail from now on.
    pub(super) fn fail(&self, topic: &str) -> Result<()> {
        Ok(fs::write(&self.orders, format!("fail /{topic}-"))?)
    }

    /// Makes all flushes succeed again.
    pub(super) fn go_well(&self) -> Result<()> {
        Ok(fs::write(&self.orders, "")?)
    }
}
