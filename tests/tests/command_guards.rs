//! Commands do what the user asked for, or fail before they change anything.

mod confirmations;
mod dry_runs;
mod flags;
mod saved_records;
mod signals;

use dlog_system_tests::command::Cli;
use dlog_system_tests::server::Server;
use tempfile::TempDir;

fn started() -> (TempDir, Server, Cli) {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(&dir.path().join("data")).unwrap();
    let cli = Cli::new(server.kafka);
    (dir, server, cli)
}

/// Runs a line that must succeed, and returns its standard output.
fn run(cli: &Cli, line: &str) -> String {
    cli.run(&Vec::from_iter(line.split(' '))).unwrap()
}

/// Runs a line with this standard input.
fn feed(cli: &Cli, line: &str, input: impl AsRef<[u8]>) {
    let arguments = Vec::from_iter(line.split(' '));
    cli.run_with(&arguments, input.as_ref()).unwrap();
}

/// Checks the exit code of a line, and a part of its standard error. Returns all of that.
fn expect(cli: &Cli, line: &str, code: i32, text: &str) -> String {
    let (actual, error) = cli.outcome(line).unwrap();
    assert!(
        actual == code && error.contains(text),
        "{line}: {actual}, {error}"
    );
    error
}
