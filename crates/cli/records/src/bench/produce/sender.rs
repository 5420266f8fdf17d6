//! Keeps the requests of one connection in flight, and sends them again after a change of leader.
//!
//! Invariant: the batches of a partition are sent in the order of their sequence numbers. After an error the sender therefore
//! awaits all requests in flight, and resends their failed batches one request at a time, before it makes a new request.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use bytes::Bytes;
use dlog_client::{Client, ClientError, Connection, Submitted};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ProduceRequest, ProduceResponse};

use super::batches::Batches;
use super::routes::Routes;
use super::tally::Tally;
use crate::bench::load::{LoadArgs, PRODUCE_VERSION};
use crate::bench::pace::Pace;

/// Pause between two attempts to reach the leaders.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// A batch with the index of its partition.
type Addressed = (i32, Bytes);

/// A request that is not completely acknowledged.
struct Flight {
    due: Instant,
    records: u64,
    /// The batches without an acknowledgement.
    batches: Vec<Addressed>,
    /// The outcome of the sending: the answer to wait for, none with acks 0, or an error. `None` once it was used.
    sent: Option<Result<Option<Submitted<ProduceRequest>>, ClientError>>,
}

impl Flight {
    /// Sends batches in one request.
    async fn begin(
        connection: &Connection,
        load: &LoadArgs,
        batches: Vec<Addressed>,
        due: Instant,
    ) -> Self {
        let sending = async {
            let request = load.wide_request(batches.iter().cloned());
            let request = connection.prepare(&request, PRODUCE_VERSION)?;
            if load.acks == 0 {
                return connection.send_prepared(&request).await.map(|()| None);
            }
            connection.submit(&request).await.map(Some)
        };
        let sent = Some(sending.await);
        Self {
            due,
            records: batches.len() as u64 * u64::from(load.batch_records),
            batches,
            sent,
        }
    }

    /// Waits for the answer, and removes the batches that it acknowledges. Dropping the future loses nothing.
    async fn settle(&mut self) -> Result<(), ClientError> {
        if let Some(Ok(Some(submitted))) = &mut self.sent {
            let answer = submitted.answer().await;
            self.sent = None;
            return remove_acknowledged(&mut self.batches, &answer?);
        }
        if self.sent.take().transpose()?.is_some() {
            self.batches.clear();
        }
        Ok(())
    }
}

/// Removes the batches that an answer acknowledges. Returns an error if any are left; one that a retry cannot cure comes first.
fn remove_acknowledged(
    batches: &mut Vec<Addressed>,
    answer: &ProduceResponse,
) -> Result<(), ClientError> {
    let topics = answer.responses.iter();
    let slots = topics.flat_map(|topic| &topic.partition_responses);
    if slots.clone().count() != batches.len() {
        let what = "a partition of a produce request".to_owned();
        return Err(ClientError::Incomplete { what });
    }
    let stored = [0, ResponseError::DuplicateSequenceNumber.code()];
    let refused: Vec<_> = slots
        .filter(|slot| !stored.contains(&slot.error_code))
        .collect();
    batches.retain(|(partition, _)| refused.iter().any(|slot| slot.index == *partition));
    let errors = refused.iter().map(|slot| ClientError::Refused {
        what: format!("produce to partition {}", slot.index),
        code: slot.error_code,
        message: slot.error_message.as_deref().map(str::to_owned),
    });
    errors
        .min_by_key(ClientError::is_retriable)
        .map_or(Ok(()), Err)
}

/// One producer of the load.
pub(super) struct Sender {
    client: Client,
    load: Arc<LoadArgs>,
    routes: Routes,
    batches: Batches,
    /// Oldest first.
    flights: VecDeque<Flight>,
    /// Most requests in flight.
    window: usize,
}

impl Sender {
    pub(super) fn new(
        client: Client,
        load: Arc<LoadArgs>,
        routes: Routes,
        batches: Batches,
    ) -> Self {
        Self {
            client,
            load,
            routes,
            batches,
            flights: VecDeque::new(),
            window: 1,
        }
    }

    /// Sends until the time is up and all batches are acknowledged.
    pub(super) async fn run(mut self, pace: Pace, mut tally: Tally) -> Result<Tally> {
        let mut is_sending = true;
        while is_sending || !self.flights.is_empty() {
            // A broker accepts any sequence number from a producer that it does not know. A second batch could thus overtake a
            // refused first one, so the window stays at 1 until each partition has acknowledged a batch.
            if self.flights.is_empty() && !self.batches.is_starting(self.routes.partition_count()) {
                self.window = self.load.in_flight as usize;
            }
            let has_room = is_sending && self.flights.len() < self.window;
            tokio::select! {
                biased;
                Some(settled) = settle_oldest(&mut self.flights) => match settled {
                    Ok(()) => self.count_oldest(&mut tally),
                    // Without acknowledgements it is unknown which batches a broken connection has lost.
                    Err(error) if error.is_retriable() && self.load.acks != 0 => self.recover(&mut tally).await?,
                    Err(error) => return Err(error.into()),
                },
                next = pace.next(), if has_room => match next {
                    Some((number, due)) => self.send(number, due).await?,
                    None => is_sending = false,
                },
            }
        }
        tally.ended = tally.ended.max(Instant::now());
        Ok(tally)
    }

