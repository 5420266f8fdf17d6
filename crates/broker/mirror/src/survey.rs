//! Finds the topics that a mirror takes from its source, with their settings.

use std::collections::BTreeMap;

use dlog_broker_cluster::mirror_commands::{MirrorStep, OPTIONAL_SETTINGS, SourceTopic};
use dlog_broker_cluster::plan::mirrored::{MIRRORED_SETTINGS, refusal};
use dlog_broker_coordinators::internal_topics::is_internal;
use dlog_broker_coordinators::topics::TopicError;
use dlog_client::TopicInfo;
use dlog_metadata::MetadataImage;
use dlog_metadata::configs::check_topic_config;
use dlog_metadata::image::Configs;
use dlog_metadata::mirror::Mirror;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use regex::RegexSet;

use super::Handle;
use super::describe::{self, Kind, SetOn, SourceSettings};
use super::source::{SourceClient, SourceError, Topics, explain, topic_name};

/// The most topics in one request to the source, and in one change of the metadata.
const TOPICS_AT_ONCE: usize = 100;

/// The topics to which a source and its monitoring write without end. No operator can stop those producers for a cut-over.
const MONITORING_TOPICS: [&str; 12] = [
    "__CruiseControlMetrics",
    "__KafkaCruiseControlModelTrainingSamples",
    "__KafkaCruiseControlPartitionMetricSamples",
    "__amazon_msk_canary",
    "__amazon_msk_canary_state",
    "__strimzi_canary",
    "_confluent-metrics",
    "_confluent-telemetry-metrics",
    "_redpanda.audit_log",
    "strimzi.cruisecontrol.metrics",
    "strimzi.cruisecontrol.modeltrainingsamples",
    "strimzi.cruisecontrol.partitionmetricsamples",
];

const MONITORS_SOURCE: &str =
    "is not mirrored: it monitors the source, so --topics takes it only by its exact name";

/// The topic in which Kafka lists its offloaded segments.
const REMOTE_METADATA_TOPIC: &str = "__remote_log_metadata";

/// The one setting that Kafka before 3.6 has for both bounds of timestamps.
const OLD_TIMESTAMP_BOUND: &str = "message.timestamp.difference.max.ms";

/// Regular expressions of whole names.
pub(super) struct Patterns(RegexSet);

impl Patterns {
    pub(super) fn new(patterns: &[String]) -> Result<Self, String> {
        // Each one alone first, so that an error shows the user's text, and no bracket reaches beyond it.
        let invalid = |error: regex::Error| {
            let text = error.to_string();
            // One of its lines only points at the fault.
            let lines = text.lines().map(str::trim);
            let lines = lines.filter(|it| !it.trim_matches('^').is_empty());
            let reason = Vec::from_iter(lines).join(" ");
            format!(
                "a pattern is not a valid regular expression (commas separate patterns): {reason}"
            )
        };
        RegexSet::new(patterns).map_err(invalid)?;
        let whole = patterns.iter().map(|pattern| anchored(pattern));
        RegexSet::new(whole).map(Self).map_err(invalid)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.0.is_match(name)
    }

    /// Whether a topic monitors the source, and no pattern is exactly its name.
    pub(super) fn avoids(&self, topic: &str) -> bool {
        MONITORING_TOPICS.contains(&topic) && !self.0.patterns().contains(&anchored(topic))
    }

    /// Returns for each pattern whether one of these names matches it.
    pub(super) fn used_by<'a>(&self, names: impl Iterator<Item = &'a str>) -> Vec<bool> {
        let mut used = vec![false; self.0.len()];
        for place in names.flat_map(|name| self.0.matches(name)) {
            used[place] = true;
        }
        used
    }
}

fn anchored(pattern: &str) -> String {
    format!("^(?:{pattern})$")
}

/// The topics of a source that match a plan.
#[derive(Default)]
pub(super) struct Survey {
    pub topics: Vec<SourceTopic>,
    /// The topics that cannot be mirrored, with the reasons.
    pub refused: BTreeMap<String, String>,
    /// The topics that differ here, each with the rest of a sentence about it.
    pub notes: Vec<(String, String)>,
    /// The topics that the patterns leave out.
    pub unmatched: Vec<String>,
}

