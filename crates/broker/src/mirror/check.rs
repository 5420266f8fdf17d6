//! The checks before a cut-over.

use std::collections::BTreeMap;

use dlog_metadata::mirror::{Mirror, MirrorState, Mirrored};
use dlog_metadata::{MetadataImage, TopicImage};
use dlog_security::acl::Resource;
use dlog_view::mirrors::CutoverCheck;
use uuid::Uuid;

use super::groups::{self, Pass};
use super::leader::Reports;
use super::source::{SourceClient, SourceError};
use super::status::{MaySee, lag_of, skipped_line};
use super::survey::{Patterns, Survey};
use super::{Handle, tombstones};
use crate::cluster::message::mirror::{Committed, MirrorAnswer, MirrorRequest};
use crate::reconcile::settings_of;

const NO_GROUPS: &str = "the source shows no group with offsets in these topics: if it has some, check --groups, and the right DESCRIBE on them";

/// The checks of some topics.
pub(super) struct Checking<'a> {
    pub handle: &'a Handle,
    pub image: &'a MetadataImage,
    pub mirror: &'a Mirror,
    pub topics: &'a [(&'a TopicImage, &'a Mirrored)],
    /// The patterns that have chosen them.
    pub patterns: &'a Patterns,
    pub may_see: MaySee<'a>,
}

