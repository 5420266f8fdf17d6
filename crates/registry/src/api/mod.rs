//! The REST API without its transport: a [`Call`] goes in, and an [`Answer`] comes out.
//!
//! `route` reads the path. `reads`, `own` and `writes` compute answers from one state. This module gets that state, and appends changes.

mod own;
mod reads;
mod request;
mod route;
mod writes;

use std::sync::Arc;
use std::time::Duration;

use dlog_metadata::restore::OFFSET_GAP;
use dlog_metadata::schemas_topic::NAME as SCHEMAS_TOPIC;
use dlog_schemas::Part;
use dlog_security::acl::{Operation, Resource};
use serde_json::json;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, timeout, timeout_at};

use crate::error::{Code, Error, Result};
use crate::metrics::Metrics;
use crate::node::{Caller, Node};
use crate::record::to_json;
use crate::records::{Decoding, Found};
use crate::rights::{self, Access};
use crate::rules::{self, Plan};
use crate::state::{Encoded, State, Which};
use crate::store::{self, Reader, View, Writer};
use own::Owner;
use request::Request;
use route::{IdPart, Read, Route, Write};

/// The most bytes of a request's body.
pub const MAX_BODY_BYTES: usize = 8 << 20;

/// The most requests that parse or list schemas at one time. This bounds their memory, and leaves cores to the broker.
const MAX_COMPUTATIONS: usize = 4;

/// The longest wait for a place among them.
const COMPUTATION_WAIT: Duration = Duration::from_secs(20);

/// A change begins no new attempt after this time.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(25);

/// A request.
#[derive(Clone, Debug, Default)]
pub struct Call {
    /// The HTTP method.
    pub method: String,
    /// The path below the root of the registry, with its query.
    pub target: String,
    /// The body.
    pub body: Vec<u8>,
    /// Whether the request has the header `Confluent-Accept-Unknown-Properties`.
    pub accepts_unknown_fields: bool,
}

/// The answer to a [`Call`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The HTTP status.
    pub status: u16,
    /// JSON, or the text of a schema. It is UTF-8.
    pub body: Vec<u8>,
}

impl From<Error> for Answer {
    fn from(Error { code, message }: Error) -> Self {
        Self {
            status: code.status(),
            body: to_json(&json!({"error_code": code as u16, "message": message})),
        }
    }
}

/// The registry of one node.
pub struct Registry {
    pub(crate) node: Arc<dyn Node>,
    pub(crate) reader: Arc<Reader>,
    /// Held for a whole change, so that the changes of one node do not refuse each other.
    writer: Mutex<Writer>,
    computations: Arc<Semaphore>,
    pub(crate) decoding: Decoding,
    pub(crate) metrics: Metrics,
}

impl Registry {
    /// Creates the registry, and adds its metrics to those of the node. It reads nothing before its first call.
    pub fn new(node: impl Node, metrics: &mut prometheus_client::registry::Registry) -> Arc<Self> {
        let (node, metrics): (Arc<dyn Node>, _) = (Arc::new(node), Metrics::new(metrics));
        Arc::new(Self {
            reader: Arc::new(Reader::new(node.clone(), metrics.clone())),
            writer: Mutex::new(Writer::new(node.clone())),
            computations: Arc::new(Semaphore::new(MAX_COMPUTATIONS)),
            decoding: Decoding::default(),
            node,
            metrics,
        })
    }

    /// Answers a request.
    pub async fn answer(self: &Arc<Self>, call: Call, caller: Caller) -> Answer {
        let parsed = route::parse(&call.method, &call.target);
        let kind = match &parsed {
            Ok((Route::Write(_), _)) => "change",
            _ => "read",
        };
        let result = match parsed {
            _ if call.body.len() > MAX_BODY_BYTES => Err(Error::body_too_large()),
            Err(error) => Err(error),
            Ok((route, query)) => {
                let request = Arc::new(Request {
                    caller,
                    query,
                    body: call.body,
                    accepts_unknown_fields: call.accepts_unknown_fields,
                });
                match route {
                    Route::Read(read) => self.read(request, read).await,
                    Route::Write(write) => self.write(request, write).await,
                }
            }
        };
        let answer = result.map_or_else(Answer::from, |body| Answer { status: 200, body });
        self.metrics.count(kind, answer.status);
        answer
    }

    /// Returns a version that a part of a topic's records can be encoded with. The default is the latest one.
    ///
    /// # Errors
    /// As `GET /subjects/{subject}/versions/{version}`.
    pub async fn version(
        &self,
        caller: Caller,
        subject: &str,
        version: Option<i32>,
        (topic, part): (&str, Part),
    ) -> Result<Found> {
        let view = self.current_view(&caller).await?;
        let (request, topic) = (Arc::new(Request::of(caller)), topic.to_owned());
        let (subject, which) = (
            request.query.qualify(subject),
            version.map_or(Which::Latest, Which::Number),
        );
        self.compute(request, view.state.clone(), move |access, _| {
            own::with_imports(access, &subject, which, Some((&topic, part)))?.parse()
        })
        .await
    }

