//! Requests of operators that Kafka has no message for: JSON in an API of its own, on the ports of clients. `dlog cluster` is the
//! client.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use dlog_protocol::{FieldReader, RequestHead};
use dlog_security::acl::{Acl, Operation, Resource, ResourceType};
use dlog_security::{AccessMode, Caller, Principal};
use dlog_view::why::Explanation;
use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};

use crate::access::{DeniedRequests, denied_requests};
use crate::backup::{self, StoreResult, StoreTask};
use crate::cluster::plan::Planner;
use crate::cluster::{Answer, Cluster, Command, SecurityChange};
use crate::context::Context;
use crate::mirror::{MirrorQuestion, MirrorReply, MirrorTask};
use crate::net::clients::{self, Connected};
use crate::observe::offline;
use crate::observe::registry::{RegistryRequest, RegistryResponse};
use crate::observe::status::{self, Quorum, Status};
use crate::observe::verify::Verified;
use crate::topics::TopicError;

/// The key of the API. Kafka's are far below.
pub const KEY: i16 = 10_000;

/// How long an answer waits for the newest metadata, for example during an election.
const METADATA_TIMEOUT: Duration = Duration::from_secs(2);

/// Time limit of other nodes for their clients.
const CLIENTS_TIMEOUT: Duration = Duration::from_secs(10);

/// A request of an operator.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Question {
    /// Asks for the state of the cluster.
    Status,
    /// Asks for the clients that are connected to its nodes.
    Clients,
    /// Asks for reasons why a node must not be stopped now.
    SafeToStop {
        /// The node.
        node: i32,
    },
    /// Moves all replicas of a node to others, and removes it from the cluster.
    Remove {
        /// The node.
        node: i32,
        /// Cancels the removal.
        cancel: bool,
    },
    /// Makes the next moves towards an even distribution of replicas.
    Rebalance,
    /// Compares the replicas of a partition.
    Verify {
        /// Name of the topic.
        topic: String,
        /// Index in the topic.
        partition: i32,
        /// The offset to begin with.
        from: i64,
    },
    /// Asks whether the ACLs allow an operation.
    AclCheck(AclCheck),
    /// Asks for the requests that the ACLs denied.
    AclDenied,
    /// Asks for the access mode.
    AclMode,
    /// Changes the access mode.
    SetAclMode(AccessMode),
    /// Ends all sessions of the console.
    EndSessions,
    /// Begins a task in the cluster's store, or asks again for its result.
    Store {
        /// A random id, the same in all repetitions.
        id: uuid::Uuid,
        /// The task.
        task: StoreTask,
    },
    /// Asks for the causes of a group's lag. Some need repeated questions to the same node.
    Why {
        /// The group.
        group: String,
    },
    /// A request for the schema registry.
    Registry(RegistryRequest),
    /// A request about mirrors.
    Mirror(MirrorQuestion),
}

/// The question whether the ACLs allow an operation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AclCheck {
    /// The principal, such as `User:billing`.
    pub principal: String,
    /// The address of the client. Without it, ACLs for single hosts do not match.
    pub host: Option<IpAddr>,
    /// The operation.
    pub operation: Operation,
    /// Type of the resource.
    pub resource_type: ResourceType,
    /// Name of the resource.
    pub resource: String,
}

/// The answer to a [`Question`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// To `Status`.
    Status(Box<Status>),
    /// To `Clients`.
    Clients(Connected),
    /// To `SafeToStop`: the reasons; empty if the node may be stopped.
    Reasons(Vec<String>),
    /// To `Verify`.
    Verified(Verified),
    /// To `AclCheck`.
    Decision {
        /// Whether the operation is allowed while the access mode is `on`.
        is_allowed: bool,
        /// The rule that decides.
        rule: String,
        /// The access mode.
        mode: AccessMode,
    },
    /// To `AclDenied`.
    Denied(DeniedRequests),
    /// To `AclMode`.
    AccessMode {
        /// The mode.
        mode: AccessMode,
        /// The users with a password.
        users: Vec<String>,
        /// The ACLs. In the mode `off`, no other request lists them.
        acls: Vec<Acl>,
    },
    /// To `Store`.
    Store(Box<StoreResult>),
    /// To `Why`.
    Why(Explanation),
    /// To `Registry`.
    Registry(RegistryResponse),
    /// To `Mirror`.
    Mirror(MirrorReply),
    /// The command was executed.
    Done,
    /// The command has further steps: send it again.
    GoesOn,
    /// The request was refused.
    Refused {
        /// Kafka's error code.
        code: i16,
        /// The reason, and a way out.
        message: String,
    },
}

/// The correlation id and the question of a frame, if it is a request of this API.
pub(crate) fn request_in(frame: &[u8]) -> Option<(i32, &[u8])> {
    let mut fields = FieldReader::plain(frame);
    let head = RequestHead::read(&mut fields).ok()?;
    (head.key == KEY).then(|| (head.correlation_id, fields.rest()))
}

fn refused(error: TopicError) -> Reply {
    let TopicError { code, message } = error;
    let code = code.code();
    Reply::Refused { code, message }
}

