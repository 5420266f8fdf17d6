//! The interface to the broker of this process.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use dlog_client::{Client, ClientConfig, ClientError};
use dlog_metadata::record::ReportedIsr;
use dlog_metadata::{MetadataImage, PartitionImage, TopicImage};
use dlog_oidc::SignOn;
use dlog_security::AccessSettings;
use dlog_security::acl::Acl;
use dlog_security::http::{HttpLogin, LoginForm, Refusal};
use dlog_security::oauth::TokenMessage;
use dlog_security::session::Session;
use dlog_security::{Identity, Rights, Secret};
use dlog_view::Snapshot;
use dlog_view::answers::{Ahead, Connected, Denial, DeniedRequests, Position};
use dlog_view::events::Event;
use dlog_view::history::{Merged, Span, Subject};
use dlog_view::mirrors::{CutoverCheck, MirrorStatus};
use dlog_view::throttled::Throttled;
use dlog_view::transactions::Transactions;
use dlog_view::why::Explanation;

/// An answer that takes time.
pub type Answer<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The node behind the console. *Its answers cover the whole cluster: the API must check them against the caller's [`Rights`].*
pub trait Node: Send + Sync + 'static {
    /// The facts about this node that never change.
    fn info(&self) -> &NodeInfo;

    /// The time of the cluster, in Unix ms.
    fn now_ms(&self) -> i64;

    /// The name of the cluster, if it has one.
    fn cluster_name(&self) -> Option<String> {
        None
    }

    /// The numbers of partitions and of replicas that a new topic gets by default.
    fn topic_defaults(&self) -> Option<(i32, usize)> {
        None
    }

    /// Warnings about settings, ACLs and quotas that do not have the effect that they suggest.
    #[doc(hidden)]
    fn configuration_warnings(&self) -> Vec<String> {
        Vec::new()
    }

    /// Whether the port checks logins.
    fn has_logins(&self) -> bool;

    /// Checks the login or the session cookie of a request.
    fn admit<'a>(
        &'a self,
        login: &'a HttpLogin,
        cookie: Option<&'a Secret>,
    ) -> Answer<'a, Result<Admitted, Refusal>>;

    /// Checks a password or a token, and begins a session.
    fn begin_session<'a>(
        &'a self,
        login: &'a HttpLogin,
        form: LoginForm,
    ) -> Answer<'a, Result<Session, Refusal>>;

    /// The part of this node for sign-on, if that is configured.
    fn sign_on(&self) -> Option<&dyn SignOnNode> {
        None
    }

    /// The reason why a token is refused.
    fn token_problem<'a>(&'a self, _: &'a TokenMessage) -> Answer<'a, Option<String>> {
        Box::pin(std::future::ready(None))
    }

    /// The settings that decide together with the ACLs.
    fn access_settings(&self) -> AccessSettings {
        AccessSettings::default()
    }

    /// Writes the logout of a session to the audit log.
    fn log_logout<'a>(&'a self, login: &'a HttpLogin, cookie: Option<&'a Secret>)
    -> Answer<'a, ()>;

    /// Whether the audit log has room for another line about a refused request.
    fn is_refusal_line_due(&self) -> bool;

    /// The current metadata.
    fn image(&self) -> Arc<MetadataImage>;

    /// The in-sync replicas and the eligible leaders of a partition.
    fn reported_isr(&self, topic: &TopicImage, index: i32, now: &PartitionImage) -> ReportedIsr;

    /// Waits a limited time until the metadata have all committed changes. `false` if no controller answers.
    fn catch_up(&self) -> Answer<'_, bool>;

    /// The last snapshot of the cluster.
    fn snapshot(&self) -> Answer<'_, Arc<Snapshot>>;

    /// Asks the leaders for the offsets around positions. The answers have the same order; `None` where a leader gave none in time.
    fn ahead<'a>(
        &'a self,
        positions: &'a [Position],
        time_limit: Duration,
    ) -> Answer<'a, Vec<Option<Ahead>>>;

    /// The clients of all nodes. Measuring their rates takes a second.
    fn clients(&self) -> Answer<'_, Connected>;

    /// The clients that any node has throttled recently.
    fn throttled(&self) -> Answer<'_, Throttled>;

    /// The requests that the ACLs denied on all nodes.
    fn denials(&self) -> Answer<'_, DeniedRequests>;

    /// The denied requests that match a DENY, each with that ACL.
    fn deny_rules(&self) -> Answer<'_, Vec<(Denial, Acl)>>;

    /// Warnings about the ACLs for groups.
    fn acl_warnings(&self) -> Vec<String>;

    /// The open transactions of the cluster.
    fn transactions(&self) -> Answer<'_, Transactions>;

    /// A history of the cluster.
    fn history<'a>(&'a self, subject: &'a Subject, span: Span) -> Answer<'a, Merged>;

    /// The last events of the cluster, the oldest first.
    fn events(&self) -> Answer<'_, Vec<Event>>;

    /// Estimates of the offsets at ascending times. Partitions whose leader does not answer in time are left out.
    fn offsets_at<'a>(
        &'a self,
        topic: &'a TopicImage,
        partitions: &'a [i32],
        times_ms: &'a [i64],
    ) -> Answer<'a, BTreeMap<i32, Vec<i64>>>;

    /// Whether the effective `cleanup.policy` of a topic has this word.
    fn has_policy(&self, topic: &TopicImage, policy: &str) -> bool;

    /// The reason why the removal of a node would be refused now.
    fn removal_refusal(&self, node: i32) -> Option<String>;

    /// As [`Node::removal_refusal`], and also asks the other nodes whether they have room for the replicas.
    fn check_removal(&self, node: i32) -> Answer<'_, Option<String>> {
        Box::pin(std::future::ready(self.removal_refusal(node)))
    }

    /// The causes of a group's lag. The broker checks the rights of `client`.
    fn why(&self, client: Client, group: String) -> Answer<'_, Result<Explanation, ClientError>>;

    /// Makes a change, and returns whether it has no further steps. The broker checks the rights of `client`.
    fn change_nodes(
        &self,
        client: Client,
        change: NodeChange,
    ) -> Answer<'_, Result<bool, ClientError>>;

    /// The state of all mirrors. The broker checks the rights of `client`, as in the next two methods.
    fn mirrors(&self, client: Client) -> Answer<'_, Result<Vec<MirrorStatus>, ClientError>>;

    /// Pauses or resumes a mirror.
    fn set_mirror_paused(
        &self,
        client: Client,
        name: String,
        is_paused: bool,
    ) -> Answer<'_, Result<(), ClientError>>;

    /// Runs the checks before the cut-over of all topics of a mirror.
    fn check_cutover(
        &self,
        client: Client,
        name: String,
    ) -> Answer<'_, Result<CutoverCheck, ClientError>>;

    /// Converts the value of a setting with a unit, such as `7d`, to the number that brokers take.
    ///
    /// # Errors
    /// The reason why the value does not fit the setting.
    fn plain_setting(&self, name: &str, value: &str) -> Result<String, String>;
}

