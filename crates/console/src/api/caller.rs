//! The caller of a request: its rights, and its way to the cluster.
//!
//! *A handler gets the node only through a [`Caller`], and can change the cluster only through a [`Changer`].*

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use dlog_client::{Client, ClientError, Lease, Quota};
use dlog_env::transfer::timeout;
use dlog_metadata::{BrokerImage, TopicImage};
use dlog_registry::Registry;
use dlog_security::Principal;
use dlog_security::acl::{Operation, Resource};
use dlog_security::http::{HttpLogin, Refusal};
use dlog_view::answers::{Ahead, Position};
use tokio::sync::MutexGuard;

use super::audit::Audited;
use super::cookies::Cookie;
use super::error::{ApiError, Result};
use super::{Api, registry, session, sign_on};
use crate::node::{Admitted, Node};
use crate::server::Peer;

/// Time limit for reading from the cluster. The page waits 5 s for an answer.
const READ_TIMEOUT: Duration = Duration::from_secs(4);

/// Time limit for a change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(25);

/// A leader has one second, and one more for this many positions.
const POSITIONS_PER_SECOND: usize = 4000;

/// A request before its login is checked.
pub(super) struct Stranger {
    pub(super) api: Arc<Api>,
    pub(super) login: HttpLogin,
    audited: Audited,
}

impl<S: Sync> FromRequestParts<S> for Stranger {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        let found = parts
            .extensions
            .get::<Arc<Api>>()
            .zip(parts.extensions.get::<Peer>());
        let (api, peer) = found.ok_or_else(|| ApiError::starting(None))?;
        Ok(Self {
            api: api.clone(),
            login: peer.login(&parts.headers),
            audited: Audited::new(peer.host, &parts.method, &parts.uri),
        })
    }
}

/// A caller whose login was checked.
pub(super) struct Caller {
    pub(super) api: Arc<Api>,
    admitted: Admitted,
    audited: Audited,
    /// Whether others cannot read the request on its way.
    is_private: bool,
    /// `None` until the registry has started.
    registry: Option<Arc<Registry>>,
}

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self> {
        let Stranger {
            api,
            login,
            audited,
        } = Stranger::from_request_parts(parts, state).await?;
        let cookie = Cookie::Session.read(&parts.headers, api.node.info());
        let admitted = api.node.admit(&login, cookie.as_ref()).await;
        if sign_on::is_due(&*api.node, &parts.headers, &admitted) {
            return Err(sign_on::expired());
        }
        let admitted = match admitted {
            Ok(admitted) => admitted,
            Err(refusal) => {
                let error =
                    session::explain(&*api.node, refusal, login.read().ok().flatten()).await;
                if audited.is_probe() {
                    return Err(error);
                }
                return Err(audited.refuse(&*api.node, None, error));
            }
        };
        let is_private = login.is_private();
        Ok(Self {
            api,
            admitted,
            audited,
            is_private,
            registry: parts.extensions.get().cloned(),
        })
    }
}

impl Caller {
    pub(super) fn node(&self) -> &dyn Node {
        &*self.api.node
    }

    /// The principal, such as `User:billing`; `None` on a server without logins.
    pub(super) fn principal(&self) -> Option<&str> {
        self.admitted
            .config
            .act_for
            .as_ref()
            .map(|it| it.principal())
    }

    /// The principal, the groups and the address, as the ACLs see them.
    pub(super) fn identity(&self) -> dlog_security::Caller {
        let known = self
            .admitted
            .config
            .act_for
            .as_ref()
            .and_then(|it| it.caller().ok());
        known.map_or_else(
            || dlog_security::Caller::new(Principal::Anonymous, self.audited.host),
            |(caller, _)| caller,
        )
    }

    /// The schema registry, and the caller as it knows it.
    pub(super) fn registry(&self) -> Option<(&Arc<Registry>, dlog_registry::Caller)> {
        Some((
            self.registry.as_ref()?,
            registry::caller(&self.admitted, self.audited.host),
        ))
    }

    pub(super) fn may(&self, operation: Operation, on: Resource<'_>) -> bool {
        self.admitted.rights.may(operation, on)
    }

    pub(super) fn may_create_topics(&self) -> bool {
        self.may(Operation::Create, Resource::CLUSTER)
            || self.admitted.rights.may_on_any_topic(Operation::Create)
    }

    pub(super) fn sees_topic(&self, name: &str) -> bool {
        self.may(Operation::Describe, Resource::topic(name))
    }

    pub(super) fn sees_group(&self, id: &str) -> bool {
        self.may(Operation::Describe, Resource::group(id))
    }

    pub(super) fn sees_cluster(&self) -> bool {
        self.may(Operation::Describe, Resource::CLUSTER)
    }

