//! Gives groups the settings that they have at the source. Pure.
//!
//! *The mirror changes only values that it has set itself.* After its first cut-over it removes none, because a group may have
//! moved here while an operator cleans up the source.

use std::collections::BTreeMap;

use dlog_metadata::configs::group::queue::named_target;
use dlog_metadata::configs::topic::takes_dead_letters;
use dlog_metadata::configs::{Served, check_group_config};
use dlog_metadata::image::Configs;
use dlog_metadata::{ConfigResource, MetadataRecord};

use super::Planning;

/// A mirror copies the settings of no further group when those of its groups have this size, with their names.
const MAX_BYTES: usize = 256 << 10;

type Changes = Vec<(String, Option<String>)>;

/// The plan for the settings of all groups.
#[derive(Default)]
pub struct GroupsPlan {
    pub records: Vec<MetadataRecord>,
    /// The settings that are not copied: each group, with the rest of a sentence about it.
    pub omissions: Vec<(String, String)>,
}

impl GroupsPlan {
    fn omit(&mut self, group: &str, name: &str, reason: &str) {
        let reason = format!("does not get the source's {name}: {reason}");
        self.omissions.push((group.to_owned(), reason));
    }
}

impl Planning<'_> {
    /// Plans the settings of the groups in `source`. Other groups keep theirs.
    pub fn group_settings(&self, source: &BTreeMap<String, Configs>) -> GroupsPlan {
        let (mut plan, mut all) = (
            GroupsPlan::default(),
            self.mirror.seen.group_settings.clone(),
        );
        let mut bytes: usize = all.iter().map(|(group, it)| bytes_of(group, it)).sum();
        for (group, theirs) in source {
            let mut copied = all.remove(group).unwrap_or_default();
            if copied.is_empty() && bytes >= MAX_BYTES && !theirs.is_empty() {
                plan.omit(group, "settings", "too many groups have some");
                continue;
            }
            bytes -= bytes_of(group, &copied);
            let changes = self.group_changes(group, theirs, &copied, &mut plan);
            for (name, value) in self.plan_valid(group, changes, &mut plan) {
                match value {
                    Some(value) => copied.insert(name, value),
                    None => copied.remove(&name),
                };
            }
            plan.omissions
                .extend(self.missing_target(&copied).map(|it| (group.clone(), it)));
            bytes += bytes_of(group, &copied);
            if !copied.is_empty() {
                all.insert(group.clone(), copied);
            }
        }
        plan.records
            .extend(self.change(|it| it.seen.group_settings = all));
        plan
    }

    /// Returns the rest of a sentence about a group whose dead letters would wait after the cut-over.
    fn missing_target(&self, copied: &Configs) -> Option<String> {
        let name = named_target(copied)?;
        let topic = self.planner.image.topic(name);
        let is_missing = topic.is_none_or(|it| !takes_dead_letters(&it.configs));
        is_missing.then(|| {
            format!(
                "has the dead letter topic {name}, which cannot receive dead letters here: mirror or create it"
            )
        })
    }

    /// Returns the changes of a group that has the settings `theirs` at the source, and has got `copied` from the mirror.
    fn group_changes(
        &self,
        group: &str,
        theirs: &Configs,
        copied: &Configs,
        plan: &mut GroupsPlan,
    ) -> Changes {
        let here = |name: &str| self.planner.image.group_config(group)?.get(name);
        let mut changes = Changes::new();
        for (name, value) in theirs {
            let is_changed_here = here(name) != copied.get(name) && here(name) != Some(value);
            match check_group_config(name, None).map(|def| def.served) {
                Err(_) => plan.omit(group, name, "this cluster does not know that setting"),
                Ok(Served::No(reason)) => plan.omit(group, name, reason),
                Ok(_) if is_changed_here => plan.omit(group, name, "it was changed here"),
                Ok(_) => changes.push((name.clone(), Some(value.clone()))),
            }
        }
        for (name, value) in copied
            .iter()
            .filter(|(name, _)| !theirs.contains_key(*name))
        {
            if here(name).is_none_or(|now| now == value)
                && self.topics().all(|(_, it)| it.state.is_fetching())
            {
                changes.push((name.clone(), None));
            }
        }
        changes
    }

    /// Adds the records of those changes that this cluster accepts, and returns these changes.
    fn plan_valid(&self, group: &str, changes: Changes, plan: &mut GroupsPlan) -> Changes {
        let resource = ConfigResource::Group(group.to_owned());
        let configure = |changes: &Changes| {
            self.planner
                .configure(self.planner.node_id, &resource, changes)
        };
        // Some values are valid only together.
        if let Ok(records) = configure(&changes) {
            plan.records.extend(records);
            return changes;
        }
        let mut valid = Changes::new();
        for (name, value) in changes {
            valid.push((name.clone(), value));
            if configure(&valid).is_err() {
                valid.pop();
                plan.omit(
                    group,
                    &name,
                    "the limits of this cluster do not allow its value",
                );
            }
        }
        plan.records.extend(configure(&valid).unwrap_or_default());
        valid
    }
}

fn bytes_of(group: &str, settings: &Configs) -> usize {
    let each = settings
        .iter()
        .map(|(name, value)| group.len() + name.len() + value.len());
    each.sum()
}
