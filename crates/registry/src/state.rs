//! The state of the registry: a pure function of the records of `_schemas`.
//!
//! *Compaction does not change the state*, except for ids of another registry before their adoption. Clones share their memory.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use rpds::{RedBlackTreeMapSync as Map, RedBlackTreeSetSync as Set};
use uuid::Uuid;

use crate::content::{Content, Reference};
use crate::error::{Error, Result};
use crate::record::{self, Change, Damage, Id, Version, VersionName};
use crate::settings::{ALIAS, Config, DEFAULT_LEVEL, LEVEL, Mode};
use crate::subject::{self, DEFAULT_CONTEXT, Name};

/// The number of ids that a recovery skips. Records may use ids that the recovered topic has lost.
pub(crate) const ID_GAP: i64 = 1_000_000;

/// A version as a request names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Which {
    Latest,
    Number(i32),
}

/// Whether soft-deleted versions count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Deleted {
    Hidden,
    Shown,
}

impl Deleted {
    pub fn shows(self, version: &Version) -> bool {
        self == Self::Shown || !version.is_deleted
    }
}

/// The key and the value of a record.
pub(crate) type Encoded = (Vec<u8>, Option<Vec<u8>>);

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct State {
    versions: Map<VersionName, Version>,
    /// The content of each id that a version has.
    ids: Map<Id, Arc<Content>>,
    /// The versions of each id.
    users: Set<(Id, VersionName)>,
    /// The GUID of each entry of `ids`.
    guids: Set<(Uuid, Id)>,
    /// Each referenced version, with a version that refers to it.
    referrers: Set<(VersionName, VersionName)>,
    /// The highest id that each context has ever had.
    last_ids: Map<Name, i32>,
    retired: Map<Id, Uuid>,
    winners: Map<Id, Arc<Content>>,
    /// The ids with several texts and without an entry in `winners`.
    disputed: Set<Id>,
    recoveries: i64,
    configs: Map<Name, Config>,
    modes: Map<Name, Mode>,
    topics: Map<Name, Name>,
    /// Each key as this registry writes it, with the other spellings that the topic has for it.
    spellings: Map<Vec<u8>, Vec<Vec<u8>>>,
    /// A warning for each key whose record this registry cannot honour.
    unsupported: Map<Vec<u8>, String>,
}

/// Returns the version that a reference of a subject's schema names.
pub(crate) fn target(subject: &str, reference: &Reference) -> VersionName {
    let name = subject::qualify(subject::split(subject).0, &reference.subject);
    (name, reference.version)
}

/// Returns the id with this number in the context of a subject.
pub(crate) fn id_in(subject: &str, number: i32) -> Id {
    (subject::split(subject).0.into(), number)
}

fn lowest() -> (Name, i32) {
    (Name::default(), i32::MIN)
}

fn all_versions(subject: &Name) -> RangeInclusive<VersionName> {
    (subject.clone(), i32::MIN)..=(subject.clone(), i32::MAX)
}

/// Changes.
impl State {
    /// Applies a record of the topic. A damaged record changes nothing.
    pub fn read(&mut self, offset: i64, key: &[u8], value: Option<&[u8]>) -> Result<(), Damage> {
        let Some(change) = Change::decode(offset, key, value)? else {
            set(
                &mut self.unsupported,
                key.to_vec(),
                record::unsupported(key, value),
            );
            return Ok(());
        };
        let own_key = change.key();
        if matches!(change, Change::Mode(..)) {
            set(
                &mut self.unsupported,
                own_key.clone(),
                record::unsupported(key, value),
            );
        }
        if own_key != key {
            let mut others = self.spellings.get(&own_key).cloned().unwrap_or_default();
            others.retain(|other| other != key);
            others.extend(value.map(|_| key.to_vec()));
            match others.is_empty() {
                true => drop(self.spellings.remove_mut(&own_key)),
                false => self.spellings.insert_mut(own_key, others),
            }
        }
        self.apply(change);
        Ok(())
    }

    /// Returns the records of a change. Compaction compares bytes, so a tombstone is repeated for each spelling of its key.
    pub fn encode(&self, change: &Change) -> Vec<Encoded> {
        let (key, value) = (change.key(), change.value());
        let mut records = Vec::new();
        if value.is_none() {
            let others = self.spellings.get(&key).into_iter().flatten();
            records.extend(others.map(|other| (other.clone(), None)));
        }
        records.push((key, value));
        records
    }

