//! Finds the topics that a mirror takes from its source, with their settings.

use std::collections::BTreeMap;

use dlog_client::TopicInfo;
use dlog_metadata::configs::check_topic_config;
use dlog_metadata::mirror::{Mirror, MirrorPlan};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{DescribeConfigsRequest, FetchRequest};
use regex::RegexSet;

use super::Handle;
use super::source::{SourceClient, SourceError, topic_name};
use crate::cluster::mirror::{MIRRORED_SETTINGS, MirrorStep, Planning, SourceTopic, refusal};
use crate::internal_topics::is_internal;
use crate::topics::TopicError;

/// The most topics in one request to the source, and in one change of the metadata.
const TOPICS_AT_ONCE: usize = 100;

/// The type of resource of a topic's settings.
const TOPIC_RESOURCE: i8 = 2;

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
            format!("a pattern is not a regular expression, and a comma ends each one: {reason}")
        };
        RegexSet::new(patterns).map_err(invalid)?;
        let whole = patterns.iter().map(|pattern| format!("^(?:{pattern})$"));
        RegexSet::new(whole).map(Self).map_err(invalid)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.0.is_match(name)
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

/// The topics of a source that match a plan.
#[derive(Default)]
pub(super) struct Survey {
    pub topics: Vec<SourceTopic>,
    /// The topics that cannot be mirrored, with the reasons.
    pub refused: BTreeMap<String, String>,
    /// The topics with settings that are left out, with these.
    pub notes: BTreeMap<String, String>,
}

impl Survey {
    /// Asks the source for the topics of a plan, or only for one.
    pub(super) async fn of(
        handle: &Handle,
        source: &SourceClient,
        plan: &MirrorPlan,
        only: Option<&str>,
    ) -> Result<Self, SourceError> {
        let patterns = |patterns| Patterns::new(patterns).map_err(SourceError::Unavailable);
        let (wanted, excluded) = (patterns(&plan.topics)?, patterns(&plan.exclude)?);
        let is_wanted = |it: &TopicInfo| {
            let is_own = it.internal || is_internal(&it.name) || it.name == REMOTE_METADATA_TOPIC;
            !is_own
                && wanted.has(&it.name)
                && !excluded.has(&it.name)
                && only.is_none_or(|only| only == it.name)
        };
        let seen_ms = handle.state().now_ms();
        let all = source.topics(None).await?.into_values();
        let topics: Vec<_> = all.filter_map(Result::ok).filter(is_wanted).collect();
        let mut survey = Self::default();
        for topics in topics.chunks(TOPICS_AT_ONCE) {
            let (mut settings, unreadable) = (
                settings_of(source, topics).await?,
                unreadable(source, topics).await?,
            );
            for topic in topics {
                let settings = match unreadable.contains(&topic.name) {
                    true => Err("the mirror lacks the right READ on it at the source".to_owned()),
                    false => settings
                        .remove(&topic.name)
                        .unwrap_or_else(|| Err("the source has not described it".to_owned())),
                };
                match settings.and_then(|settings| mirrored_settings(&settings)) {
                    Ok((configs, note)) => {
                        survey
                            .notes
                            .extend(note.map(|note| (topic.name.clone(), note)));
                        survey.topics.push(SourceTopic {
                            name: topic.name.clone(),
                            source_id: topic.id,
                            new_id: handle.state().random.uuid(),
                            partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
                            configs,
                            seen_ms,
                        });
                    }
                    Err(reason) => drop(survey.refused.insert(topic.name.clone(), reason)),
                }
            }
        }
        Ok(survey)
    }

    /// Returns the topics of a mirror that need a change here. Those that this cluster refuses count as refused.
    pub(super) async fn of_changes(
        handle: &Handle,
        source: &SourceClient,
        mirror: &Mirror,
    ) -> Result<Self, SourceError> {
        let mut survey = Self::of(handle, source, &mirror.plan, None).await?;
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
        let (image, mut errors) = (handle.state().image(), Vec::new());
        let planner = &handle.state().cluster.planner(&image);
        let planning = Planning {
            planner,
            name: &handle.name,
            mirror,
        };
        self.topics.retain(|topic| match planning.follow(topic) {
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

/// The effective settings of a topic at the source, each with whether it is set on the topic itself.
type SourceSettings = BTreeMap<String, (String, bool)>;

async fn settings_of(
    source: &SourceClient,
    topics: &[TopicInfo],
) -> Result<BTreeMap<String, Result<SourceSettings, String>>, SourceError> {
    const SET_ON_TOPIC: i8 = 1;
    let resource = |topic: &TopicInfo| {
        let resource = DescribeConfigsResource::default().with_resource_type(TOPIC_RESOURCE);
        resource
            .with_resource_name(topic_name(&topic.name).0)
            .with_configuration_keys(None)
    };
    let request =
        DescribeConfigsRequest::default().with_resources(topics.iter().map(resource).collect());
    let results = source
        .client
        .call(&request, 4)
        .await?
        .results
        .into_iter()
        .map(|result| {
            let settings = result.configs.iter().filter_map(|it| {
                Some((
                    it.name.to_string(),
                    (
                        it.value.as_ref()?.to_string(),
                        it.config_source == SET_ON_TOPIC,
                    ),
                ))
            });
            let settings = match ResponseError::try_from_code(result.error_code) {
                None => Ok(settings.collect()),
                Some(ResponseError::TopicAuthorizationFailed) => Err(
                    "the mirror lacks the right DESCRIBE_CONFIGS on it at the source".to_owned(),
                ),
                Some(error) => Err(format!("the source does not describe it: {error}")),
            };
            (result.resource_name.to_string(), settings)
        });
    Ok(results.collect())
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
) -> Result<(BTreeMap<String, String>, Option<String>), String> {
    let mut taken = BTreeMap::new();
    let own = source
        .iter()
        .filter(|(name, (_, is_own))| *is_own && !MIRRORED_SETTINGS.contains(&name.as_str()));
    let mut left_out: Vec<&str> = own
        .map(|(name, _)| name.as_str())
        .filter(|name| *name != OLD_TIMESTAMP_BOUND)
        .collect();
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
            .then(|| format!("these settings are not copied: {}", left_out.join(", "))),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_takes_the_effective_settings_or_is_refused() {
        let given = [
            ("cleanup.policy", "compact,delete", true),
            ("retention.ms", "-1", false),
            ("retention.bytes", "5", false),
            ("segment.bytes", "none", false),
            ("min.insync.replicas", "2", true),
            (OLD_TIMESTAMP_BOUND, "9", true),
        ];
        let mut source: SourceSettings = given
            .map(|(name, value, is_own)| (name.into(), (value.into(), is_own)))
            .into();
        let (taken, note) = mirrored_settings(&source).unwrap();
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
            mirrored_settings(&source)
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