    async fn read(&self, request: Arc<Request>, read: Read) -> Result<Vec<u8>> {
        if let Some(body) = self.known_id(&request, &read) {
            return Ok(body);
        }
        if read == Read::Adoption {
            self.adoptable_topic(&request.caller).await?;
        }
        let view = self.current_view(&request.caller).await?;
        let owner = match view.end {
            0 => Owner::None,
            _ if self.is_owned() => Owner::This,
            _ => Owner::Other,
        };
        let answer = move |access: &Access<'_>, request: &Request| {
            reads::answer(access, request, &read, owner)
        };
        self.compute(request, view.state.clone(), answer).await
    }

    /// Answers a lookup by id without a request to the leader, if this node knows the id. An id of an owned topic never changes.
    fn known_id(&self, request: &Request, read: &Read) -> Option<Vec<u8>> {
        let Read::Id(number, IdPart::Whole | IdPart::Text) = read else {
            return None;
        };
        let (view, topic) = (self.reader.last(), store::topic(&*self.node)?);
        let is_plain = request.query.text("format").is_none() && !request.query.flag("fetchMaxId");
        if !is_plain || !topic.is_owned || !view.is_owned || view.topic != Some(topic.id) {
            return None;
        }
        with_access(&*self.node, &request.caller, &view.state, |access| {
            // A newer state may have the subject with this number in another context.
            let (id, true) = reads::requested_id(access.state, request, *number) else {
                return None;
            };
            access.readable_subject(&id)?;
            reads::answer(access, request, read, Owner::This).ok()
        })
    }

    /// Returns the current state. The schemas of another registry need the right to read its topic.
    async fn current_view(&self, caller: &Caller) -> Result<Arc<View>> {
        let view = self.reader.catch_up().await?;
        if self.is_foreign(&view).await {
            rights::require(caller, Operation::Read, Resource::topic(SCHEMAS_TOPIC))?;
        }
        Ok(view)
    }

    pub(crate) fn is_owned(&self) -> bool {
        store::topic(&*self.node).is_some_and(|topic| topic.is_owned)
    }

    fn check_not_mirrored(&self) -> Result<()> {
        let image = self.node.image();
        match image.topic(SCHEMAS_TOPIC).and_then(|topic| image.mirrored(topic.id)) {
            Some(mirrored) => Err(Code::NotPermitted.error(format!(
                "The topic {SCHEMAS_TOPIC} belongs to the mirror {}. Make the change at the registry of its source.", mirrored.mirror
            ))),
            None => Ok(()),
        }
    }

    /// Whether the records of a view belong to another registry.
    async fn is_foreign(&self, view: &View) -> bool {
        if view.end == 0 || self.is_owned() {
            return false;
        }
        // Another node may have just adopted the topic.
        self.node.catch_up().await;
        !self.is_owned()
    }

    /// Runs a function of the state on a blocking thread.
    async fn compute<T: Send + 'static>(
        &self,
        request: Arc<Request>,
        state: State,
        function: impl FnOnce(&Access<'_>, &Request) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let waiting = timeout(COMPUTATION_WAIT, self.computations.clone().acquire_owned());
        let busy = |_| Code::Unavailable.error("This node is busy with other schemas. Try again.");
        let (permit, node) = (waiting.await.map_err(busy)?, self.node.clone());
        let computing = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            with_access(&*node, &request.caller, &state, |access| {
                function(access, &request)
            })
        });
        computing
            .await
            .unwrap_or_else(|error| Err(Code::Store.error(error.to_string())))
    }

    async fn write(self: &Arc<Self>, request: Arc<Request>, write: Write) -> Result<Vec<u8>> {
        // In a task, so that a change gets its audit line even if its client disconnects.
        let registry = self.clone();
        let changing = tokio::spawn(async move { registry.change(request, write).await });
        changing
            .await
            .unwrap_or_else(|error| Err(Code::Store.error(error.to_string())))
    }

    /// Reads, decides and appends, until no other node has appended in between.
    async fn change(&self, request: Arc<Request>, write: Write) -> Result<Vec<u8>> {
        let (caller, deadline) = (&request.caller, Instant::now() + CHANGE_TIMEOUT);
        let busy = || {
            Code::Timeout
                .error("The registry is busy with other changes. Nothing was changed; try again.")
        };
        let mut writer = None;
        if write == Write::Adopt {
            let writer = writer.insert(
                timeout_at(deadline, self.writer.lock())
                    .await
                    .map_err(|_| busy())?,
            );
            self.adopt(writer, caller).await?;
        }
        while Instant::now() < deadline {
            let view = self.current_view(caller).await?;
            let (plan, records) = self.decide(&request, &write, &view).await?;
            if records.is_empty() {
                return Ok(to_json(&plan.answer));
            }
            check_may_change(caller)?;
            // Serializers register known schemas at each start. Only a real change waits for the others.
            let locked = match &mut writer {
                Some(writer) => writer,
                None => writer.insert(
                    timeout_at(deadline, self.writer.lock())
                        .await
                        .map_err(|_| busy())?,
                ),
            };
            if self.reader.last().end == view.end
                && self
                    .append(locked, &view, &records, (caller, &plan))
                    .await?
            {
                // Lookups by id at this node must not miss a deletion. If this fails, the next read catches up.
                drop(self.reader.catch_up().await);
                return Ok(to_json(&plan.answer));
            }
        }
        Err(busy())
    }

    /// Returns the plan of a change and its records. The first change after a recovery also raises the ids.
    async fn decide(
        &self,
        request: &Arc<Request>,
        write: &Write,
        view: &View,
    ) -> Result<(Plan, Vec<Encoded>)> {
        // Each recovery or restore has moved the offsets by one gap.
        let raises = rules::skip_lost_ids(&view.state, view.end / i64::from(OFFSET_GAP));
        let (mut state, write) = (view.state.clone(), write.clone());
        raises.iter().for_each(|change| state.apply(change.clone()));
        self.compute(request.clone(), state, move |access, request| {
            let plan = writes::plan(access, request, &write)?;
            let raises = if plan.changes.is_empty() {
                &[]
            } else {
                &raises[..]
            };
            let changes = raises.iter().chain(&plan.changes);
            let records = changes
                .flat_map(|change| access.state.encode(change))
                .collect();
            Ok((plan, records))
        })
        .await
    }

    /// Appends a change. Returns `false` if it must be decided again.
    async fn append(
        &self,
        writer: &mut Writer,
        view: &View,
        records: &[Encoded],
        (caller, plan): (&Caller, &Plan),
    ) -> Result<bool> {
        self.check_not_mirrored()?;
        if self.is_foreign(view).await {
            return Err(Code::NotPermitted.error(format!(
                "The topic {SCHEMAS_TOPIC} belongs to another registry. Make the change there, or stop that registry and run `dlog schema adopt`."
            )));
        }
        let is_ready = store::topic(&*self.node).is_some_and(|it| it.is_owned && it.keeps_schemas);
        if view.topic.is_none() || !is_ready {
            writer.own_topic(view.topic).await?;
            return Ok(false);
        }
        let appended = writer.append(view, records).await;
        match &appended {
            Ok(true) => audit(caller, &plan.summary, "done"),
            Err(error) if error.code == Code::Timeout => audit(caller, &plan.summary, "unknown"),
            _ => {}
        }
        appended
    }

    /// Returns the id of the topic, if the caller may adopt it now.
    async fn adoptable_topic(&self, caller: &Caller) -> Result<uuid::Uuid> {
        rights::require(caller, Operation::Alter, Resource::CLUSTER)?;
        check_may_change(caller)?;
        self.check_not_mirrored()?;
        let topic = self.reader.catch_up().await?.topic;
        topic.ok_or_else(|| {
            Code::NotPermitted.error(format!("There is no topic {SCHEMAS_TOPIC} to adopt."))
        })
    }

    /// Takes the topic from another registry. Its writes are refused when this returns.
    async fn adopt(&self, writer: &mut Writer, caller: &Caller) -> Result<()> {
        let topic = self.adoptable_topic(caller).await?;
        writer.own_topic(Some(topic)).await?;
        audit(
            caller,
            &format!("closed the topic {SCHEMAS_TOPIC} to other registries"),
            "done",
        );
        writer.await_fence().await
    }
}

pub(crate) fn with_access<T>(
    node: &dyn Node,
    caller: &Caller,
    state: &State,
    function: impl FnOnce(&Access<'_>) -> T,
) -> T {
    let image = node.image();
    let has_topic = &|name: &str| image.topic(name).is_some();
    function(&Access {
        caller,
        state,
        has_topic,
    })
}

fn check_may_change(caller: &Caller) -> Result<()> {
    match caller.read_only_by {
        Some(setting) => {
            Err(Code::Forbidden.error(format!("This port is read-only because of {setting}.")))
        }
        None => Ok(()),
    }
}

fn audit(caller: &Caller, change: &str, result: &str) {
    let (principal, host, change) = (
        caller.principal.escape_debug(),
        caller.host,
        change.escape_debug(),
    );
    tracing::info!(target: "audit", event = "schemas_changed", %principal, person = caller.rights.person(), %host, %change, result, "the schema registry was changed");
}