impl Checking<'_> {
    pub(super) async fn run(&self, is_source_lost: bool) -> CutoverCheck {
        let mut check = CutoverCheck {
            topics: self
                .topics
                .iter()
                .map(|(topic, _)| topic.name.to_string())
                .collect(),
            ..CutoverCheck::default()
        };
        let reports = self.handle.reports().await;
        for (topic, mirrored) in self.topics {
            let findings = self.findings(topic, mirrored, &reports);
            match is_source_lost {
                true => check.notes.extend(findings),
                false => check.refusals.extend(findings),
            }
            let notes = &mut check.notes;
            if let Some(lag @ 1..) = lag_of(reports.of(topic)) {
                notes.push(format!("{} lacks {lag} offsets of the source", topic.name));
            }
            let open: usize = reports
                .of(topic)
                .flatten()
                .map(|it| it.open_transactions)
                .sum();
            if is_source_lost && open > 0 {
                notes.push(format!("{} has {open} open transactions, which are aborted; other partitions may have their commits", topic.name));
            }
        }
        check.notes.extend(self.expired().await);
        if is_source_lost {
            return check;
        }
        if self.mirror.is_paused {
            check.refusals.push(format!(
                "the mirror is paused: run `dlog mirror resume {}`",
                self.handle.name
            ));
        } else if let Err(error) = self.ask_source(&reports, &mut check).await {
            check.refusals.push(format!(
                "{error}; if the source is gone for good, add --source-is-lost"
            ));
        }
        check
    }

    /// Returns what speaks against the cut-over of a topic.
    fn findings(&self, topic: &TopicImage, mirrored: &Mirrored, reports: &Reports) -> Vec<String> {
        let (name, state) = (&topic.name, self.handle.state());
        let mut findings = Vec::new();
        if mirrored.state == MirrorState::Closing {
            findings.push(format!("{name} is being cut over without its source"));
        }
        if let Some((index, reason)) = mirrored.stopped.first_key_value() {
            findings.push(format!("{name}-{index} has stopped: {reason}"));
        }
        let is_whole =
            |it: &dlog_metadata::PartitionImage| it.settled().all(|node| it.isr.contains(&node));
        let mut partitions = topic.partitions.iter().zip(reports.of(topic));
        if let Some(index) =
            partitions.position(|(it, progress)| !is_whole(it) || progress.is_none())
        {
            findings.push(format!(
                "{name}-{index} lacks a leader or a replica here: see `dlog cluster status`"
            ));
        }
        let problems = reports.of(topic).flatten();
        let mut problems = problems.filter_map(|it| Some((it.key.1, it.problem.as_ref()?)));
        if let Some((index, reason)) = problems.find(|it| !mirrored.stopped.contains_key(&it.0)) {
            findings.push(format!("{name}-{index} does not advance: {reason}"));
        }
        let log = settings_of(state, self.image, topic).log;
        findings.extend(tombstones::doubt(name, mirrored, &log, state.now_ms()));
        findings
    }

    async fn ask_source(
        &self,
        reports: &Reports,
        check: &mut CutoverCheck,
    ) -> Result<(), SourceError> {
        let source = SourceClient::open(&self.handle.all, self.mirror).await?;
        for (name, found) in source.topics(Some(&check.topics)).await? {
            let is_partial = |it: &dlog_client::PartitionInfo| it.in_sync.len() < it.replicas.len();
            check.refusals.extend(match found {
                Ok(topic) => topic
                    .partitions
                    .into_iter()
                    .find(is_partial)
                    .map(|it| format!("{name}-{} lacks a replica at the source", it.index)),
                Err(error) => Some(format!("at the source: {}", super::source::explain(&error))),
            });
        }
        self.compare_topics(&source, check).await?;
        self.compare_groups(&source, reports, check).await?;
        super::access::compare(&source, self.image.security(), check).await;
        Ok(())
    }

    /// Names the topics of the source that the cut-over would leave out, or take with old settings.
    async fn compare_topics(
        &self,
        source: &SourceClient,
        check: &mut CutoverCheck,
    ) -> Result<(), SourceError> {
        let survey = Survey::of_changes(self.handle, source, self.mirror).await?;
        let is_meant =
            |name: &str| self.patterns.has(name) && (self.may_see)(Resource::topic(name));
        // The mirror may have added a topic since those of the cut-over were chosen. The survey then does not name it.
        let newest = self.handle.state().image();
        let added = newest.topics_of_mirror(&self.handle.name);
        let added = added.filter(|(topic, _)| self.image.mirrored(topic.id).is_none());
        let changed = survey.topics.iter().map(|it| &*it.name);
        let names = changed.chain(added.map(|(topic, _)| &*topic.name));
        for name in names.filter(|name| is_meant(name) && !survey.refused.contains_key(*name)) {
            check.refusals.push(format!(
                "{name} is new at the source, or has changed there: try again in 30 s, when the mirror has followed"
            ));
        }
        for (name, reason) in survey.refused.iter().filter(|(name, _)| is_meant(name)) {
            let line = skipped_line(self.image, name, reason);
            if check.topics.contains(name) {
                check.refusals.push(line);
            } else {
                check.notes.push(line);
            }
        }
        for name in self.mirror.deleted.iter().filter(|name| is_meant(name)) {
            check
                .notes
                .push(format!("{name} is not mirrored: it was deleted here"));
        }
        Ok(())
    }

    async fn compare_groups(
        &self,
        source: &SourceClient,
        reports: &Reports,
        check: &mut CutoverCheck,
    ) -> Result<(), SourceError> {
        let ids: Vec<_> = self.topics.iter().map(|(topic, _)| topic.id).collect();
        let listed = groups::list(source, self.mirror).await?;
        let results: BTreeMap<_, _> =
            groups::copy(self.handle, source, (&listed, reports), Pass::Check(&ids)).await?;
        if results.is_empty() {
            check.notes.push(NO_GROUPS.to_owned());
        }
        for group in listed
            .iter()
            .filter(|it| (self.may_see)(Resource::group(&it.group)))
        {
            let (name, result) = (&group.group, results.get(&group.group));
            let is_active = !["", "empty", "dead"].contains(&&*group.state.to_lowercase());
            if result.is_some() && is_active {
                check.notes.push(format!(
                    "the group {name} runs at the source: stop it first, or it reads records again"
                ));
            }
            check.notes.extend(match result {
                Some(Committed::Ahead) => Some(format!(
                    "the group {name} is ahead here, and keeps those offsets"
                )),
                Some(Committed::Runs) => Some(format!(
                    "the group {name} has members here, so it does not get the offsets of the source"
                )),
                _ => None,
            });
        }
        Ok(())
    }

    /// Returns a note for each topic whose retention may delete records after the cut-over.
    async fn expired(&self) -> Vec<String> {
        let request =
            MirrorRequest::Expired(self.topics.iter().map(|(topic, _)| topic.id).collect());
        let mut counts = BTreeMap::<Uuid, i64>::new();
        for (_, answer) in self.handle.all.ask_all(&request).await {
            if let Some(MirrorAnswer::Expired(found)) = answer {
                found
                    .into_iter()
                    .for_each(|(topic, count)| *counts.entry(topic).or_default() += count);
            }
        }
        let note = |(topic, _): &(&TopicImage, &Mirrored)| {
            let count = counts.get(&topic.id).filter(|count| **count > 0)?;
            Some(format!(
                "{} has about {count} offsets beyond its retention, which may be deleted after the cut-over",
                topic.name
            ))
        };
        self.topics.iter().filter_map(note).collect()
    }
}
