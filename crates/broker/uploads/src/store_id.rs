//! The id of the store. The metadata and an object have the same one, so a node with another URL or an unshared folder notices that
//! it cannot read what the others offload.

use std::sync::Arc;
use std::time::Duration;

use dlog_backup::Error;
use dlog_broker_cluster::message::uploads::{RemoteAnswer, RemoteRequest};
use dlog_broker_cluster::plan::TopicError;
use dlog_broker_cluster::tiering_commands::{TieringStep, check_tiering_readers};
use dlog_broker_cluster::{Command, PeerAnswer, PeerRequest, Purpose};
use dlog_broker_node::tiering::{self, NO_STORE};
use dlog_env::task::BoxFuture;
use dlog_metadata::tiering::TieringChange;
use dlog_metadata::{ConfigResource, MetadataImage};
use dlog_storage::planted::{Fault, is_planted};
use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use uuid::Uuid;

use super::{Failed, Remote, Session, periods, sleep_ms};

/// Time limit for reading or writing the id. Clients wait for it.
const STORE_TIMEOUT: Duration = Duration::from_secs(10);

/// Time between two looks at a store that has not passed its first check yet, in ms.
const CHECK_INTERVAL_MS: i64 = 20;

fn refusal(message: String) -> TopicError {
    TopicError::new(ResponseError::InvalidConfig, message)
}

async fn in_time<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, String> {
    match tokio::time::timeout(STORE_TIMEOUT, work).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err("object storage does not respond: `dlog remote check` shows why".to_owned()),
    }
}

impl Remote {
    /// Returns the metadata on which a new topic with these settings is based.
    pub async fn image_for_topic(
        &self,
        settings: &[(String, String)],
        validate_only: bool,
    ) -> Result<Arc<MetadataImage>, TopicError> {
        if tiering::is_requested(settings) {
            return self.image_with_store_id(validate_only).await;
        }
        Ok(self.cluster.image())
    }

    /// Returns the metadata on which these changes of settings are based.
    pub async fn image_for_changes(
        &self,
        resource: &ConfigResource,
        changes: &[(String, Option<String>)],
        validate_only: bool,
    ) -> Result<Arc<MetadataImage>, TopicError> {
        if tiering::begins(&self.cluster.image(), resource, changes) {
            return self.image_with_store_id(validate_only).await;
        }
        Ok(self.cluster.image())
    }

    /// Before a topic is tiered, all nodes must have the same store, and the metadata get its id. A validation writes nothing.
    async fn image_with_store_id(
        &self,
        validate_only: bool,
    ) -> Result<Arc<MetadataImage>, TopicError> {
        if !validate_only {
            self.begin_tiering().await?;
            return Ok(self.cluster.image());
        }
        let mut image = MetadataImage::clone(&self.cluster.image());
        if self.session().is_some() {
            image.apply(&TieringChange::Began(Uuid::nil()).into())?;
        }
        Ok(Arc::new(image))
    }

    /// Reads the id in the store of this node.
    pub async fn read_store_id(&self) -> Result<Uuid, String> {
        let session = self.session().ok_or("it has no dlog.remote.url")?;
        let id = in_time(session.prompt.read_store_id()).await?;
        let url = session
            .prompt
            .store
            .url_of(&session.prompt.names.store_id());
        id.ok_or_else(|| format!("{url} does not exist"))
    }

