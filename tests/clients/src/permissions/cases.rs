//! What the run tries with each row of the table, and what should come of it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;

use kafka_protocol::messages::ApiKey;

use super::answer::Code;
use super::table::{Denied, EXISTING, Effect, NAMED, Need, Resource, Right, Row, Stem, rows};

/// Users have rights to the names of this owner.
pub const OWN: &str = "own";
/// Only [`User::WithOthers`] has rights to the names of this owner. It has as many letters.
pub const OTHER: &str = "alt";
/// The tags of names that a request deletes begin with this word. They exist before.
pub const DELETED: &str = "deleted";

/// A user, by its rights.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum User {
    /// It has these rights to the names of [`OWN`], and no others.
    With(BTreeSet<Right>),
    /// It has all rights to the names of [`OTHER`], and none to the cluster.
    WithOthers,
}

/// The users of a run, with their names.
pub type Users = BTreeMap<User, String>;

/// One request, or two that differ in whether the names exist.
#[derive(Clone, Debug)]
pub struct Case {
    pub row: &'static Row,
    pub version: i16,
    pub user: User,
    /// The names in the request.
    pub stems: Vec<Stem>,
    /// The type of resource that it has several names of.
    pub several: Resource,
    /// The type of resource whose existence the refusal must hide.
    pub hidden: Option<Resource>,
    /// What should come.
    pub expected: Outcome,
}

/// The permission of a request, as a client sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The server closed the connection instead of an answer.
    Closed,
    /// It answered, or accepted a request that has no answer.
    Answered {
        /// Authorization errors, in the order of the answer.
        refused: Vec<Code>,
        /// Types of resources that should be in the answer and are not.
        left_out: Vec<Resource>,
    },
}

impl User {
    /// Whether it has the right that Kafka's brokers have.
    pub fn is_node_in_kafka(&self) -> bool {
        matches!(self, Self::With(rights) if rights.iter().any(|right| right.is_for_nodes()))
    }

    fn has(&self, right: Right) -> bool {
        match self {
            // An ACL for this operation grants nothing.
            _ if right.is_for_nodes() => false,
            Self::With(rights) => rights.contains(&right),
            Self::WithOthers => right.1 == Resource::AnyTopic,
        }
    }
}

impl fmt::Display for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::With(rights) if rights.is_empty() => f.write_str("without rights"),
            Self::With(rights) => {
                let rights: Vec<String> = rights.iter().map(Right::to_string).collect();
                write!(f, "with {}", rights.join(", "))
            }
            Self::WithOthers => f.write_str("with rights to other names"),
        }
    }
}

impl Outcome {
    /// The request succeeds, or fails for another reason than a permission.
    pub fn allowed() -> Self {
        Self::Answered {
            refused: Vec::new(),
            left_out: Vec::new(),
        }
    }

    fn without(need: &Need) -> Self {
        let (mut refused, mut left_out) = (Vec::new(), Vec::new());
        match need.denied {
            Denied::Closed => return Self::Closed,
            Denied::LeftOut(resource) => left_out.push(resource),
            Denied::Error(places) => {
                let code = need.resource.error();
                let codes = places.iter().map(|place| ((*place).to_owned(), code));
                refused.extend(codes);
            }
        }
        Self::Answered { refused, left_out }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Answered { refused, left_out } = self else {
            return f.write_str("closed");
        };
        let codes = refused.iter().map(|(place, code)| {
            let resource = Resource::of_error(*code);
            format!(
                "{} in {place}",
                resource.map_or("another error", Resource::error_name)
            )
        });
        let names = left_out.iter().map(|resource| format!("no {resource}"));
        let all: Vec<String> = codes.chain(names).collect();
        match all.as_slice() {
            [] => f.write_str("allowed"),
            _ => f.write_str(&all.join(", ")),
        }
    }
}

impl Case {
    /// Existing names that an answer about all names must not contain.
    pub fn unseen_names(&self) -> impl Iterator<Item = String> {
        let other = Stem::new(OTHER, EXISTING);
        let needs = self.row.needs.iter().filter(|need| {
            let mut on_cluster = need
                .any_of
                .iter()
                .filter(|right| right.1 == Resource::Cluster);
            let sees_all = on_cluster.any(|right| self.user.has(*right));
            !sees_all && self.user != User::WithOthers
        });
        needs.filter_map(move |need| match need.denied {
            Denied::LeftOut(resource) => Some(other.name(resource, "")),
            Denied::Error(_) | Denied::Closed => None,
        })
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let half = if self.stems.len() > 1 {
            format!(", for one of two names of a {}", self.several)
        } else {
            String::new()
        };
        let Self {
            row, version, user, ..
        } = self;
        write!(
            f,
            "{} {version} ({}), a user {user}{half}",
            row.api_name(),
            row.action
        )
    }
}

