//! A change of the rate or the patterns of a mirror.

use std::fmt;

use dlog_metadata::mirror::MirrorPlan;
use serde::{Deserialize, Serialize};

/// New values for the fields of a [`MirrorPlan`]. `None` keeps a field.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PlanChange {
    /// The patterns of the topics.
    pub topics: Option<Vec<String>>,
    /// The patterns of topics that are left out.
    pub exclude: Option<Vec<String>>,
    /// The patterns of the groups.
    pub groups: Option<Vec<String>>,
    /// The most bytes a second; 0 removes the limit.
    pub rate: Option<u64>,
}

impl PlanChange {
    pub fn apply(&self, plan: &mut MirrorPlan) {
        let lists = [
            (&mut plan.topics, &self.topics),
            (&mut plan.exclude, &self.exclude),
            (&mut plan.groups, &self.groups),
        ];
        for (list, new) in lists {
            if let Some(new) = new {
                list.clone_from(new);
            }
        }
        if let Some(rate) = self.rate {
            plan.rate = (rate > 0).then_some(rate);
        }
    }
}

impl fmt::Display for PlanChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lists = [
            ("topics", &self.topics),
            ("exclude", &self.exclude),
            ("groups", &self.groups),
        ];
        let lists = lists.map(|(name, new)| Some(format!("{name} to {}", new.as_ref()?.join(","))));
        let rate = self.rate.map(|rate| format!("rate to {rate}"));
        f.write_str(&Vec::from_iter(lists.into_iter().flatten().chain(rate)).join("; "))
    }
}