    /// Checks that all nodes have the same store, and gives its id to the metadata. The first time all nodes must answer.
    ///
    /// # Errors
    /// The reason why no topic can be tiered.
    pub(super) fn begin_tiering(&self) -> BoxFuture<'_, Result<(), TopicError>> {
        Box::pin(async move {
            let image = self.cluster.image();
            let session = self.session().ok_or_else(|| refusal(NO_STORE.to_owned()))?;
            check_tiering_readers(&image)?;
            let known = image.tiering().store_id();
            let id = match known {
                Some(id) => id,
                None => in_time(self.write_store_id(&session))
                    .await
                    .map_err(|reason| refusal(format!("Tiered storage cannot begin: {reason}")))?,
            };
            let nodes: Vec<_> = image.brokers().map(|broker| broker.node_id).collect();
            let asked = nodes.iter().map(|node| self.store_id_of(*node));
            for (node, answer) in nodes.iter().zip(join_all(asked.collect::<Vec<_>>()).await) {
                let reason = match answer {
                    Some(Ok(found)) if found == id => continue,
                    None if known.is_some() => continue,
                    None => {
                        return Err(refusal(format!(
                            "Before the first topic is tiered, all nodes must show that they use the same object storage. Node {node} does \
                         not respond: start it, or replace it (docs/RUNBOOKS.md#replacing-a-node)."
                        )));
                    }
                    Some(Ok(_)) => "its object storage has another id".to_owned(),
                    Some(Err(reason)) => reason,
                };
                return Err(refusal(format!(
                    "Node {node} could not read offloaded records: {reason}. Give all nodes the same dlog.remote.url; a directory must be \
                 shared."
                )));
            }
            if known.is_none() {
                self.cluster
                    .submit(Command::Tiering(TieringStep::Begin(id)))
                    .await?;
            }
            Ok(())
        })
    }

    async fn write_store_id(&self, session: &Session) -> Result<Uuid, Error> {
        while !session.is_writable(self) {
            if let Some(reason) = session.outage(self) {
                return Err(Error::Refused(reason));
            }
            sleep_ms(CHECK_INTERVAL_MS).await;
        }
        session.prompt.write_store_id(self.node.random.uuid()).await
    }

    /// `None` if the node does not answer.
    async fn store_id_of(&self, node: i32) -> Option<Result<Uuid, String>> {
        if node == self.node.node_id() {
            return Some(self.read_store_id().await);
        }
        if !self.cluster.is_there(&self.cluster.image(), node) {
            return None;
        }
        let (request, limit) = (
            PeerRequest::Remote(RemoteRequest::StoreId),
            STORE_TIMEOUT * 6 / 5,
        );
        match self
            .cluster
            .ask_node(node, Purpose::StoreId, &request, limit)
            .await
        {
            Ok(PeerAnswer::Remote(RemoteAnswer::StoreId(found))) => Some(found),
            _ => None,
        }
    }
}

impl Session {
    /// Checks that the store has the id of the metadata. Returns `false` if these have none. A success counts for a minute.
    pub(super) async fn check_store_id(&self, remote: &Remote) -> Result<bool, Failed> {
        let Some(id) = remote.cluster.image().tiering().store_id() else {
            return Ok(false);
        };
        if is_planted(Fault::UncheckedStoreId) {
            return Ok(true);
        }
        let mut seen_ms = self.store_id_seen_ms.lock().await;
        let now_ms = remote.node.monotonic_ms();
        if seen_ms.is_some_and(|ms| now_ms - ms < periods(&remote.node).sign_of_life_ms()) {
            return Ok(true);
        }
        let state = match self.prompt.read_store_id().await {
            Ok(Some(found)) if found == id => {
                *seen_ms = Some(now_ms);
                return Ok(true);
            }
            Ok(Some(_)) => "has another id",
            Ok(None) => "is missing",
            Err(error) if error.is_damage() => "is damaged",
            Err(error) => return Err(error.into()),
        };
        let url = self.prompt.store.url_of(&self.prompt.names.store_id());
        Err(Failed::Halted(format!(
            "{url} {state}, so this may not be the object storage that holds the offloaded records. Correct dlog.remote.url. If only \
             this object was deleted, run `dlog remote repair TOPIC`. If the segments are missing too, set remote.storage.enable=false"
        )))
    }
}

/// A recovered cluster has tiered topics, and no store id yet. Never returns.
pub(super) async fn begin_after_recovery(remote: &Remote) {
    let mut metadata = remote.cluster.controller.watch();
    loop {
        sleep_ms(periods(&remote.node).tail_ms).await;
        let image = metadata.borrow_and_update().image.clone();
        if image.tiering().store_id().is_some() {
            remote.report("tiering", None);
            return std::future::pending().await;
        }
        if image.topics().any(|topic| topic.is_tiered()) {
            remote.note("tiering", remote.begin_tiering().await);
        } else if metadata.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}