    pub fn apply(&mut self, change: Change) {
        match change {
            Change::Version(name, Some(version)) => self.add_version(name, version),
            Change::Version(name, None) => self.remove_version(&name),
            Change::Config(scope, config) => set(&mut self.configs, scope, config),
            Change::Mode(scope, mode) => set(&mut self.modes, scope, mode),
            Change::Topic(subject, topic) => set(&mut self.topics, subject, topic),
            Change::DeleteSubject((subject, up_to)) => self.soft_delete(&subject, up_to),
            Change::ClearSubject(scope) => self.clear(&scope),
            Change::LastId(id) => self.raise_last_id(&id),
            Change::RetiredId(id, guid) => {
                self.raise_last_id(&id);
                self.retired.insert_mut(id, guid);
            }
            Change::Winner(id, content) => {
                if self.ids.contains_key(&id) {
                    self.set_content(&id, Some(content.clone()));
                }
                self.disputed.remove_mut(&id);
                self.winners.insert_mut(id, content);
            }
            Change::Recoveries(count) => self.recoveries = count,
        }
    }

    fn add_version(&mut self, name: VersionName, mut version: Version) {
        let id = id_in(&name.0, version.id);
        // The first text of an id wins, also against a later value of the same version.
        let first = self.winners.get(&id).or(self.ids.get(&id)).cloned();
        self.remove_version(&name);
        match &first {
            Some(first) if *first == version.content => version.content = first.clone(),
            Some(_) if !self.winners.contains_key(&id) => self.disputed.insert_mut(id.clone()),
            _ => {}
        }
        if !self.ids.contains_key(&id) {
            self.set_content(&id, Some(first.unwrap_or_else(|| version.content.clone())));
        }
        for reference in &version.content.references {
            self.referrers
                .insert_mut((target(&name.0, reference), name.clone()));
        }
        self.raise_last_id(&id);
        self.users.insert_mut((id, name.clone()));
        self.versions.insert_mut(name, version);
    }

    fn remove_version(&mut self, name: &VersionName) {
        let Some(version) = self.versions.get(name).cloned() else {
            return;
        };
        self.versions.remove_mut(name);
        for reference in &version.content.references {
            self.referrers
                .remove_mut(&(target(&name.0, reference), name.clone()));
        }
        let id = id_in(&name.0, version.id);
        self.users.remove_mut(&(id.clone(), name.clone()));
        if self.users(&id).next().is_none() {
            self.set_content(&id, None);
        }
    }

    fn set_content(&mut self, id: &Id, content: Option<Arc<Content>>) {
        if let Some(old) = self.ids.get(id) {
            self.guids.remove_mut(&(old.guid(), id.clone()));
        }
        if let Some(new) = &content {
            self.guids.insert_mut((new.guid(), id.clone()));
        }
        set(&mut self.ids, id.clone(), content);
    }

    fn soft_delete(&mut self, subject: &Name, up_to: i32) {
        let live = self.versions(subject, Deleted::Hidden);
        let names: Vec<_> = live
            .map(|(name, _)| name.clone())
            .filter(|name| name.1 <= up_to)
            .collect();
        for name in names {
            if let Some(version) = self.versions.get_mut(&name) {
                version.is_deleted = true;
            }
        }
    }

    fn clear(&mut self, scope: &Name) {
        let deleted = self
            .versions_in(scope)
            .filter(|(_, version)| version.is_deleted);
        let names: Vec<_> = deleted.map(|(name, _)| name.clone()).collect();
        names.iter().for_each(|name| self.remove_version(name));
    }

    fn raise_last_id(&mut self, (context, id): &Id) {
        if self.last_ids.get(context).is_none_or(|last| last < id) {
            self.last_ids.insert_mut(context.clone(), *id);
        }
    }
}

fn set<K: Ord, V>(map: &mut Map<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert_mut(key, value),
        None => drop(map.remove_mut(&key)),
    }
}

