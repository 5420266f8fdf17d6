//! The task of one mirror on the controller's node: it follows topics, copies group offsets, and runs cut-overs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::message::mirror::Findings;
use dlog_broker_cluster::mirror_commands::MirrorStep;
use dlog_broker_hosting::reconcile::settings_of;
use dlog_metadata::MetadataImage;
use dlog_metadata::mirror::{Mirror, MirrorState, Mirrored};
use tokio::time::{Instant, sleep};

use super::groups::{self, Pass, check_committed};
use super::leader::Reports;
use super::source::{Mark, SourceClient, SourceError};
use super::source_groups::Listing;
use super::survey::Survey;
use super::tombstones::{self, Reached};
use super::{Handle, cutover, group_settings, inventory, status};

/// The time between two looks at the metadata of this cluster.
const TICK: Duration = Duration::from_millis(200);

const OFFSETS_INTERVAL: Duration = Duration::from_secs(5);
const TOPICS_INTERVAL: Duration = Duration::from_secs(30);

/// One of this many copies of offsets stores the progress of share groups.
const SHARE_PROGRESS_ROUNDS: u32 = 6;

/// The time after a cut-over in which the source is watched for late records, in ms.
const WATCH_MS: i64 = 24 * 3_600_000;

/// Runs until the mirror is deleted.
pub(super) async fn run(handle: Handle) {
    let is_deleted = async {
        while handle.mirror(&handle.state().image()).is_some() {
            sleep(TICK).await;
        }
    };
    let working = async {
        tokio::join!(
            handle.watch_topics(),
            handle.watch_progress(),
            handle.watch_cutovers()
        )
    };
    tokio::select! {
        biased;
        () = is_deleted => {}
        _ = working => {}
    }
    handle.all.findings.lock().remove(&handle.id);
}

impl Handle {
    pub(super) fn is_controller(&self) -> bool {
        let leader = self.state().cluster.controller.leader();
        leader.is_some_and(|it| it.node == self.state().node_id())
    }

    /// Waits until this time has come and this node is the controller. Returns the metadata and the mirror.
    async fn turn(&self, at: Instant) -> (Arc<MetadataImage>, Mirror) {
        loop {
            let image = self.state().image();
            if !self.is_controller() {
                if self.all.findings.lock().remove(&self.id).is_some() {
                    self.all.metrics.forget_status(&self.name);
                }
            } else if let Some(mirror) = self
                .mirror(&image)
                .filter(|_| Instant::now() >= at)
                .cloned()
            {
                return (image, mirror);
            }
            sleep(TICK).await;
        }
    }

    pub(super) fn note(&self, change: impl FnOnce(&mut Findings)) {
        change(self.all.findings.lock().entry(self.id).or_default());
    }

    /// Returns the client, which stays until a request fails.
    pub(super) async fn client(
        &self,
        kept: &mut Option<SourceClient>,
        mirror: &Mirror,
    ) -> Result<SourceClient, SourceError> {
        match kept {
            Some(source) => Ok(source.clone()),
            None => Ok(kept
                .insert(SourceClient::open(&self.all, mirror).await?)
                .clone()),
        }
    }

    /// Returns the text of an error, and drops the client.
    fn error_of(
        &self,
        result: Result<(), SourceError>,
        kept: &mut Option<SourceClient>,
    ) -> Option<String> {
        let error = result.err()?;
        self.all.metrics.count_error(&self.name);
        *kept = None;
        Some(error.to_string())
    }

    async fn watch_cutovers(&self) {
        loop {
            let (image, mirror) = self.turn(Instant::now() + TICK).await;
            let mut states = image.topics_of_mirror(&self.name).map(|(_, it)| it.state);
            if let Some(MirrorState::Draining { attempt }) =
                states.find(|it| matches!(it, MirrorState::Draining { .. }))
            {
                cutover::drain(self, &mirror, attempt).await;
            }
            cutover::close(self).await;
        }
    }

    async fn watch_topics(&self) {
        let mut kept = None;
        loop {
            let (image, mirror) = self.turn(Instant::now()).await;
            let looking = async {
                let watched = self.watched(&image);
                if mirror.is_paused || (mirror.is_finished && watched.is_empty()) {
                    kept = None;
                    return Ok(());
                }
                let source = self.client(&mut kept, &mirror).await?;
                let followed = self.follow_topics(&source, &mirror).await;
                self.find_late_records(&source, &watched)
                    .await
                    .and(followed)
            };
            let result = looking.await;
            let error = self.error_of(result, &mut kept);
            let next = Instant::now()
                + if error.is_some() || mirror.is_paused {
                    OFFSETS_INTERVAL
                } else {
                    TOPICS_INTERVAL
                };
            self.note(|it| it.topics_error = error);
            let is_unaltered = || {
                self.mirror(&self.state().image())
                    .is_some_and(|it| it.plan == mirror.plan)
            };
            while Instant::now() < next && is_unaltered() {
                sleep(TICK).await;
            }
        }
    }

    async fn follow_topics(
        &self,
        source: &SourceClient,
        mirror: &Mirror,
    ) -> Result<(), SourceError> {
        let survey = Survey::of_changes(self, source, mirror).await?;
        survey.apply(self).await?;
        self.note(|it| it.skipped.clone_from(&survey.refused));
        inventory::store(self, source, mirror, &survey).await
    }

