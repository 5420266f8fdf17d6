//! Connections to the peer ports of other nodes.
//!
//! Each connection carries one request at a time, and each purpose has its own, so that a snapshot delays no heartbeat.
//! *A connection is never used again after an error: the next answer on it could belong to an older request.*

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use dlog_broker_node::request_id;
use dlog_env::transfer::{self, Metered};
use dlog_env::{Net, ReadHalf, WriteHalf};
use parking_lot::Mutex;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::time::{Instant, timeout};

use super::connecting::{Attempt, CONNECT_TIMEOUT, Connecting, Opened};
use super::frames::{self, GREETING};
use super::message::{Envelope, PeerRequest, REQUEST};

/// The purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// Comparisons of replicas, which wait for disks.
    Checks,
    /// Heartbeats and votes of Raft.
    Raft,
    /// Entries and snapshots of Raft, which wait for disks.
    Snapshots,
    /// Questions, and commands to the controller.
    Commands,
    /// Identifying the node at an address. A slow command must not delay it.
    Search,
    /// How far followers have copied their partitions.
    Reports,
    /// Confirmations of leader epochs, for which reads wait.
    Confirmations,
    /// Requests about mirrors, which wait for disks and for their sources.
    Mirrors,
    /// Data for metrics and operators.
    Figures,
    /// How far leaders have copied their partitions to object storage.
    Copies,
    /// The state of offloaded records, for a new replica.
    Offloaded,
    /// The id of the store. The answer waits for the store.
    StoreId,
    /// Repairs of manifests, which may take minutes.
    Repairs,
    /// The steps of backups. Commits wait for some of them.
    Backups,
    /// The figures for the console's snapshot. Their time limit is short, so no other request may come before them.
    View,
    /// Offsets for one page of the console.
    Offsets,
    /// Other questions for one page of the console, which are answered from memory. Also questions that pass a waiting command.
    Pages,
    /// Those that read logs.
    Samples,
}

type Halves = (BufReader<ReadHalf>, WriteHalf);
type SharedLink = Arc<tokio::sync::Mutex<Link>>;

/// The connection for one purpose to one address.
#[derive(Default)]
struct Link {
    open: Option<Halves>,
    connecting: Connecting<(ReadHalf, WriteHalf)>,
}

/// The certainty that a process has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// A connection to it broke, and none has succeeded since.
    Likely,
    /// Its machine refuses connections.
    Sure,
}

/// Time for which the end of a process counts as recent. Clients move to other leaders meanwhile.
const RECENT_END: Duration = Duration::from_secs(2);

/// Connections to other nodes.
#[derive(Default)]
pub struct Links {
    net: Net,
    open: Mutex<BTreeMap<(String, Purpose), SharedLink>>,
    /// Addresses whose process has ended, or may have, and since when.
    ended: Mutex<BTreeMap<String, (End, Instant)>>,
    /// Whether `ended` has entries. Producers check this all the time.
    has_ended: AtomicBool,
    /// The cluster of this node, once it has one.
    cluster: OnceLock<String>,
}

impl Links {
    /// The network of this node.
    pub fn net(&self) -> &Net {
        &self.net
    }

    /// Connections over a network.
    pub fn new(net: Net) -> Self {
        Self {
            net,
            ..Self::default()
        }
    }

    /// Number of connections of other nodes that carry their frames without TLS; `None` if the peer port has no TLS.
    pub fn plaintext_connections(&self) -> Option<usize> {
        match &self.net {
            Net::Tls(client) => Some(client.plaintext().open()),
            _ => None,
        }
    }

    /// Sets the cluster of this node. Its requests are for nodes of that cluster from now on: a node of another one may
    /// run at an old address.
    pub fn belong_to(&self, cluster_id: &str) {
        let _ = self.cluster.set(cluster_id.to_owned());
    }

    /// The cluster of this node, if it has one.
    pub fn cluster(&self) -> Option<&str> {
        self.cluster.get().map(String::as_str)
    }

    /// The frame of a request to a node of this cluster.
    pub(super) fn frame_of(&self, request: &PeerRequest) -> io::Result<Vec<u8>> {
        let mut frame = vec![REQUEST];
        let asked = Envelope {
            cluster: self.cluster().map(Into::into),
            request_id: request_id::current(),
            request,
        };
        serde_json::to_writer(&mut frame, &asked)?;
        Ok(frame)
    }

    /// Whether the process at an address has ended: the machine answers, and refuses.
    pub fn is_refused(&self, address: &str) -> bool {
        let is_sure = |(end, _): &(End, Instant)| *end == End::Sure;
        self.has_ended() && self.ended.lock().get(address).is_some_and(is_sure)
    }

