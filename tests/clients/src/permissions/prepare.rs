//! The users, their ACLs, and the topics, groups and transactions that the requests need.

use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, ConsumerGroupHeartbeatRequest, CreateTopicsRequest,
    DescribeAclsRequest, DescribeShareGroupOffsetsRequest, FindCoordinatorRequest,
    InitProducerIdRequest, MetadataRequest, OffsetCommitRequest, ShareGroupHeartbeatRequest,
    TopicName, describe_share_group_offsets_request,
};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::cases::{Case, DELETED, OTHER, OWN, User, Users};
use super::client::Clients;
use super::table::{EXISTING, NAMED, Resource, Stem, text};
use crate::streams::messages as streams;
use crate::users::{ADMIN, Operation, PREFIXED, add_acls, allow, log_in};
use crate::wire::Connection;
use crate::{retry, wait_for};

/// Anything, in filters of ACLs.
const ANY: i8 = 1;

/// The names of the users in these cases.
pub fn users(cases: &[Case]) -> Users {
    let users: BTreeSet<&User> = cases.iter().map(|case| &case.user).collect();
    let users = users.into_iter().enumerate();
    users
        .map(|(number, user)| (user.clone(), format!("user-{number}")))
        .collect()
}

/// Creates ACLs, topics, groups and transactions.
///
/// # Errors
/// When the server refuses.
pub fn prepare(address: SocketAddr, users: &Users, cases: &[Case]) -> Result<Clients> {
    let mut admin = Admin(log_in(address, ADMIN)?);
    admin.create_acls(users)?;
    let deleted = cases.iter().flat_map(|case| &case.stems);
    let deleted = deleted.filter(|stem| stem.owner == OWN && stem.tag.starts_with(DELETED));
    let mut stems = vec![Stem::new(OWN, EXISTING), Stem::new(OTHER, EXISTING)];
    stems.extend(deleted.cloned());
    let topic_ids = admin.create_topics(&stems)?;
    admin.create_groups(&stems)?;
    admin.begin_transactions()?;
    Ok(Clients::new(address, users.clone(), topic_ids))
}

struct Admin(Connection);

impl Admin {
    fn create_acls(&mut self, users: &Users) -> Result<()> {
        let mut acls = Vec::new();
        for (user, name) in users {
            let allow = |owner: &str, resource: Resource, operation| match resource {
                Resource::Cluster => allow(name, operation, resource.code(), "kafka-cluster"),
                _ => allow(name, operation, resource.code(), &format!("{owner}-"))
                    .with_resource_pattern_type(PREFIXED),
            };
            match user {
                User::With(rights) => {
                    acls.extend(rights.iter().map(|right| allow(OWN, right.1, right.0)));
                }
                User::WithOthers => {
                    let named = NAMED.map(|resource| allow(OTHER, resource, Operation::All));
                    acls.extend(named);
                }
            }
        }
        let count = acls.len();
        add_acls(&mut self.0, acls)?;
        let all = DescribeAclsRequest::default()
            .with_resource_type_filter(ANY)
            .with_resource_name_filter(None)
            .with_pattern_type_filter(ANY)
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(ANY)
            .with_permission_type(ANY);
        wait_for("the ACLs", || {
            let resources = self.0.call(3, &all).ok()?.resources;
            let known: usize = resources.iter().map(|resource| resource.acls.len()).sum();
            (known == count).then_some(())
        })
    }

    /// Returns the ids of the topics.
    fn create_topics(&mut self, stems: &[Stem]) -> Result<HashMap<String, Uuid>> {
        let topics = stems.iter().map(|stem| {
            CreatableTopic::default()
                .with_name(topic(stem))
                .with_num_partitions(1)
                .with_replication_factor(1)
        });
        let request = CreateTopicsRequest::default()
            .with_topics(topics.collect())
            .with_timeout_ms(30_000);
        let answer = self.0.call(7, &request)?;
        let refused = answer.topics.iter().find(|topic| topic.error_code != 0);
        ensure!(refused.is_none(), "a topic was refused: {refused:?}");
        let ids = answer
            .topics
            .iter()
            .map(|topic| (topic.name.to_string(), topic.topic_id));
        let all = MetadataRequest::default().with_topics(None);
        wait_for("the topics", || {
            let topics = self.0.call(12, &all).ok()?.topics;
            let have_leaders = topics.iter().all(|topic| {
                let mut partitions = topic.partitions.iter();
                partitions.all(|partition| partition.leader_id.0 >= 0)
            });
            (topics.len() >= stems.len() && have_leaders).then_some(())
        })?;
        Ok(ids.collect())
    }