/// Answers an operator.
pub(crate) async fn answer(ctx: &Context, question: &[u8]) -> Vec<u8> {
    let reply = match serde_json::from_slice(question) {
        Ok(question) => match check_permission(ctx, &question) {
            Ok(()) => reply(ctx, question).await,
            Err(error) => refused(error),
        },
        Err(error) => match serde_json::from_slice(question) {
            Ok(task) => run_mirror_task(ctx, task)
                .await
                .map_or_else(refused, Reply::Mirror),
            Err(_) => Reply::Refused {
                code: ResponseError::InvalidRequest.code(),
                message: format!("this release does not know the request: {error}"),
            },
        },
    };
    // This cannot fail: a reply has only numbers and texts.
    serde_json::to_vec(&reply).unwrap_or_default()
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

/// Checks that the caller may change the access mode. *The right is needed in each mode, also in `off`.*
fn check_may_set_mode(ctx: &Context) -> Result<(), TopicError> {
    if ctx.rights().is_granted(Operation::Alter, Resource::CLUSTER) {
        return Ok(());
    }
    let solution = match ctx.state.settings().access.super_users.is_empty() {
        true => {
            "there is none: set super.users to User:NAME on all nodes, have the server create this user with dlog.admin.file, and log in as this user"
        }
        false => "log in as one",
    };
    let message = format!(
        "only a super user, or a user with an ACL for ALTER on the cluster, changes the access mode; {solution}"
    );
    Err(TopicError::new(
        ResponseError::ClusterAuthorizationFailed,
        message,
    ))
}

/// What the ACLs decide, whatever the mode is.
fn check_acls(ctx: &Context, question: &AclCheck) -> Result<Reply, TopicError> {
    let principal: Principal =
        question
            .principal
            .parse()
            .map_err(|error: dlog_security::PrincipalError| {
                TopicError::new(ResponseError::InvalidRequest, error.to_string())
            })?;
    let host = question.host.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
    let on = Resource {
        resource_type: question.resource_type,
        name: &question.resource,
    };
    let rights = ctx.rights();
    let decision = rights.decision_about(&Caller::new(principal, host), question.operation, on);
    Ok(Reply::Decision {
        is_allowed: decision.is_allowed(),
        rule: decision.to_string(),
        mode: rights.mode(),
    })
}

fn access_mode(ctx: &Context) -> Reply {
    let image = ctx.state.image();
    let security = image.security();
    let users = security.users.iter().map(|(user, _)| user.to_string());
    let mut users: Vec<_> = users.collect();
    users.dedup();
    Reply::AccessMode {
        mode: security.mode,
        users,
        acls: security.acls.iter().cloned().collect(),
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
        Question::Status => {
            let (status, offline) = tokio::join!(cluster.status(), offline::everywhere(state));
            return Reply::Status(Box::new(Status { offline, ..status }));
        }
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
        },
        Question::Rebalance => Command::Rebalance,
        Question::Store { id, task } => {
            return match backup::work_on(state, &state.backups, id, task).await {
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
            let verified = cluster.verify(state, &topic, partition, from).await;
            // A partition is compared in pieces. The first one has the line.
            if from <= 0 && verified.is_ok() {
                let change = format!("began to verify and repair {topic}-{partition}");
                ctx.audit(crate::cluster::audit::Subject::Cluster, &change, 0);
            }
            return verified.map_or_else(refused, Reply::Verified);
        }
        Question::AclCheck(question) => {
            return check_acls(ctx, &question).unwrap_or_else(refused);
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
            let explained = crate::view::explain(state, &ctx.rights(), &group).await;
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

impl Cluster {
    /// Calls `look` with the newest metadata, or with the last known ones if no majority of the controllers answers.
    async fn look<T>(&self, look: impl FnOnce(&Planner<'_>, Quorum<'_>) -> T) -> T {
        self.look_now(self.has_majority().await, look)
    }

    /// Whether a majority of the controllers answers. If so, this node has the newest metadata afterwards.
    pub async fn has_majority(&self) -> bool {
        let caught_up = tokio::time::timeout(METADATA_TIMEOUT, self.catch_up()).await;
        caught_up.unwrap_or(false)
    }

    /// Calls `look` with the metadata that this node has.
    pub(crate) fn look_now<T>(
        &self,
        has_majority: bool,
        look: impl FnOnce(&Planner<'_>, Quorum<'_>) -> T,
    ) -> T {
        let image = self.image();
        let voters = self.controller.voters();
        let quorum = Quorum {
            voters: &voters.into_iter().map(|voter| voter.node).collect(),
            controller: self.controller.leader().map(|leader| leader.node),
            has_majority,
            is_there: &|node| self.is_there(&image, node),
            reported_isr: &|topic, index, now| self.reported_isr(&image, (topic.id, index), now),
        };
        look(&self.planner(&image), quorum)
    }

    /// The state of the cluster.
    pub async fn status(&self) -> Status {
        let status = |planner: &Planner<'_>, quorum: Quorum<'_>| {
            let min_insync = |topic: &_, now: &_| planner.min_insync(topic, now);
            status::status(planner.image, quorum, &min_insync)
        };
        self.look(status).await
    }

    /// Reasons why a node must not be stopped now; empty if it may be.
    pub async fn reasons_to_keep(&self, node: i32) -> Vec<String> {
        let reasons = |planner: &Planner<'_>, quorum: Quorum<'_>| {
            let min_insync = |topic: &_, now: &_| planner.min_insync(topic, now);
            status::reasons_to_keep(planner.image, quorum, node, &min_insync)
        };
        self.look(reasons).await
    }
}