    /// Returns the topics whose cut-over is recent, by name.
    fn watched<'a>(&'a self, image: &'a MetadataImage) -> BTreeMap<String, &'a Mirrored> {
        let now_ms = self.state().now_ms();
        let is_watched = |it: &Mirrored| matches!(it.state, MirrorState::Done { at_ms } if now_ms - at_ms < WATCH_MS);
        let topics = image.topics_of_mirror(&self.name);
        let watched = topics.filter(|(_, it)| is_watched(it));
        let mut by_name = BTreeMap::new();
        by_name.extend(watched.map(|(topic, it)| (topic.name.to_string(), it)));
        by_name
    }

    /// Looks for records that producers have written to the source after the cut-over.
    async fn find_late_records(
        &self,
        source: &SourceClient,
        watched: &BTreeMap<String, &Mirrored>,
    ) -> Result<(), SourceError> {
        if watched.is_empty() {
            return Ok(());
        }
        let topics = source
            .topics(Some(&Vec::from_iter(watched.keys().cloned())))
            .await?;
        let topics: Vec<_> = topics.values().flatten().collect();
        let mut late = BTreeMap::<String, i64>::new();
        for ((name, index), end) in source.marks(&topics, Mark::HighWatermark).await? {
            let stored = watched
                .get(&*name)
                .and_then(|it| it.ends.get(usize::try_from(index).ok()?));
            if let count @ 1.. = end - stored.copied().unwrap_or(0) {
                *late.entry(name.to_string()).or_default() += count;
            }
        }
        self.note(|it| {
            for (topic, records) in late.iter().filter(|(topic, count)| it.late.get(*topic) != Some(count)) {
                tracing::error!(event = "mirror_late_records", mirror = %self.name, topic, records, "producers have written to the source after the cut-over");
            }
            it.late.extend(late);
        });
        Ok(())
    }

    async fn watch_progress(&self) {
        let (mut next, mut kept) = (Instant::now(), None);
        for round in (0..SHARE_PROGRESS_ROUNDS).cycle() {
            let (image, mirror) = self.turn(next).await;
            next = Instant::now() + OFFSETS_INTERVAL;
            let reports = self.reports().await;
            self.note(|_| ());
            self.all
                .metrics
                .show(&status::of(self, &image, &mirror, &reports, &|_| true));
            self.note_compacted(&image, &reports).await;
            self.note_missed(&reports).await;
            let pass = Pass::Periodic {
                stores_progress: round == 0,
            };
            let is_copying = image
                .topics_of_mirror(&self.name)
                .any(|(_, it)| it.state.is_fetching());
            let result = match is_copying && !mirror.is_paused {
                true => self.copy_offsets(&mut kept, &mirror, &reports, pass).await,
                false => {
                    kept = None;
                    Ok(())
                }
            };
            let error = self.error_of(result, &mut kept);
            // A cut-over without the source notes there why it waits.
            let is_closing = image
                .topics_of_mirror(&self.name)
                .any(|(_, it)| it.state == MirrorState::Closing);
            if error.is_some() || !is_closing {
                self.note(|it| it.offsets_error = error);
            }
        }
    }

    async fn copy_offsets(
        &self,
        kept: &mut Option<SourceClient>,
        mirror: &Mirror,
        reports: &Reports,
        pass: Pass<'_>,
    ) -> Result<(), SourceError> {
        let (began_ms, source) = (self.state().now_ms(), self.client(kept, mirror).await?);
        let listing = Listing::of(&source, mirror).await?;
        let settings = group_settings::copy(self, &source, mirror, &listing).await;
        let results = groups::copy(self, &source, (&listing, reports), pass).await?;
        check_committed(&results)?;
        self.note(|it| (it.offsets_ms, it.groups) = (Some(began_ms), results.len()));
        settings
    }

    /// Stores the offsets that the source has deleted before their copy. A leader forgets them at its restart.
    pub(super) async fn note_missed(&self, reports: &Reports) {
        let image = self.state().image();
        let steps = image
            .topics_of_mirror(&self.name)
            .filter_map(|(topic, mirrored)| {
                let missed = reports.missed(topic, mirrored);
                (missed != mirrored.seen.missed)
                    .then(|| MirrorStep::Missed(topic.id, Vec::from_iter(missed)))
            });
        for step in steps.collect::<Vec<_>>() {
            // The next round tries again.
            _ = self.submit(step).await;
        }
    }

    /// Stores up to which time compacted topics are complete, and whether they have fallen too far behind.
    async fn note_compacted(&self, image: &MetadataImage, reports: &Reports) {
        let copying = image
            .topics_of_mirror(&self.name)
            .filter(|(_, it)| it.state.is_fetching());
        let steps = copying.filter_map(|(topic, mirrored)| {
            let log = settings_of(self.state(), image, topic).log;
            let reached = Reached {
                complete_ms: reports.of(topic).map(|it| it?.complete_ms).min()??,
                ends: reports
                    .of(topic)
                    .flatten()
                    .fold(0, |sum, it| it.end.wrapping_add(sum)),
            };
            tombstones::note((topic.id, mirrored), &log, reached, self.state().now_ms())
        });
        for step in steps.collect::<Vec<_>>() {
            // The next round tries again.
            _ = self.submit(step).await;
        }
    }
}