/// Versions.
impl State {
    /// Returns all versions after this one, by subject and number.
    pub fn versions_after(
        &self,
        after: Option<VersionName>,
    ) -> impl Iterator<Item = (&VersionName, &Version)> {
        use std::ops::Bound::{Excluded, Unbounded};
        self.versions
            .range((after.map_or(Unbounded, Excluded), Unbounded))
    }

    /// Returns the versions of a subject, the oldest first.
    pub fn versions(
        &self,
        subject: &Name,
        deleted: Deleted,
    ) -> impl DoubleEndedIterator<Item = (&VersionName, &Version)> + use<'_> {
        let all = self.versions.range(all_versions(subject));
        all.filter(move |(_, version)| deleted.shows(version))
    }

    /// Returns the versions of a subject, of a context, or of the whole registry.
    pub fn versions_in<'a>(
        &'a self,
        scope: &'a Name,
    ) -> impl Iterator<Item = (&'a VersionName, &'a Version)> {
        let is_wide = subject::is_wide(scope);
        let from_scope = self.versions.range((scope.clone(), i32::MIN)..);
        from_scope.take_while(move |((name, _), _)| {
            name == scope || is_wide && name.starts_with(&**scope)
        })
    }

    pub fn version(&self, name: &VersionName) -> Option<&Version> {
        self.versions.get(name)
    }

    /// Whether a subject has a version.
    pub fn has_subject(&self, subject: &Name, deleted: Deleted) -> bool {
        self.versions(subject, deleted).next_back().is_some()
    }

    /// Returns a version, or the error that says whether the subject or the version is missing.
    pub fn find(
        &self,
        subject: &Name,
        which: Which,
        deleted: Deleted,
    ) -> Result<(VersionName, &Version)> {
        let latest = self.versions(subject, deleted).next_back();
        let ((_, latest), _) = latest.ok_or_else(|| Error::no_subject(subject))?;
        let number = match which {
            Which::Latest => *latest,
            Which::Number(number) => number,
        };
        let name = (subject.clone(), number);
        let found = self.version(&name).filter(|version| deleted.shows(version));
        Ok((name, found.ok_or_else(|| Error::no_version(number))?))
    }

    /// Returns the versions that refer to a version.
    pub fn referrers<'a>(
        &'a self,
        name: &'a VersionName,
        deleted: Deleted,
    ) -> impl Iterator<Item = (&'a VersionName, &'a Version)> {
        let pairs = self.referrers.range((name.clone(), lowest())..);
        let names = pairs.take_while(move |(target, _)| target == name);
        let versions = names.filter_map(|(_, name)| Some((name, self.version(name)?)));
        versions.filter(move |(_, version)| deleted.shows(version))
    }

    /// Returns all subjects, with the soft-deleted ones.
    pub fn subjects(&self) -> BTreeSet<&Name> {
        self.versions.keys().map(|(subject, _)| subject).collect()
    }

    pub fn version_count(&self) -> usize {
        self.versions.size()
    }
}

/// Ids.
impl State {
    pub fn content(&self, id: &Id) -> Option<&Arc<Content>> {
        self.ids.get(id)
    }

    /// Returns the versions that have an id.
    pub fn users<'a>(&'a self, id: &'a Id) -> impl Iterator<Item = &'a VersionName> {
        let pairs = self.users.range((id.clone(), lowest())..);
        pairs
            .take_while(move |(other, _)| other == id)
            .map(|(_, name)| name)
    }

