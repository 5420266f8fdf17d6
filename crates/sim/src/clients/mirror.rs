//! The operator of a mirror. It sends the same requests as `dlog mirror`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_context::operator_messages::{Question, Reply};
use dlog_broker_mirror::{Cutover, MirrorQuestion, MirrorReply};
use dlog_client::{ClientError, Position};
use dlog_metadata::mirror::{MirrorPlan, MirrorState, Source};
use kafka_protocol::ResponseError;

use super::operate::ask_once;
use super::{Shared, produce_once, tiered};
use crate::run::CHANGING;

/// The name of the mirror.
pub const MIRROR: &str = "old";

/// Time between two looks at a cut-over.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

async fn ask(target: &Shared, question: MirrorQuestion) -> Result<MirrorReply, ClientError> {
    match ask_once(&target.connect().await, &Question::Mirror(question)).await? {
        Reply::Mirror(reply) => Ok(reply),
        refused => Err(ClientError::Usage(format!("{refused:?}"))),
    }
}

/// Creates the mirror, for all topics and groups. Nothing may fail meanwhile.
pub async fn create(target: Arc<Shared>, source: String, rate: Option<u64>) {
    let plan = MirrorPlan {
        source: Source::Address(source),
        topics: vec![".*".to_owned()],
        exclude: Vec::new(),
        groups: vec![".*".to_owned()],
        rate,
    };
    let question = || MirrorQuestion::Create(MIRROR.to_owned(), plan.clone());
    target.retry(|| ask(&target, question())).await;
}

/// Ends the compaction of a topic at the source. A cut-over refuses a topic that is compacted there and tiered here.
pub async fn end_compaction(source: Arc<Shared>, topic: &'static str) {
    tiered::configure(source, topic, &[("cleanup.policy", "delete")]).await;
}

/// Begins cut-overs until all topics but one are done. `source` is `None` if it is lost.
pub async fn cut_over(target: Arc<Shared>, left_out: &'static str, source: Option<Arc<Shared>>) {
    loop {
        let status = target.retry(|| ask(&target, MirrorQuestion::Status(None)));
        let MirrorReply::Status(mirrors) = status.await else {
            panic!("unexpected response to a status request");
        };
        let all = mirrors.iter().flat_map(|it| &it.topics);
        let wanted = all.filter(|it| *it.name != *left_out && !it.state.is_done());
        if wanted.clone().next().is_none() {
            return;
        }
        if wanted.clone().any(|it| it.state == MirrorState::Copying) {
            let request = Cutover {
                name: MIRROR.to_owned(),
                topics: wanted.map(|it| it.name.clone()).collect(),
                is_dry_run: false,
                is_source_lost: source.is_none(),
            };
            let answer = ask(&target, MirrorQuestion::Cutover(request)).await;
            tracing::info!(?answer, "the operator has asked for a cut-over");
            if let (Ok(MirrorReply::Checked(check)), Some(source)) = (answer, &source) {
                // A request to tier a topic may take effect long after its client gave up.
                for topic in CHANGING {
                    let conflict = format!("{topic} no longer follows the source: its tiering");
                    if check.refusals.iter().any(|it| it.starts_with(&conflict)) {
                        end_compaction(source.clone(), topic).await;
                    }
                }
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Creates a topic of the source again, and moves its log start beyond `old_end`. If `pauses`, the mirror sees only the result.
/// `source` must have a history of its own.
pub async fn replace_topic(
    (source, target): (Arc<Shared>, Arc<Shared>),
    (topic, old_end): (&'static str, i64),
    pauses: bool,
) {
    if pauses {
        let pause = || ask(&target, MirrorQuestion::Pause(MIRROR.to_owned()));
        target.retry(pause).await;
    }
    let client = source.connect().await;
    let delete = || async {
        match client.delete_topic(topic).await {
            // An earlier attempt has deleted it.
            Err(error)
                if error.response_error() == Some(ResponseError::UnknownTopicOrPartition) =>
            {
                Ok(())
            }
            deleted => deleted,
        }
    };
    source.retry(delete).await;
    source.create_topic(topic, 1, &[]).await;
    let client = source.connect().await;
    let ends = || client.offsets(topic, &[0], Position::End, false);
    while source.retry(ends).await[&0] <= old_end + 1 {
        produce_once(source.clone(), 1, topic).await;
    }
    let deletion = (topic.to_owned(), 0, old_end + 1);
    source.ledger.lock().deletions.insert(deletion);
    let start = BTreeMap::from([(0, old_end + 1)]);
    source.retry(|| client.delete_records(topic, &start)).await;
    let resume = || ask(&target, MirrorQuestion::Resume(MIRROR.to_owned()));
    target.retry(resume).await;
}