/// The part of a node for sign-on with an identity provider.
pub trait SignOnNode: Send + Sync {
    /// The setting `console.url`, with a slash at its end.
    fn console_url(&self) -> String;

    /// The current settings, or the reason why the secret cannot be read.
    fn settings(&self) -> Answer<'_, Result<SignOn, String>>;

    /// Begins a session. `first_from` is the address of a new sign-on, and `None` for a renewal.
    fn begin<'a>(
        &'a self,
        identity: &'a Identity,
        first_from: Option<IpAddr>,
    ) -> Answer<'a, Result<Session, &'static str>>;

    /// Writes a failed sign-on to the audit log.
    fn log_failure(&self, host: IpAddr, reason: &str);
}

/// A change that Kafka's protocol has no request for.
#[derive(Clone, Copy, Debug)]
pub enum NodeChange {
    /// Begins the removal of a node.
    Remove(i32),
    /// Cancels it.
    Keep(i32),
    /// Begins the next moves towards an even distribution of replicas.
    Rebalance,
}

/// The facts about a node that never change.
#[derive(Clone, Debug)]
pub struct NodeInfo {
    /// Its cluster.
    pub cluster_id: String,
    /// Its id.
    pub id: i32,
    /// The name of its first listener for clients. Pages show the addresses of that listener.
    pub listener: String,
}

/// A caller whose login was checked.
pub struct Admitted {
    /// How it reaches the cluster.
    pub config: ClientConfig,
    /// Its rights when the request began.
    pub rights: Arc<dyn Rights>,
}
