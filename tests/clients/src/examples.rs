//! `cargo xtask examples`: runs the programs of `docs/CLIENTS.md` against an open node and a secured one.
//!
//! Each program writes three records. Then each one reads those of all, in a group of its own. `tickets` runs the programs of
//! `docs/CONDITIONAL_APPEND.md` while leaders fail. The `sh` blocks of that page, `docs/TRANSACTIONS.md`, `docs/TESTING.md`
//! and `docs/GRPC.md` also run.
//!
//! *Each example prints the output that its page shows*, in today's manual and in that of the last release.

mod page;
mod tickets;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread;

use anyhow::{Context, Result, ensure};
use clap::Args;
use rustix::process::Signal;

use crate::cluster::Cluster;
use crate::compat::clients::{self, Client};
use crate::kafka::{Distribution, ReleaseLine, SHORT_RUN_FLAGS};
use crate::manual::Manual;
use crate::process::{Guarded, ended, must, signal};
use crate::steps::{Outcome, Steps};
use crate::users::PASSWORD;
use crate::{CONDITION_TIMEOUT, server};
use page::Page;

const LIBRARIES: [Client; 4] = [
    Client::Java4,
    Client::Confluent,
    Client::Franz,
    Client::Kafkajs,
];
const SETTINGS: [(&str, &str); 3] = [
    ("transaction.state.log.num.partitions", "2"),
    ("offsets.topic.num.partitions", "2"),
    ("group.initial.rebalance.delay.ms", "0"),
];
/// Makes the commands of the pages use the binary under test, and the Python that has the client.
const SHELL_PRELUDE: &str = r#"PATH="$BIN:$PATH"; python() { "$PYTHON" "$@"; }"#;

/// Options of `cargo xtask examples`.
#[derive(Clone, Debug, Args)]
pub struct ExamplesOptions {
    /// Fail when a toolchain is missing.
    #[arg(long)]
    pub all: bool,
    /// The server binary to use instead of the one that cargo builds.
    #[arg(long, env = "DLOG_BIN")]
    pub dlog: Option<PathBuf>,
}

/// Runs it as one step.
pub fn run(steps: &mut Steps, options: &ExamplesOptions) {
    steps.record("examples", |root| {
        match LIBRARIES.into_iter().find_map(clients::missing_tool) {
            Some(missing) if options.all => return Ok(Outcome::Failed(missing)),
            Some(missing) => return Ok(Outcome::Skipped(missing)),
            None => {}
        }
        let dlog = options
            .dlog
            .clone()
            .map_or_else(|| server::build(root), Ok)?;
        run_manual(&dlog, root, &Manual::Current(root.to_owned()))?;
        run_manual(&dlog, root, &Manual::released(root)?).context("the released manual")?;
        Ok(Outcome::Passed)
    });
}

fn run_manual(dlog: &Path, root: &Path, manual: &Manual) -> Result<()> {
    let sellers = compile(root, manual.path(), "Tickets")?;
    run_pages(dlog, root, manual.path(), &sellers)?;
    let programs = prepare(root, manual.path())?;
    let page = Page::read(manual.path(), "docs/CLIENTS.md")?;
    for start in [Cluster::start_here, Cluster::start_secured] {
        let directory = tempfile::tempdir()?;
        let mut cluster = start(dlog, directory.path(), 1, &SETTINGS)?;
        exchange(&cluster, &programs, &page)?;
        cluster.stop()?;
    }
    match manual {
        Manual::Current(_) => tickets::sell(dlog, &sellers),
        Manual::Released(_) => Ok(()),
    }
}

