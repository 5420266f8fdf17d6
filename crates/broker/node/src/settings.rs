//! The current settings, parsed once for each change.
//!
//! Code reads a field that is called like the setting: `state.settings().clients.max_connections` is
//! `max.connections`. Reading takes no lock and parses nothing.
//!
//! Invariant: each change of settings in the metadata is followed by a call of [`Settings::refresh`]. Until then the
//! old values apply.

use std::collections::{BTreeMap, HashMap};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use dlog_metadata::MetadataImage;
use dlog_metadata::configs::broker::{
    self, BrokerValues, BudgetValues, IntegrityValues, TokenValues, VoterValues,
};
use dlog_metadata::configs::group::{GroupSettings, GroupValues};
use dlog_metadata::configs::topic::TopicValues;
use dlog_metadata::configs::{Served, StaticConfigs, Update};
use dlog_security::AccessSettings;
use dlog_security::certificate::CertificateRules;
use dlog_storage::FlushPolicy;
use parking_lot::Mutex;

use crate::config::DevelopmentAccess;

/// The settings of a node.
#[derive(Debug)]
pub struct Settings {
    node_id: i32,
    /// The settings at the start. Settings that need a restart are compared with them.
    started_with: StaticConfigs,
    current: ArcSwap<CurrentSettings>,
    /// Held while the metadata are read and `current` is replaced, so that the last replacement has all changes.
    replacing: Mutex<()>,
}

/// The settings of a node since the last change.
#[derive(Debug)]
pub struct CurrentSettings {
    /// As they were given to the server by flags, environment and file.
    pub given: Arc<StaticConfigs>,
    values: BrokerValues,
    /// The limits of memory.
    pub budgets: BudgetValues,
    pub integrity: IntegrityValues,
    pub voters: VoterValues,
    /// Further settings for tokens and sign-on.
    pub tokens: TokenValues,
    /// The settings of permissions.
    pub access: AccessSettings,
    pub development_access: DevelopmentAccess,
    /// The users of certificates.
    pub certificate_rules: CertificateRules,
    /// The settings of groups without settings of their own.
    any_group: Arc<GroupValues>,
    /// The settings of other groups, resolved at their first use.
    groups: Mutex<HashMap<String, Arc<GroupValues>>>,
}

impl Deref for CurrentSettings {
    type Target = BrokerValues;

    fn deref(&self) -> &BrokerValues {
        &self.values
    }
}

impl CurrentSettings {
    fn new(image: &MetadataImage, node_id: i32, given: Arc<StaticConfigs>) -> Self {
        // No group has this name: it has no settings of its own.
        let any_group = GroupValues::resolve(&GroupSettings::new(image, "", node_id, &given));
        let values = BrokerValues::resolve(image, node_id, &given);
        let security = &values.security;
        Self {
            access: AccessSettings {
                // The values were checked when they were set.
                super_users: security.super_users.parse().unwrap_or_default(),
                allow_everyone_if_no_acl_found: security.allow_everyone_if_no_acl_found,
            },
            development_access: DevelopmentAccess::default(),
            certificate_rules: security
                .ssl_principal_mapping_rules
                .parse()
                .unwrap_or_default(),
            values,
            budgets: BudgetValues::given(&given),
            integrity: IntegrityValues::resolve(image, node_id, &given),
            voters: VoterValues::resolve(image, node_id, &given),
            tokens: TokenValues::given(&given),
            any_group: Arc::new(any_group),
            groups: Mutex::default(),
            given,
        }
    }

    fn with_development_access(mut self, access: DevelopmentAccess) -> Self {
        self.development_access = access;
        if access.is_anonymous_super_user {
            self.access.super_users.add_anonymous();
        }
        self
    }
}

impl Settings {
    /// The settings of a node that was started with some. `found` has values that were found at the start, such as the
    /// port of an address with port 0.
    pub fn new(
        image: &MetadataImage,
        node_id: i32,
        started_with: StaticConfigs,
        found: impl IntoIterator<Item = (String, String)>,
    ) -> Self {
        let mut given = started_with.clone();
        given.extend(found);
        let current = CurrentSettings::new(image, node_id, Arc::new(given));
        Self {
            node_id,
            started_with,
            current: ArcSwap::from_pointee(current),
            replacing: Mutex::default(),
        }
    }

    /// The current values.
    pub fn now(&self) -> Guard<Arc<CurrentSettings>> {
        self.current.load()
    }

    /// Applies changes of the metadata.
    pub fn refresh(&self, image: impl FnOnce() -> Arc<MetadataImage>) {
        let _one_at_a_time = self.replacing.lock();
        let given = self.now().given.clone();
        self.replace(&image(), given, self.now().development_access);
    }

    /// Relaxes the authorization rules until the server stops.
    pub fn set_development_access(
        &self,
        image: impl FnOnce() -> Arc<MetadataImage>,
        access: DevelopmentAccess,
    ) {
        let _one_at_a_time = self.replacing.lock();
        self.replace(&image(), self.now().given.clone(), access);
    }

    /// The caller holds `replacing`.
    fn replace(&self, image: &MetadataImage, given: Arc<StaticConfigs>, access: DevelopmentAccess) {
        let next = CurrentSettings::new(image, self.node_id, given);
        self.current
            .store(Arc::new(next.with_development_access(access)));
    }