    /// Whether the process at an address may have ended: no connection to it has succeeded since one broke.
    pub fn may_have_ended(&self, address: &str) -> bool {
        self.has_ended() && self.ended.lock().contains_key(address)
    }

    /// Whether the process at an address has ended a moment ago, as far as is known.
    pub fn has_just_ended(&self, address: &str) -> bool {
        let is_new = |(_, since): &(End, Instant)| since.elapsed() < RECENT_END;
        self.has_ended() && self.ended.lock().get(address).is_some_and(is_new)
    }

    /// The time since the process at an address has ended, if that is certain.
    pub fn ended_for(&self, address: &str) -> Option<Duration> {
        let (end, since) = *self.ended.lock().get(address)?;
        (end == End::Sure).then(|| since.elapsed())
    }

    /// Whether any process may have ended.
    pub fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Relaxed)
    }

    /// Notes whether the process at an address has ended.
    pub fn note_refused(&self, address: &str, is_refused: bool) {
        self.note(address, is_refused.then_some(End::Sure));
    }

    /// Notes that the process at an address has answered. A noted end was that of an earlier process.
    pub(super) fn note_answer(&self, address: &str) {
        if self.may_have_ended(address) {
            self.note(address, None);
        }
    }

    fn note(&self, address: &str, end: Option<End>) {
        let mut ended = self.ended.lock();
        match end {
            Some(end) => {
                let now = (end, Instant::now());
                ended.entry(address.to_owned()).or_insert(now).0 = end;
            }
            None => drop(ended.remove(address)),
        }
        self.has_ended.store(!ended.is_empty(), Ordering::Relaxed);
    }

    /// The connection for a question that must not wait behind a command, whose commit may take seconds.
    pub(super) fn purpose_of_question(&self, address: &str) -> Purpose {
        let open = self.open.lock();
        let commands = open.get(&(address.to_owned(), Purpose::Commands));
        if commands.is_some_and(|link| link.try_lock().is_err()) {
            Purpose::Pages
        } else {
            Purpose::Commands
        }
    }

    /// Sends a request, and waits for the answer. The time in which their bytes move does not count for the limit.
    ///
    /// # Errors
    /// When there is no connection, or no answer in time. The request may have been carried out.
    pub async fn call(
        &self,
        address: &str,
        purpose: Purpose,
        request: &[u8],
        time_limit: Duration,
    ) -> io::Result<Bytes> {
        let link = {
            let mut open = self.open.lock();
            open.entry((address.to_owned(), purpose))
                .or_default()
                .clone()
        };
        let began = Instant::now();
        let exchange = async {
            let mut link = link.lock().await;
            // The connection is taken out, so that it is closed if this future is dropped half way.
            let (mut reading, mut writing) = match link.open.take() {
                Some(open) => open,
                None => {
                    let opened = self.connect(address, &mut link.connecting).await?;
                    if began.elapsed() + opened.round_trip > time_limit {
                        // A late answer would cost the connection, so it is kept for the next call.
                        link.open = Some(opened.connection);
                        return Err(too_late(address, time_limit));
                    }
                    opened.connection
                }
            };
            frames::write(&mut Metered::new(&mut writing), request).await?;
            let answer = frames::read(&mut Metered::new(&mut reading)).await?;
            let answer = answer.ok_or(io::ErrorKind::ConnectionAborted)?;
            link.open = Some((reading, writing));
            Ok(answer)
        };
        match transfer::timeout(time_limit, exchange).await {
            Ok(answer) => {
                if answer.is_ok() {
                    self.note_answer(address);
                }
                answer
            }
            Err(_) => Err(too_late(address, time_limit)),
        }
    }

    /// Takes the connection of the last call, if it is open and idle. The next call opens another one.
    pub(super) fn take(&self, address: &str, purpose: Purpose) -> Option<Halves> {
        let open = self.open.lock();
        let link = open.get(&(address.to_owned(), purpose))?;
        link.try_lock().ok()?.open.take()
    }

    /// Waits until the process at an address has surely ended: its machine refuses connections. Returns an error when
    /// the connection breaks for another reason.
    ///
    /// # Errors
    /// The error of the operating system.
    pub async fn until_gone(&self, address: &str) -> io::Result<()> {
        let connected = self.connect(address, &mut Connecting::default()).await;
        match connected.map(|opened| opened.connection) {
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => Ok(()),
            Err(error) => Err(error),
            Ok((mut reading, mut writing)) => {
                // With TLS, a node that refuses this one's certificate breaks the connection after the handshake. Only a node that
                // has answered can have ended.
                frames::write(&mut writing, &self.frame_of(&PeerRequest::Hello)?).await?;
                let mut answers = 0;
                while frames::read(&mut reading)
                    .await
                    .is_ok_and(|frame| frame.is_some())
                {
                    answers += 1;
                }
                if answers > 0 {
                    self.note(address, Some(End::Likely));
                }
                Err(io::ErrorKind::ConnectionReset.into())
            }
        }
    }

    fn attempt(&self, address: &str) -> Attempt<(ReadHalf, WriteHalf)> {
        let (net, address) = (self.net.clone(), address.to_owned());
        Box::pin(async move {
            // A machine that is gone does not even refuse.
            let connected = timeout(CONNECT_TIMEOUT, net.connect(&address)).await;
            connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
        })
    }

    async fn connect(
        &self,
        address: &str,
        connecting: &mut Connecting<(ReadHalf, WriteHalf)>,
    ) -> io::Result<Opened<Halves>> {
        let connected = connecting.finish(self.attempt(address)).await;
        if !connected.as_ref().is_ok_and(|opened| opened.is_earlier) {
            let is_refused = |error: &io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
            self.note_refused(address, connected.as_ref().is_err_and(is_refused));
        }
        let opened = connected?;
        let (reading, mut writing) = opened.connection;
        writing.write_all(&[GREETING]).await?;
        writing.flush().await?;
        Ok(Opened {
            connection: (BufReader::new(reading), writing),
            round_trip: opened.round_trip,
            is_earlier: opened.is_earlier,
        })
    }
}