    /// Creates a group with committed offsets for each stem, and one with a member for each newer protocol.
    fn create_groups(&mut self, stems: &[Stem]) -> Result<()> {
        let own = Stem::new(OWN, EXISTING);
        let partition = OffsetCommitRequestPartition::default().with_committed_offset(1);
        let topics = [OWN, OTHER].map(|owner| {
            OffsetCommitRequestTopic::default()
                .with_name(topic(&Stem::new(owner, EXISTING)))
                .with_partitions(vec![partition.clone()])
        });
        for stem in stems {
            let group = stem.name(Resource::Group, "");
            self.find_coordinator(0, &group)?;
            let request = OffsetCommitRequest::default()
                .with_group_id(text(group).into())
                .with_topics(topics.to_vec());
            wait_for("committed offsets", || {
                let answer = self.0.call(8, &request).ok()?;
                let mut partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
                partitions.all(|it| it.error_code == 0).then_some(())
            })?;
        }
        let heartbeat = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text(own.name(Resource::Group, "-consumer")).into())
            .with_rebalance_timeout_ms(60_000)
            .with_subscribed_topic_names(Some(vec![topic(&own)]))
            .with_topic_partitions(Some(Vec::new()));
        wait_for("a member of a group", || {
            let answer = self.0.call(0, &heartbeat).ok()?;
            (answer.error_code == 0).then_some(())
        })?;
        let group = own.name(Resource::Group, "-streams");
        retry("a streams group", || {
            streams::create_group(&mut self.0, &group, &topic(&own))
        })?;
        self.join_share_group("-share")?;
        let leaving = self.join_share_group("-empty")?.with_member_epoch(-1);
        let code = self.0.call(1, &leaving)?.error_code;
        ensure!(
            code == 0,
            "a member cannot leave its share group: error {code}"
        );
        Ok(())
    }

    /// Joins a share group, and waits for offsets and an assignment. Returns the request of the member.
    fn join_share_group(&mut self, state: &str) -> Result<ShareGroupHeartbeatRequest> {
        use describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
        let own = Stem::new(OWN, EXISTING);
        let group = text(own.name(Resource::Group, state));
        let mut heartbeat = ShareGroupHeartbeatRequest::default()
            .with_group_id(group.clone().into())
            .with_member_id(text("AAAAAAAAAAAAAAAAAAAAAg"))
            .with_subscribed_topic_names(Some(vec![topic(&own)]));
        wait_for("an assignment in a share group", || {
            let answer = self.0.call(1, &heartbeat).ok()?;
            if answer.error_code == 0 {
                heartbeat.member_epoch = answer.member_epoch;
            }
            (!answer.assignment?.topic_partitions.is_empty()).then_some(())
        })?;
        let described = DescribeShareGroupOffsetsRequestGroup::default()
            .with_group_id(group.into())
            .with_topics(None);
        let request = DescribeShareGroupOffsetsRequest::default().with_groups(vec![described]);
        wait_for("the offsets of a share group", || {
            let answer = self.0.call(0, &request).ok()?;
            let mut groups = answer.groups.iter();
            groups.any(|group| !group.topics.is_empty()).then_some(())
        })?;
        Ok(heartbeat)
    }

    /// Registers a transactional id for each owner, and begins a transaction with another one.
    fn begin_transactions(&mut self) -> Result<()> {
        for owner in [OWN, OTHER] {
            let stem = Stem::new(owner, EXISTING);
            for state in ["", "-ongoing"] {
                let id = stem.name(Resource::TransactionalId, state);
                self.find_coordinator(1, &id)?;
                let request = InitProducerIdRequest::default()
                    .with_transactional_id(Some(text(&id).into()))
                    .with_transaction_timeout_ms(600_000);
                let producer = wait_for("a transactional id", || {
                    let answer = self.0.call(4, &request).ok()?;
                    (answer.error_code == 0).then_some(answer)
                })?;
                if state.is_empty() {
                    continue;
                }
                let added = AddPartitionsToTxnTopic::default()
                    .with_name(topic(&stem))
                    .with_partitions(vec![0]);
                let request = AddPartitionsToTxnRequest::default()
                    .with_v3_and_below_transactional_id(text(id).into())
                    .with_v3_and_below_producer_id(producer.producer_id)
                    .with_v3_and_below_producer_epoch(producer.producer_epoch)
                    .with_v3_and_below_topics(vec![added]);
                let answer = self.0.call(3, &request)?;
                let topic = answer.results_by_topic_v3_and_below.first();
                let partition = topic.and_then(|topic| topic.results_by_partition.first());
                let code = partition
                    .context("an answer about the partition")?
                    .partition_error_code;
                ensure!(code == 0, "the transaction did not begin: error {code}");
            }
        }
        Ok(())
    }

    /// Waits until a group, or a transactional id, has a coordinator.
    fn find_coordinator(&mut self, key_type: i8, key: &str) -> Result<()> {
        let request = FindCoordinatorRequest::default()
            .with_key_type(key_type)
            .with_coordinator_keys(vec![text(key)]);
        wait_for("a coordinator", || {
            let answer = self.0.call(4, &request).ok()?;
            (answer.coordinators.first()?.error_code == 0).then_some(())
        })
    }
}

fn topic(stem: &Stem) -> TopicName {
    let name: StrBytes = text(stem.name(Resource::Topic, ""));
    name.into()
}
