//! The steps of a cut-over on the controller's node. Its state is in the metadata, so another controller can begin them again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::message::mirror::{MirrorAnswer, MirrorRequest};
use dlog_broker_cluster::mirror_commands::MirrorStep;
use dlog_broker_node::partitions::PartitionKey;
use dlog_metadata::mirror::{Mirror, MirrorState, Mirrored};
use dlog_metadata::{MetadataImage, TopicImage};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::groups::{self, Pass, check_committed};
use super::source::{Mark, SourceClient, SourceError};
use super::source_groups::Listing;
use super::survey::Survey;
use super::{Handle, group_settings, share_starts};

/// The time for which the source must stand still.
const QUIET_TIME: Duration = Duration::from_secs(10);

/// The time after which draining begins no further step, and the topics return to copying.
const DEADLINE: Duration = Duration::from_secs(60);

/// The time limit of draining that also ends a step.
const MAX_DRAINING: Duration = Duration::from_secs(900);

/// The time between two looks at the source.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// The age at which a cut-over that waits for its leaders reads the settings of the source again.
const MAX_SETTINGS_AGE: Duration = Duration::from_secs(2);

/// The most writers that a failure names.
const MAX_NAMED_WRITERS: usize = 5;

type Ends = BTreeMap<PartitionKey, i64>;

/// The reason why a cut-over cannot finish yet.
struct Obstacle {
    reason: String,
    /// A partition of the source that has writers.
    written: Option<(Arc<str>, i32)>,
}

impl<T: ToString> From<T> for Obstacle {
    fn from(reason: T) -> Self {
        Self {
            reason: reason.to_string(),
            written: None,
        }
    }
}

/// The time that counts for [`DEADLINE`]. The longest step does not: it may survey a large source over a slow link.
#[derive(Default)]
struct Spent {
    counted: Duration,
    longest: Duration,
}

impl Spent {
    fn add_step(&mut self, time: Duration) {
        self.counted += time.min(self.longest);
        self.longest = time.max(self.longest);
    }

    fn is_over(&self) -> bool {
        self.counted >= DEADLINE
    }
}

struct Draining<'a> {
    handle: &'a Handle,
    mirror: &'a Mirror,
    attempt: Uuid,
    kept: Option<SourceClient>,
    /// The ends of the source, and the time since when they have stood still.
    quiet: Option<(Ends, Instant)>,
    /// The time when the topics have last taken the settings of the source.
    followed_at: Option<Instant>,
    /// The last obstacle besides the quiet time.
    obstacle: Obstacle,
}

/// Runs a cut-over until its topics are done, or copy again.
pub(super) async fn drain(handle: &Handle, mirror: &Mirror, attempt: Uuid) {
    let obstacle = "the source has not responded".into();
    let mut draining = Draining {
        handle,
        mirror,
        attempt,
        kept: None,
        quiet: None,
        followed_at: None,
        obstacle,
    };
    if timeout(MAX_DRAINING, draining.run()).await == Ok(true) {
        return;
    }
    let reason = draining.failure().await;
    tracing::warn!(event = "mirror_cutover_failed", mirror = %handle.name, reason, "the cut-over has failed, and mirroring of its topics resumes");
    _ = handle.submit(MirrorStep::GiveUp(attempt, reason)).await;
}

fn topics_in<'a>(
    image: &'a MetadataImage,
    mirror: &'a str,
    state: MirrorState,
) -> Vec<(&'a TopicImage, &'a Mirrored)> {
    let topics = image
        .topics_of_mirror(mirror)
        .filter(|(_, it)| it.state == state);
    topics
        .map(|(topic, mirrored)| (&**topic, mirrored))
        .collect()
}

