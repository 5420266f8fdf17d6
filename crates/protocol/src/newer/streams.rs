//! The messages of streams groups (KIP-1071), whose APIs the generated codecs lack.
//!
//! A client sends them like all other requests. A server reads them with [`super::ExtraRequest`].

use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{
    Decodable, Encodable, HeaderVersion, Message, Request, VersionRange,
};

use crate::codes::ErrorCodes;
use crate::wire::Wire;
use crate::{FieldReader, FieldWriter, wire_struct};

/// The codes of a [`Status`].
pub mod status {
    /// The member runs an older topology than its group.
    pub const STALE_TOPOLOGY: i8 = 0;
    /// A source topic does not exist.
    pub const MISSING_SOURCE_TOPICS: i8 = 1;
    /// A topic has the wrong number of partitions.
    pub const INCORRECTLY_PARTITIONED_TOPICS: i8 = 2;
    /// An internal topic does not exist yet.
    pub const MISSING_INTERNAL_TOPICS: i8 = 3;
    /// A member has asked all members to stop.
    pub const SHUTDOWN_APPLICATION: i8 = 4;
    /// The group waits before it assigns tasks.
    pub const ASSIGNMENT_DELAYED: i8 = 5;
}

wire_struct! {
    /// A setting or a tag.
    struct KeyValue {
        /// The name.
        key: String,
        /// The value.
        value: String,
    }

    /// A topic that the group creates.
    struct InternalTopic {
        /// The name.
        name: String,
        /// The number of partitions; 0 if it follows from other topics.
        partitions: i32,
        /// The number of replicas; 0 for the server's default.
        replication_factor: i16,
        /// The settings.
        configs: Vec<KeyValue>,
    }

    /// Topics that need the same number of partitions, as indexes into the lists of their subtopology.
    struct CopartitionGroup {
        /// Source topics.
        source_topics: Vec<i16>,
        /// Patterns of source topics.
        source_patterns: Vec<i16>,
        /// Repartition topics.
        repartition_sources: Vec<i16>,
    }

    /// A part of a topology. It has one task for each partition of its largest input.
    struct Subtopology {
        /// The id.
        id: String,
        /// The topics of the user that it reads.
        source_topics: Vec<String>,
        /// Regular expressions for more of them.
        source_patterns: Vec<String>,
        /// The topics that hold its state.
        changelogs: Vec<InternalTopic>,
        /// The repartition topics that it writes.
        repartition_sinks: Vec<String>,
        /// The repartition topics that it reads.
        repartition_sources: Vec<InternalTopic>,
        /// The inputs that it joins.
        copartition_groups: Vec<CopartitionGroup>,
    }

    /// The topics that an application reads and writes. Its record in `__consumer_offsets` has the same layout.
    struct Topology {
        /// The version, which the application chooses.
        epoch: i32,
        /// The parts.
        subtopologies: Vec<Subtopology>,
    }

    /// Tasks of one subtopology.
    struct TaskIds {
        /// The subtopology.
        subtopology: String,
        /// The partitions.
        partitions: Vec<i32>,
    }

    /// The tasks of a member, by role. The record of a target assignment has the same layout.
    struct TaskLists {
        /// Tasks that process records.
        active: Vec<TaskIds>,
        /// Tasks that keep a copy of the state.
        standby: Vec<TaskIds>,
        /// Tasks that restore state before they move.
        warmup: Vec<TaskIds>,
    }

    /// A position of a task in its changelogs.
    struct TaskOffset {
        /// The subtopology.
        subtopology: String,
        /// The partition.
        partition: i32,
        /// The sum of the offsets.
        offset: i64,
    }

    /// The address at which an instance answers interactive queries.
    struct Endpoint {
        /// The host.
        host: String,
        /// The port.
        port: u16,
    }

    /// StreamsGroupHeartbeat (key 88). `None` is a field that has not changed.
    struct HeartbeatRequest {
        /// The group.
        group_id: String,
        /// The id that the member has chosen.
        member_id: String,
        /// The member's epoch: 0 joins, -1 leaves, and -2 leaves for a restart.
        member_epoch: i32,
        /// The version of the endpoints that the member knows.
        endpoints_epoch: i32,
        /// `group.instance.id` of a static member.
        instance_id: Option<String>,
        /// The rack.
        rack_id: Option<String>,
        /// The time that the member may take to revoke tasks; -1 if unchanged.
        rebalance_timeout_ms: i32,
        /// The topology. Only a joining member sends it.
        topology: Option<Topology>,
        /// The active tasks that the member runs.
        active_tasks: Option<Vec<TaskIds>>,
        /// Its standby tasks.
        standby_tasks: Option<Vec<TaskIds>>,
        /// Its warm-up tasks.
        warmup_tasks: Option<Vec<TaskIds>>,
        /// The instance of the application. Each of its threads is a member.
        process_id: Option<String>,
        /// The endpoint of the instance.
        endpoint: Option<Endpoint>,
        /// The tags of the instance.
        client_tags: Option<Vec<KeyValue>>,
        /// The positions of its local state.
        task_offsets: Option<Vec<TaskOffset>>,
        /// The ends of the changelogs.
        task_end_offsets: Option<Vec<TaskOffset>>,
        /// Whether all members must stop.
        shutdown_application: bool,
    }

    /// A condition of the group that is no error of the heartbeat.
    struct Status {
        /// One of [`status`].
        code: i8,
        /// The explanation.
        detail: String,
    }

    /// Partitions of one topic.
    struct TopicPartitions {
        /// The topic.
        topic: String,
        /// The partitions.
        partitions: Vec<i32>,
    }

    /// The inputs of the tasks at one endpoint.
    struct EndpointPartitions {
        /// The endpoint.
        endpoint: Endpoint,
        /// The inputs of active tasks.
        active: Vec<TopicPartitions>,
        /// The inputs of standby tasks.
        standby: Vec<TopicPartitions>,
    }

    /// The answer to [`HeartbeatRequest`]. `None` is a field that has not changed.
    struct HeartbeatResponse {
        /// The pause that a quota demands.
        throttle_time_ms: i32,
        /// The error, or 0.
        error_code: i16,
        /// The explanation of the error.
        error_message: Option<String>,
        /// The member.
        member_id: String,
        /// Its epoch.
        member_epoch: i32,
        /// The time until the next heartbeat.
        heartbeat_interval_ms: i32,
        /// Unused.
        legacy_recovery_lag: i32 => 0,
        /// The time between two reports of task offsets.
        task_offset_interval_ms: i32,
        /// The lag at which a warm-up task has caught up.
        acceptable_recovery_lag: i64 => 1..,
        /// The conditions of the group.
        statuses: Option<Vec<Status>>,
        /// The member's active tasks.
        active_tasks: Option<Vec<TaskIds>>,
        /// Its standby tasks.
        standby_tasks: Option<Vec<TaskIds>>,
        /// Its warm-up tasks.
        warmup_tasks: Option<Vec<TaskIds>>,
        /// Whether the member must send a [`DescriptionUpdateRequest`].
        description_required: bool => 1..,
        /// The version of the endpoints.
        endpoints_epoch: i32,
        /// The endpoints of all instances.
        endpoints: Option<Vec<EndpointPartitions>>,
    }

    /// StreamsGroupDescribe (key 89).
    struct DescribeRequest {
        /// The groups.
        group_ids: Vec<String>,
        /// Whether the answer has the caller's rights.
        include_authorized_operations: bool,
        /// Whether the answer has the processors of the topology.
        include_description: bool => 1..,
    }

    /// A [`Subtopology`] in a description.
    struct DescribedSubtopology {
        /// The id.
        id: String,
        /// The topics of the user that it reads.
        source_topics: Vec<String>,
        /// The repartition topics that it writes.
        repartition_sinks: Vec<String>,
        /// The topics that hold its state.
        changelogs: Vec<InternalTopic>,
        /// The repartition topics that it reads.
        repartition_sources: Vec<InternalTopic>,
    }

    /// A [`Topology`] in a description.
    struct DescribedTopology {
        /// The version.
        epoch: i32,
        /// The parts.
        subtopologies: Option<Vec<DescribedSubtopology>>,
    }

    /// A member in a description.
    struct DescribedMember {
        /// The id.
        member_id: String,
        /// The epoch.
        member_epoch: i32,
        /// `group.instance.id` of a static member.
        instance_id: Option<String>,
        /// The rack.
        rack_id: Option<String>,
        /// The client id.
        client_id: String,
        /// The client's address.
        client_host: String,
        /// The version of its topology.
        topology_epoch: i32,
        /// Its instance of the application.
        process_id: String,
        /// The endpoint of the instance.
        endpoint: Option<Endpoint>,
        /// The tags of the instance.
        client_tags: Vec<KeyValue>,
        /// The positions of its local state.
        task_offsets: Vec<TaskOffset>,
        /// The ends of the changelogs.
        task_end_offsets: Vec<TaskOffset>,
        /// The tasks that it may run.
        assignment: TaskLists,
        /// The tasks that it will run.
        target: TaskLists,
        /// Whether it uses the classic protocol.
        is_classic: bool,
    }

    /// A source, processor or sink of a topology.
    struct Node {
        /// The name.
        name: String,
        /// Kafka's number of its type.
        node_type: i8,
        /// The topics that it reads.
        source_topics: Vec<String>,
        /// The topic that it writes.
        sink_topic: Option<String>,
        /// Its state stores.
        stores: Vec<String>,
        /// The nodes that get its output.
        successors: Vec<String>,
    }

    /// The nodes of a subtopology.
    struct SubtopologyNodes {
        /// The subtopology.
        id: String,
        /// The nodes.
        nodes: Vec<Node>,
    }

    /// A store that each instance fills.
    struct GlobalStore {
        /// The node that reads.
        source: Node,
        /// The node that stores.
        processor: Node,
    }

    /// The processors of a topology (KIP-1331). Kafka stores them only with a plugin.
    struct TopologyDescription {
        /// The subtopologies.
        subtopologies: Vec<SubtopologyNodes>,
        /// The global stores.
        global_stores: Vec<GlobalStore>,
    }

    /// A group in a [`DescribeResponse`].
    struct DescribedGroup {
        /// The error, or 0.
        error_code: i16,
        /// The explanation of the error.
        error_message: Option<String>,
        /// The group.
        group_id: String,
        /// Its state.
        state: String,
        /// Its epoch.
        group_epoch: i32,
        /// The epoch of its target assignment.
        assignment_epoch: i32,
        /// Its topology.
        topology: Option<DescribedTopology>,
        /// Its members.
        members: Vec<DescribedMember>,
        /// The caller's rights (KIP-430).
        authorized_operations: i32,
        /// The processors of its topology.
        description: Option<TopologyDescription> => 1..,
        /// 0: not requested, 1: not stored, 2: error, 3: present.
        description_status: i8 => 1..,
        /// Its assignor.
        assignor: Option<String> => 1..,
    }

    /// The answer to [`DescribeRequest`].
    struct DescribeResponse {
        /// The pause that a quota demands.
        throttle_time_ms: i32,
        /// The groups.
        groups: Vec<DescribedGroup>,
    }

    /// StreamsGroupTopologyDescriptionUpdate (key 93).
    struct DescriptionUpdateRequest {
        /// The group.
        group_id: String,
        /// The member.
        member_id: String,
        /// The version of the topology.
        topology_epoch: i32,
        /// Its processors.
        description: TopologyDescription,
    }

    /// The answer to [`DescriptionUpdateRequest`].
    struct DescriptionUpdateResponse {
        /// The pause that a quota demands.
        throttle_time_ms: i32,
        /// The error, or 0.
        error_code: i16,
        /// The explanation of the error.
        error_message: Option<String>,
    }
}

