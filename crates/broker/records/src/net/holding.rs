//! Applies `producer_byte_rate`. A request is charged when it arrives, and waits before its execution while its quota is far exceeded.

use std::sync::atomic::Ordering;
use std::time::Duration;

use dlog_broker_context::access::quotas::{Account, Delay};
use dlog_protocol::{FieldReader, RawRequest};
use tokio::time::Instant;

use super::connection::{Ended, Reading};

/// The first version of Produce with compact strings.
const FLEXIBLE: i16 = 9;

impl Reading<'_> {
    /// Charges a produce request, and schedules the pause that follows it.
    pub(super) fn charge_produce(&self, raw: &RawRequest) -> Delay {
        let timeout = || acks_and_timeout(raw).map_or(Duration::ZERO, |(_, timeout)| timeout);
        let delay = self.account(raw).charge_produced(raw.body.len(), timeout);
        self.info.mute(delay.pause);
        delay
    }

    /// Waits before a produce request is executed. `queued_since` is the start of the previous request's hold, if this request
    /// arrived during it.
    ///
    /// # Errors
    /// If the connection ends first, or if the client would time out. The request is not executed then, because its client will send
    /// it again. A client with `acks=0` will not, so its request is executed unless its credentials were revoked.
    pub(super) async fn hold(
        &mut self,
        raw: &RawRequest,
        delay: Delay,
        queued_since: Option<Instant>,
    ) -> Result<(), Ended> {
        let began = Instant::now();
        // With `acks=0`, a client may close the connection as soon as it has sent its records.
        let expects_response = acks_and_timeout(raw).is_some_and(|(acks, _)| acks != 0);
        // The end of a connection is not visible behind queued requests, so the node cannot wait until the client gives up.
        if expects_response && queued_since.is_some_and(|it| delay.is_too_long_after(began - it)) {
            self.account(raw).refund_produced(delay);
            tracing::info!(connection = self.info.id, peer = %self.info.peer, "closing a connection whose produce requests have waited too long for the quota producer_byte_rate");
            return Err(Ended::Shutdown);
        }
        self.state.metrics.muted(delay.hold);
        self.release_before_wait();
        let waited = tokio::select! {
            biased;
            () = self.info.stop.cancelled() => {
                if expects_response || self.info.is_revoked.load(Ordering::Relaxed) {
                    Err(Ended::Shutdown)
                } else {
                    Ok(())
                }
            }
            () = self.abandoned(), if expects_response => Err(Ended::ByPeer),
            () = tokio::time::sleep(delay.hold) => Ok(()),
        };
        if waited.is_err() {
            self.account(raw).refund_produced(delay);
        } else if self.has_further_request() {
            // Those requests have waited too, and clients extend their timeouts only by the reported throttle time.
            let held_ms = u64::try_from(delay.hold.as_millis()).unwrap_or(0);
            self.info.meter.held_ms.store(held_ms, Ordering::Relaxed);
            self.queued_since = Some(began);
        }
        waited
    }

    fn account<'a>(&'a self, raw: &'a RawRequest) -> Account<'a> {
        Account::new(self.state, &self.info, raw.client_id.as_deref())
    }
}

/// Reads the first fields of a produce request. `None` if it is malformed.
fn acks_and_timeout(raw: &RawRequest) -> Option<(i16, Duration)> {
    let mut fields = FieldReader::plain(&raw.body);
    fields.set_flexible(raw.version >= FLEXIBLE);
    fields.opt_str("transactional id").ok()?;
    let acks = fields.i16("acks").ok()?;
    let timeout_ms = u64::try_from(fields.i32("timeout").ok()?).unwrap_or(0);
    Some((acks, Duration::from_millis(timeout_ms)))
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::messages::{ApiKey, ProduceRequest, TransactionalId};
    use kafka_protocol::protocol::Encodable as _;

    use super::*;

    #[test]
    fn acks_and_timeout_are_read_in_every_version() {
        for version in 3..=13 {
            for id in [None, Some(TransactionalId("id".into()))] {
                let request = ProduceRequest::default()
                    .with_transactional_id(id)
                    .with_acks(-1)
                    .with_timeout_ms(30_000);
                let mut body = BytesMut::new();
                request.encode(&mut body, version).unwrap();
                let mut raw = RawRequest {
                    api: ApiKey::Produce,
                    version,
                    correlation_id: 0,
                    client_id: None,
                    body: body.freeze(),
                };
                assert_eq!(acks_and_timeout(&raw), Some((-1, Duration::from_secs(30))));
                raw.body.truncate(4);
                assert_eq!(acks_and_timeout(&raw), None);
            }
        }
    }
}