impl Draining<'_> {
    /// Returns `false` if the time is over.
    async fn run(&mut self) -> bool {
        let mut spent = Spent::default();
        let state = MirrorState::Draining {
            attempt: self.attempt,
        };
        loop {
            let image = self.handle.state().image();
            let topics = topics_in(&image, &self.handle.name, state);
            if topics.is_empty() || !self.handle.is_controller() {
                return true;
            }
            if spent.is_over() {
                return false;
            }
            let began = Instant::now();
            if let Err(obstacle) = self.step(&topics).await {
                self.obstacle = obstacle;
            }
            sleep(LOOK_INTERVAL).await;
            spent.add_step(began.elapsed());
        }
    }

    /// Looks at the source, and finishes the cut-over if it has been quiet for long enough.
    async fn step(&mut self, topics: &[(&TopicImage, &Mirrored)]) -> Result<(), Obstacle> {
        let source = self.handle.client(&mut self.kept, self.mirror).await?;
        let before = self.quiet.take();
        let ends = look(&source, topics, before.as_ref().map(|(ends, _)| ends)).await?;
        let since = before.map_or_else(Instant::now, |(_, since)| since);
        self.quiet = Some((ends.clone(), since));
        if since.elapsed() < QUIET_TIME {
            return Ok(());
        }
        self.follow_settings(&source, topics).await?;
        let seal = |keys: Vec<PartitionKey>| {
            MirrorRequest::Seal(
                self.attempt,
                keys.into_iter().map(|key| (key, ends[&key])).collect(),
            )
        };
        let reached = ask_leaders(self.handle, topics, &ends, seal).await?;
        let (listed, reports) = (
            Listing::of(&source, self.mirror).await?,
            self.handle.reports().await,
        );
        if ends.keys().any(|key| {
            reports
                .partitions
                .get(key)
                .is_none_or(|it| it.problem.is_some())
        }) {
            return Err("a leader in this cluster has not reported its log end offset".into());
        }
        self.handle.note_missed(&reports).await;
        group_settings::copy(self.handle, &source, self.mirror, &listed).await?;
        check_committed(
            &groups::copy(
                self.handle,
                &source,
                (&listed, &reports),
                Pass::Final(self.attempt),
            )
            .await?,
        )?;
        look(&source, topics, Some(&ends)).await?;
        finish(
            self.handle,
            MirrorState::Draining {
                attempt: self.attempt,
            },
            reached,
        )
        .await
    }

    /// Takes the settings that the source has changed since the checks.
    async fn follow_settings(
        &mut self,
        source: &SourceClient,
        topics: &[(&TopicImage, &Mirrored)],
    ) -> Result<(), Obstacle> {
        if self
            .followed_at
            .is_some_and(|at| at.elapsed() < MAX_SETTINGS_AGE)
        {
            return Ok(());
        }
        let survey = Survey::of_changes(self.handle, source, self.mirror).await?;
        survey.apply(self.handle).await?;
        for (topic, _) in topics {
            if let Some(reason) = survey.refused.get(&*topic.name) {
                return Err(
                    format!("{} no longer follows the source: {reason}", topic.name).into(),
                );
            }
        }
        self.followed_at = Some(Instant::now());
        Ok(())
    }

    async fn failure(&self) -> String {
        let Obstacle { reason, written } = &self.obstacle;
        let (Some((topic, index)), Some(source)) = (written, &self.kept) else {
            return reason.clone();
        };
        let mut producers = source
            .client
            .active_producers(topic, *index)
            .await
            .unwrap_or_default();
        producers.sort_by_key(|it| {
            std::cmp::Reverse((it.transaction_start.is_some(), it.last_timestamp_ms))
        });
        let ids: Vec<_> = producers
            .iter()
            .take(MAX_NAMED_WRITERS)
            .map(|it| it.producer_id.to_string())
            .collect();
        match ids.is_empty() {
            true => reason.clone(),
            false => format!("{reason}; the ids of its last writers: {}", ids.join(", ")),
        }
    }
}

/// Returns the ends of topics at the source, unless they differ from those `before` or a transaction is open.
async fn look(
    source: &SourceClient,
    topics: &[(&TopicImage, &Mirrored)],
    before: Option<&Ends>,
) -> Result<Ends, Obstacle> {
    let names: Vec<_> = topics
        .iter()
        .map(|(topic, _)| topic.name.to_string())
        .collect();
    let found = source.topics(Some(&names)).await?;
    let mut theirs = Vec::new();
    for (topic, mirrored) in topics {
        let found = found.get(&*topic.name).and_then(|it| it.as_ref().ok());
        let found = found.filter(|it| mirrored.source_id.is_nil() || it.id == mirrored.source_id);
        let found = found.filter(|it| it.partitions.len() == topic.partitions.len());
        theirs.push(found.ok_or_else(|| {
            format!(
                "the source lacks {}, or its partition count differs",
                topic.name
            )
        })?);
    }
    // In this order, equal offsets show that no transaction was open in between.
    let stable = source.marks(&theirs, Mark::LastStable).await?;
    let high = source.marks(&theirs, Mark::HighWatermark).await?;
    let mut ends = Ends::new();
    for (topic, _) in topics {
        for index in (0..).take(topic.partitions.len()) {
            let (name, key) = ((topic.name.clone(), index), (topic.id, index));
            let missing =
                || SourceError::Unavailable(format!("the source lacks {}-{index}", topic.name));
            let end = *high.get(&name).ok_or_else(missing)?;
            if stable.get(&name) != Some(&end)
                || before.is_some_and(|before| before.get(&key) != Some(&end))
            {
                let reason = format!(
                    "{}-{index} is still receiving records at the source, or has an open transaction: stop its producers",
                    topic.name
                );
                return Err(Obstacle {
                    reason,
                    written: Some(name),
                });
            }
            ends.insert(key, end);
        }
    }
    Ok(ends)
}

