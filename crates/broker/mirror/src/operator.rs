//! The requests of `dlog mirror`.

use std::collections::BTreeSet;
use std::sync::Arc;

use dlog_broker_cluster::message::mirror::{MirrorAnswer, MirrorRequest};
use dlog_broker_cluster::mirror_commands::{MirrorStep, PlanChange, unknown_mirror};
use dlog_broker_cluster::plan::mirrored::refusal;
use dlog_broker_cluster::plan::{check_readers, deletion};
use dlog_broker_coordinators::topics::TopicError;
use dlog_env::task::BoxFuture;
use dlog_metadata::MetadataImage;
use dlog_metadata::mirror::{Mirror, MirrorPlan, SeenAtSource, Source};
use dlog_metadata::record::MIRROR_VERSION;
use dlog_security::acl::{Operation, Resource};
use dlog_view::mirrors::{CutoverCheck, MirrorStatus};
use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};

use super::check::Checking;
use super::source::{Mark, SourceClient, SourceError, check_name};
use super::status::{self, MaySee};
use super::survey::{Patterns, Survey};
use super::{Handle, Mirrors, inventory};

/// The most mirrors of a cluster.
const MAX_MIRRORS: usize = 100;

/// The most bytes of the source and the patterns of a mirror.
const MAX_PLAN_BYTES: usize = 256 << 10;

/// A request of an operator. The texts are names of mirrors.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MirrorQuestion {
    /// Creates a mirror.
    Create(String, MirrorPlan),
    /// Asks for the state of one mirror, or of all.
    Status(Option<String>),
    /// Pauses a mirror.
    Pause(String),
    /// Resumes a mirror.
    Resume(String),
    /// Deletes a mirror whose topics were cut over.
    Delete(String),
    /// Deletes a mirrored topic, and copies it again.
    Restart {
        /// The topic.
        topic: String,
        /// Whether only the offsets on both sides are wanted.
        is_dry_run: bool,
    },
    /// Checks topics, and begins their cut-over.
    Cutover(Cutover),
}

/// A further request of an operator. It is sent in place of a whole `Question`, and gets [`MirrorReply::Done`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MirrorTask {
    /// Changes the rate or the patterns of the mirror with this name.
    #[serde(rename = "mirror_alter")]
    Alter(String, PlanChange),
    /// Asks what the mirror with this name does not copy.
    #[serde(rename = "mirror_left_out")]
    LeftOut(String),
}

impl MirrorTask {
    /// The operation on the cluster that the caller needs.
    pub fn operation(&self) -> Operation {
        match self {
            Self::Alter(..) => Operation::Alter,
            Self::LeftOut(_) => Operation::Describe,
        }
    }
}

/// A request for a cut-over.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Cutover {
    /// The name of the mirror.
    pub name: String,
    /// The patterns of the topics.
    pub topics: Vec<String>,
    /// Whether only the checks are wanted.
    pub is_dry_run: bool,
    /// Whether the topics become writable without a request to the source.
    pub is_source_lost: bool,
}

/// The answer to a [`MirrorQuestion`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MirrorReply {
    /// The change was made. The lines describe it.
    Done(Vec<String>),
    /// To `Status`.
    Status(Vec<MirrorStatus>),
    /// To `Cutover`. Without refusals, and unless it is a dry run, the cut-over has begun.
    Checked(CutoverCheck),
}

impl MirrorQuestion {
    /// Encodes this question as a request of the API for operators.
    pub fn to_request(&self) -> String {
        serde_json::json!({ "mirror": self }).to_string()
    }

    /// The operation on the cluster that the caller needs.
    pub fn operation(&self) -> Operation {
        match self {
            Self::Status(_) => Operation::Describe,
            _ => Operation::Alter,
        }
    }
}

fn invalid(message: impl Into<String>) -> TopicError {
    TopicError::new(ResponseError::InvalidRequest, message)
}

impl From<SourceError> for TopicError {
    fn from(error: SourceError) -> Self {
        refusal(error.to_string())
    }
}

