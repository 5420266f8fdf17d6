//! The claims of the pods, and the marks that allow their deletion.
//!
//! Invariant: *a claim is deleted only if its node was a member of this cluster, and the cluster has removed it.* A node that is no
//! member may also belong to another cluster, and have its only data. So a claim gets a mark before the removal of its node begins.
//! The mark is an annotation, with which a later run finishes an interrupted one.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use dlog_cli_common::connection::note;

use super::api::{Api, CLAIMS, PODS};

/// The annotation with the mark.
const MARK: &str = "dlog/removal";

/// The name of a pod of a StatefulSet.
pub fn pod_name(set: &str, ordinal: i32) -> String {
    format!("{set}-{ordinal}")
}

struct Claim {
    name: String,
    uid: String,
    mark: Option<String>,
    /// Kubernetes keeps a deleted claim until its pod ends.
    is_deleted: bool,
}

/// The existing claims of a StatefulSet.
pub struct Claims<'a> {
    api: &'a Api,
    set: &'a str,
    cluster_id: &'a str,
    by_ordinal: BTreeMap<i32, Claim>,
}

impl<'a> Claims<'a> {
    /// Reads the claims with these ordinals.
    pub async fn read(
        api: &'a Api,
        set: &'a str,
        cluster_id: &'a str,
        ordinals: BTreeSet<i32>,
    ) -> Result<Self> {
        let mut by_ordinal = BTreeMap::new();
        for ordinal in ordinals {
            let name = format!("data-{}", pod_name(set, ordinal));
            if let Some(object) = api.get(CLAIMS, &name).await? {
                let metadata = &object["metadata"];
                let claim = Claim {
                    name,
                    uid: metadata["uid"].as_str().unwrap_or_default().to_owned(),
                    mark: metadata["annotations"][MARK].as_str().map(str::to_owned),
                    is_deleted: metadata["deletionTimestamp"].is_string(),
                };
                by_ordinal.insert(ordinal, claim);
            }
        }
        Ok(Self {
            api,
            set,
            cluster_id,
            by_ordinal,
        })
    }

    /// The mark that is valid for a claim. The setting `cluster.id` can give two clusters one id, so the mark also names the claim of
    /// pod 0, which founds each cluster. A claim from a backup has the old annotations, so the mark also names the claim itself.
    fn valid_mark(&self, ordinal: i32) -> String {
        let uid = |ordinal| self.by_ordinal.get(&ordinal).map_or("", |it| &it.uid);
        format!("{}/{}/{}", self.cluster_id, uid(0), uid(ordinal))
    }

    /// Whether a run has begun to remove this node from this cluster.
    pub fn is_marked(&self, ordinal: i32) -> bool {
        let claim = self.by_ordinal.get(&ordinal);
        claim.is_some_and(|claim| claim.mark == Some(self.valid_mark(ordinal)))
    }

    /// Marks the claim of a member, before its removal begins.
    pub async fn mark(&mut self, ordinal: i32) {
        let mark = self.valid_mark(ordinal);
        let Some(claim) = self.by_ordinal.get_mut(&ordinal) else {
            return;
        };
        // The chart of 0.2.0 does not give the right to annotate. This run needs only the mark in memory.
        if let Err(error) = self
            .api
            .annotate(CLAIMS, &claim.name, MARK, Some(&mark))
            .await
        {
            note(&format!(
                "{error:#}; if this job is interrupted, the claim {} stays",
                claim.name
            ));
        }
        claim.mark = Some(mark);
    }

    /// Clears the mark of a member that stays.
    pub async fn unmark(&self, ordinal: i32) -> Result<()> {
        if let Some(claim) = self.by_ordinal.get(&ordinal)
            && claim.mark.is_some()
        {
            self.api.annotate(CLAIMS, &claim.name, MARK, None).await?;
        }
        Ok(())
    }

    /// Deletes the claims of removed nodes, and clears the marks of `members`. Removed nodes below `replicas` return in new pods, with
    /// empty volumes.
    pub async fn settle(&self, members: &[i32], replicas: i32) -> Result<()> {
        for (&ordinal, claim) in &self.by_ordinal {
            let (name, pod) = (&claim.name, pod_name(self.set, ordinal));
            if members.contains(&ordinal) {
                self.unmark(ordinal).await?;
            } else if claim.is_deleted || self.is_marked(ordinal) {
                self.api.delete(CLAIMS, name, Some(&claim.uid)).await?;
                println!("deleted the claim {name}");
                if ordinal < replicas {
                    self.api.delete(PODS, &pod, None).await?;
                    println!("deleted the pod {pod}, whose node was removed");
                }
            } else {
                println!(
                    "kept the claim {name}: node {ordinal} is not a member of the cluster {}, and its volume may \
                     have the only data of another cluster",
                    self.cluster_id
                );
            }
        }
        Ok(())
    }
}