impl Survey {
    /// Asks the source for the topics of a mirror, or only for one.
    pub(super) async fn of(
        handle: &Handle,
        source: &SourceClient,
        mirror: &Mirror,
        only: Option<&str>,
    ) -> Result<Self, SourceError> {
        let (seen_ms, mut survey) = (handle.state().now_ms(), Self::default());
        let mut all = source.topics(None).await?;
        all.retain(|name, _| only.is_none_or(|only| only == name));
        let image = handle.state().image();
        let topics = survey.select(all, &image, (&handle.name, mirror))?;
        for topics in topics.chunks(TOPICS_AT_ONCE) {
            let names = Vec::from_iter(topics.iter().map(|it| it.name.clone()));
            let mut described = describe::settings(source, Kind::Topic, &names).await?;
            for name in unreadable(source, topics).await? {
                let reason = "the mirror lacks the READ permission on it at the source";
                described.insert(name, Err(reason.to_owned()));
            }
            for topic in topics {
                let missing = || Err("the source has not described it".to_owned());
                let settings = described.remove(&topic.name).unwrap_or_else(missing);
                let here = image.topic(&topic.name).map(|it| &it.configs);
                let name = topic.name.clone();
                match settings.and_then(|settings| mirrored_settings(&settings, here)) {
                    Ok((configs, note)) => {
                        survey.notes.extend(note.map(|note| (name.clone(), note)));
                        survey.topics.push(SourceTopic {
                            name,
                            source_id: topic.id,
                            new_id: handle.state().random.uuid(),
                            partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
                            configs,
                            seen_ms,
                        });
                    }
                    Err(reason) => drop(survey.refused.insert(name, reason)),
                }
            }
        }
        Ok(survey)
    }

    /// Returns the topics that a mirror wants, and notes the others. A topic that it copies stays, whatever the patterns are.
    fn select(
        &mut self,
        all: Topics,
        image: &MetadataImage,
        (mirror_name, mirror): (&str, &Mirror),
    ) -> Result<Vec<TopicInfo>, SourceError> {
        let patterns = |patterns| Patterns::new(patterns).map_err(SourceError::Unavailable);
        let (wanted, excluded) = (
            patterns(&mirror.plan.topics)?,
            patterns(&mirror.plan.exclude)?,
        );
        let mut topics = Vec::new();
        for (name, found) in all {
            let owner = image.topic(&name).and_then(|it| image.ever_mirrored(it.id));
            let is_taken = owner.is_some_and(|it| it.mirror == mirror_name);
            let note = match found {
                _ if is_internal(&name) || name == REMOTE_METADATA_TOPIC => continue,
                Ok(topic) if topic.internal => {
                    Some("is not mirrored: it is internal at the source".to_owned())
                }
                _ if !is_taken && (!wanted.has(&name) || excluded.has(&name)) => {
                    self.unmatched.push(name);
                    continue;
                }
                _ if !is_taken && wanted.avoids(&name) => Some(MONITORS_SOURCE.to_owned()),
                Err(error) => Some(format!("is not compared: {}", explain(&error))),
                Ok(topic) => {
                    let note = difference(image, mirror, &topic);
                    topics.push(topic);
                    note
                }
            };
            self.notes.extend(note.map(|note| (name, note)));
        }
        Ok(topics)
    }

    /// Returns the topics of a mirror that need a change here. Those that this cluster refuses count as refused.
    pub(super) async fn of_changes(
        handle: &Handle,
        source: &SourceClient,
        mirror: &Mirror,
    ) -> Result<Self, SourceError> {
        let mut survey = Self::of(handle, source, mirror, None).await?;
        let errors = survey.keep_changes(handle, mirror).into_iter();
        let reasons = errors.map(|(name, error)| (name, error.message));
        survey.refused.extend(reasons);
        Ok(survey)
    }

    /// Keeps only the topics that need a change here. Returns the errors of those that this cluster refuses.
    pub(super) fn keep_changes(
        &mut self,
        handle: &Handle,
        mirror: &Mirror,
    ) -> Vec<(String, TopicError)> {
        let mut errors = Vec::new();
        let follow = |topic: &SourceTopic| handle.planning(mirror, |it| it.follow(topic));
        self.topics.retain(|topic| match follow(topic) {
            Ok(followed) => {
                let conflict = followed.conflict.map(refusal);
                errors.extend(conflict.map(|error| (topic.name.clone(), error)));
                !followed.records.is_empty()
            }
            Err(error) => {
                errors.push((topic.name.clone(), error));
                false
            }
        });
        errors
    }

    /// Creates and changes the topics here.
    pub(super) async fn apply(&self, handle: &Handle) -> Result<(), TopicError> {
        for topics in self.topics.chunks(TOPICS_AT_ONCE) {
            handle.submit(MirrorStep::Follow(topics.to_vec())).await?;
        }
        Ok(())
    }
}

