//! `AdminService`: topics and the cluster.

use std::time::Duration;

use dlog_client::{ClientError, ConfigResource, TopicInfo};
use kafka_protocol::ResponseError::TopicAuthorizationFailed;
use tonic::{Request, Response, Status};

use crate::backend::Backend;
use crate::login::admitted;
use crate::status::{About, invalid, status};
use crate::v1::admin_service_server::AdminService;
use crate::v1::{
    AlterTopicConfigsRequest, AlterTopicConfigsResponse, CreateTopicRequest, CreateTopicResponse,
    DeleteTopicRequest, DeleteTopicResponse, GetClusterRequest, GetClusterResponse,
    GetTopicRequest, GetTopicResponse, ListTopicsRequest, ListTopicsResponse, Node, Partition,
    Topic, TopicConfig,
};

/// Limits of a page, so that the answer stays below the message size that clients accept.
const MAX_TOPICS: usize = 1000;
const MAX_PARTITIONS: usize = 20_000;
/// Time limit for a change of the controller to reach all nodes.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The service.
pub struct Admin {
    backend: Backend,
}

impl Admin {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }

    /// Where Kafka's clients reach a node. The clients of this port may use other addresses.
    fn kafka_address(&self, node: i32) -> String {
        let address = self.backend.node().kafka_address(node);
        address.unwrap_or_default()
    }

    fn topic(&self, info: &TopicInfo) -> Topic {
        let partitions = info.partitions.iter().map(|partition| Partition {
            partition: partition.index,
            leader: (partition.leader >= 0).then_some(partition.leader),
            leader_address: self.kafka_address(partition.leader),
            replicas: partition.replicas.clone(),
            in_sync_replicas: partition.in_sync.clone(),
        });
        Topic {
            name: info.name.clone(),
            id: info.id.to_string(),
            internal: info.internal,
            partitions: partitions.collect(),
        }
    }
}

#[tonic::async_trait]
impl AdminService for Admin {
    async fn create_topic(
        &self,
        request: Request<CreateTopicRequest>,
    ) -> Result<Response<CreateTopicResponse>, Status> {
        let (caller, request) = admitted(request)?;
        let about = About::topic(&request.name);
        let wrong = |error: ClientError| status(&error, about);
        // In Kafka's protocol, -1 lets the cluster choose the number.
        let partitions = match request.partitions {
            0 => -1,
            below if below < 0 => return Err(invalid("partitions must not be negative")),
            partitions => partitions,
        };
        let replicas = match i16::try_from(request.replicas) {
            Ok(0) => -1,
            Ok(replicas) if replicas > 0 => replicas,
            _ => return Err(invalid("replicas must be between 0 and 32767")),
        };
        let configs: Vec<(String, String)> = request.configs.into_iter().collect();
        let client = self.backend.lease(&caller).await?;
        let created = client.create_topic(&request.name, partitions, replicas, &configs);
        created.await.map_err(wrong)?;
        let info = client.await_topic(&request.name, false, PROPAGATION_TIMEOUT);
        let info = match info.await {
            Ok(info) => info,
            // The caller may create topics, and not see them.
            Err(error) if error.response_error() == Some(TopicAuthorizationFailed) => {
                let topic = Some(Topic {
                    name: request.name,
                    ..Topic::default()
                });
                return Ok(Response::new(CreateTopicResponse { topic }));
            }
            Err(error) => return Err(wrong(error)),
        };
        client
            .await_propagation(&info, true, PROPAGATION_TIMEOUT)
            .await;
        client.done();
        Ok(Response::new(CreateTopicResponse {
            topic: Some(self.topic(&info)),
        }))
    }

    async fn delete_topic(
        &self,
        request: Request<DeleteTopicRequest>,
    ) -> Result<Response<DeleteTopicResponse>, Status> {
        let (caller, request) = admitted(request)?;
        let name = request.name;
        let wrong = |error: ClientError| status(&error, About::topic(&name));
        let client = self.backend.lease(&caller).await?;
        let info = client.refresh(&name, false).await.map_err(wrong)?;
        client.delete_topic(&name).await.map_err(wrong)?;
        client
            .await_propagation(&info, false, PROPAGATION_TIMEOUT)
            .await;
        client.done();
        Ok(Response::new(DeleteTopicResponse {}))
    }

