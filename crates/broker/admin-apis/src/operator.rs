//! The API for operators: checks the caller's rights, and then answers a [`Question`] or makes its change.

mod acls;
mod forward;

use std::time::Duration;

use dlog_broker_cluster::{Answer, Command, SecurityChange};
use dlog_broker_context::Context;
use dlog_broker_context::access::{denied_requests, deny_rules};
use dlog_broker_context::compat::{FurtherQuestion, FurtherReply};
use dlog_broker_context::connection::clients;
use dlog_broker_context::operator_messages::{Question, Reply};
use dlog_broker_context::schema_registry::RegistryRequest;
use dlog_broker_coordinators::topics::TopicError;
use dlog_broker_mirror::{MirrorReply, MirrorTask};
use dlog_broker_monitoring::{offline, verify};
use dlog_security::acl::{Operation, Resource};
use dlog_view::acl_warnings::acl_warnings;
use kafka_protocol::ResponseError;

pub(crate) use self::acls::check_may_set_mode;
use self::acls::{access_mode, check_acls, decision};

/// Time limit of other nodes for their clients.
const CLIENTS_TIMEOUT: Duration = Duration::from_secs(10);

fn refused(error: TopicError) -> Reply {
    let TopicError { code, message } = error;
    let code = code.code();
    Reply::Refused { code, message }
}

/// Answers an operator.
pub(crate) async fn answer(ctx: &Context, question: &[u8]) -> Vec<u8> {
    if let Some(answer) = forward::if_outdated(ctx, question).await {
        return answer.to_vec();
    }
    let answered = match serde_json::from_slice(question) {
        Ok(question) => match check_permission(ctx, &question) {
            Ok(()) => Ok(encode(&reply(ctx, question).await)),
            Err(error) => Err(error),
        },
        Err(error) => {
            if let Ok(question) = serde_json::from_slice(question) {
                answer_further(ctx, question).await
            } else if let Ok(task) = serde_json::from_slice(question) {
                let done = run_mirror_task(ctx, task).await;
                done.map(|done| encode(&Reply::Mirror(done)))
            } else {
                let message = format!("this release does not know the request: {error}");
                Err(TopicError::new(ResponseError::InvalidRequest, message))
            }
        }
    };
    answered.unwrap_or_else(|error| encode(&refused(error)))
}

fn encode(reply: &impl serde::Serialize) -> Vec<u8> {
    // This cannot fail: a reply has only numbers and texts.
    serde_json::to_vec(reply).unwrap_or_default()
}

/// Each arm checks the caller's rights first. Questions about the caller itself need none.
#[deny(
    clippy::wildcard_enum_match_arm,
    reason = "each variant needs its own arm"
)]
async fn answer_further(ctx: &Context, question: FurtherQuestion) -> Result<Vec<u8>, TopicError> {
    let state = &ctx.state;
    match question {
        FurtherQuestion::Store { id, task } => {
            ctx.rights().check(task.operation(), Resource::CLUSTER)?;
            match dlog_broker_backup_tasks::work_on_further(state, &state.backups, id, task).await {
                Some(result) => Ok(encode(&FurtherReply::Store(result?))),
                None => Ok(encode(&Reply::GoesOn)),
            }
        }
        FurtherQuestion::Throttled => {
            ctx.rights().check(Operation::Describe, Resource::CLUSTER)?;
            let throttled = dlog_broker_monitoring::throttled::in_cluster(state).await;
            Ok(encode(&FurtherReply::Throttled(throttled)))
        }
        FurtherQuestion::Caller => Ok(encode(&FurtherReply::Caller {
            principal: ctx.caller().principal().to_string(),
            profile: ctx.caller().profile().clone(),
            is_super: ctx.rights().is_super(),
        })),
        FurtherQuestion::OwnCheck {
            operation,
            resource_type,
            resource,
        } => {
            let on = Resource {
                resource_type,
                name: &resource,
            };
            Ok(encode(&decision(ctx, ctx.caller(), operation, on)))
        }
        FurtherQuestion::MemberCheck { check, groups } => {
            ctx.rights().check(Operation::Describe, Resource::CLUSTER)?;
            Ok(encode(&check_acls(ctx, &check, groups)?))
        }
        FurtherQuestion::DenyRules => {
            ctx.rights().check(Operation::Describe, Resource::CLUSTER)?;
            Ok(encode(&FurtherReply::DenyRules(deny_rules(state).await)))
        }
        FurtherQuestion::AclWarnings(acls) => {
            ctx.rights().check(Operation::Describe, Resource::CLUSTER)?;
            let warnings = acl_warnings(&acls, &state.settings().security);
            Ok(encode(&Reply::Reasons(warnings)))
        }
        FurtherQuestion::RollBackRemoval { node } => {
            ctx.rights().check(Operation::Alter, Resource::CLUSTER)?;
            // Controllers have known this command since the release that brought verdicts.
            if !state.cluster.are_verdicts_in_force() {
                let message = "the controller runs an earlier release";
                return Err(TopicError::new(ResponseError::UnsupportedVersion, message));
            }
            let command = Command::RollBackRemoval {
                node,
                directory_id: None,
            };
            state.cluster.submit(command).await?;
            Ok(encode(&Reply::Done))
        }
        FurtherQuestion::Demote { node, is_demoted } => {
            ctx.rights().check(Operation::Alter, Resource::CLUSTER)?;
            if !state.cluster.are_verdicts_in_force() {
                let message = "the controller runs an earlier release, which does not support demotion: upgrade it first";
                return Err(TopicError::new(ResponseError::UnsupportedVersion, message));
            }
            let command = Command::Demote {
                node,
                is_demoted,
                directory_id: None,
            };
            state.cluster.submit(command).await?;
            Ok(encode(&Reply::Done))
        }
        _ => Err(TopicError::new(
            ResponseError::InvalidRequest,
            "this release does not know the request",
        )),
    }
}

