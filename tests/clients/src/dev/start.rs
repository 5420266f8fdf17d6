//! Measures the time from the start of a broker until a new group has read the first record, for `dlog dev` and Apache Kafka.
//!
//! Kafka's data directory is formatted beforehand. It runs without an initial rebalance delay, and with one partition for
//! offsets.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::kafka::{BrokerOptions, Distribution, KafkaBroker, ReleaseLine};
use crate::process::must;
use crate::server::Server;

/// The first round only warms the page cache.
const ROUNDS: usize = 6;

/// Writes a record, and prints it as soon as a new group has read it. `$0` is the address.
const ROUND_TRIP: &str = "echo placed | kcat -P -b $0 -t orders && kcat -b $0 -G new -X auto.offset.reset=earliest -c 1 -q orders";

pub fn run(root: &Path, dlog: &Path) -> Result<()> {
    let kafka = Distribution::fetch(root, ReleaseLine::Newest)?;
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let folder = tempfile::tempdir()?;
        let mut command = Command::new(dlog);
        command.args(["dev", "--kafka", "127.0.0.1:0"]);
        let began = Instant::now();
        let server = Server::start_command(command, folder.path().join("dlog.log"))?;
        round_trip(&server.kafka.to_string())?;
        ours.push(began.elapsed());
        server.stop()?;

        // Kafka gets the settings that Testcontainers gives it. Its time begins after the folder is formatted.
        let options = BrokerOptions::new(folder.path().join("kafka"))
            .with("group.initial.rebalance.delay.ms", "0")
            .with("offsets.topic.num.partitions", "1");
        let broker = KafkaBroker::start(&kafka, &options)?;
        let listening = Instant::now();
        round_trip(&broker.address.to_string())?;
        theirs.push(broker.start_up + listening.elapsed());
    }
    let (ours, theirs) = (median(&mut ours[1..]), median(&mut theirs[1..]));
    let (version, ratio) = (&kafka.version, ours.div_duration_f64(theirs));
    println!(
        "  to the first record in a new group: dlog dev {ours:.0?}, Kafka {version} {theirs:.2?}, ratio {ratio:.3}"
    );
    Ok(())
}

fn round_trip(address: &str) -> Result<()> {
    let read = must(Command::new("sh").args(["-c", ROUND_TRIP, address]))?;
    ensure!(read == "placed", "the group has read {read:?}");
    Ok(())
}

fn median(times: &mut [Duration]) -> Duration {
    times.sort_unstable();
    times[times.len() / 2]
}
