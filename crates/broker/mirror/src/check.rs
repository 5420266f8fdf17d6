//! The checks before a cut-over.

use std::collections::BTreeMap;

use dlog_broker_cluster::message::mirror::{Committed, MirrorAnswer, MirrorRequest};
use dlog_broker_hosting::reconcile::settings_of;
use dlog_client::{PartitionInfo, TopicInfo};
use dlog_metadata::mirror::{Mirror, MirrorState, Mirrored};
use dlog_metadata::{MetadataImage, TopicImage};
use dlog_security::acl::Resource;
use dlog_view::mirrors::CutoverCheck;
use uuid::Uuid;

use super::groups::{self, Pass};
use super::leader::Reports;
use super::omissions::{self, Omissions};
use super::source::{Mark, SourceClient, SourceError, explain};
use super::source_groups::Listing;
use super::status::{MaySee, lag_of, missed_line, skipped_reason};
use super::survey::{Patterns, Survey};
use super::{Handle, inventory, tombstones};

const NO_GROUPS: &str = "the source lists no group with offsets in these topics: if such groups exist, check --groups and the DESCRIBE permission on them";

/// A topic whose last record at the source is younger than this may have producers, in ms.
const RECENT_WRITE_MS: i64 = 30_000;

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
            notes.extend(missed_line(topic, mirrored, &reports));
            if let Some(lag @ 1..) = lag_of(reports.of(topic)) {
                notes.push(format!("{} is {lag} offsets behind the source", topic.name));
            }
            let open: usize = reports
                .of(topic)
                .flatten()
                .map(|it| it.open_transactions)
                .sum();
            if is_source_lost && open > 0 {
                notes.push(format!("{} has {open} open transactions, which will be aborted although they may be committed in other partitions", topic.name));
            }
        }
        check.notes.extend(self.expired().await);
        if is_source_lost {
            check
                .notes
                .extend(inventory::stored_lines(self.mirror, self.may_see));
            // The groups may have lacked their offsets long before the loss.
            let findings = reports.findings.unwrap_or_default();
            let age_s = findings
                .offsets_ms
                .map(|at_ms| (self.handle.state().now_ms() - at_ms) / 1000);
            check.notes.extend(age_s.map(|age_s| {
                format!("the last complete copy of the group offsets is {age_s} s old")
            }));
            return check;
        }
        if self.mirror.is_paused {
            check.refusals.push(format!(
                "the mirror is paused: run `dlog mirror resume {}`",
                self.handle.name
            ));
        } else if let Err(error) = Box::pin(self.ask_source(&reports, &mut check)).await {
            check.refusals.push(format!(
                "{error}; if the source is permanently lost, add --source-is-lost"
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
        let mut theirs = Vec::new();
        for found in source.topics(Some(&check.topics)).await?.into_values() {
            match found {
                Ok(topic) => theirs.push(topic),
                Err(error) => check
                    .refusals
                    .push(format!("at the source: {}", explain(&error))),
            }
        }
        // The source commits without a dead replica, and the cut-over needs only its leaders.
        let mut partial = Omissions::default();
        let is_partial = |it: &PartitionInfo| it.in_sync.len() < it.replicas.len();
        for topic in theirs
            .iter()
            .filter(|it| it.partitions.iter().any(is_partial))
        {
            partial.add(
                omissions::TOPIC,
                &topic.name,
                "lacks a replica at the source",
            );
        }
        self.add_notes(partial, check);
        self.find_writers(&source, &Vec::from_iter(&theirs), reports, check)
            .await?;
        self.compare_topics(&source, check).await?;
        self.compare_groups(&source, reports, check).await?;
        let found = inventory::of_cluster(self.handle, &source, self.mirror, check).await?;
        self.add_notes(found, check);
        Ok(())
    }

    fn add_notes(&self, found: Omissions, check: &mut CutoverCheck) {
        check
            .notes
            .extend(omissions::lines(&found.into_list(), self.may_see));
    }

    /// Names what would keep the cut-over waiting. Producers may run during a dry run, so they only get a note.
    async fn find_writers(
        &self,
        source: &SourceClient,
        theirs: &[&TopicInfo],
        reports: &Reports,
        check: &mut CutoverCheck,
    ) -> Result<(), SourceError> {
        // In this order, only an open transaction makes the second offset the lower one.
        let high = source.marks(theirs, Mark::HighWatermark).await?;
        let stable = source.marks(theirs, Mark::LastStable).await?;
        let (recent_ms, mut found) = (
            self.handle.state().now_ms() - RECENT_WRITE_MS,
            Omissions::default(),
        );
        for (topic, _) in self.topics {
            let name = &topic.name;
            if self.patterns.avoids(name) {
                check.refusals.push(format!("{name} monitors the source, and never stops getting records: delete it here, or leave it out with --topics"));
            }
            for it in reports.of(topic).flatten() {
                let key = (name.clone(), it.key.1);
                if stable.get(&key) < high.get(&key) {
                    found.add(
                        omissions::TOPIC,
                        name,
                        "has an open transaction at the source: the cut-over fails unless it ends",
                    );
                } else if it.open_transactions > 0 && stable.get(&key) == Some(&it.end) {
                    check.refusals.push(format!("{name}-{} lacks the end of a transaction, which the source has removed: run `dlog mirror restart {name}`", key.1));
                } else if it.grown_ms > Some(recent_ms) {
                    found.add(omissions::TOPIC, name, "has recently received records at the source: the cut-over fails unless its producers have stopped");
                }
            }
        }
        self.add_notes(found, check);
        Ok(())
    }

    /// Names the topics of the source that the cut-over would leave out, or take with old settings.
    async fn compare_topics(
        &self,
        source: &SourceClient,
        check: &mut CutoverCheck,
    ) -> Result<(), SourceError> {
        let mut survey = Survey::of_changes(self.handle, source, self.mirror).await?;
        let is_meant =
            |name: &str| self.patterns.has(name) && (self.may_see)(Resource::topic(name));
        // The mirror may have added a topic since those of the cut-over were chosen. The survey then does not name it.
        let newest = self.handle.state().image();
        let added = newest.topics_of_mirror(&self.handle.name);
        let added = added.filter(|(topic, _)| self.image.ever_mirrored(topic.id).is_none());
        let changed = survey.topics.iter().map(|it| &*it.name);
        let names = changed.chain(added.map(|(topic, _)| &*topic.name));
        for name in names.filter(|name| is_meant(name) && !survey.refused.contains_key(*name)) {
            check.refusals.push(format!(
                "{name} is new at the source, or has changed there: try again in 30 s, when the mirror has applied the change"
            ));
        }
        for name in &check.topics {
            if let Some(reason) = survey.refused.remove(name) {
                check.refusals.push(format!(
                    "{name} {}",
                    skipped_reason(self.handle, name, &reason)
                ));
            }
        }
        check
            .notes
            .extend(inventory::deleted_lines(self.mirror, self.may_see));
        self.add_notes(inventory::of_topics(self.handle, &survey), check);
        Ok(())
    }

    async fn compare_groups(
        &self,
        source: &SourceClient,
        reports: &Reports,
        check: &mut CutoverCheck,
    ) -> Result<(), SourceError> {
        let ids: Vec<_> = self.topics.iter().map(|(topic, _)| topic.id).collect();
        let listing = Listing::of(source, self.mirror).await?;
        let results =
            groups::copy(self.handle, source, (&listing, reports), Pass::Check(&ids)).await?;
        if results.is_empty() {
            check.notes.push(NO_GROUPS.to_owned());
        }
        let mut found =
            inventory::of_groups(self.handle, source, self.mirror, (&listing, &results)).await?;
        for group in listing
            .groups
            .iter()
            .filter(|it| results.contains_key(&it.group))
        {
            if !["", "empty", "dead"].contains(&&*group.state.to_lowercase()) {
                found.add(
                    omissions::GROUP,
                    &group.group,
                    "is active at the source: stop its consumers first, or they will read some records twice",
                );
            }
        }
        for (name, result) in &results {
            if let Committed::Failed(reason) = result {
                found.add(
                    omissions::GROUP,
                    name,
                    &format!("delays the cut-over, which fails if this lasts: {reason}"),
                );
            }
        }
        if results
            .values()
            .any(|it| matches!(it, Committed::Refused(_)))
        {
            check.refusals.push(
                "the offsets of a group cannot be copied: see the note about that group".to_owned(),
            );
        }
        self.add_notes(found, check);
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