    async fn list_topics(
        &self,
        request: Request<ListTopicsRequest>,
    ) -> Result<Response<ListTopicsResponse>, Status> {
        let (caller, request) = admitted(request)?;
        let size = match usize::try_from(request.page_size) {
            Ok(0) => MAX_TOPICS,
            Ok(size) => size.min(MAX_TOPICS),
            Err(_) => return Err(invalid("page_size must not be negative")),
        };
        let wrong = |error: ClientError| status(&error, About::default());
        let client = self.backend.lease(&caller).await?;
        let mut topics = client.topics().await.map_err(wrong)?;
        client.done();
        topics.retain(|topic| topic.name > request.page_token);
        let shown = page(&topics, size);
        let next_page_token = match shown < topics.len() {
            true => topics[shown - 1].name.clone(),
            false => String::new(),
        };
        let topics = topics[..shown].iter().map(|info| self.topic(info));
        Ok(Response::new(ListTopicsResponse {
            topics: topics.collect(),
            next_page_token,
        }))
    }

    async fn get_topic(
        &self,
        request: Request<GetTopicRequest>,
    ) -> Result<Response<GetTopicResponse>, Status> {
        let (caller, request) = admitted(request)?;
        let name = request.name;
        let wrong = |error: ClientError| status(&error, About::topic(&name));
        let client = self.backend.lease(&caller).await?;
        let info = client.refresh(&name, false).await.map_err(wrong)?;
        let configs = client
            .settings(ConfigResource::Topic(&name))
            .await
            .map_err(wrong)?;
        client.done();
        let configs = configs.into_iter().map(|config| TopicConfig {
            name: config.name,
            value: config.value,
            is_set: config.is_set,
        });
        Ok(Response::new(GetTopicResponse {
            topic: Some(self.topic(&info)),
            configs: configs.collect(),
        }))
    }

    async fn alter_topic_configs(
        &self,
        request: Request<AlterTopicConfigsRequest>,
    ) -> Result<Response<AlterTopicConfigsResponse>, Status> {
        let (caller, request) = admitted(request)?;
        let set = request.set.into_iter();
        let set = set.map(|(name, value)| (name, Some(value)));
        let reset = request.reset.into_iter().map(|name| (name, None));
        let changes: Vec<(String, Option<String>)> = set.chain(reset).collect();
        if changes.is_empty() {
            return Err(invalid(
                "there is nothing to change: set and reset are empty",
            ));
        }
        let client = self.backend.lease(&caller).await?;
        let changed = client
            .change_settings(ConfigResource::Topic(&request.topic), &changes)
            .await;
        changed.map_err(|error| status(&error, About::topic(&request.topic)))?;
        client.done();
        Ok(Response::new(AlterTopicConfigsResponse {}))
    }

    async fn get_cluster(
        &self,
        request: Request<GetClusterRequest>,
    ) -> Result<Response<GetClusterResponse>, Status> {
        let (caller, _) = admitted(request)?;
        let client = self.backend.lease(&caller).await?;
        let cluster = client.cluster().await;
        let cluster = cluster.map_err(|error| status(&error, About::default()))?;
        client.done();
        let nodes = cluster.brokers.into_iter().map(|broker| Node {
            id: broker.id,
            address: self.kafka_address(broker.id),
            rack: broker.rack.unwrap_or_default(),
        });
        Ok(Response::new(GetClusterResponse {
            cluster_id: cluster.id.unwrap_or_default(),
            // Not from `cluster`: to Kafka clients each node names itself as the controller, and accepts requests for it.
            controller: self.backend.node().controller().unwrap_or(-1),
            nodes: nodes.collect(),
        }))
    }
}

/// Number of topics that fit into a page; at least one.
fn page(topics: &[TopicInfo], size: usize) -> usize {
    let mut partitions = 0;
    let fitting = topics.iter().take(size).take_while(|topic| {
        partitions += topic.partitions.len();
        partitions <= MAX_PARTITIONS
    });
    fitting.count().max(1).min(topics.len())
}