impl Mirrors {
    /// Answers an operator whose right on the cluster was checked.
    pub fn answer_operator<'a>(
        self: &'a Arc<Self>,
        question: MirrorQuestion,
        may_see: MaySee<'a>,
    ) -> BoxFuture<'a, Result<MirrorReply, TopicError>> {
        Box::pin(async move {
            self.state.cluster.has_majority().await;
            let image = self.state.image();
            let find = |name: &str| {
                image
                    .mirror(name)
                    .map(|it| (self.handle(name, it), it))
                    .ok_or_else(|| unknown_mirror(name))
            };
            let (name, step) = match question {
                MirrorQuestion::Create(name, plan) => {
                    return self.create(&name, plan).await.map(MirrorReply::Done);
                }
                MirrorQuestion::Restart { topic, is_dry_run } => {
                    return self
                        .restart(&image, &topic, is_dry_run)
                        .await
                        .map(MirrorReply::Done);
                }
                MirrorQuestion::Cutover(request) => {
                    let (handle, mirror) = find(&request.name)?;
                    return handle
                        .cut_over(&image, mirror, &request, may_see)
                        .await
                        .map(MirrorReply::Checked);
                }
                MirrorQuestion::Status(name) => {
                    let names = name.map_or_else(
                        || image.mirrors().map(|(name, _)| name.clone()).collect(),
                        |name| vec![name],
                    );
                    let mut all = Vec::new();
                    for name in names {
                        let (handle, mirror) = find(&name)?;
                        all.push(status::of(
                            &handle,
                            &image,
                            mirror,
                            &handle.reports().await,
                            may_see,
                        ));
                    }
                    return Ok(MirrorReply::Status(all));
                }
                MirrorQuestion::Pause(name) => (name, MirrorStep::Pause),
                MirrorQuestion::Resume(name) => (name, MirrorStep::Resume),
                MirrorQuestion::Delete(name) => (name, MirrorStep::Delete),
            };
            find(&name)?.0.submit(step).await?;
            Ok(MirrorReply::Done(Vec::new()))
        })
    }

    /// As [`Mirrors::answer_operator`].
    pub async fn run_task(
        self: &Arc<Self>,
        task: MirrorTask,
        may_see: MaySee<'_>,
    ) -> Result<MirrorReply, TopicError> {
        self.state.cluster.has_majority().await;
        let image = self.state.image();
        let (MirrorTask::Alter(name, _) | MirrorTask::LeftOut(name)) = &task;
        let mirror = image.mirror(name).ok_or_else(|| unknown_mirror(name))?;
        let MirrorTask::Alter(_, change) = &task else {
            return Ok(MirrorReply::Done(inventory::stored_lines(mirror, may_see)));
        };
        check_change(&image, (name, mirror), change)?;
        self.handle(name, mirror)
            .submit(MirrorStep::Alter(change.clone()))
            .await?;
        Ok(MirrorReply::Done(Vec::new()))
    }

    /// Creates a mirror with its topics, unless one of them cannot be mirrored.
    async fn create(
        self: &Arc<Self>,
        name: &str,
        plan: MirrorPlan,
    ) -> Result<Vec<String>, TopicError> {
        check_plan(&self.state.image(), name, &plan)?;
        let mirror = Mirror {
            id: self.state.random.uuid(),
            cluster_id: self.try_everywhere(&plan.source).await?,
            plan,
            is_paused: false,
            is_finished: false,
            deleted: BTreeSet::new(),
            failure: None,
            seen: SeenAtSource::default(),
        };
        let (handle, source) = (
            self.handle(name, &mirror),
            SourceClient::open(self, &mirror).await?,
        );
        let mut survey = Survey::of(&handle, &source, &mirror, None).await?;
        if let Some((topic, reason)) = survey.refused.first_key_value() {
            return Err(refusal(format!(
                "{topic} cannot be mirrored: {reason}; --exclude leaves it out"
            )));
        }
        if let Some((_, error)) = survey.keep_changes(&handle, &mirror).into_iter().next() {
            return Err(error);
        }
        if survey.topics.is_empty() {
            return Err(refusal(
                "the source shows no topic that matches: check --topics and the DESCRIBE permission on the source's topics",
            ));
        }
        let lines = describe_new(&survey, &mirror.plan.topics)?;
        handle.submit(MirrorStep::Create(Box::new(mirror))).await?;
        survey.apply(&handle).await?;
        Ok(lines)
    }

    /// Lets each node reach the source, because each may lead a partition. Returns the cluster id of the source.
    async fn try_everywhere(self: &Arc<Self>, source: &Source) -> Result<String, TopicError> {
        let mut ids = BTreeSet::new();
        for (node, answer) in self.ask_all(&MirrorRequest::Try(source.clone())).await {
            let Some(MirrorAnswer::Tried(tried)) = answer else {
                return Err(refusal(format!(
                    "node {node} does not respond: all nodes must be running"
                )));
            };
            ids.insert(tried.map_err(|reason| {
                refusal(format!("node {node} cannot use the source: {reason}"))
            })?);
        }
        match (ids.pop_first(), ids.is_empty()) {
            (Some(id), true) if id != self.state.identity.cluster_id => Ok(id),
            (_, true) => Err(refusal(
                "the source has the id of this cluster: specify a different cluster",
            )),
            (_, false) => Err(refusal(
                "the nodes reach different clusters: give every node the same properties file for the source",
            )),
        }
    }

    /// The old records may be the only copy, so the source must have the topic. Returns the offsets on both sides.
    async fn restart(
        self: &Arc<Self>,
        image: &MetadataImage,
        name: &str,
        is_dry_run: bool,
    ) -> Result<Vec<String>, TopicError> {
        let found = image.topic(name).and_then(|topic| {
            let mirrored = image.mirrored(topic.id)?;
            Some((topic, &mirrored.mirror, image.mirror(&mirrored.mirror)?))
        });
        let missing = || {
            TopicError::new(
                ResponseError::ResourceNotFound,
                format!("no mirror copies a topic {name}"),
            )
        };
        let (topic, mirror_name, mirror) = found.ok_or_else(missing)?;
        deletion::check_enabled(&self.state.settings().given)?;
        deletion::check_unprotected(topic)?;
        let (handle, source) = (
            self.handle(mirror_name, mirror),
            SourceClient::open(self, mirror).await?,
        );
        let mut survey = Survey::of(&handle, &source, mirror, Some(name)).await?;
        let Some(new) = survey.topics.pop() else {
            let reason = survey
                .refused
                .remove(name)
                .unwrap_or_else(|| "the source does not have it".to_owned());
            return Err(refusal(format!("{name} cannot be copied again: {reason}")));
        };
        let (theirs, reports) = (
            source.topics(Some(&[name.to_owned()])).await?,
            handle.reports().await,
        );
        let theirs: Vec<_> = theirs.values().flatten().collect();
        let (starts, ends) = (
            source.marks(&theirs, Mark::Start).await?,
            source.marks(&theirs, Mark::HighWatermark).await?,
        );
        let shown = |range: Option<(i64, i64)>| {
            range.map_or_else(
                || "nothing known".to_owned(),
                |(start, end)| format!("offsets {start} to {end}"),
            )
        };
        let lines = (0..)
            .take(topic.partitions.len().max(ends.len()))
            .map(|index| {
                let here = reports
                    .partitions
                    .get(&(topic.id, index))
                    .map(|it| (it.start, it.end));
                let key = (topic.name.clone(), index);
                let there = starts.get(&key).copied().zip(ends.get(&key).copied());
                format!(
                    "{name}-{index}: {} here, {} at the source",
                    shown(here),
                    shown(there)
                )
            });
        let lines = lines.collect();
        if !is_dry_run {
            handle.submit(MirrorStep::Restart(topic.id, new)).await?;
        }
        Ok(lines)
    }
}