    /// The names of the operations that the caller may not do on a resource.
    pub(super) fn missing_rights(&self, on: Resource<'_>) -> Vec<&'static str> {
        let all = on.resource_type.operations().iter();
        all.filter(|it| !self.may(**it, on))
            .map(|it| it.name())
            .collect()
    }

    /// Refuses a request that lacks a right. The denial is recorded, as a broker does.
    pub(super) fn require(&self, operation: Operation, on: Resource<'_>) -> Result<()> {
        if self.admitted.rights.check(operation, on) {
            return Ok(());
        }
        let (user, kind) = (self.principal().unwrap_or("the user"), on.resource_type);
        let message = format!(
            "{user} lacks the permission {operation} on the {kind} {}",
            on.name
        );
        Err(ApiError::forbidden(message))
    }

    /// Refuses a request with a secret that others could read on its way.
    pub(super) fn require_private(&self) -> Result<()> {
        self.is_private
            .then_some(())
            .ok_or_else(|| self.refuse(Refusal::NoTls.into()))
    }

    /// Logs a refusal that is no matter of ACLs, and returns it.
    fn refuse(&self, error: ApiError) -> ApiError {
        self.audited.refuse(self.node(), self.principal(), error)
    }

    /// The metadata of a topic. A caller without DESCRIBE does not learn whether it exists.
    pub(super) fn topic(&self, name: &str) -> Result<Arc<TopicImage>> {
        self.require(Operation::Describe, Resource::topic(name))?;
        let missing = || {
            ApiError::not_found(
                format!("there is no topic {name}"),
                "It may have been deleted.",
            )
        };
        self.node().image().topic(name).cloned().ok_or_else(missing)
    }

    /// The metadata of a node.
    pub(super) fn broker(&self, node: i32) -> Result<BrokerImage> {
        let missing = || {
            ApiError::not_found(
                format!("there is no node {node}"),
                "It may have been removed.",
            )
        };
        self.node()
            .image()
            .broker(node)
            .cloned()
            .ok_or_else(missing)
    }

    /// The topics that the caller sees, by name.
    pub(super) fn topics(&self) -> Vec<Arc<TopicImage>> {
        let image = self.node().image();
        let mut topics: Vec<_> = image
            .topics()
            .filter(|it| self.sees_topic(&it.name))
            .cloned()
            .collect();
        topics.sort_by(|one, other| one.name.cmp(&other.name));
        topics
    }

    /// Asks the leaders for the offsets around positions. The caller must see their topics.
    pub(super) async fn ahead(&self, positions: &[Position]) -> Vec<Option<Ahead>> {
        let seconds = 1 + positions.len() / POSITIONS_PER_SECOND;
        self.node()
            .ahead(positions, Duration::from_secs(seconds as u64))
            .await
    }

    /// Rejects a request before it has any effect, while this quota throttles its user.
    pub(super) fn check_quota(&self, quota: Quota) -> Result<()> {
        let checked = self.api.clients.check_quota(&self.admitted.config, quota);
        checked.map_err(|error| ApiError::of_read(&error))
    }

    /// A Kafka client with the rights of the caller.
    pub(super) async fn client(&self) -> Result<Lease> {
        Ok(self.api.clients.lease(&self.admitted.config).await?)
    }

    /// Reads from the cluster as a Kafka client, for a limited time. `read` gets a clone of the client.
    pub(super) async fn read<T, F>(&self, read: impl FnOnce(Client) -> F) -> Result<T>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let client = self.client().await?;
        let late = |_| match client.recent_throttle() {
            Some(throttled) => ApiError::of_read(&throttled),
            None => {
                ApiError::unavailable(format!("a node did not respond within {READ_TIMEOUT:?}"))
            }
        };
        let result = timeout(READ_TIMEOUT, read(client.clone()))
            .await
            .map_err(late)?;
        let value = result.map_err(|error| ApiError::of_read(&error))?;
        client.done();
        Ok(value)
    }
}

/// A caller of a request that changes the cluster.
pub(super) struct Changer(Caller);

impl<S: Sync> FromRequestParts<S> for Changer {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self> {
        let caller = Caller::from_request_parts(parts, state).await?;
        if caller.api.is_read_only {
            let (status, help) = (
                StatusCode::FORBIDDEN,
                "Use a dlog command, or turn console.read.only off.",
            );
            let error = ApiError::new(status, "read_only", "this console is read-only", help);
            return Err(caller.refuse(error));
        }
        Ok(Self(caller))
    }
}

impl Changer {
    /// Logs the result of writing records to a topic.
    pub(super) fn log_records<T>(&self, topic: &str, records: usize, result: &Result<T>) {
        self.audited
            .log_records(&self.identity(), (topic, records), result);
    }

    /// Waits for other changes with expected values on this node, so that only one of them finds these values. Afterwards
    /// the metadata of this node have all changes that other nodes have completed.
    pub(super) async fn turn(&self) -> Result<MutexGuard<'_, ()>> {
        let waiting = timeout(READ_TIMEOUT, self.api.changing.lock());
        let turn = waiting
            .await
            .map_err(|_| ApiError::busy("another change is in progress"))?;
        match self.node().catch_up().await {
            true => Ok(turn),
            false => Err(ApiError::unavailable("no controller has a majority")),
        }
    }

    /// Changes the cluster as a Kafka client, for a limited time. `change` gets a clone of the client.
    pub(super) async fn change<T, F>(&self, change: impl FnOnce(Client) -> F) -> Result<T>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let client = self.client().await?;
        let late = |_| match client.recent_throttle() {
            Some(error) => ApiError::uncertain(&error).with_throttle(error.throttle()),
            None => ApiError::uncertain(format!(
                "the cluster did not respond within {CHANGE_TIMEOUT:?}"
            )),
        };
        let result = timeout(CHANGE_TIMEOUT, change(client.clone()))
            .await
            .map_err(late)?;
        let value = result.map_err(|error| ApiError::of_change(&error))?;
        client.done();
        Ok(value)
    }
}

impl Deref for Changer {
    type Target = Caller;

    fn deref(&self) -> &Caller {
        &self.0
    }
}

/// A position whose answer has the first offset, the end and the size of a partition.
pub(super) fn ends_of(topic: &TopicImage, partition: i32) -> Position {
    Position {
        topic: topic.id,
        partition,
        offset: 0,
        wants_time: false,
        share_group: None,
    }
}