fn too_late(address: &str, time_limit: Duration) -> io::Error {
    let ms = time_limit.as_millis();
    let text = format!("{address} did not respond within {ms} ms");
    io::Error::new(io::ErrorKind::TimedOut, text)
}

#[cfg(test)]
mod tests {
    use dlog_env::{Listener, SimNet};
    use tokio::io::AsyncReadExt;

    use super::*;

    const ADDRESS: &str = "10.0.0.2:9093";

    /// The time limit that Raft gives a heartbeat.
    const HEARTBEAT_TIME: Duration = Duration::from_millis(112);

    async fn echo(listener: Listener) {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (reading, mut writing) = stream.into_split();
                let mut reading = BufReader::new(reading);
                reading.read_u8().await?;
                while let Some(frame) = frames::read(&mut reading).await? {
                    frames::write(&mut writing, &frame).await?;
                }
                io::Result::Ok(())
            });
        }
    }

    async fn keep_time(net: SimNet) {
        let began = Instant::now();
        loop {
            tokio::time::sleep(Duration::from_millis(1)).await;
            net.advance(began.elapsed().as_millis() as u64);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_answer_may_take_longer_than_the_limit() {
        let net = SimNet::new(1);
        let [near, far] = [1, 2].map(|last| Net::Sim(net.host([10, 0, 0, last].into())));
        let listener = far.listen(ADDRESS.parse().unwrap()).unwrap();
        tokio::spawn(keep_time(net));
        tokio::spawn(async move {
            let (mut reading, mut writing) = listener.accept().await?.0.into_split();
            writing.write_u32(100_000).await?;
            for _ in 0..100 {
                writing.write_all(&[0; 1000]).await?;
                tokio::time::sleep(HEARTBEAT_TIME / 10).await;
            }
            reading.read_to_end(&mut Vec::new()).await
        });
        let links = Links::new(near);
        let answer = links
            .call(ADDRESS, Purpose::View, b"", HEARTBEAT_TIME)
            .await;
        assert_eq!(answer.unwrap().len(), 100_000);
    }

    #[tokio::test(start_paused = true)]
    async fn heartbeats_reach_a_distant_node() {
        for one_way_ms in [1, 20, 30, 35, 48] {
            let net = SimNet::new(1);
            net.set_latency(one_way_ms, one_way_ms);
            let host = |last| Net::Sim(net.host([10, 0, 0, last].into()));
            tokio::spawn(echo(host(2).listen(ADDRESS.parse().unwrap()).unwrap()));
            tokio::spawn(keep_time(net.clone()));
            let links = Links::new(host(1));
            let heartbeat = || links.call(ADDRESS, Purpose::Raft, b"beat", HEARTBEAT_TIME);
            let first = heartbeat().await;
            assert_eq!(first.is_ok(), one_way_ms <= 20, "{one_way_ms} ms");
            assert_eq!(heartbeat().await.unwrap(), "beat", "{one_way_ms} ms");
        }
    }
}