    /// Sends request `number` of the load.
    async fn send(&mut self, number: u64, due: Instant) -> Result<()> {
        let (connection, partitions) = self.routes.next();
        let numbers = number * self.routes.width() as u64..;
        let batches = partitions.into_iter().zip(numbers);
        let batches = batches
            .map(|(partition, number)| Ok((partition, self.batches.next(partition, number)?)));
        let batches = batches.collect::<Result<_>>()?;
        let flight = Flight::begin(&connection, &self.load, batches, due).await;
        self.flights.push_back(flight);
        Ok(())
    }

    fn count_oldest(&mut self, tally: &mut Tally) {
        if let Some(flight) = self.flights.pop_front() {
            tally.acknowledged(flight.records, flight.due, Instant::now());
        }
    }

    /// Completes all requests in flight after the oldest has failed. Retries for at most `--timeout`.
    async fn recover(&mut self, tally: &mut Tally) -> Result<(), ClientError> {
        for flight in &mut self.flights {
            // Ignore the error: it may follow from the first one, and a lasting one comes again when the batch is resent.
            let _ = flight.settle().await;
            tally.resent_batches += flight.batches.len() as u64;
        }
        let began = Instant::now();
        loop {
            match self.resend(tally).await {
                Err(error) if error.is_retriable() && began.elapsed() < self.client.timeout() => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                done => return done,
            }
        }
    }

    /// Sends the unacknowledged batches to their current leaders, oldest first. Stops at the first error.
    async fn resend(&mut self, tally: &mut Tally) -> Result<(), ClientError> {
        self.routes.refresh(&self.client, &self.load.topic).await?;
        while let Some(flight) = self.flights.front_mut() {
            for route in self.routes.all() {
                let is_led = |(partition, _): &mut Addressed| route.leads(*partition);
                let led: Vec<_> = flight.batches.extract_if(.., is_led).collect();
                if led.is_empty() {
                    continue;
                }
                let mut part = Flight::begin(&route.connection, &self.load, led, flight.due).await;
                let settled = part.settle().await;
                flight.batches.append(&mut part.batches);
                settled?;
            }
            self.count_oldest(tally);
        }
        Ok(())
    }
}

/// Waits for the answer to the oldest request; `None` if there is no request.
async fn settle_oldest(flights: &mut VecDeque<Flight>) -> Option<Result<(), ClientError>> {
    Some(flights.front_mut()?.settle().await)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::produce_response::{
        PartitionProduceResponse, TopicProduceResponse,
    };

    use super::*;

    /// Applies an answer with these codes for partitions 0, 1 and so on to batches for three partitions.
    fn answered(codes: &[i16]) -> (Vec<i32>, Option<ClientError>) {
        let slots = codes.iter().zip(0..).map(|(code, index)| {
            let slot = PartitionProduceResponse::default().with_index(index);
            slot.with_error_code(*code)
        });
        let topic = TopicProduceResponse::default().with_partition_responses(slots.collect());
        let answer = ProduceResponse::default().with_responses(vec![topic]);
        let mut batches = (0..3).map(|partition| (partition, Bytes::new())).collect();
        let error = remove_acknowledged(&mut batches, &answer).err();
        (batches.iter().map(|batch| batch.0).collect(), error)
    }

    #[test]
    fn only_refused_batches_are_kept_and_a_lasting_error_comes_first() {
        let moved = ResponseError::NotLeaderOrFollower.code();
        let duplicate = ResponseError::DuplicateSequenceNumber.code();
        let too_large = ResponseError::MessageTooLarge.code();
        // Codes, the partitions that are left, and whether the error is retriable.
        let cases: [(&[i16], &[i32], Option<bool>); 4] = [
            (&[0, duplicate, 0], &[], None),
            (&[0, moved, 0], &[1], Some(true)),
            (&[moved, 0, too_large], &[0, 2], Some(false)),
            (&[0, 0], &[0, 1, 2], Some(false)),
        ];
        for (codes, expected, is_retriable) in cases {
            let (left, error) = answered(codes);
            assert_eq!(left, expected, "{codes:?}");
            assert_eq!(error.map(|error| error.is_retriable()), is_retriable);
        }
    }
}
