//! Kafka clients, through which the services reach the cluster. They connect to this node first. So records pass the same checks
//! and quotas as those of all other clients, and count in the same metrics.
//!
//! *A client serves only calls with the same login*: [`Backend::lease`] needs a [`Caller`], which only [`Backend::admit`] creates.

use std::net::{IpAddr, Ipv4Addr};
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;

use dlog_client::{Client, ClientConfig, LeaseError, Pool, Quota};
use dlog_security::Secret;
use dlog_security::act_for::ActFor;
use dlog_security::http::{HttpLogin, Refusal};
use kafka_protocol::ResponseError;
use tonic::Status;
use tonic::codegen::http::request::Parts;

use crate::connections::Peer;
use crate::status::{About, refused, status};

/// Limit of clients in use. Each stream and each call has one.
const MAX_CLIENTS: usize = 1000;

/// The node of this port. Its answers take no request.
pub trait Node: Send + Sync + 'static {
    /// Checks the login of a call. Returns how its caller reaches the cluster.
    fn admit<'a>(&'a self, login: &'a HttpLogin) -> Answer<'a, Result<ClientConfig, Refusal>>;

    /// Waits until the login of a caller ends: its token expires, or its user is removed.
    fn until_ended<'a>(&'a self, caller: &'a ActFor) -> Answer<'a, ()>;

    /// The version of the metadata. Topics do not change while it stays the same.
    fn metadata_version(&self) -> u64;

    /// The node with the active controller.
    fn controller(&self) -> Option<i32>;

    /// Where Kafka's clients reach a node.
    fn kafka_address(&self, node: i32) -> Option<String>;

    /// The settings of a topic that decide which records it accepts.
    fn record_limits(&self, topic: &str) -> RecordLimits;
}

/// An answer that takes time.
pub type Answer<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The settings of a topic that decide which records it accepts.
#[derive(Clone, Copy, Debug)]
pub struct RecordLimits {
    /// Largest batch, in bytes.
    pub max_batch_bytes: usize,
    /// Whether each record needs a key.
    pub needs_keys: bool,
    /// Whether its leaders check expected offsets.
    pub has_conditions: bool,
}

/// The caller of a call whose login was checked.
pub struct Caller {
    /// How it reaches the cluster.
    config: ClientConfig,
    /// Its address, and the name of its software.
    description: String,
}

/// The rights of a caller. Callers with the same rights may share connections, one after the other.
pub type Rights = Option<ActFor>;

impl Caller {
    /// The rights of the caller.
    pub fn rights(&self) -> &Rights {
        &self.config.act_for
    }
}

/// Clients of the cluster.
#[derive(Clone)]
pub struct Backend {
    node: Arc<dyn Node>,
    pool: Pool,
}

impl Backend {
    /// Clients that connect to this node first.
    pub fn new(node: impl Node) -> Self {
        Self {
            node: Arc::new(node),
            pool: Pool::new(MAX_CLIENTS),
        }
    }

    /// The node of this port.
    pub fn node(&self) -> &dyn Node {
        &*self.node
    }

    /// Checks the limits of connections, and the login of a call.
    ///
    /// # Errors
    /// A [`Status`] if a limit is reached, or if the login is wrong or missing.
    pub async fn admit(&self, head: &Parts) -> Result<Caller, Status> {
        let (metadata, peer) = (&head.headers, head.extensions.get::<Peer>());
        if let Some(peer) = peer {
            peer.check_limits().await.map_err(|limit| {
                let code = ResponseError::ThrottlingQuotaExceeded;
                refused(code, &limit.to_string(), About::default())
            })?;
        }
        let authorization = metadata.get("authorization");
        let login = HttpLogin {
            authorization: authorization.map(|value| Secret::new(value.as_bytes().to_vec())),
            // Each connection has an address. Without one, no password would be accepted.
            host: peer.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |peer| peer.address.ip()),
            is_encrypted: peer.is_some_and(|peer| peer.is_encrypted),
            certificate: peer.and_then(|peer| peer.certificate.clone()),
        };
        let admitted = self.node.admit(&login).await;
        let config = admitted.map_err(|refusal| unauthenticated(&refusal.to_string()))?;
        let software = metadata.get("user-agent");
        let software = software.and_then(|software| software.to_str().ok());
        let description = describe(peer, software.unwrap_or_default());
        Ok(Caller {
            config,
            description,
        })
    }

    /// Does the work of a call or a stream, and ends it with the login of the caller. To the clients of the cluster a removed user
    /// looks like a node that fails, so they would try again.
    ///
    /// # Errors
    /// The error of the work, or `UNAUTHENTICATED`.
    pub async fn serve<T>(
        &self,
        caller: &Caller,
        work: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let Some(client) = caller.rights() else {
            return work.await;
        };
        let reason = match client.token_ends_ms {
            Some(_) => "the token has expired",
            None => "the user was removed",
        };
        tokio::select! {
            biased;
            () = self.node.until_ended(client) => Err(unauthenticated(reason)),
            done = work => done,
        }
    }

    /// Rejects a call before it has any effect, while this quota throttles its user. Streams wait instead.
    pub(crate) fn check_quota(&self, caller: &Caller, quota: Quota) -> Result<(), Status> {
        let checked = self.pool.check_quota(&caller.config, quota);
        checked.map_err(|error| status(&error, About::default()))
    }

    /// A client for the exclusive use of one call.
    ///
    /// # Errors
    /// A [`Status`] if no node answers, or if too many calls are open.
    pub async fn lease(&self, caller: &Caller) -> Result<Lease, Status> {
        self.leased(self.pool.lease(&caller.config).await)
    }

    /// Leases a client for a stream, like [`Backend::lease`]. The list of clients shows the address of the caller.
    ///
    /// # Errors
    /// As [`Backend::lease`].
    pub async fn lease_for_stream(&self, caller: &Caller) -> Result<Lease, Status> {
        let config = ClientConfig {
            client_id: caller.description.clone(),
            ..caller.config.clone()
        };
        self.leased(self.pool.lease_new(&config).await)
    }

    fn leased(&self, leased: Result<dlog_client::Lease, LeaseError>) -> Result<Lease, Status> {
        let client = leased.map_err(|error| match &error {
            LeaseError::Connect(error) => status(error, About::default()),
            LeaseError::Busy(_) => {
                let code = ResponseError::ThrottlingQuotaExceeded;
                refused(code, &error.to_string(), About::default())
            }
        })?;
        let node = self.node.clone();
        Ok(Lease { client, node })
    }
}

fn unauthenticated(message: &str) -> Status {
    let error = ResponseError::SaslAuthenticationFailed;
    refused(error, message, About::default())
}

/// Describes a caller: its address and the name of its software.
fn describe(peer: Option<&Peer>, software: &str) -> String {
    let address = peer.map_or_else(|| "?".to_owned(), |peer| peer.address.to_string());
    // The words after the first one are versions of components.
    let software = software.split(' ').next().unwrap_or_default();
    format!("grpc {address} {software}").trim_end().to_owned()
}

/// A client for one call or stream, with the node of this port.
pub struct Lease {
    client: dlog_client::Lease,
    node: Arc<dyn Node>,
}

impl Lease {
    /// Returns the client to the pool, for the next call with the same rights.
    pub fn done(self) {
        self.client.done();
    }

    /// The node of this port.
    pub fn node(&self) -> &dyn Node {
        &*self.node
    }
}

impl Deref for Lease {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}