/// Returns the notes of a new mirror. Kafka hides a topic without an error, so a pattern without a topic gets one.
fn describe_new(survey: &Survey, patterns: &[String]) -> Result<Vec<String>, TopicError> {
    let names = survey.topics.iter().map(|it| &*it.name);
    let used = Patterns::new(patterns).map_err(invalid)?.used_by(names);
    let unused = patterns.iter().zip(used).filter(|(_, is_used)| !is_used);
    let unused = unused.map(|(pattern, _)| {
        format!("{pattern} matches no topic yet: check the pattern and the DESCRIBE permission at the source")
    });
    let notes = survey.notes.iter();
    let notes = notes.map(|(topic, note)| format!("{topic} {note}"));
    Ok(unused.chain(notes).collect())
}

fn check_patterns(plan: &MirrorPlan) -> Result<(), TopicError> {
    let lists = [&plan.topics, &plan.exclude, &plan.groups];
    let bytes: usize = lists.into_iter().flatten().map(|it| it.len() + 1).sum();
    if bytes + plan.source.to_string().len() > MAX_PLAN_BYTES {
        return Err(invalid(format!(
            "the source and the patterns have more than {MAX_PLAN_BYTES} bytes"
        )));
    }
    lists
        .into_iter()
        .try_for_each(|it| Patterns::new(it).map(drop))
        .map_err(invalid)
}