impl Subtopology {
    /// The topics that its tasks read.
    pub fn inputs(&self) -> impl Iterator<Item = &str> {
        let internal = self.repartition_sources.iter().map(|topic| &topic.name);
        self.source_topics
            .iter()
            .chain(internal)
            .map(String::as_str)
    }

    /// The topics that the group creates for it.
    pub fn internal_topics(&self) -> impl Iterator<Item = &InternalTopic> {
        self.repartition_sources.iter().chain(&self.changelogs)
    }
}

impl Topology {
    /// All topics that it names, some of them twice.
    pub fn topics(&self) -> impl Iterator<Item = &str> {
        self.subtopologies.iter().flat_map(|part| {
            let changelogs = part.changelogs.iter().map(|topic| &topic.name);
            let written = part.repartition_sinks.iter().chain(changelogs);
            part.inputs().chain(written.map(String::as_str))
        })
    }
}

impl DescribedSubtopology {
    /// The topics that its tasks read.
    pub fn inputs(&self) -> impl Iterator<Item = &str> {
        let internal = self.repartition_sources.iter().map(|topic| &topic.name);
        self.source_topics
            .iter()
            .chain(internal)
            .map(String::as_str)
    }
}

impl DescribedGroup {
    /// The parts of its topology.
    pub fn subtopologies(&self) -> impl Iterator<Item = &DescribedSubtopology> {
        let topology = self.topology.iter();
        topology.flat_map(|it| it.subtopologies.iter().flatten())
    }
}

