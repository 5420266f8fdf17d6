//! The broker of this process, as the console sees it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker::Broker;
use dlog_broker_context::BrokerState;
use dlog_broker_context::access::{PortClients, PortLogins, denied_requests, deny_rules};
use dlog_broker_context::connection::clients::connected;
use dlog_broker_context::lag::ahead::ask_leaders;
use dlog_broker_context::operator_messages::{KEY, Question, Reply};
use dlog_broker_mirror::{Cutover, MirrorQuestion, MirrorReply};
use dlog_broker_monitoring::view;
use dlog_cli_common::units;
use dlog_client::{Client, ClientError};
use dlog_console::{Admitted, Answer, ConsoleState, Node, NodeChange, NodeInfo, SignOnNode};
use dlog_metadata::configs::topic::TopicValues;
use dlog_metadata::record::ReportedIsr;
use dlog_metadata::{MetadataImage, PartitionImage, TopicImage};
use dlog_security::acl::Acl;
use dlog_security::http::{HttpLogin, LoginForm, Refusal};
use dlog_security::oauth::TokenMessage;
use dlog_security::session::Session;
use dlog_security::{AccessSettings, Secret};
use dlog_view::Snapshot;
use dlog_view::acl_warnings::acl_warnings;
use dlog_view::answers::{Ahead, Connected, Denial, DeniedRequests, Position};
use dlog_view::events::Event;
use dlog_view::history::{Merged, Span, Subject};
use dlog_view::mirrors::{CutoverCheck, MirrorStatus};
use dlog_view::throttled::Throttled;
use dlog_view::transactions::Transactions;
use dlog_view::why::Explanation;

use super::sign_on::NodeSignOn;

/// Time limit of other nodes for their clients. The page waits 5 s.
const CLIENTS_TIMEOUT: Duration = Duration::from_secs(4);

/// Lets the API of the console answer. Call it when the broker serves clients.
pub fn connect(console: &ConsoleState, broker: &Broker) {
    let Some(((listener, _), clients)) = broker
        .kafka_addrs()
        .first()
        .zip(broker.port_clients("console"))
    else {
        return;
    };
    let state = broker.state();
    let logins = PortLogins::new(state);
    console.set_node(ThisNode {
        info: NodeInfo {
            cluster_id: state.identity.cluster_id.clone(),
            id: state.node_id(),
            listener: listener.clone(),
        },
        broker: state.clone(),
        sign_on: NodeSignOn {
            broker: state.clone(),
            logins: logins.clone(),
            cache: Arc::default(),
        },
        logins,
        clients,
    });
}

struct ThisNode {
    info: NodeInfo,
    broker: Arc<BrokerState>,
    logins: PortLogins,
    sign_on: NodeSignOn,
    clients: PortClients,
}

impl Node for ThisNode {
    fn info(&self) -> &NodeInfo {
        &self.info
    }

    fn now_ms(&self) -> i64 {
        self.broker.now_ms()
    }

    fn cluster_name(&self) -> Option<String> {
        let name = self.broker.settings().server.cluster_name.clone();
        name.filter(|name| !name.is_empty())
    }

    fn topic_defaults(&self) -> Option<(i32, usize)> {
        let partitions = self.broker.settings().topics.num_partitions;
        Some((partitions, self.broker.cluster.default_replicas()))
    }

    fn configuration_warnings(&self) -> Vec<String> {
        let mut warnings = dlog_broker_monitoring::warnings::of_cluster(&self.broker);
        warnings.extend(dlog_broker_monitoring::warnings::of_node(&self.broker));
        warnings.extend(dlog_broker_monitoring::warnings::of_clocks(&self.broker));
        warnings
    }

    fn has_logins(&self) -> bool {
        self.logins.has_logins()
    }