/// New patterns must keep all topics that are being copied. Otherwise a typing error would end a copy.
fn check_change(
    image: &MetadataImage,
    (name, mirror): (&str, &Mirror),
    change: &PlanChange,
) -> Result<(), TopicError> {
    if mirror.is_finished {
        return Err(refusal(format!(
            "the mirror {name} has cut its last topic over: create a new one"
        )));
    }
    let mut plan = mirror.plan.clone();
    change.apply(&mut plan);
    check_patterns(&plan)?;
    let patterns = |patterns| Patterns::new(patterns).map_err(invalid);
    let (wanted, excluded) = (patterns(&plan.topics)?, patterns(&plan.exclude)?);
    let copied = image
        .topics_of_mirror(name)
        .filter(|(_, it)| !it.state.is_done());
    match copied
        .map(|(topic, _)| &topic.name)
        .find(|it| !wanted.has(it) || excluded.has(it))
    {
        Some(topic) => Err(refusal(format!(
            "the patterns leave out {topic}, which the mirror copies: keep it in them, cut it over, or delete it here"
        ))),
        None => Ok(()),
    }
}

fn check_plan(image: &MetadataImage, name: &str, plan: &MirrorPlan) -> Result<(), TopicError> {
    check_readers(image, MIRROR_VERSION, "mirrors")?;
    check_name("a mirror", name).map_err(invalid)?;
    if let Source::File(name) = &plan.source {
        check_name("a source", name).map_err(invalid)?;
    }
    check_patterns(plan)?;
    if plan.rate == Some(0) {
        return Err(invalid("the rate must be above 0"));
    }
    if image.mirror(name).is_some() {
        return Err(TopicError::new(
            ResponseError::TopicAlreadyExists,
            format!("the mirror {name} exists already"),
        ));
    }
    match image.mirrors().count() < MAX_MIRRORS {
        true => Ok(()),
        false => Err(refusal(format!(
            "a cluster has at most {MAX_MIRRORS} mirrors: delete one"
        ))),
    }
}

impl Handle {
    async fn cut_over(
        &self,
        image: &MetadataImage,
        mirror: &Mirror,
        request: &Cutover,
        may_see: MaySee<'_>,
    ) -> Result<CutoverCheck, TopicError> {
        let patterns = Patterns::new(&request.topics).map_err(invalid)?;
        let topics = image
            .topics_of_mirror(&self.name)
            .filter(|(topic, it)| !it.state.is_done() && patterns.has(&topic.name));
        let mut topics: Vec<_> = topics.map(|(topic, it)| (&**topic, it)).collect();
        topics.sort_by_key(|(topic, _)| &topic.name);
        if topics.is_empty() {
            return Err(refusal(format!(
                "the mirror {} copies no topic that matches",
                self.name
            )));
        }
        if !topics
            .iter()
            .all(|(topic, _)| may_see(Resource::topic(&topic.name)))
        {
            let message = "a cut-over needs DESCRIBE on each of its topics";
            return Err(TopicError::new(
                ResponseError::ClusterAuthorizationFailed,
                message,
            ));
        }
        let checking = Checking {
            handle: self,
            image,
            mirror,
            topics: &topics,
            patterns: &patterns,
            may_see,
        };
        let check = checking.run(request.is_source_lost).await;
        if check.refusals.is_empty() && !request.is_dry_run {
            let ids = topics.iter().map(|(topic, _)| topic.id).collect();
            self.submit(match request.is_source_lost {
                true => MirrorStep::Close(ids),
                false => MirrorStep::Drain(self.state().random.uuid(), ids),
            })
            .await?;
        }
        Ok(check)
    }
}