/// Returns how a wanted topic differs here, besides its settings and the reasons for which the mirror refuses it.
fn difference(image: &MetadataImage, mirror: &Mirror, theirs: &TopicInfo) -> Option<String> {
    let topic = image.topic(&theirs.name)?;
    let is_same_source = |name: &str| {
        image
            .mirror(name)
            .is_some_and(|it| it.cluster_id == mirror.cluster_id)
    };
    let Some(mirrored) = image
        .ever_mirrored(topic.id)
        .filter(|it| is_same_source(&it.mirror))
    else {
        return mirror
            .is_finished
            .then(|| "exists on both sides, and no mirror copies it".to_owned());
    };
    if !mirrored.stopped.is_empty() {
        return Some(
            "takes no settings and partitions of the source while it is stopped".to_owned(),
        );
    }
    let here = topic.partition(0)?.settled().count();
    let there = theirs.partitions.first()?.replicas.len();
    (here < there).then(|| format!("has {there} replicas at the source, and {here} here"))
}

/// Returns the topics that may not be read. Each broker checks that right first, also one that leads no partition.
async fn unreadable(
    source: &SourceClient,
    topics: &[TopicInfo],
) -> Result<Vec<String>, SourceError> {
    let wanted = |topic: &TopicInfo| {
        let beyond_end = FetchPartition::default().with_fetch_offset(i64::MAX);
        FetchTopic::default()
            .with_topic(topic_name(&topic.name))
            .with_partitions(vec![beyond_end])
    };
    let request = FetchRequest::default().with_topics(topics.iter().map(wanted).collect());
    let denied = source
        .client
        .call(&request, 12)
        .await?
        .responses
        .into_iter()
        .filter(|topic| {
            let mut codes = topic.partitions.iter().map(|it| it.error_code);
            codes.any(|code| code == ResponseError::TopicAuthorizationFailed.code())
        });
    Ok(denied.map(|topic| topic.topic.to_string()).collect())
}

/// Returns the settings that a topic gets here, and a note about the others. *No default of this cluster may decide which records
/// are deleted*, so a topic without usable values for that is refused.
fn mirrored_settings(
    source: &SourceSettings,
    here: Option<&Configs>,
) -> Result<(Configs, Option<String>), String> {
    let mut taken = BTreeMap::new();
    let mut left_out = Vec::new();
    for (name, (value, set_on)) in source {
        let is_optional = OPTIONAL_SETTINGS.contains(&name.as_str()) && *set_on != SetOn::Nothing;
        let is_always_taken =
            MIRRORED_SETTINGS.contains(&name.as_str()) || name == OLD_TIMESTAMP_BOUND;
        if is_optional && check_topic_config(name, Some(value)).is_ok() {
            taken.insert(name.clone(), value.clone());
        } else if *set_on == SetOn::Resource
            && !is_always_taken
            && here.and_then(|it| it.get(name)) != Some(value)
        {
            left_out.push(name.as_str());
        }
    }
    for (place, name) in MIRRORED_SETTINGS.into_iter().enumerate() {
        let is_bound = name.starts_with("message.timestamp.") && name.ends_with(".max.ms");
        let found = source
            .get(name)
            .or(source.get(OLD_TIMESTAMP_BOUND).filter(|_| is_bound));
        match found.map(|(value, _)| (value, check_topic_config(name, Some(value)))) {
            Some((value, Ok(_))) => drop(taken.insert(name.to_owned(), value.clone())),
            _ if place < 3 => {
                return Err(format!(
                    "this cluster cannot use its {name}: change that at the source"
                ));
            }
            Some(_) => left_out.push(name),
            None => {}
        }
    }
    Ok((
        taken,
        (!left_out.is_empty())
            .then(|| format!("has settings that are not copied: {}", left_out.join(", "))),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_takes_the_effective_settings_or_is_refused() {
        let given = [
            ("cleanup.policy", "compact,delete", SetOn::Resource),
            ("retention.ms", "-1", SetOn::Nothing),
            ("retention.bytes", "5", SetOn::Nothing),
            ("segment.bytes", "none", SetOn::Nothing),
            ("min.insync.replicas", "2", SetOn::Resource),
            (OLD_TIMESTAMP_BOUND, "9", SetOn::Resource),
        ];
        let mut source: SourceSettings = given
            .map(|(name, value, set_on)| (name.into(), (value.into(), set_on)))
            .into();
        let (taken, note) = mirrored_settings(&source, None).unwrap();
        assert_eq!(
            Vec::from_iter(taken.values()),
            ["compact,delete", "9", "9", "5", "-1"]
        );
        assert!(
            note.unwrap()
                .ends_with(": min.insync.replicas, segment.bytes")
        );
        source.remove("retention.ms");
        assert!(
            mirrored_settings(&source, None)
                .unwrap_err()
                .contains("retention.ms")
        );
    }

    #[test]
    fn patterns_match_whole_names() {
        let patterns = Patterns::new(&["a|b".into(), "c.*".into()]).unwrap();
        assert_eq!(
            ["a", "ab", "cd", "dc"].map(|it| patterns.has(it)),
            [true, false, true, false]
        );
        assert!(Patterns::new(&["a)|(b".into()]).is_err());
    }
}