    /// The current settings of a group. `image` must load the metadata after this call began, or they may be older than
    /// the settings.
    pub fn of_group(
        &self,
        group_id: &str,
        image: impl FnOnce() -> Arc<MetadataImage>,
    ) -> Arc<GroupValues> {
        let now = self.now();
        let image = image();
        if image.group_config(group_id).is_none() {
            return now.any_group.clone();
        }
        let mut groups = now.groups.lock();
        if let Some(known) = groups.get(group_id) {
            return known.clone();
        }
        let settings = GroupSettings::new(&image, group_id, self.node_id, &now.given);
        let values = Arc::new(GroupValues::resolve(&settings));
        groups.insert(group_id.to_owned(), values.clone());
        values
    }

    /// Applies new settings of the server. Those that need a restart keep their values.
    pub fn give(
        &self,
        image: impl FnOnce() -> Arc<MetadataImage>,
        given: &StaticConfigs,
    ) -> Reloaded {
        let _one_at_a_time = self.replacing.lock();
        let mut next = StaticConfigs::clone(&self.now().given);
        let reloaded = compare(&self.started_with, &next, given);
        for (name, value) in &reloaded.changed {
            match value {
                Some(value) => next.insert((*name).to_owned(), value.clone()),
                None => next.remove(*name),
            };
        }
        self.replace(&image(), Arc::new(next), self.now().development_access);
        reloaded
    }
}

/// The result of applying new settings of the server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reloaded {
    /// Settings that changed, with the new value; `None` where the default applies again.
    pub changed: BTreeMap<&'static str, Option<String>>,
    /// Settings that change only after a restart.
    pub need_restart: Vec<&'static str>,
}

/// Finds the settings whose value has changed.
fn compare(started_with: &StaticConfigs, now: &StaticConfigs, new: &StaticConfigs) -> Reloaded {
    let mut reloaded = Reloaded::default();
    for def in broker::BROKER_CONFIGS.iter() {
        if def.served != Served::Yes {
            continue;
        }
        let value = |given: &StaticConfigs| given.get(def.name).cloned();
        if def.update != Update::ReadOnly {
            if value(now) != value(new) {
                reloaded.changed.insert(def.name, value(new));
            }
        } else {
            let default = def.default.map(str::to_owned);
            if value(started_with).or_else(|| default.clone()) != value(new).or(default) {
                reloaded.need_restart.push(def.name);
            }
        }
    }
    reloaded
}

/// The flush policy of a topic: its `dlog.flush`, else its `flush.messages` or `flush.ms` if one is set, else the
/// server's `log.flush`.
pub fn flush_policy(topic: &TopicValues, server: &str) -> FlushPolicy {
    let own = topic.dlog_flush.0.as_deref();
    if let Some(policy) = own.and_then(|policy| policy.parse().ok()) {
        return policy;
    }
    if let Some(n) = topic.flush_messages.0.filter(|&n| n < i64::MAX) {
        return match u64::try_from(n) {
            Ok(0 | 1) | Err(_) => FlushPolicy::Always,
            Ok(n) => FlushPolicy::Messages(n),
        };
    }
    if let Some(ms) = topic.flush_ms.0.filter(|&ms| ms < i64::MAX) {
        return match u64::try_from(ms) {
            Ok(0) | Err(_) => FlushPolicy::Always,
            Ok(ms) => FlushPolicy::Interval(Duration::from_millis(ms)),
        };
    }
    // This is the safe policy, in case an invalid value ever passes the checks.
    server.parse().unwrap_or(FlushPolicy::Always)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(settings: &[(&str, &str)]) -> StaticConfigs {
        let own = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        settings.iter().map(own).collect()
    }

    #[test]
    fn new_settings_apply_unless_they_need_a_restart() {
        let image = MetadataImage::default();
        let first = given(&[
            ("log.retention.ms", "5"),
            ("message.max.bytes", "7"),
            ("node.id", "1"),
        ]);
        let found = given(&[
            ("max.in.flight.requests", "80"),
            ("kafka", "127.0.0.1:4711"),
        ]);
        let settings = Settings::new(&image, 1, first, found);
        let next = given(&[
            ("dlog.disk.alert.percent", "50"),
            ("log.retention.ms", "6"),
            ("max.in.flight.requests", "9"),
        ]);
        let reloaded = settings.give(|| Arc::new(image), &next);
        let changed: Vec<_> = reloaded.changed.into_iter().collect();
        assert_eq!(
            changed,
            [
                ("dlog.disk.alert.percent", Some("50".to_owned())),
                ("log.retention.ms", Some("6".to_owned())),
                ("message.max.bytes", None),
            ]
        );
        // node.id is gone from the file, but 1 is its default.
        assert_eq!(reloaded.need_restart, ["max.in.flight.requests"]);
        let now = settings.now();
        assert_eq!(now.disk.dlog_disk_alert_percent, 50);
        assert_eq!(now.clients.max_in_flight_requests, 80);
        assert_eq!(now.given["log.retention.ms"], "6");
        assert_eq!(now.given.get("message.max.bytes"), None);
    }
}