/// Implements the traits of `kafka-protocol` for a message.
macro_rules! message {
    ($type:ty, newest $max:literal, header $header:literal) => {
        impl Message for $type {
            const VERSIONS: VersionRange = VersionRange { min: 0, max: $max };
            const DEPRECATED_VERSIONS: Option<VersionRange> = None;
        }

        impl HeaderVersion for $type {
            fn header_version(_: i16) -> i16 {
                $header
            }
        }

        impl Encodable for $type {
            fn encode<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> anyhow::Result<()> {
                buf.put_slice(&encode(self, version)?);
                Ok(())
            }

            fn compute_size(&self, version: i16) -> anyhow::Result<usize> {
                Ok(encode(self, version)?.len())
            }
        }

        impl Decodable for $type {
            fn decode<B: ByteBuf>(buf: &mut B, version: i16) -> anyhow::Result<Self> {
                let body = buf.copy_to_bytes(buf.remaining());
                Ok(Self::read(&mut FieldReader::flexible(&body), version, "")?)
            }
        }
    };
}

macro_rules! apis {
    ($($key:literal, newest $max:literal: $request:ty => $response:ty, |$it:ident| $codes:expr;)*) => {$(
        message!($request, newest $max, header 2);
        message!($response, newest $max, header 1);

        impl Request for $request {
            const KEY: i16 = $key;
            type Response = $response;
        }

        impl ErrorCodes for $response {
            fn error_codes(&self) -> Vec<i16> {
                let $it = self;
                $codes.into_iter().filter(|&code| code != 0).collect()
            }
        }
    )*};
}

