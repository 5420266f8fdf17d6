//! Eight sellers of three libraries number their tickets with conditional appends, while leaders are killed.
//!
//! *The tickets have the numbers from 1 on. Each buyer has one, which is the one that the seller has printed.*

use std::ffi::OsString;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::CONDITION_TIMEOUT;
use crate::cluster::Cluster;
use crate::operator::input;
use crate::process::Guarded;

const SELLERS: usize = 8;
const KILLS: usize = 4;
/// Tickets that are sold before each kill, and after the last one.
const TICKETS_BETWEEN: usize = 2 * SELLERS;

/// Runs it on three nodes.
pub(super) fn sell(dlog: &Path, programs: &[Vec<OsString>]) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::start_here(dlog, folder.path(), 3, &[])?;
    let operator = cluster.operator();
    operator.run("topic create tickets --partitions 1 --config dlog.append.condition=required")?;
    let (bootstrap, sales) = (cluster.bootstrap(), &Sales::default());
    operator.create_topic("plain", 1)?;
    check_missing_condition(programs, "plain", &bootstrap)?;
    let mut printed = thread::scope(|scope| {
        let start = |(number, program): (usize, &Vec<OsString>)| {
            let mut command = Command::new("timeout");
            command
                .arg("300")
                .args(program)
                .arg("tickets")
                .env("KAFKA_BOOTSTRAP", &bootstrap);
            scope.spawn(move || sales.run_seller(number, command))
        };
        let sellers: Vec<_> = (0..SELLERS)
            .zip(programs.iter().cycle())
            .map(start)
            .collect();
        let killed = sales.kill_leaders(&mut cluster);
        sales.is_over.store(true, Ordering::Relaxed);
        let mut printed = Vec::new();
        for seller in sellers {
            printed.extend(seller.join().ok().context("a thread has panicked")??);
        }
        killed.map(|()| printed)
    })?;
    printed.sort_unstable();
    let stored = operator.run("consume tickets --from beginning --template %s:%k\\n")?;
    ensure!(
        stored.lines().count() == printed.len(),
        "{} tickets were printed, but the log has {stored}",
        printed.len()
    );
    for ((line, (ticket, buyer)), number) in stored.lines().zip(&printed).zip(1..) {
        ensure!(
            *ticket == number && line == format!("{ticket}:{buyer}"),
            "ticket {number} is {line}, but {buyer} has got {ticket}"
        );
    }
    println!(
        "  {} tickets through {KILLS} kills of leaders",
        printed.len()
    );
    cluster.stop()
}

/// Checks that each seller gives up on a topic without `dlog.append.condition`, and names that setting.
fn check_missing_condition(programs: &[Vec<OsString>], topic: &str, bootstrap: &str) -> Result<()> {
    let start = |program| {
        let mut command = Command::new("timeout");
        command.arg("120").args(program).arg(topic);
        command.env("KAFKA_BOOTSTRAP", bootstrap);
        command.stdin(input("ann")?).stdout(Stdio::null());
        anyhow::Ok(command.stderr(Stdio::piped()).spawn()?)
    };
    let sellers = programs.iter().map(start).collect::<Result<Vec<_>>>()?;
    for (seller, program) in sellers.into_iter().zip(programs) {
        let output = seller.wait_with_output()?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.code() == Some(1) && error.contains("is dlog.append.condition set"),
            "{program:?} ended with {}: {error}",
            output.status
        );
    }
    Ok(())
}

#[derive(Default)]
struct Sales {
    sold: AtomicUsize,
    is_over: AtomicBool,
}

impl Sales {
    /// Sends one buyer after the other to a seller. Returns their tickets.
    fn run_seller(&self, number: usize, mut command: Command) -> Result<Vec<(usize, String)>> {
        let mut seller = Guarded(
            command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()?,
        );
        let mut buyers = seller.stdin.take().context("the input is piped")?;
        let output = BufReader::new(seller.stdout.take().context("the output is piped")?);
        // Libraries also print their log.
        let ticket_in = |line: String| {
            line.strip_prefix("ticket ")?
                .split(' ')
                .next()?
                .parse()
                .ok()
        };
        let mut answers = output.lines().map_while(Result::ok).filter_map(ticket_in);
        let mut tickets = Vec::new();
        while !self.is_over.load(Ordering::Relaxed) {
            // All sellers compete in rounds. Otherwise the fastest library would always win.
            if self.sold.load(Ordering::Relaxed) < tickets.len() * SELLERS {
                thread::sleep(Duration::from_millis(1));
                continue;
            }
            let buyer = format!("buyer-{number}-{}", tickets.len());
            writeln!(buyers, "{buyer}")?;
            let ticket = answers
                .next()
                .with_context(|| format!("{command:?} has ended"))?;
            self.sold.fetch_add(1, Ordering::Relaxed);
            tickets.push((ticket, buyer));
        }
        drop(buyers);
        ensure!(seller.wait()?.success(), "{command:?} has failed");
        Ok(tickets)
    }

    fn kill_leaders(&self, cluster: &mut Cluster) -> Result<()> {
        let sell_more = || {
            until(
                &self.sold,
                self.sold.load(Ordering::Relaxed) + TICKETS_BETWEEN,
            )
        };
        for _ in 0..KILLS {
            sell_more()?;
            let leader = cluster.partitions("tickets")?[0].leader;
            let place = *cluster
                .places()?
                .get(&leader)
                .context("there is no leader")?;
            cluster.kill(place)?;
            sell_more()?;
            cluster.launch(place)?;
            cluster.until_whole()?;
        }
        sell_more()
    }
}

fn until(count: &AtomicUsize, wanted: usize) -> Result<()> {
    let deadline = Instant::now() + CONDITION_TIMEOUT;
    while count.load(Ordering::Relaxed) < wanted {
        ensure!(Instant::now() < deadline, "the sales have stopped");
        thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}