    fn admit<'a>(
        &'a self,
        login: &'a HttpLogin,
        cookie: Option<&'a Secret>,
    ) -> Answer<'a, Result<Admitted, Refusal>> {
        Box::pin(async move {
            let caller = self.logins.admit_session(login, cookie).await?;
            Ok(Admitted {
                rights: Arc::new(self.logins.rights(caller.as_ref())),
                config: self.clients.config(caller),
            })
        })
    }

    fn begin_session<'a>(
        &'a self,
        login: &'a HttpLogin,
        form: LoginForm,
    ) -> Answer<'a, Result<Session, Refusal>> {
        Box::pin(self.logins.begin_session(login, form))
    }

    fn sign_on(&self) -> Option<&dyn SignOnNode> {
        let is_set = self
            .broker
            .settings()
            .security
            .console_oidc_issuer
            .is_some();
        is_set.then_some(&self.sign_on)
    }

    fn token_problem<'a>(&'a self, token: &'a TokenMessage) -> Answer<'a, Option<String>> {
        Box::pin(self.logins.token_problem(token))
    }

    fn access_settings(&self) -> AccessSettings {
        self.broker.settings().access.clone()
    }

    fn log_logout<'a>(
        &'a self,
        login: &'a HttpLogin,
        cookie: Option<&'a Secret>,
    ) -> Answer<'a, ()> {
        Box::pin(self.logins.log_logout(login, cookie))
    }

    fn is_refusal_line_due(&self) -> bool {
        self.logins.is_refusal_line_due()
    }

    fn image(&self) -> Arc<MetadataImage> {
        self.broker.image()
    }

    fn reported_isr(&self, topic: &TopicImage, index: i32, now: &PartitionImage) -> ReportedIsr {
        let cluster = &self.broker.cluster;
        cluster.reported_isr(&cluster.image(), (topic.id, index), now)
    }

    fn catch_up(&self) -> Answer<'_, bool> {
        Box::pin(self.broker.cluster.has_majority())
    }

    fn snapshot(&self) -> Answer<'_, Arc<Snapshot>> {
        Box::pin(self.broker.view.snapshot())
    }

    fn ahead<'a>(
        &'a self,
        positions: &'a [Position],
        time_limit: Duration,
    ) -> Answer<'a, Vec<Option<Ahead>>> {
        Box::pin(ask_leaders(&self.broker, positions, time_limit))
    }

    fn clients(&self) -> Answer<'_, Connected> {
        Box::pin(connected(&self.broker, CLIENTS_TIMEOUT))
    }

    fn throttled(&self) -> Answer<'_, Throttled> {
        Box::pin(dlog_broker_monitoring::throttled::in_cluster(&self.broker))
    }

    fn denials(&self) -> Answer<'_, DeniedRequests> {
        Box::pin(denied_requests(&self.broker))
    }

    fn deny_rules(&self) -> Answer<'_, Vec<(Denial, Acl)>> {
        Box::pin(deny_rules(&self.broker))
    }

    fn acl_warnings(&self) -> Vec<String> {
        let (image, settings) = (self.broker.image(), self.broker.settings());
        acl_warnings(image.security().acls.for_groups(), &settings.security)
    }

    fn transactions(&self) -> Answer<'_, Transactions> {
        Box::pin(view::transactions(&self.broker))
    }

    fn history<'a>(&'a self, subject: &'a Subject, span: Span) -> Answer<'a, Merged> {
        Box::pin(view::history(&self.broker, subject, span))
    }

    fn events(&self) -> Answer<'_, Vec<Event>> {
        Box::pin(view::events(&self.broker))
    }

    fn offsets_at<'a>(
        &'a self,
        topic: &'a TopicImage,
        partitions: &'a [i32],
        times_ms: &'a [i64],
    ) -> Answer<'a, BTreeMap<i32, Vec<i64>>> {
        Box::pin(view::offsets_at(&self.broker, topic, partitions, times_ms))
    }

    fn has_policy(&self, topic: &TopicImage, policy: &str) -> bool {
        let (image, settings) = (self.broker.image(), self.broker.settings());
        let values =
            TopicValues::resolve(Some(&topic.configs), &image, self.info.id, &settings.given);
        values.cleanup_policy.iter().any(|it| it == policy)
    }

    fn removal_refusal(&self, node: i32) -> Option<String> {
        self.broker.cluster.removal_refusal(node)
    }

    fn check_removal(&self, node: i32) -> Answer<'_, Option<String>> {
        Box::pin(self.broker.cluster.check_removal(node))
    }

    fn why(&self, client: Client, group: String) -> Answer<'_, Result<Explanation, ClientError>> {
        Box::pin(async move {
            match ask(&client, "find the causes", &Question::Why { group }).await? {
                Reply::Why(found) => Ok(found),
                _ => Err(ClientError::Incomplete {
                    what: "the causes".to_owned(),
                }),
            }
        })
    }

    fn change_nodes(
        &self,
        client: Client,
        change: NodeChange,
    ) -> Answer<'_, Result<bool, ClientError>> {
        let (what, question) = match change {
            NodeChange::Remove(node) => (
                "remove the node",
                Question::Remove {
                    node,
                    cancel: false,
                },
            ),
            NodeChange::Keep(node) => ("keep the node", Question::Remove { node, cancel: true }),
            NodeChange::Rebalance => ("rebalance", Question::Rebalance),
        };
        Box::pin(async move {
            Ok(!matches!(
                ask(&client, what, &question).await?,
                Reply::GoesOn
            ))
        })
    }

    fn mirrors(&self, client: Client) -> Answer<'_, Result<Vec<MirrorStatus>, ClientError>> {
        Box::pin(async move {
            match ask(
                &client,
                "list the mirrors",
                &Question::Mirror(MirrorQuestion::Status(None)),
            )
            .await?
            {
                Reply::Mirror(MirrorReply::Status(all)) => Ok(all),
                _ => Err(ClientError::Incomplete {
                    what: "the mirrors".to_owned(),
                }),
            }
        })
    }

    fn set_mirror_paused(
        &self,
        client: Client,
        name: String,
        is_paused: bool,
    ) -> Answer<'_, Result<(), ClientError>> {
        let question = match is_paused {
            true => MirrorQuestion::Pause(name),
            false => MirrorQuestion::Resume(name),
        };
        Box::pin(async move {
            ask(&client, "change the mirror", &Question::Mirror(question))
                .await
                .map(drop)
        })
    }

    fn check_cutover(
        &self,
        client: Client,
        name: String,
    ) -> Answer<'_, Result<CutoverCheck, ClientError>> {
        let question = MirrorQuestion::Cutover(Cutover {
            name,
            topics: vec![".*".to_owned()],
            is_dry_run: true,
            is_source_lost: false,
        });
        Box::pin(async move {
            match ask(&client, "check the cut-over", &Question::Mirror(question)).await? {
                Reply::Mirror(MirrorReply::Checked(check)) => Ok(check),
                _ => Err(ClientError::Incomplete {
                    what: "the checks".to_owned(),
                }),
            }
        })
    }

    fn plain_setting(&self, name: &str, value: &str) -> Result<String, String> {
        units::setting(name, value).map(String::from)
    }
}

/// Sends the request of a `dlog` command, so that the broker checks and logs it in the same way.
async fn ask(client: &Client, what: &str, question: &Question) -> Result<Reply, ClientError> {
    let unreadable = |error| ClientError::Incomplete {
        what: format!("{what} ({error})"),
    };
    let question = serde_json::to_vec(question).map_err(unreadable)?;
    let answer = client.call_own(KEY, question.into()).await?;
    match serde_json::from_slice(&answer).map_err(unreadable)? {
        Reply::Refused { code, message } => Err(ClientError::Refused {
            what: what.to_owned(),
            code,
            message: Some(message),
        }),
        reply => Ok(reply),
    }
}