/// Runs the shell commands of the pages on one node, and then the ticket seller of each language.
fn run_pages(dlog: &Path, root: &Path, manual: &Path, sellers: &[Vec<OsString>]) -> Result<()> {
    let python = clients::environment(root)?;
    let bin = tempfile::tempdir()?;
    std::os::unix::fs::symlink(dlog.canonicalize()?, bin.path().join("dlog"))?;
    let directory = tempfile::tempdir()?;
    let mut cluster = Cluster::start_here(dlog, directory.path(), 1, &SETTINGS)?;
    let shell = |script: &str| {
        let mut shell = Command::new("timeout");
        shell
            .arg(CONDITION_TIMEOUT.as_secs().to_string())
            .args(["bash", "-e", "-o", "pipefail", "-c"])
            .args([&format!("{SHELL_PRELUDE}\n{script}"), "bash"])
            .current_dir(manual.join("examples/clients"))
            .env("BIN", bin.path())
            .env("PYTHON", &python)
            .env("DLOG_BOOTSTRAP", cluster.bootstrap())
            .env("KAFKA_BOOTSTRAP", cluster.bootstrap());
        shell
    };
    Page::read(manual, "docs/TRANSACTIONS.md")?.run(shell)?;
    Page::read(manual, "docs/TESTING.md")?.run(shell)?;
    let grpc_python = crate::grpc::python(root)?;
    let grpc_client = format!(
        "../python/lines.py --nodes {}:9640",
        cluster.network().address(0)
    );
    Page::read(manual, "docs/GRPC.md")?.run(|script| {
        let mut command = shell(&script.replace("lines.py", &grpc_client));
        command.env("PYTHON", &grpc_python);
        command
    })?;
    let page = Page::read(manual, "docs/CONDITIONAL_APPEND.md")?;
    page.run(shell)?;
    let sale = page.example("python tickets.py")?;
    for (number, seller) in sellers.iter().enumerate() {
        let script = sale.script.replace("python tickets.py", r#""$@""#);
        let script = script.replace("tickets", &format!("tickets-{number}"));
        let printed = must(shell(&script).args(seller))?;
        // Libraries also print their log.
        let tickets = printed.lines().filter(|line| line.starts_with("ticket "));
        sale.compare(tickets)
            .with_context(|| format!("{seller:?}"))?;
    }
    cluster.stop()
}

/// Compiles the Java, Python and Go programs with the name of this class, and installs their libraries. Returns their commands.
fn compile(root: &Path, manual: &Path, class: &str) -> Result<[Vec<OsString>; 3]> {
    let (name, target) = (class.to_lowercase(), root.join("target/compat/examples"));
    let source = |file: String| manual.join("examples/clients").join(file);
    let kafka = Distribution::fetch(root, ReleaseLine::Newest)?;
    let java = kafka.compile(
        &[source(format!("{class}.java"))],
        &target,
        &SHORT_RUN_FLAGS,
        class,
    )?;
    let python = vec![
        clients::environment(root)?.into(),
        source(format!("{name}.py")).into(),
    ];
    // The module of the other Go clients has the same library.
    let go = || {
        let mut go = Command::new("go");
        go.current_dir(root.join("tests/compat/go"));
        go
    };
    let (file, program) = (source(format!("{name}.go")), target.join(name));
    must(go().arg("vet").arg(&file))?;
    must(go().args(["build", "-o"]).arg(&program).arg(&file))?;
    Ok([java, python, vec![program.into()]])
}

/// The commands of the programs in all four languages.
fn prepare(root: &Path, manual: &Path) -> Result<[Vec<OsString>; 4]> {
    let [java, python, go] = compile(root, manual, "Orders")?;
    clients::prepare(root, Client::Kafkajs)?;
    // Node.js looks for libraries beside the program.
    let script = root.join("target/compat/kafkajs/orders.cjs");
    std::fs::copy(manual.join("examples/clients/orders.cjs"), &script)?;
    Ok([java, python, go, vec!["node".into(), script.into()]])
}

fn exchange(cluster: &Cluster, programs: &[Vec<OsString>], page: &Page) -> Result<()> {
    let operator = cluster.operator();
    operator.run("topic create orders --partitions 6")?;
    let mut environment = vec![("KAFKA_BOOTSTRAP", OsString::from(cluster.bootstrap()))];
    if let Some(secured) = cluster.secured() {
        operator.add_user("shop")?;
        operator.allow("shop", "--producer --consumer --topic orders --group *")?;
        environment.extend([
            ("KAFKA_USER", "shop".into()),
            ("KAFKA_PASSWORD", PASSWORD.into()),
            ("KAFKA_CA", secured.authority().into()),
        ]);
    }
    let command = |program: &[OsString], verb: &str| {
        // The background jobs of a shell ignore SIGINT, and Java and Python keep it so.
        let mut command = Command::new("env");
        command
            .arg("--default-signal=INT")
            .args(program)
            .args([verb, "orders"])
            .envs(environment.iter().cloned());
        command
    };
    for program in programs {
        must(&mut command(program, "produce"))?;
    }
    let places = operator.run("consume orders --from beginning --template %k=%p\\n")?;
    ensure!(
        counted(places.lines()).len() == 3,
        "the programs put a key into different partitions: {places}"
    );
    // Each producer has written the same records, and partitions are read in any order.
    let shown = page
        .example("orders.py consume")?
        .output
        .repeat(programs.len());
    let expected = counted(shown.lines());
    for program in programs {
        let lines = first_records(&mut command(program, "consume"), 3 * programs.len());
        let lines = lines.with_context(|| format!("{program:?}"))?;
        ensure!(
            counted(lines.iter().map(String::as_str)) == expected,
            "{program:?} has read {lines:?}, but docs/CLIENTS.md implies {expected:?}"
        );
    }
    for group in ["billing", "shipping", "stock", "mail"] {
        // A group can be deleted only when its member has left.
        operator.run(&format!("group delete {group}"))?;
    }
    Ok(())
}

fn counted<'a>(lines: impl Iterator<Item = &'a str>) -> BTreeMap<&'a str, usize> {
    let mut counts = BTreeMap::new();
    lines.for_each(|line| *counts.entry(line).or_default() += 1);
    counts
}

/// Runs a consumer until it has printed so many records, and then interrupts it. Libraries also print their log.
fn first_records(consumer: &mut Command, count: usize) -> Result<Vec<String>> {
    let mut consumer = Guarded(consumer.stdout(Stdio::piped()).spawn()?);
    let output = BufReader::new(consumer.stdout.take().context("the output is piped")?);
    let (sender, lines) = mpsc::channel();
    thread::spawn(move || {
        let all = output.lines().map_while(Result::ok);
        all.filter(|line| line.starts_with("customer-"))
            .try_for_each(|line| sender.send(line))
    });
    let next = |_| {
        lines
            .recv_timeout(CONDITION_TIMEOUT)
            .context("a record is missing")
    };
    let records = (0..count).map(next).collect::<Result<_>>()?;
    signal(&consumer, Signal::INT)?;
    ended(&mut consumer)?;
    Ok(records)
}