/// Each topic, with the leader epoch and the end of each partition.
type Reached = Vec<(Uuid, Vec<(i32, i64)>)>;

/// Sends each leader a request with its partitions. Fails unless all partitions are ready.
async fn ask_leaders(
    handle: &Handle,
    topics: &[(&TopicImage, &Mirrored)],
    ends: &Ends,
    request: impl Fn(Vec<PartitionKey>) -> MirrorRequest,
) -> Result<Reached, Obstacle> {
    let mut by_leader = BTreeMap::<i32, Vec<PartitionKey>>::new();
    for (topic, _) in topics {
        for (leader, index) in topic
            .partitions
            .iter()
            .zip(0..)
            .filter_map(|(it, index)| Some((it.leader?, index)))
        {
            by_leader.entry(leader).or_default().push((topic.id, index));
        }
    }
    let asking: Vec<_> = by_leader
        .into_iter()
        .map(|(node, keys)| handle.all.ask(node, request(keys)))
        .collect();
    let mut epochs = BTreeMap::new();
    for answer in join_all(asking).await {
        if let Some(MirrorAnswer::Ready(ready)) = answer {
            epochs.extend(ready);
        }
    }
    let of_topic = |(topic, _): &(&TopicImage, &Mirrored)| {
        let reached = (0..).take(topic.partitions.len()).map(|index| {
            let found = epochs.get(&(topic.id, index)).copied().zip(ends.get(&(topic.id, index)).copied());
            found.ok_or_else(|| format!("{}-{index} has not committed all records of the source: wait until `dlog mirror status` shows no lag", topic.name))
        });
        Ok((topic.id, reached.collect::<Result<_, String>>()?))
    };
    topics.iter().map(of_topic).collect()
}

async fn finish(handle: &Handle, from: MirrorState, topics: Reached) -> Result<(), Obstacle> {
    let (count, at_ms) = (topics.len(), handle.state().now_ms());
    handle
        .submit(MirrorStep::Finish {
            from,
            topics,
            at_ms,
        })
        .await?;
    tracing::info!(event = "mirror_cut_over", mirror = %handle.name, topics = count, "producers can write to the topics of the cut-over");
    Ok(())
}

/// Takes the next step for the topics whose source is lost. It has no deadline, because they never copy again.
pub(super) async fn close(handle: &Handle) {
    let image = handle.state().image();
    let topics = topics_in(&image, &handle.name, MirrorState::Closing);
    let (unknown, known): (Vec<_>, Vec<_>) =
        topics.into_iter().partition(|(_, it)| it.ends.is_empty());
    if !unknown.is_empty() {
        let reports = handle.reports().await;
        handle.note_missed(&reports).await;
        for (topic, mirrored) in unknown {
            let highest = reports.of(topic).map(|it| {
                let it = it.filter(|it| it.is_closing)?;
                let copied = it.end.max(it.source_end.unwrap_or(0));
                Some(copied.max(mirrored.used_end(it.key.1)))
            });
            if let Some(ends) = highest.collect::<Option<Vec<_>>>() {
                _ = handle.submit(MirrorStep::StoreEnds(topic.id, ends)).await;
            }
        }
    }
    let partition_ends = known.iter().flat_map(|(topic, it)| {
        (0..)
            .zip(&it.ends)
            .map(|(index, end)| ((topic.id, index), *end))
    });
    let mut ends = Ends::new();
    ends.extend(partition_ends);
    if !known.is_empty()
        && let Ok(reached) = ask_leaders(handle, &known, &ends, MirrorRequest::Close).await
    {
        if let Err(error) = share_starts::apply(handle, &known).await {
            handle.note(|it| it.offsets_error = Some(format!("the cut-over waits: {error}")));
            return;
        }
        _ = finish(handle, MirrorState::Closing, reached).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_longest_step_does_not_count_for_the_deadline() {
        let mut spent = Spent::default();
        for time in [QUIET_TIME, DEADLINE * 3, LOOK_INTERVAL] {
            spent.add_step(time);
            assert!(!spent.is_over());
        }
        spent.add_step(DEADLINE);
        assert!(spent.is_over());
    }
}
