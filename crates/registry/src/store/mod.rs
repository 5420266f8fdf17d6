//! The topic `_schemas`, as a Kafka client with the rights of the node reads and writes it.

mod reader;
mod writer;

use std::sync::Arc;

use dlog_client::{Client, ClientError};
use dlog_metadata::schemas_topic::{self, NAME};
use kafka_protocol::ResponseError;
use tokio::time::Instant;
use uuid::Uuid;

pub(crate) use reader::Reader;
pub(crate) use writer::Writer;

use crate::error::{Code, Error};
use crate::node::Node;
use crate::state::State;

/// The state after the records before an offset.
#[derive(Clone, Default)]
pub(crate) struct View {
    /// The id of the topic, if it exists.
    pub topic: Option<Uuid>,
    /// Whether the topic was owned when it was read.
    pub is_owned: bool,
    pub end: i64,
    /// The state has each change that was acknowledged before this time.
    pub read_at: Option<Instant>,
    pub state: State,
}

/// The id of `_schemas`, and whether this registry owns it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Topic {
    pub id: Uuid,
    pub is_owned: bool,
    /// Whether it has one partition, and keeps the last record of each key. A user may have created it otherwise.
    pub keeps_schemas: bool,
}

/// Looks for `_schemas` in the metadata that this node has now.
pub(crate) fn topic(node: &dyn Node) -> Option<Topic> {
    node.image().topic(NAME).map(|topic| Topic {
        id: topic.id,
        is_owned: schemas_topic::is_owned(topic),
        keeps_schemas: topic.partitions.len() == 1
            && topic
                .configs
                .get("cleanup.policy")
                .is_some_and(|it| it == "compact"),
    })
}

/// A client that connects at its first use. Reader and writer have one each, because a connection answers in order.
struct LazyClient {
    node: Arc<dyn Node>,
    client: Option<Client>,
}

impl LazyClient {
    fn new(node: Arc<dyn Node>) -> Self {
        Self { node, client: None }
    }

    async fn get(&mut self) -> Result<Client, ClientError> {
        match &self.client {
            Some(client) => Ok(client.clone()),
            None => {
                let client = Client::connect(self.node.client_config()).await?;
                Ok(self.client.insert(client).clone())
            }
        }
    }
}

fn failed(error: &ClientError) -> Error {
    let code = match error.response_error() {
        _ if matches!(error, ClientError::Uncertain { .. }) => Code::Timeout,
        Some(ResponseError::PolicyViolation | ResponseError::UnsupportedVersion) => {
            Code::NotPermitted
        }
        Some(ResponseError::MessageTooLarge) => Code::SchemaTooLarge,
        _ => Code::Store,
    };
    code.error(format!("Cannot use the topic {NAME}: {error}"))
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        failed(&error)
    }
}

/// Waits until this node has all committed metadata.
pub(crate) async fn await_metadata(node: &dyn Node) -> Result<(), Error> {
    match node.catch_up().await {
        true => Ok(()),
        false => Err(Code::Store.error("No controller of the cluster has a majority. Try again.")),
    }
}
