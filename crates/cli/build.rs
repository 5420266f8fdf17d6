//! Writes the name of the program into the file `build-name`: the version, and `+COMMIT` if git or `SOURCE_COMMIT` names the commit.
//!
//! `cargo run` would pass a variable of this script on to the server, which refuses unknown ones that begin with `DLOG_`.

use std::error::Error;
use std::path::Path;
use std::process::Command;

/// Number of hex digits of the commit in the name.
const COMMIT_DIGITS: usize = 8;

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}

/// The commit of this clone. Sources that were unpacked inside another repository have none.
fn commit_of_clone() -> Option<String> {
    if !Path::new("../../.git").exists() {
        return None;
    }
    for name in ["HEAD", "logs/HEAD"] {
        let path = git(&["rev-parse", "--git-path", name])?;
        // Cargo would run the script in each build if the file were missing.
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "HEAD"])
}

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-env-changed=SOURCE_COMMIT");
    let given = std::env::var("SOURCE_COMMIT")
        .ok()
        .filter(|it| !it.is_empty());
    let commit = given.or_else(commit_of_clone).unwrap_or_default();
    let digits = commit.chars().take_while(char::is_ascii_hexdigit);
    let digits: String = digits.take(COMMIT_DIGITS).collect();
    let plus = if digits.is_empty() { "" } else { "+" };
    let version = env!("CARGO_PKG_VERSION");
    let path = Path::new(&std::env::var("OUT_DIR")?).join("build-name");
    Ok(std::fs::write(path, format!("{version}{plus}{digits}"))?)
}