    /// Returns the subjects that have an id and begin with a prefix.
    pub fn users_below<'a>(
        &'a self,
        id: &'a Id,
        prefix: &'a Name,
    ) -> impl Iterator<Item = &'a Name> {
        let pairs = self.users.range((id.clone(), (prefix.clone(), i32::MIN))..);
        let subjects = pairs.map(|(id, (subject, _))| (id, subject));
        subjects
            .take_while(move |(other, subject)| *other == id && subject.starts_with(&**prefix))
            .map(|(_, subject)| subject)
    }

    /// Returns the ids with this number that have a content. That of the default context comes first.
    pub fn ids_numbered(&self, number: i32) -> impl Iterator<Item = Id> {
        let contexts = self
            .last_ids
            .iter()
            .filter(move |(_, last)| **last >= number);
        contexts
            .map(move |(context, _)| (context.clone(), number))
            .filter(|id| self.ids.contains_key(id))
    }

    /// Returns the ids that have a GUID.
    pub fn ids_of(&self, guid: Uuid) -> impl Iterator<Item = &Id> {
        let pairs = self.guids.range((guid, lowest())..);
        pairs
            .take_while(move |(other, _)| *other == guid)
            .map(|(_, id)| id)
    }

    /// Whether an id has or had another content.
    pub fn is_taken(&self, id: &Id, content: &Content) -> bool {
        match self.ids.get(id).or(self.winners.get(id)) {
            Some(known) => **known != *content,
            None => self
                .retired
                .get(id)
                .is_some_and(|guid| *guid != content.guid()),
        }
    }

    /// Returns the highest id that a context may have given out. A recovery may have lost a whole context.
    pub fn last_id(&self, context: &str) -> i64 {
        let known = self.last_ids.get(context).map_or(0, |id| i64::from(*id));
        known.max(self.recoveries.saturating_mul(ID_GAP))
    }

    /// Returns the contexts that have or had an id, with the highest one.
    pub fn last_ids(&self) -> impl Iterator<Item = Id> {
        self.last_ids
            .iter()
            .map(|(context, id)| (context.clone(), *id))
    }

    /// Returns the default context, and each other one with a version.
    pub fn contexts(&self) -> impl Iterator<Item = &str> {
        let others = self
            .last_ids
            .keys()
            .map(|context| &**context)
            .filter(|context| {
                *context != DEFAULT_CONTEXT
                    && self
                        .versions_in(&subject::qualify(context, ""))
                        .next()
                        .is_some()
            });
        [DEFAULT_CONTEXT].into_iter().chain(others)
    }

    /// Returns the ids that records have given to several texts, with the text that counts.
    pub fn disputed(&self) -> impl Iterator<Item = (&Id, &Arc<Content>)> {
        self.disputed
            .iter()
            .filter_map(|id| Some((id, self.ids.get(id)?)))
    }

    pub fn recoveries(&self) -> i64 {
        self.recoveries
    }

    pub fn id_count(&self) -> usize {
        self.ids.size()
    }
}

/// Settings.
impl State {
    pub fn configs(&self) -> &Map<Name, Config> {
        &self.configs
    }

    pub fn modes(&self) -> &Map<Name, Mode> {
        &self.modes
    }

    /// Returns the settings that apply to a scope. They always have a level.
    pub fn effective_config(&self, scope: &str) -> Config {
        let mut config = Config::from_iter([(LEVEL.to_owned(), DEFAULT_LEVEL.into())]);
        for scope in subject::scopes(scope).iter().rev() {
            config.extend(self.configs.get(scope).cloned().unwrap_or_default());
        }
        config
    }

    /// Returns the subject that an alias stands for. An alias of that subject is not followed.
    pub fn alias(&self, name: &str) -> Option<Name> {
        let target = self.configs.get(name)?.get(ALIAS)?.as_str()?;
        let target = subject::qualify(subject::split(name).0, target);
        (!subject::is_wide(name) && !subject::is_wide(&target)).then_some(target)
    }

    /// Returns the aliases that begin with a prefix, each with its target.
    pub fn aliases_below(&self, prefix: Name) -> impl Iterator<Item = (&Name, Name)> {
        let names = self.configs.range(prefix.clone()..).map(|(name, _)| name);
        names
            .take_while(move |name| name.starts_with(&*prefix))
            .filter_map(|name| Some((name, self.alias(name)?)))
    }

    /// Returns the warnings about records of another registry.
    pub fn unsupported(&self) -> impl Iterator<Item = &String> {
        self.unsupported.values()
    }

    /// Returns the mode that applies to a scope.
    pub fn effective_mode(&self, scope: &str) -> Mode {
        let scopes = subject::scopes(scope);
        let mode = scopes.iter().find_map(|scope| self.modes.get(scope));
        mode.copied().unwrap_or_default()
    }

    pub fn topics(&self) -> &Map<Name, Name> {
        &self.topics
    }

    /// Returns the topic that was stored for a subject.
    pub fn topic(&self, subject: &str) -> Option<&Name> {
        self.topics.get(subject)
    }
}
