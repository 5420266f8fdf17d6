//! Measures the latency of a producer beside a client that works in a loop, with and without its quota. That client ignores all
//! pauses that answers name.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use anyhow::{Context as _, Result};

use super::limits::{
    ANY_ADDRESS, CONNECTIONS, Entity, PARTITIONS, THIS_CLIENT, TIME, creation, deletion, set,
};
use super::programs::Programs;
use crate::operator::Operator;
use crate::retry;
use crate::server::ServerOptions;
use crate::wire::Connection;

const LOAD: &str =
    "bench produce steady --rate 1000 --batch-records 1 --warmup 2 --seconds 8 --json";
const ROUNDS: usize = 3;
const LOOPS: usize = 4;

/// The aim for the p99 beside a client with a quota, against the p99 alone.
const MAX_RATIO: f64 = 2.0;

/// One turn of a loop, with a number that no other turn has. Returns whether the server has done the work.
type Turn = fn(&mut Connection, SocketAddr, usize) -> Result<bool>;

const NEIGHBOURS: [(Turn, Entity, &str, f64); 3] = [
    (replace_topic, THIS_CLIENT, PARTITIONS, 5.0),
    (
        |_, address, _| Ok(Connection::open(address).is_ok()),
        ANY_ADDRESS,
        CONNECTIONS,
        20.0,
    ),
    (
        |connection, _, _| connection.metadata("steady").map(|_| true),
        THIS_CLIENT,
        TIME,
        2.0,
    ),
];

fn replace_topic(connection: &mut Connection, _: SocketAddr, number: usize) -> Result<bool> {
    let name = format!("t{number}");
    let is_created = connection.call(7, &creation(&name, 4))?.topics[0].error_code == 0;
    if is_created {
        // This version pauses, and is never refused.
        connection.call(4, &deletion(&name))?;
    }
    Ok(is_created)
}

pub(super) fn run(programs: &Programs, folder: &Path) -> Result<()> {
    for (turn, entity, key, rate) in NEIGHBOURS {
        let mut results = [const { Vec::new() }; 3];
        for _ in 0..ROUNDS {
            let cases = [(None, None), (Some(turn), Some(rate)), (Some(turn), None)];
            for (results, (turn, rate)) in results.iter_mut().zip(cases) {
                let data = tempfile::tempdir_in(folder)?;
                let server = ServerOptions::of(&programs.dlog, data.path().join("node")).start()?;
                set(&mut Connection::open(server.kafka)?, entity, key, rate)?;
                results.push(measure(&programs.dlog, server.kafka, turn)?);
            }
        }
        results.iter_mut().for_each(|all| all.sort_unstable());
        println!(
            "  {key}={rate}: p99 in µs and turns; alone, with the quota, without it: {results:?}"
        );
        let [alone, limited, free] = results.map(|all| all[ROUNDS / 2].0 as f64);
        let verdict = if limited <= MAX_RATIO * alone {
            "met"
        } else {
            "MISSED"
        };
        println!(
            "    medians: {:.2} times with the quota ({verdict}), {:.2} without",
            limited / alone,
            free / alone
        );
    }
    Ok(())
}

/// Returns the p99 of the producer in µs, and the successful turns of its neighbour.
fn measure(dlog: &Path, address: SocketAddr, turn: Option<Turn>) -> Result<(u64, usize)> {
    let operator = Operator {
        program: dlog.to_owned(),
        bootstrap: address.to_string(),
        login: None,
    };
    operator.create_topic("steady", 1)?;
    let (is_over, begun, done) = (
        AtomicBool::new(false),
        AtomicUsize::new(0),
        AtomicUsize::new(0),
    );
    let repeat = |turn: Turn| -> Result<()> {
        let mut connection = retry("a connection", || Connection::open(address))?;
        while !is_over.load(Ordering::Relaxed) {
            let is_done = turn(
                &mut connection,
                address,
                begun.fetch_add(1, Ordering::Relaxed),
            )?;
            done.fetch_add(is_done.into(), Ordering::Relaxed);
        }
        Ok(())
    };
    let report = thread::scope(|scope| {
        let load = scope.spawn(|| {
            let report = operator.run(LOAD);
            is_over.store(true, Ordering::Relaxed);
            report
        });
        // Both have one address, so the producer must connect first.
        retry("the producer", || {
            operator
                .run("consume steady --from beginning -n 1")?
                .chars()
                .next()
                .context("no record")
        })?;
        let loops = Vec::from_iter(
            (0..LOOPS)
                .filter_map(|_| turn)
                .map(|turn| scope.spawn(move || repeat(turn))),
        );
        for one in loops {
            one.join().ok().context("a loop has panicked")??;
        }
        load.join().ok().context("the producer has panicked")?
    })?;
    let report: serde_json::Value = serde_json::from_str(&report)?;
    Ok((
        report["latency_us"]["p99"].as_u64().context("no p99")?,
        done.into_inner(),
    ))
}