/// The cases of these APIs and versions: all of them for the newest version of each row, and for older ones a user with the rights
/// and one without.
pub fn plan(served: &[(ApiKey, RangeInclusive<i16>)]) -> Vec<Case> {
    let mut cases = Vec::new();
    for row in rows() {
        let Some((_, served)) = served.iter().find(|(api, _)| *api == row.api) else {
            continue;
        };
        let oldest = *served.start().max(row.versions.start());
        let newest = *served.end().min(row.versions.end());
        for version in oldest..=newest {
            let tried = if version == newest {
                all_cases(row)
            } else {
                vec![plain(row, sufficient(row, 0)), plain(row, nobody())]
            };
            for mut case in tried {
                case.version = version;
                give_names(&mut case, cases.len());
                cases.push(case);
            }
        }
    }
    cases
}

fn all_cases(row: &'static Row) -> Vec<Case> {
    let alternatives = row.needs.iter().map(|need| need.any_of.len()).max();
    let mut users: Vec<User> = (0..alternatives.unwrap_or(1))
        .map(|alternative| sufficient(row, alternative))
        .collect();
    users.extend(row.needs.iter().map(|need| all_but(row, need)));
    users.extend([nobody(), User::WithOthers]);
    let mut cases: Vec<Case> = Vec::new();
    for user in users {
        if !cases.iter().any(|case| case.user == user) {
            cases.push(plain(row, user));
        }
    }
    cases.extend(NAMED.iter().filter_map(|several| half(row, *several)));
    cases
}

fn nobody() -> User {
    User::With(BTreeSet::new())
}

/// A user with exactly the rights that the row needs. `alternative` chooses among rights of which one is enough.
fn sufficient(row: &Row, alternative: usize) -> User {
    let rights = row.needs.iter().map(|need| need.any_of);
    User::With(
        rights
            .map(|any_of| any_of[alternative % any_of.len()])
            .collect(),
    )
}

/// A user that lacks only this right.
fn all_but(row: &Row, missing: &Need) -> User {
    let others = row.needs.iter().map(|need| need.any_of[0]);
    User::With(
        others
            .filter(|right| !missing.any_of.contains(right))
            .collect(),
    )
}

/// One request about a name of [`OWN`].
fn plain(row: &'static Row, user: User) -> Case {
    let satisfied = |need: &Need| need.any_of.iter().any(|right| user.has(*right));
    let missing = row.needs.iter().position(|need| !satisfied(need));
    let expected = missing.map_or_else(Outcome::allowed, |at| Outcome::without(&row.needs[at]));
    let hidden = match missing {
        // Without the right to create, an existing topic may still be described.
        Some(1..) if row.effect == Effect::Creates => None,
        Some(at) if matches!(row.needs[at].denied, Denied::Error(_)) => {
            Some(row.needs[at].resource)
        }
        _ => None,
    };
    Case {
        row,
        version: 0,
        user,
        stems: vec![Stem::new(OWN, EXISTING)],
        several: Resource::Cluster,
        hidden,
        expected,
    }
}

/// A request about a name of [`OWN`] and one of [`OTHER`]. Only the second is refused.
fn half(row: &'static Row, several: Resource) -> Option<Case> {
    let is_named = |need: &&Need| need.any_of.iter().any(|right| right.1 == several);
    let refused = row.needs.iter().find(is_named)?;
    if !matches!(refused.denied, Denied::Error(_)) {
        return None;
    }
    let rights = row.needs.iter().map(|need| {
        let named = need.any_of.iter().find(|right| right.1 == several);
        *named.unwrap_or(&need.any_of[0])
    });
    let mut case = plain(row, User::With(rights.collect()));
    case.stems.push(Stem::new(OTHER, EXISTING));
    case.several = several;
    case.expected = Outcome::without(refused);
    case.hidden = None;
    Some(case)
}

/// Gives a case its own names, if its request deletes or creates them.
fn give_names(case: &mut Case, number: usize) {
    let purpose = match case.row.effect {
        Effect::Deletes if case.hidden.is_none() => DELETED,
        Effect::Creates if case.hidden.is_none() => "created",
        _ => return,
    };
    for stem in &mut case.stems {
        stem.tag = format!("{purpose}-{number}");
    }
}
