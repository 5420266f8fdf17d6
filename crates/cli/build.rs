//! Gives the program its name in `DLOG_BUILD_NAME`: the version, and `+COMMIT` if git or `SOURCE_COMMIT` names the commit.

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

fn main() {
    println!("cargo::rerun-if-env-changed=SOURCE_COMMIT");
    let given = std::env::var("SOURCE_COMMIT")
        .ok()
        .filter(|it| !it.is_empty());
    let commit = given.or_else(commit_of_clone).unwrap_or_default();
    let digits = commit.chars().take_while(char::is_ascii_hexdigit);
    let digits: String = digits.take(COMMIT_DIGITS).collect();
    let plus = if digits.is_empty() { "" } else { "+" };
    let version = env!("CARGO_PKG_VERSION");
    println!("cargo::rustc-env=DLOG_BUILD_NAME={version}{plus}{digits}");
}