apis! {
    88, newest 1: HeartbeatRequest => HeartbeatResponse, |it| [it.error_code];
    89, newest 1: DescribeRequest => DescribeResponse, |it| it.groups.iter().map(|it| it.error_code);
    93, newest 0: DescriptionUpdateRequest => DescriptionUpdateResponse, |it| [it.error_code];
}

fn encode(message: &impl Wire, version: i16) -> crate::field::Result<bytes::Bytes> {
    let mut out = FieldWriter::flexible(256);
    message.write(&mut out, version, "");
    out.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shape::{request_fits, response_fits};

    fn one<T: Default>() -> Vec<T> {
        vec![T::default()]
    }

    /// Kafka's schemas accept both messages in each version, and decoding loses nothing.
    fn check<R: Request + Wire + PartialEq + std::fmt::Debug>(request: &R, response: &R::Response)
    where
        R::Response: Wire + PartialEq + std::fmt::Debug,
    {
        for version in 0..=R::VERSIONS.max {
            let mut body = encode(request, version).unwrap();
            assert_eq!(request_fits(R::KEY, version, &body), Ok(0));
            assert!(request_fits(R::KEY, version, &body[..body.len() - 1]).is_err());
            assert_eq!(&R::decode(&mut body, version).unwrap(), request);
            let mut body = encode(response, version).unwrap();
            assert_eq!(response_fits(R::KEY, version, &body), Ok(0));
            assert_eq!(&R::Response::decode(&mut body, version).unwrap(), response);
        }
    }

    #[test]
    fn heartbeats_have_the_shapes_of_kafka() {
        let topic = InternalTopic {
            configs: one(),
            ..Default::default()
        };
        let part = Subtopology {
            changelogs: vec![topic],
            copartition_groups: one(),
            ..Default::default()
        };
        let request = HeartbeatRequest {
            topology: Some(Topology {
                epoch: 3,
                subtopologies: vec![part],
            }),
            active_tasks: Some(one()),
            endpoint: Some(Endpoint {
                host: "a".into(),
                port: 65_000,
            }),
            client_tags: Some(one()),
            task_offsets: Some(one()),
            ..Default::default()
        };
        let endpoint = EndpointPartitions {
            active: one(),
            ..Default::default()
        };
        let response = HeartbeatResponse {
            statuses: Some(one()),
            endpoints: Some(vec![endpoint]),
            ..Default::default()
        };
        check(&request, &response);
        check(&HeartbeatRequest::default(), &HeartbeatResponse::default());
    }

    #[test]
    fn descriptions_have_the_shapes_of_kafka() {
        let topology = DescribedTopology {
            epoch: 1,
            subtopologies: Some(one()),
        };
        let group = DescribedGroup {
            topology: Some(topology),
            members: one(),
            ..Default::default()
        };
        let response = DescribeResponse {
            throttle_time_ms: 0,
            groups: vec![group],
        };
        check(&DescribeRequest::default(), &response);
        let description = TopologyDescription {
            subtopologies: one(),
            global_stores: one(),
        };
        let request = DescriptionUpdateRequest {
            description,
            ..Default::default()
        };
        check(&request, &DescriptionUpdateResponse::default());
    }
}
