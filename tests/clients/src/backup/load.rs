//! The clients of a step. One sends inputs, each library transforms them in transactions, and readers follow.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::BufReader;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use dlog_history::Op;
use dlog_history::merge::read_timed;

use super::Bench;
use super::ledger::{Ledger, Record, Records};
use crate::cluster::Cluster;
use crate::eos::clients::{Clients, Role, Setting, now};
use crate::eos::programs::Library;
use crate::retry;

/// The topic of the inputs.
pub const INPUTS: &str = "eos-in";
const PARTITIONS: usize = 3;

/// The topic that a library writes its outputs to.
pub fn outputs(library: Library) -> String {
    format!("eos-out-{}", library.name())
}

/// The topics of the inputs and the outputs.
pub fn topics() -> impl Iterator<Item = String> {
    Library::ALL
        .map(outputs)
        .into_iter()
        .chain([INPUTS.to_owned()])
}

/// Creates the topics of the inputs and the outputs.
pub fn create_topics(cluster: &Cluster) -> Result<()> {
    topics().try_for_each(|topic| cluster.operator().create_topic(&topic, PARTITIONS))
}

/// Reads the committed records of all topics. No value may occur twice.
pub fn read(cluster: &Cluster) -> Result<Records> {
    let topics = topics().collect::<Vec<_>>().join(" ");
    let command =
        format!("consume {topics} --from beginning --committed --template %t-%p,%o,%k,%v\\n");
    let mut records = Records::new();
    for line in cluster.operator().run(&command)?.lines() {
        let [log, offset, key, value] = line.split(',').collect::<Vec<_>>()[..] else {
            bail!("{line:?} is no record");
        };
        let record = Record {
            log: log.to_owned(),
            offset: offset.parse()?,
            key: key.to_owned(),
        };
        ensure!(
            records.insert(value.parse()?, record).is_none(),
            "{line} is there twice"
        );
    }
    Ok(records)
}

/// Clients that share a folder. Dropping it kills them.
pub struct Load<'a>(Clients<'a>);

impl<'a> Load<'a> {
    /// No client runs yet. Their values differ from those of a load whose `generation` differs.
    pub fn new(
        bench: &Bench<'a>,
        cluster: &Cluster,
        name: &str,
        generation: usize,
    ) -> Result<Self> {
        /// More processes than a load ever starts.
        const PROCESSES: usize = 100;
        let folder = bench.folder.join(name);
        fs::create_dir_all(&folder)?;
        let mut clients = Clients::new(Setting {
            programs: bench.programs,
            bootstrap: cluster.bootstrap(),
            secured: None,
            prefix: "eos".to_owned(),
            protocol: bench.protocol,
            given: Vec::new(),
            folder,
            seed: rand::random(),
        });
        for _ in 0..generation * PROCESSES {
            clients.number();
        }
        Ok(Self(clients))
    }

    /// Adds a client that writes one input to each partition in each interval.
    pub fn add_sender(&mut self, interval_ms: u32) -> Result<()> {
        self.0.give(vec![format!("every.ms={interval_ms}")]);
        self.0.add(Role::Send(Library::Confluent), "send")?;
        self.0.give(Vec::new());
        Ok(())
    }

    pub fn add_transformers(&mut self) -> Result<()> {
        Library::ALL
            .into_iter()
            .try_for_each(|library| self.0.add(Role::Transform(library), library.name()))
    }

    /// Adds a member of a new group for each library.
    pub fn add_listeners(&mut self, name: &str) -> Result<()> {
        Library::ALL.into_iter().try_for_each(|library| {
            self.0
                .add(Role::Listen(library), &format!("{name}-{}", library.name()))
        })
    }

    /// Adds readers without a group.
    pub fn add_watchers(&mut self) -> Result<()> {
        self.0.add(Role::Watch(Library::Java), "watch")?;
        self.0.add(Role::Watch(Library::Confluent), "watch")
    }

    /// Waits until each client has made progress at least `time` after this call.
    pub fn work_for(&mut self, time: Duration) -> Result<()> {
        let since = now() + u64::try_from(time.as_nanos())?;
        for place in self.0.places(|_| true) {
            retry(&format!("progress of {}", self.0.names(&[place])), || {
                if let Err(error) = self.0.attend() {
                    return Ok(Err(error));
                }
                ensure!(
                    now() > since && self.0.has_done(place, since)?,
                    "there is none"
                );
                Ok(Ok(()))
            })??;
        }
        Ok(())
    }

    /// Waits until each client has read all these values.
    pub fn until_read(&mut self, values: &BTreeSet<i64>) -> Result<()> {
        for place in self.0.places(|_| true) {
            retry(&format!("{} to read", self.0.names(&[place])), || {
                self.0.attend()?;
                let mut unread = values.clone();
                for timed in read_timed(BufReader::new(File::open(self.0.history(place))?))? {
                    if let Op::Poll { records, .. } = timed.event.op {
                        for (_, value) in records.values().flatten() {
                            unread.remove(value);
                        }
                    }
                }
                ensure!(
                    unread.is_empty(),
                    "{} of {} records are unread, from {:?} on",
                    unread.len(),
                    values.len(),
                    unread.first()
                );
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Restarts the transformers that have ended after an error.
    pub fn attend(&mut self) -> Result<()> {
        self.0.attend()
    }

    pub fn stop(&mut self) -> Result<()> {
        self.0.stop()
    }

    /// Kills the clients, and returns their writes up to then.
    pub fn kill(self) -> Result<Ledger> {
        self.ledger()
    }

    pub fn ledger(&self) -> Result<Ledger> {
        self.0.histories().map(Ledger::new)
    }
}
