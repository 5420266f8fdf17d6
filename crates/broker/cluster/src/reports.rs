//! Carries the progress reports of a follower to a leader.
//!
//! All releases read a report in JSON, and answer it. Binary reports have no answers: one confirmation covers all earlier ones.
//!
//! *Each connection negotiates binary reports for itself, so a leader may start again with an older release.*
//!
//! The follower requests a confirmation after 100 ms, and continues to report. If the connection closes or the confirmation takes
//! more than 2 s, it repeats the unconfirmed reports on a new connection. Large reports get more time, and a degraded leader or
//! link gets less. The leader discards reports from an earlier connection, and closes it.

use std::io;
use std::pin::pin;
use std::time::Duration;

use dlog_env::task::BoxFuture;
use dlog_env::transfer::send_time;
use dlog_env::{ReadHalf, WriteHalf};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::timeout;

use super::message::{CONFIRM_REPORTS, PeerAnswer, PeerRequest, Report};
use super::{Cluster, Purpose, address_in, ask_over, frames};

/// Time limit for an answer, which needs no slow work.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Sends a report in JSON, and waits for its confirmation.
pub fn send_json(cluster: &Cluster, leader: i32, report: Report) -> BoxFuture<'_, io::Result<()>> {
    Box::pin(async move {
        let (links, address) = (&cluster.links, address_of(cluster, leader)?);
        let request = PeerRequest::Report(report);
        let answer = ask_over(links, Purpose::Reports, &address, &request, REPORT_TIMEOUT);
        expect_ack(&cluster.unless_stuck(leader, pin!(answer)).await?)
    })
}

/// Takes over the connection of [`send_json`] for binary reports. `None` if the leader's release does not read them.
pub async fn negotiate(
    cluster: &Cluster,
    leader: i32,
) -> io::Result<Option<(ReportWriter<'_>, Confirmations<'_>)>> {
    let registered = cluster.registration_of(leader);
    let (links, address) = (&cluster.links, address_of(cluster, leader)?);
    let answer = links.call(
        &address,
        Purpose::Reports,
        &[CONFIRM_REPORTS],
        REPORT_TIMEOUT,
    );
    let answer = cluster.unless_stuck(leader, pin!(answer)).await?;
    if !matches!(decode(&answer)?, PeerAnswer::Ack) {
        return Ok(None);
    }
    let taken = links.take(&address, Purpose::Reports);
    let (reading, writing) = taken.ok_or(io::ErrorKind::NotConnected)?;
    let writer = ReportWriter {
        cluster,
        leader,
        registered,
        writing,
        frame: Vec::new(),
        unconfirmed_bytes: 0,
    };
    let confirmations = Confirmations {
        cluster,
        leader,
        address,
        reading,
    };
    Ok(Some((writer, confirmations)))
}

fn address_of(cluster: &Cluster, leader: i32) -> io::Result<String> {
    let address = address_in(&cluster.image(), leader);
    address.ok_or_else(|| io::Error::other("the leader has no peer port"))
}

/// A plain function, so that the crates that await the functions of this module do not compile the decoder.
fn decode(answer: &[u8]) -> io::Result<PeerAnswer> {
    Ok(serde_json::from_slice(answer)?)
}

fn expect_ack(answer: &PeerAnswer) -> io::Result<()> {
    match answer {
        PeerAnswer::Ack => Ok(()),
        answer => Err(io::Error::other(format!(
            "the leader responded with {answer:?}"
        ))),
    }
}

/// The writing half of a connection for binary reports. Drop both halves after an error.
pub struct ReportWriter<'a> {
    cluster: &'a Cluster,
    leader: i32,
    /// The epoch of the leader's registration at the time of the negotiation.
    registered: Option<i64>,
    writing: WriteHalf,
    frame: Vec<u8>,
    /// Size of the reports since the last request for a confirmation.
    unconfirmed_bytes: usize,
}

impl ReportWriter<'_> {
    /// Sends a report. Returns when the operating system has accepted its bytes.
    pub async fn send(&mut self, report: &Report) -> io::Result<()> {
        if self.cluster.registration_of(self.leader) != self.registered {
            // A machine that has lost power leaves the connection open, and the leader may have another address now.
            return Err(io::Error::other("the leader has restarted"));
        }
        report.encode(&self.cluster.identity.cluster_id, &mut self.frame);
        self.unconfirmed_bytes += self.frame.len();
        self.write_frame().await
    }

    /// Asks the leader to confirm all earlier reports. Returns the time limit for [`Confirmations::receive`].
    pub async fn request_confirmation(&mut self) -> io::Result<Duration> {
        self.frame.push(CONFIRM_REPORTS);
        self.write_frame().await?;
        Ok(REPORT_TIMEOUT + send_time(std::mem::take(&mut self.unconfirmed_bytes)))
    }

    async fn write_frame(&mut self) -> io::Result<()> {
        let time_limit = REPORT_TIMEOUT + send_time(self.frame.len());
        {
            let writing = pin!(frames::write(&mut self.writing, &self.frame));
            timeout(time_limit, self.cluster.unless_stuck(self.leader, writing)).await??;
        }
        self.frame.clear();
        Ok(())
    }
}

/// The reading half of a connection for binary reports.
pub struct Confirmations<'a> {
    cluster: &'a Cluster,
    leader: i32,
    address: String,
    reading: BufReader<ReadHalf>,
}

impl Confirmations<'_> {
    /// Waits until the connection fails, while no confirmation is requested. Dropping the future loses nothing.
    pub async fn failure(&mut self) -> io::Error {
        match self.reading.fill_buf().await {
            Ok([]) => io::ErrorKind::ConnectionAborted.into(),
            Ok(_) => io::Error::other("a response arrived without a request"),
            Err(error) => error,
        }
    }

    /// Waits for the requested confirmation, unless the leader or the link to it is degraded.
    pub async fn receive(&mut self, time_limit: Duration) -> io::Result<()> {
        let reading = pin!(frames::read(&mut self.reading));
        let answer = timeout(time_limit, self.cluster.unless_stuck(self.leader, reading)).await??;
        let answer = answer.ok_or(io::ErrorKind::ConnectionAborted)?;
        self.cluster.links.note_answer(&self.address);
        expect_ack(&decode(&answer)?)
    }
}
