//! Passes each request for administration to its handler.

use std::future::ready;

use bytes::Bytes;
use dlog_broker_context::Context;
use dlog_broker_context::handlers::{AdminApis, Handling, respond};
use dlog_env::task::BoxFuture;
use dlog_protocol::newer::UnregisterController;
use dlog_protocol::{ProtocolError, RawRequest};
use kafka_protocol::messages::ApiKey;

use crate::{
    acls, alter_configs, alter_partition_reassignments, alter_replica_log_dirs, client_quotas,
    consumer_group_describe, create_partitions, create_topics, delegation_tokens, delete_groups,
    delete_records, delete_topics, describe_cluster, describe_configs, describe_groups,
    describe_log_dirs, describe_producers, describe_quorum, describe_topic_partitions,
    describe_transactions, elect_leaders, incremental_alter_configs, list_config_resources,
    list_groups, list_partition_reassignments, list_transactions, offset_delete, operator,
    scram_credentials, share_group, unregister_broker, update_features, voters,
};

/// The handlers of this crate.
#[derive(Debug)]
pub struct Handlers;

impl AdminApis for Handlers {
    fn dispatch<'a>(&self, ctx: &'a Context, raw: &'a RawRequest) -> Handling<'a> {
        match raw.api {
            ApiKey::DescribeTransactions => respond(ctx, raw, describe_transactions::handle),
            ApiKey::ListTransactions => respond(ctx, raw, list_transactions::handle),
            ApiKey::DescribeCluster => respond(ctx, raw, describe_cluster::handle),
            ApiKey::CreateTopics => respond(ctx, raw, create_topics::handle),
            ApiKey::DeleteTopics => respond(ctx, raw, delete_topics::handle),
            ApiKey::DeleteRecords => respond(ctx, raw, delete_records::handle),
            ApiKey::DescribeConfigs => respond(ctx, raw, describe_configs::handle),
            ApiKey::AlterConfigs => respond(ctx, raw, alter_configs::handle),
            ApiKey::DescribeLogDirs => Box::pin(describe_log_dirs::handle(ctx, raw)),
            ApiKey::CreatePartitions => respond(ctx, raw, create_partitions::handle),
            ApiKey::IncrementalAlterConfigs => respond(ctx, raw, incremental_alter_configs::handle),
            ApiKey::ListPartitionReassignments => {
                respond(ctx, raw, list_partition_reassignments::handle)
            }
            ApiKey::DescribeProducers => respond(ctx, raw, describe_producers::handle),
            ApiKey::DescribeTopicPartitions => respond(ctx, raw, describe_topic_partitions::handle),
            ApiKey::ListConfigResources => respond(ctx, raw, list_config_resources::handle),
            ApiKey::DescribeAcls => respond(ctx, raw, acls::describe),
            ApiKey::CreateAcls => respond(ctx, raw, acls::create),
            ApiKey::DeleteAcls => respond(ctx, raw, acls::delete),
            ApiKey::AlterReplicaLogDirs => respond(ctx, raw, alter_replica_log_dirs::handle),
            ApiKey::ElectLeaders => respond(ctx, raw, elect_leaders::handle),
            ApiKey::AlterPartitionReassignments => {
                respond(ctx, raw, alter_partition_reassignments::handle)
            }
            ApiKey::DescribeClientQuotas => respond(ctx, raw, client_quotas::describe),
            ApiKey::AlterClientQuotas => respond(ctx, raw, client_quotas::alter),
            ApiKey::DescribeUserScramCredentials => respond(ctx, raw, scram_credentials::describe),
            ApiKey::AlterUserScramCredentials => respond(ctx, raw, scram_credentials::alter),
            ApiKey::DescribeQuorum => respond(ctx, raw, describe_quorum::handle),
            ApiKey::UpdateFeatures => respond(ctx, raw, update_features::handle),
            ApiKey::UnregisterBroker => respond(ctx, raw, unregister_broker::handle),
            ApiKey::CreateDelegationToken => respond(ctx, raw, delegation_tokens::create),
            ApiKey::RenewDelegationToken => respond(ctx, raw, delegation_tokens::renew),
            ApiKey::ExpireDelegationToken => respond(ctx, raw, delegation_tokens::expire),
            ApiKey::DescribeDelegationToken => respond(ctx, raw, delegation_tokens::describe),
            ApiKey::RemoveRaftVoter => respond(ctx, raw, voters::remove),
            ApiKey::DescribeGroups => respond(ctx, raw, describe_groups::handle),
            ApiKey::ListGroups => respond(ctx, raw, list_groups::handle),
            ApiKey::DeleteGroups => Box::pin(delete_groups::handle(ctx, raw)),
            ApiKey::ConsumerGroupDescribe => respond(ctx, raw, consumer_group_describe::handle),
            ApiKey::OffsetDelete => respond(ctx, raw, offset_delete::handle),
            ApiKey::ShareGroupDescribe => respond(ctx, raw, share_group::describe::handle),
            ApiKey::DescribeShareGroupOffsets => {
                Box::pin(share_group::describe_offsets::handle(ctx, raw))
            }
            ApiKey::AlterShareGroupOffsets => respond(ctx, raw, share_group::alter_offsets::handle),
            ApiKey::DeleteShareGroupOffsets => {
                respond(ctx, raw, share_group::delete_offsets::handle)
            }
            ApiKey::AddRaftVoter => Box::pin(ready(voters::add(ctx, raw))),
            other => Box::pin(ready(Err(ProtocolError::UnknownApi(other as i16)))),
        }
    }

    fn answer_operator<'a>(&self, ctx: &'a Context, question: &'a [u8]) -> BoxFuture<'a, Vec<u8>> {
        Box::pin(operator::answer(ctx, question))
    }

    fn unregister_controller(
        &self,
        ctx: &Context,
        request: &UnregisterController,
    ) -> Result<Bytes, ProtocolError> {
        voters::unregister_controller(ctx, request)
    }
}
