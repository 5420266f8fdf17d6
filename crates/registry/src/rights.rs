//! The ACLs that an operation on a subject needs. A subject has the rights of its topic; `_schemas` stands for shared subjects.

use dlog_metadata::schemas_topic::NAME as SCHEMAS_TOPIC;
use dlog_security::acl::{Operation, Resource};

use crate::error::{Code, Result};
use crate::node::Caller;
use crate::record::Id;
use crate::state::{Deleted, State};
use crate::subject::{self, Name, named_topic};

/// An operation on a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Read,
    Register,
    Configure,
    Delete,
}

/// Answers what one caller may do in one state.
pub(crate) struct Access<'a> {
    pub caller: &'a Caller,
    pub state: &'a State,
    /// Whether the cluster has a topic of this name.
    pub has_topic: &'a dyn Fn(&str) -> bool,
}

impl Access<'_> {
    /// Refuses an operation on a subject, or a change of a wider scope, that the caller may not do.
    pub fn require(&self, action: Action, scope: &Name) -> Result<()> {
        match self.needed(action, scope) {
            Some((operation, on)) => require(self.caller, operation, on),
            None => Ok(()),
        }
    }

    /// Whether a list may have a subject.
    pub fn sees(&self, subject: &Name) -> bool {
        let needed = self.needed(Action::Read, subject);
        needed.is_none_or(|(operation, on)| self.caller.rights.may(operation, on))
    }

    /// Whether the caller may know a topic.
    pub fn sees_topic(&self, topic: &str) -> bool {
        self.caller
            .rights
            .may(Operation::Describe, Resource::topic(topic))
    }

    /// Returns a subject with this id that the caller may read.
    pub fn readable_subject(&self, id: &Id) -> Option<Name> {
        let mut subjects = self.state.users(id).map(|(subject, _)| subject);
        subjects.find(|subject| self.sees(subject)).cloned()
    }

    /// Returns the topic that must be stored for a subject: the longest existing `T` of a name `T-RECORD`.
    pub fn topic_to_store<'n>(&self, subject: &'n str) -> Option<&'n str> {
        if named_topic(subject).is_some() {
            return None;
        }
        let name = subject::split(subject).1;
        let mut prefixes = name.rmatch_indices('-').map(|(end, _)| &name[..end]);
        prefixes.find(|topic| (self.has_topic)(topic))
    }

    fn needed<'n>(&'n self, action: Action, scope: &'n Name) -> Option<(Operation, Resource<'n>)> {
        if subject::is_wide(scope) {
            return (action != Action::Read).then_some((Operation::Alter, Resource::CLUSTER));
        }
        let topic = self.topic_of(scope);
        let operation = match (action, topic) {
            (Action::Read, None) => return None,
            (Action::Read, Some(_)) => Operation::Describe,
            (Action::Register, None) => Operation::Create,
            (Action::Register, Some(_)) => Operation::Write,
            (Action::Configure, _) => Operation::AlterConfigs,
            (Action::Delete, _) => Operation::Delete,
        };
        Some((operation, Resource::topic(topic.unwrap_or(SCHEMAS_TOPIC))))
    }

    /// A topic that is created later does not take over an existing subject.
    pub fn topic_of<'n>(&'n self, subject: &'n Name) -> Option<&'n str> {
        named_topic(subject).or_else(|| match self.state.has_subject(subject, Deleted::Shown) {
            true => self.state.topic(subject).map(|topic| &**topic),
            false => self.topic_to_store(subject),
        })
    }
}

/// Returns an error if the ACLs deny the operation. The node records the denial.
pub(crate) fn require(caller: &Caller, operation: Operation, on: Resource<'_>) -> Result<()> {
    if caller.rights.check(operation, on) {
        return Ok(());
    }
    let (principal, kind) = (&caller.principal, on.resource_type);
    Err(Code::Forbidden.error(format!(
        "{principal} lacks the permission {operation} on the {kind} {}",
        on.name
    )))
}
