//! Durations of requests, and their waits.
//!
//! *Counters that all connections share are touched only when a request ends: two for its time, and two for each cause that it
//! waited for.*

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use dlog_protocol::newer::ExtraApi;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ApiKey;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use tokio::time::Instant;

use super::encode;
use super::histogram::LatencyHistogram;

/// Number of API keys that have their own slot.
const API_SLOTS: usize = 128;

/// Errors that show a fault of the servers. Alerts watch them for Produce and Fetch.
const SERVER_FAULTS: [ResponseError; 5] = [
    ResponseError::CorruptMessage,
    ResponseError::KafkaStorageError,
    ResponseError::NotEnoughReplicas,
    ResponseError::NotEnoughReplicasAfterAppend,
    ResponseError::RequestTimedOut,
];

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ApiLabel {
    api: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ApiErrorLabel {
    api: &'static str,
    error: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct WaitLabel {
    api: &'static str,
    cause: &'static str,
}

/// Waits of a request, besides the work of this server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Waits {
    /// For other clients: until they produced, or joined a group.
    pub clients: Duration,
    /// For a flush, or for old records that had to be read.
    pub disk: Duration,
    /// For other replicas, once the records were on this disk.
    pub replicas: Duration,
}

/// The metrics of one API.
#[derive(Debug)]
struct ApiMetrics {
    name: &'static str,
    is_served: bool,
    seconds: LatencyHistogram,
    /// In the order of [`Waits`]. An API has those that it can wait for.
    waits: [Option<LatencyHistogram>; 3],
}

/// The causes of waits by label, with the APIs that can have them.
const WAIT_CAUSES: [(&str, &[ApiKey]); 3] = [
    (
        "clients",
        &[
            ApiKey::Fetch,
            ApiKey::ShareFetch,
            ApiKey::JoinGroup,
            ApiKey::SyncGroup,
            ApiKey::Heartbeat,
        ],
    ),
    (
        "disk",
        &[ApiKey::Produce, ApiKey::Fetch, ApiKey::ShareFetch],
    ),
    ("replicas", &[ApiKey::Produce]),
];

/// The metrics of all APIs.
#[derive(Debug)]
pub struct Requests {
    apis: Arc<[ApiMetrics]>,
    errors: Family<ApiErrorLabel, Counter>,
    quota: LatencyHistogram,
}

/// Measures one request from its whole arrival to the last byte of its reply.
#[derive(Clone, Copy, Debug)]
pub struct RequestTimer {
    started: Instant,
    slot: usize,
}

impl RequestTimer {
    /// A request of an API arrived.
    pub fn start(api: ApiKey) -> Self {
        Self::of_key(api as i16)
    }

    /// A request of the API with this key arrived.
    pub fn of_key(key: i16) -> Self {
        Self {
            started: Instant::now(),
            slot: usize::from(key.cast_unsigned()).min(API_SLOTS - 1),
        }
    }

    /// Time since the request arrived.
    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }
}

impl Requests {
    /// Each served API has its series from the start, so that a new server shows 0.
    pub(crate) fn new(registry: &mut Registry, is_served: fn(ApiKey) -> bool) -> Self {
        let seconds = Family::<ApiLabel, LatencyHistogram>::default();
        let waits = Family::<WaitLabel, LatencyHistogram>::default();
        let errors = Family::<ApiErrorLabel, Counter>::default();
        let apis = (0..).take(API_SLOTS).map(|key| {
            let (known, extra) = (ApiKey::try_from(key).ok(), ExtraApi::find(key));
            let name = known
                .map(api_name)
                .or(extra.map(|api| api.name))
                .unwrap_or("unknown");
            if !known.is_some_and(is_served) && extra.is_none() {
                return ApiMetrics {
                    name,
                    is_served: false,
                    seconds: LatencyHistogram::default(),
                    waits: [None, None, None],
                };
            }
            let serious = match known {
                Some(ApiKey::Produce | ApiKey::Fetch) => &SERVER_FAULTS[..],
                _ => &[],
            };
            for error in serious.iter().chain([&ResponseError::UnknownServerError]) {
                let error = format!("{error:?}");
                drop(errors.get_or_create(&ApiErrorLabel { api: name, error }));
            }
            ApiMetrics {
                name,
                is_served: true,
                seconds: seconds.get_or_create_owned(&ApiLabel { api: name }),
                waits: WAIT_CAUSES.map(|(cause, waiting)| {
                    let label = WaitLabel { api: name, cause };
                    known
                        .is_some_and(|api| waiting.contains(&api))
                        .then(|| waits.get_or_create_owned(&label))
                }),
            }
        });
        let apis: Arc<[ApiMetrics]> = apis.collect();
        let quota = waits.get_or_create_owned(&WaitLabel {
            api: "Produce",
            cause: "quota",
        });
        registry.register_collector(Box::new(RequestCounts(apis.clone())));
        registry.register(
            "request_seconds",
            "Request latency, excluding waits for other clients",
            seconds,
        );
        registry.register(
            "request_wait_seconds",
            "Time that requests waited for other `clients`, the `disk`, `replicas` (after the local flush) or a `quota` (including disk \
             throttling)",
            waits,
        );
        registry.register(
            "request_errors",
            "Errors returned to clients",
            errors.clone(),
        );
        Self {
            apis,
            errors,
            quota,
        }
    }

