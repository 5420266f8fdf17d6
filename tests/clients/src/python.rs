//! Virtual environments of Python, in the target folder.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use crate::lock;
use crate::process::must;

/// Installs the packages of some requirement files into `folder`, unless it has them. Returns the interpreter.
///
/// # Errors
/// When Python is missing, or a package cannot be installed.
pub fn environment(folder: &Path, requirements: &[PathBuf]) -> Result<PathBuf> {
    let _lock = lock::acquire(folder)?;
    let wanted = requirements.iter().map(fs::read_to_string);
    let wanted = wanted.collect::<Result<String, _>>()?;
    let (python, installed) = (folder.join("bin/python"), folder.join("requirements.txt"));
    if !fs::read_to_string(&installed).is_ok_and(|text| text == wanted) {
        must(Command::new("python3").args(["-m", "venv"]).arg(folder))?;
        let mut pip = Command::new(&python);
        pip.args([
            "-m",
            "pip",
            "install",
            "--quiet",
            "--disable-pip-version-check",
        ]);
        for file in requirements {
            pip.arg("-r").arg(file);
        }
        must(&mut pip)?;
        fs::write(&installed, wanted)?;
    }
    Ok(python)
}
