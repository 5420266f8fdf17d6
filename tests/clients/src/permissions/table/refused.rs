//! Requests that the server always refuses, as a Kafka with a static quorum and without delegation tokens does.

use kafka_protocol::messages::{
    AddRaftVoterRequest, ApiKey, BrokerId, CreateDelegationTokenRequest,
    DescribeDelegationTokenRequest, ExpireDelegationTokenRequest, RemoveRaftVoterRequest,
    RenewDelegationTokenRequest, UnregisterBrokerRequest,
};

use super::Resource::Cluster;
use super::{Need, Right, Row};
use crate::users::Operation::Alter;

const ALTER: &[Need] = &[Need::at(&["error_code"], &[Right(Alter, Cluster)])];

const VOTERS: &str = "change voters (unsupported)";
const TOKENS: &str = "use delegation tokens (unsupported)";

pub(super) static ROWS: &[Row] = &[
    Row::new(ApiKey::AddRaftVoter, VOTERS, ALTER, |_, _| {
        AddRaftVoterRequest::default().with_cluster_id(None).into()
    }),
    Row::new(ApiKey::RemoveRaftVoter, VOTERS, ALTER, |_, _| {
        RemoveRaftVoterRequest::default()
            .with_cluster_id(None)
            .into()
    }),
    Row::new(ApiKey::UnregisterBroker, VOTERS, ALTER, |_, _| {
        let request = UnregisterBrokerRequest::default();
        request.with_broker_id(BrokerId(78)).into()
    })
    .standing_for(94, "UnregisterController"),
    Row::new(ApiKey::CreateDelegationToken, TOKENS, &[], |_, _| {
        CreateDelegationTokenRequest::default().into()
    }),
    Row::new(ApiKey::RenewDelegationToken, TOKENS, &[], |_, _| {
        RenewDelegationTokenRequest::default().into()
    }),
    Row::new(ApiKey::ExpireDelegationToken, TOKENS, &[], |_, _| {
        ExpireDelegationTokenRequest::default().into()
    }),
    Row::new(ApiKey::DescribeDelegationToken, TOKENS, &[], |_, _| {
        DescribeDelegationTokenRequest::default().into()
    }),
];
