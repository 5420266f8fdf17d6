//! The table of permissions: one row for each thing that a client can do.
//!
//! The run sends the requests of the rows, and `docs/PERMISSIONS.md` shows the rights to users. Rows of one API stand together,
//! in the order of the files here.

mod cluster;
mod data;
mod groups;
mod names;
mod refused;
mod share;
mod topics;
mod transactions;

use std::fmt;
use std::ops::RangeInclusive;

use kafka_protocol::messages::{ApiKey, RequestKind};

use crate::users::{self, Operation};
pub use names::{EXISTING, MISSING, Names, Stem, text};

/// A type of resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// The topics of the request.
    Topic,
    /// A topic, which need not occur in the request.
    AnyTopic,
    Group,
    Cluster,
    TransactionalId,
}

/// An operation on a type of resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Right(pub Operation, pub Resource);

/// What a client without a right gets.
#[derive(Clone, Copy, Debug)]
pub enum Denied {
    /// The authorization error of the resource, at each of these places in the answer.
    Error(&'static [&'static str]),
    /// An answer without this resource.
    LeftOut(Resource),
    /// No answer: the connection ends.
    Closed,
}

/// A right that a request needs.
#[derive(Debug)]
pub struct Need {
    /// One of these is enough.
    pub any_of: &'static [Right],
    /// What the client gets without them.
    pub denied: Denied,
    /// The resource whose error that is.
    pub resource: Resource,
    /// What only this right is for, if the request also works without it.
    pub purpose: Option<&'static str>,
}

/// What a request does to the topic or group that it names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// It stays as it is.
    Keeps,
    /// It is gone afterwards, so each allowed request needs its own.
    Deletes,
    /// It must not exist before.
    Creates,
}

/// Builds a request.
pub type Request = fn(version: i16, names: &Names) -> RequestKind;

/// Something that a client can do.
#[derive(Debug)]
pub struct Row {
    /// The API.
    pub api: ApiKey,
    /// The versions to which the row applies.
    pub versions: RangeInclusive<i16>,
    /// What the client does, for users.
    pub action: &'static str,
    /// The rights, in the order in which they are checked. None means that everybody may do it.
    pub needs: &'static [Need],
    /// The request.
    pub request: Request,
    /// A request that the client sends before.
    pub before: Option<(ApiKey, Request)>,
    /// What the request does to its topic or group.
    pub effect: Effect,
    /// Whether the server sends no answer if all goes well.
    pub is_silent: bool,
    /// Key and name of an API that `ApiKey` lacks. Its messages have the layout of `api`, or come from `streams`.
    pub stands_for: Option<(i16, &'static str)>,
}

/// The types of resources whose names clients choose.
pub const NAMED: [Resource; 3] = [Resource::Topic, Resource::Group, Resource::TransactionalId];

impl Right {
    /// Whether only nodes have it. Kafka's users can have it, too.
    pub fn is_for_nodes(self) -> bool {
        self.0 == Operation::ClusterAction
    }
}

impl Resource {
    /// The code of its type in ACLs.
    pub fn code(self) -> i8 {
        match self {
            Self::Topic | Self::AnyTopic => users::TOPIC,
            Self::Group => users::GROUP,
            Self::Cluster => users::CLUSTER,
            Self::TransactionalId => users::TRANSACTIONAL_ID,
        }
    }

    /// The error of a client that lacks a right on it.
    pub fn error(self) -> i16 {
        match self {
            Self::Topic | Self::AnyTopic => 29,
            Self::Group => 30,
            Self::Cluster => 31,
            Self::TransactionalId => 53,
        }
    }

    /// The name of the error.
    pub fn error_name(self) -> &'static str {
        match self {
            Self::Topic | Self::AnyTopic => "TOPIC_AUTHORIZATION_FAILED",
            Self::Group => "GROUP_AUTHORIZATION_FAILED",
            Self::Cluster => "CLUSTER_AUTHORIZATION_FAILED",
            Self::TransactionalId => "TRANSACTIONAL_ID_AUTHORIZATION_FAILED",
        }
    }

    /// The resource of an authorization error.
    pub fn of_error(code: i16) -> Option<Self> {
        let all = [
            Self::Topic,
            Self::Group,
            Self::Cluster,
            Self::TransactionalId,
        ];
        all.into_iter().find(|resource| resource.error() == code)
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Topic => "topic",
            Self::AnyTopic => "any topic",
            Self::Group => "group",
            Self::Cluster => "cluster",
            Self::TransactionalId => "transactional id",
        })
    }
}

impl fmt::Display for Right {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.0, self.1)
    }
}

impl Need {
    /// One of these rights. Without them, the answer has the error at these places.
    const fn at(places: &'static [&'static str], any_of: &'static [Right]) -> Self {
        Self::new(Denied::Error(places), any_of)
    }

    /// One of these rights. Without them, the answer does not contain the resource.
    const fn to_see(resource: Resource, any_of: &'static [Right]) -> Self {
        Self::new(Denied::LeftOut(resource), any_of)
    }

    const fn new(denied: Denied, any_of: &'static [Right]) -> Self {
        Self {
            any_of,
            denied,
            resource: any_of[0].1,
            purpose: None,
        }
    }

    const fn with_error_of(mut self, resource: Resource) -> Self {
        self.resource = resource;
        self
    }

    const fn only_for(mut self, purpose: &'static str) -> Self {
        self.purpose = Some(purpose);
        self
    }
}

impl Row {
    /// The key of the API.
    pub fn key(&self) -> i16 {
        self.stands_for.map_or(self.api as i16, |(key, _)| key)
    }

    /// The name of the API.
    pub fn api_name(&self) -> String {
        let name = self.stands_for.map(|(_, name)| name.to_owned());
        name.unwrap_or_else(|| format!("{:?}", self.api))
    }

    /// Whether only nodes may send the request.
    pub fn is_for_nodes(&self) -> bool {
        let is_for_nodes = |need: &Need| need.any_of.iter().all(|right| right.is_for_nodes());
        self.needs.iter().any(is_for_nodes)
    }

    const fn new(
        api: ApiKey,
        action: &'static str,
        needs: &'static [Need],
        request: Request,
    ) -> Self {
        Self {
            api,
            versions: 0..=i16::MAX,
            action,
            needs,
            request,
            before: None,
            effect: Effect::Keeps,
            is_silent: false,
            stands_for: None,
        }
    }

    const fn versions(mut self, oldest: i16, newest: i16) -> Self {
        self.versions = RangeInclusive::new(oldest, newest);
        self
    }

    const fn since(self, version: i16) -> Self {
        self.versions(version, i16::MAX)
    }

    const fn until(self, version: i16) -> Self {
        self.versions(0, version)
    }

    const fn after(mut self, api: ApiKey, request: Request) -> Self {
        self.before = Some((api, request));
        self
    }

    const fn with(mut self, effect: Effect) -> Self {
        self.effect = effect;
        self
    }

    const fn standing_for(mut self, key: i16, name: &'static str) -> Self {
        self.stands_for = Some((key, name));
        self
    }

    const fn silent(mut self) -> Self {
        self.is_silent = true;
        self
    }
}

/// All rows.
pub fn rows() -> impl Iterator<Item = &'static Row> {
    let files = [
        data::ROWS,
        topics::ROWS,
        groups::ROWS,
        share::ROWS,
        transactions::ROWS,
        cluster::ROWS,
        refused::ROWS,
    ];
    files.into_iter().flatten()
}