    /// The durations of the requests of an API.
    pub fn latency(&self, api: ApiKey) -> &LatencyHistogram {
        &self.apis[(api as usize).min(API_SLOTS - 1)].seconds
    }

    /// The reply to a request was handed to the kernel. `errors` are the error codes in it.
    pub(crate) fn finished(&self, timer: RequestTimer, waits: &Waits, errors: &[i16]) {
        let of_api = &self.apis[timer.slot];
        let took = timer.elapsed().saturating_sub(waits.clients);
        of_api.seconds.observe(took);
        let waited = [waits.clients, waits.disk, waits.replicas];
        for (histogram, waited) in of_api.waits.iter().zip(waited) {
            if let (Some(histogram), false) = (histogram, waited.is_zero()) {
                histogram.observe(waited);
            }
        }
        for &code in errors {
            let Some(error) = ResponseError::try_from_code(code) else {
                continue;
            };
            let label = ApiErrorLabel {
                api: of_api.name,
                error: format!("{error:?}"),
            };
            self.errors.get_or_create(&label).inc();
        }
    }

    /// Reading from a producer paused for this time, because the disk is nearly full.
    pub(crate) fn muted(&self, wait: Duration) {
        self.quota.observe(wait);
    }
}

/// Numbers of requests. They come from the histograms, so that no request is counted twice.
#[derive(Debug)]
struct RequestCounts(Arc<[ApiMetrics]>);

impl Collector for RequestCounts {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let served = self.0.iter().filter(|api| api.is_served);
        let counts = served.map(|api| (ApiLabel { api: api.name }, api.seconds.count()));
        let help = "Requests handled";
        encode::counters(&mut encoder, "requests", help, counts)
    }
}

/// The name of an API as Kafka writes it.
fn api_name(api: ApiKey) -> &'static str {
    // Few and fixed: every name is made once, at start.
    Box::leak(format!("{api:?}").into_boxed_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(registry: &Registry) -> String {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, registry).unwrap();
        text
    }

    #[test]
    fn waiting_for_other_clients_is_no_latency_of_the_server() {
        let mut registry = Registry::default();
        let requests = Requests::new(&mut registry, |_| true);
        let fresh = text(&registry);
        for line in [
            "requests_total{api=\"Fetch\"} 0",
            "request_wait_seconds_count{api=\"Produce\",cause=\"quota\"} 0",
            "request_errors_total{api=\"Produce\",error=\"KafkaStorageError\"} 0",
        ] {
            assert!(fresh.contains(line), "{line} is missing in\n{fresh}");
        }
        let waits = Waits {
            clients: Duration::from_secs(20),
            ..Waits::default()
        };
        let timer = RequestTimer {
            started: Instant::now() - waits.clients,
            slot: ApiKey::Fetch as usize,
        };
        requests.finished(timer, &waits, &[]);
        let text = text(&registry);
        for line in [
            "requests_total{api=\"Fetch\"} 1",
            "request_seconds_bucket{le=\"6.5536\",api=\"Fetch\"} 1",
            "request_wait_seconds_bucket{le=\"6.5536\",api=\"Fetch\",cause=\"clients\"} 0",
            "request_wait_seconds_count{api=\"Fetch\",cause=\"clients\"} 1",
        ] {
            assert!(text.contains(line), "{line} is missing in\n{text}");
        }
    }
}
