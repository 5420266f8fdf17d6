//! Finds the schemas of the records that one caller reads from one topic.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_metadata::schemas_topic::NAME as SCHEMAS_TOPIC;
use dlog_schemas::{Part, SchemaName};
use dlog_security::acl::{Operation, Resource};
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::{Found, locate};
use crate::api::{Registry, with_access};
use crate::error::{Code, Error, Result};
use crate::node::Caller;
use crate::state::Deleted;
use crate::store::{self, View};

/// The longest wait for the registry to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(1500);

/// The most results that a reader keeps. Binary keys can look like many different ids.
const MAX_KNOWN: usize = 10_000;

/// The schemas for one reader. *It blocks its thread while the registry catches up.*
pub struct Finder {
    registry: Arc<Registry>,
    caller: Caller,
    topic: String,
    /// The result of catching up since the last fetch.
    current: Option<Result<Arc<View>>>,
    /// The results since the last fetch.
    known: HashMap<(Part, SchemaName), Result<Found>>,
    parsed_bytes: usize,
}

impl Registry {
    /// Returns the schemas of a topic's records, as far as the caller may read them.
    pub fn finder(self: &Arc<Self>, caller: Caller, topic: &str) -> Finder {
        Finder {
            registry: self.clone(),
            caller,
            topic: topic.to_owned(),
            current: None,
            known: HashMap::new(),
            parsed_bytes: 0,
        }
    }
}

impl Finder {
    /// Forgets its results. Call it after each fetch, because new records may have new schemas.
    pub fn reset(&mut self) {
        (self.current, self.parsed_bytes) = (None, 0);
        self.known.clear();
    }

    /// Returns the reason why the registry could not catch up since the last fetch.
    pub fn outage(&self) -> Option<&Error> {
        self.current.as_ref()?.as_ref().err()
    }

    /// Whether the subject `TOPIC-key` exists. With `must_be_current`, it waits for the registry, and assumes so if that fails.
    #[doc(hidden)]
    pub async fn has_key_subject(&mut self, must_be_current: bool) -> bool {
        let (reader, subject) = (&self.registry.reader, format!("{}-key", self.topic).into());
        let view = if must_be_current && store::topic(&*self.registry.node).is_some() {
            reader
                .catch_up_until(Instant::now() + CATCH_UP_TIMEOUT)
                .await
        } else {
            Ok(reader.last_valid())
        };
        view.map_or(true, |view| {
            view.state.has_subject(&subject, Deleted::Shown)
        })
    }

    /// Returns the schema that a record names.
    ///
    /// # Errors
    /// When the registry lacks the schema, the caller may not read it, or the registry cannot catch up.
    pub fn find(&mut self, part: Part, name: SchemaName) -> Result<&Found, &Error> {
        if !self.known.contains_key(&(part, name)) {
            if self.known.len() >= MAX_KNOWN {
                self.known.clear();
            }
            let found = self.look_up(part, name);
            self.known.insert((part, name), found);
        }
        self.known[&(part, name)].as_ref()
    }

    fn look_up(&mut self, part: Part, name: SchemaName) -> Result<Found> {
        let found = self.find_in(&self.registry.reader.last_valid(), part, name);
        let may_exist = name != SchemaName::Id(0) && store::topic(&*self.registry.node).is_some();
        if found.as_ref().is_ok_and(|found| found.is_own) || !may_exist {
            return found;
        }
        let reader = &self.registry.reader;
        let catch_up =
            || Handle::current().block_on(reader.catch_up_until(Instant::now() + CATCH_UP_TIMEOUT));
        match self.current.get_or_insert_with(catch_up).clone() {
            Ok(view) => self.find_in(&view, part, name),
            Err(error) => found.or(Err(error)),
        }
    }

    fn find_in(&mut self, view: &View, part: Part, name: SchemaName) -> Result<Found> {
        let (registry, caller) = (&self.registry, &self.caller);
        if view.end > 0
            && !registry.is_owned()
            && !caller
                .rights
                .may(Operation::Read, Resource::topic(SCHEMAS_TOPIC))
        {
            let principal = &caller.principal;
            return Err(Code::Forbidden.error(format!(
                "{principal} lacks the permission READ on the topic {SCHEMAS_TOPIC}"
            )));
        }
        let located = with_access(&*registry.node, caller, &view.state, |access| {
            locate::readable(access, &self.topic, part, name)
        })?;
        let cache = &registry.decoding.cache;
        Ok(Found {
            schema: cache.get(&view.state, &located.id, &mut self.parsed_bytes)?,
            id: located.id.1,
            is_own: located.is_own,
        })
    }
}
