//! Sends the requests that Kafka's protocol lacks, and turns refusals into errors.

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use dlog_broker_context::compat::FurtherQuestion;
use dlog_broker_context::operator_messages::{KEY, Reply};
use dlog_client::Client;
use dlog_security::AccessMode;
use dlog_security::acl::{Operation, Resource};
use kafka_protocol::ResponseError;

use crate::connection::{self, NotFound};

/// Sends a request that Kafka's protocol does not have.
pub async fn ask(client: &Client, question: &impl serde::Serialize) -> Result<Reply> {
    reply_in(&send(client, question).await?)
}

/// As [`ask`], but returns the JSON of the answer, which may be a refusal.
pub async fn send(client: &Client, question: &impl serde::Serialize) -> Result<Bytes> {
    let answer = client.call_own(KEY, serde_json::to_vec(question)?.into());
    answer.await.context(
        "the request failed; Kafka brokers and releases before 0.2.0 do not support this command",
    )
}

/// Parses an answer. A refusal becomes an error.
pub fn reply_in(answer: &[u8]) -> Result<Reply> {
    match serde_json::from_slice(answer)? {
        Reply::Refused { code, message }
            if [
                ResponseError::BrokerIdNotRegistered.code(),
                ResponseError::ResourceNotFound.code(),
                ResponseError::GroupIdNotFound.code(),
            ]
            .contains(&code) =>
        {
            Err(NotFound(message).into())
        }
        Reply::Refused { code, message } if code == ResponseError::TopicAlreadyExists.code() => {
            Err(connection::Exists(message).into())
        }
        Reply::Refused { code, message }
            if code == ResponseError::ClusterAuthorizationFailed.code() =>
        {
            Err(Denied(message).into())
        }
        Reply::Refused { message, .. } => bail!("{message}"),
        reply => Ok(reply),
    }
}

/// Fails if the ACLs deny an operation to this client. A dry run uses it in place of the request that it does not send. Brokers
/// that cannot report the decision, such as Kafka's, pass.
pub async fn check_permission(
    client: &Client,
    operation: Operation,
    on: Resource<'_>,
) -> Result<()> {
    let request = FurtherQuestion::OwnCheck {
        operation,
        resource_type: on.resource_type,
        resource: on.name.to_owned(),
    };
    match ask(client, &request).await {
        Ok(Reply::Decision {
            is_allowed: false,
            rule,
            mode: AccessMode::On,
        }) => Err(Denied(rule).into()),
        _ => Ok(()),
    }
}

/// The caller lacks a right, so a retry is of no use.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Denied(String);