async fn run_mirror_task(ctx: &Context, task: MirrorTask) -> Result<MirrorReply, TopicError> {
    ctx.rights().check(task.operation(), Resource::CLUSTER)?;
    let may_see = |on: Resource<'_>| ctx.rights().may(Operation::Describe, on);
    ctx.state.mirrors.run_task(task, &may_see).await
}

fn check_permission(ctx: &Context, question: &Question) -> Result<(), TopicError> {
    match question {
        Question::Status
        | Question::Clients
        | Question::SafeToStop { .. }
        | Question::AclCheck(_)
        | Question::AclDenied
        | Question::AclMode => ctx.rights().check(Operation::Describe, Resource::CLUSTER),
        // Verifying repairs replicas.
        Question::Remove { .. } | Question::Rebalance | Question::Verify { .. } => {
            ctx.rights().check(Operation::Alter, Resource::CLUSTER)
        }
        Question::EndSessions => ctx.rights().check(Operation::Alter, Resource::CLUSTER),
        Question::Why { group } => ctx
            .rights()
            .check(Operation::Describe, Resource::group(group)),
        Question::SetAclMode(_) => check_may_set_mode(ctx),
        // The rights depend on the subject, so the registry checks them.
        Question::Registry(_) => {
            ctx.open();
            Ok(())
        }
        Question::Mirror(question) => ctx.rights().check(question.operation(), Resource::CLUSTER),
        Question::Store { task, .. } => ctx.rights().check(task.operation(), Resource::CLUSTER),
    }
}

async fn ask_registry(ctx: &Context, request: RegistryRequest) -> Reply {
    match ctx.state.registry.get() {
        Some(registry) => Reply::Registry(registry.answer(request, ctx.caller().clone()).await),
        None => {
            let message = "the schema registry of this node has not started";
            refused(TopicError::new(ResponseError::BrokerNotAvailable, message))
        }
    }
}

async fn reply(ctx: &Context, question: Question) -> Reply {
    let state = &ctx.state;
    let cluster = &state.cluster;
    let command = match question {
        Question::Clients => {
            return Reply::Clients(clients::connected(state, CLIENTS_TIMEOUT).await);
        }
        Question::Status => return Reply::Status(Box::new(offline::full_status(state).await)),
        Question::SafeToStop { node } => {
            let reasons = cluster.reasons_to_keep(node).await;
            if cluster.image().broker(node).is_none() {
                let code = ResponseError::BrokerIdNotRegistered;
                return refused(TopicError::new(code, reasons.join("; ")));
            }
            return Reply::Reasons(reasons);
        }
        Question::Remove { node, cancel } => Command::Leave {
            node,
            is_leaving: !cancel,
            directory_id: None,
        },
        Question::Rebalance => Command::Rebalance,
        Question::Store { id, task } => {
            return match dlog_broker_backup_tasks::work_on(state, &state.backups, id, task).await {
                Some(result) => {
                    result.map_or_else(refused, |result| Reply::Store(Box::new(result)))
                }
                None => Reply::GoesOn,
            };
        }
        Question::Verify {
            topic,
            partition,
            from,
        } => {
            let verified = verify::replicas(state, &topic, partition, from).await;
            // A partition is compared in pieces. The first one has the line.
            if from <= 0 && verified.is_ok() {
                let change = format!("began to verify and repair {topic}-{partition}");
                ctx.audit(dlog_broker_cluster::audit::Subject::Cluster, &change, 0);
            }
            return verified.map_or_else(refused, Reply::Verified);
        }
        Question::AclCheck(question) => {
            return check_acls(ctx, &question, Vec::new()).unwrap_or_else(refused);
        }
        Question::AclDenied => return Reply::Denied(denied_requests(state).await),
        Question::AclMode => return access_mode(ctx),
        Question::Registry(request) => return ask_registry(ctx, request).await,
        Question::Mirror(question) => {
            let may_see = |on: Resource<'_>| ctx.rights().may(Operation::Describe, on);
            let answered = state.mirrors.answer_operator(question, &may_see).await;
            return answered.map_or_else(refused, Reply::Mirror);
        }
        Question::Why { group } => {
            let explained =
                dlog_broker_monitoring::view::explain(state, &ctx.rights(), &group).await;
            return explained.map_or_else(refused, Reply::Why);
        }
        Question::EndSessions => {
            let ended = ctx.end_sessions().await;
            return ended.map_or_else(refused, |()| Reply::Done);
        }
        Question::SetAclMode(mode) => {
            let changed = ctx.change_security(SecurityChange::SetMode(mode)).await;
            return changed.map_or_else(refused, |()| Reply::Done);
        }
    };
    match cluster.submit(command).await {
        Ok(Answer::Growing) => Reply::GoesOn,
        Ok(_) => Reply::Done,
        Err(error) => refused(error),
    }
}
