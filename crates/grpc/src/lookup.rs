//! `LookupService`: the records of one key.

use dlog_client::Quota;
use dlog_client::key_lookup::{Found, IndexState, KeyLookup, KeyQuery, PageLimits, Unsearched};
use prost::Message as _;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use crate::backend::{Backend, Caller};
use crate::login::admitted;
use crate::message_limit::MessageLimit;
use crate::status::{About, invalid, status, stopping};
use crate::v1::lookup_service_server::LookupService;
use crate::v1::{FoundRecord, GetRequest, GetResponse, UnsearchedOffsets};

/// The service.
pub struct Lookups {
    backend: Backend,
    stop: CancellationToken,
}

impl Lookups {
    pub fn new(backend: Backend, stop: CancellationToken) -> Self {
        Self { backend, stop }
    }

    async fn page(&self, caller: &Caller, request: GetRequest) -> Result<GetResponse, Status> {
        let query = KeyQuery {
            key: request.key.ok_or_else(|| invalid("key is missing"))?,
            is_history: request.history,
            at_ms: request.at_ms,
        };
        let records = usize::try_from(request.max_records)
            .map_err(|_| invalid("max_records must not be negative"))?;
        let mut limits = PageLimits::for_api(records);
        let limit = MessageLimit::new(request.max_message_bytes)?;
        let failed = |error| status(&error, About::topic(&request.topic));

        self.backend.check_quota(caller, Quota::Fetch)?;
        let client = self.backend.lease(caller).await?;
        let topic = client
            .refresh(&request.topic, false)
            .await
            .map_err(failed)?;
        let mut has_met_failure = false;
        let response = loop {
            let lookup = KeyLookup::new(&topic, &request.partitions, query.clone());
            let mut lookup = lookup.map_err(failed)?;
            lookup.resume(&request.cursor).map_err(failed)?;
            let page = lookup.next_page(&client, limits).await.map_err(failed)?;
            has_met_failure |= lookup.has_met_failure();
            let response = response(&lookup, page, limit);
            match fitting_records(&response, limit.message_bytes()) {
                // The cursor is already past the surplus records, so a shorter page needs another search.
                fitting if fitting < response.records.len() => limits.records = fitting,
                _ => break response,
            }
        };
        // After a failure, a response may still be in flight.
        if !has_met_failure {
            client.done();
        }
        Ok(response)
    }
}

#[tonic::async_trait]
impl LookupService for Lookups {
    async fn get(&self, request: Request<GetRequest>) -> Result<Response<GetResponse>, Status> {
        let (caller, request) = admitted(request)?;
        let searching = self.page(&caller, request);
        // A long scan must not delay the shutdown of this node.
        tokio::select! {
            biased;
            () = self.stop.cancelled() => Err(stopping()),
            page = self.backend.serve(&caller, searching) => page.map(Response::new),
        }
    }
}

/// The number of records that a response can keep within `max_bytes`; at least 1.
fn fitting_records(response: &GetResponse, max_bytes: usize) -> usize {
    let (mut count, mut bytes) = (response.records.len(), response.encoded_len());
    while count > 1 && bytes > max_bytes {
        count -= 1;
        bytes -= response.records[count].encoded_len();
    }
    count.max(1)
}

fn response(lookup: &KeyLookup, page: Vec<Found>, limit: MessageLimit) -> GetResponse {
    let found = |it: Found| FoundRecord {
        partition: it.partition,
        record: Some(limit.convert(it.record)),
    };
    let unsearched = |it: Unsearched| UnsearchedOffsets {
        partition: it.partition,
        from_offset: it.offsets.as_ref().map(|offsets| offsets.start),
        to_offset: it.offsets.map(|offsets| offsets.end),
        error: it.failure.unwrap_or_default(),
    };
    let mut response = GetResponse {
        complete: lookup.is_complete(),
        deleted: lookup.is_deleted(),
        records: page.into_iter().map(found).collect(),
        cursor: lookup.cursor().unwrap_or_default(),
        unsearched: lookup.unsearched().into_iter().map(unsearched).collect(),
        may_be_trimmed: lookup.removals().by_deletion,
        may_be_compacted: lookup.removals().by_compaction,
        indexed_percent: lookup.index().and_then(IndexState::percent).map(i32::from),
    };
    // With many partitions, the cursor and the unsearched offsets take a large part of the message.
    let required_bytes = response.encoded_len();
    if let [only] = &mut response.records[..]
        && let Some(record) = &mut only.record
    {
        limit.omit_if_oversized(record, required_bytes);
    }
    response
}
