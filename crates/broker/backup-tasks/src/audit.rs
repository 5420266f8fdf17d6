//! The lines of the audit log for tasks in the store.

use dlog_backup::topic::Source;
use dlog_broker_cluster::audit::{self, Effect, Subject};
use dlog_broker_cluster::message::uploads::Mend;
use dlog_broker_cluster::text::listed;
use dlog_broker_coordinators::topics::TopicError;
use dlog_broker_node::request_id;

use super::tasks::{StoreResult, StoreTask};
use super::tiered::MendRequest;

/// Begins the line for a task in the store. Call it in the request, and its result with the outcome of the task. The task outlives
/// the request, so the line does not depend on a client that waits.
pub(super) fn of_store_task(
    task: &StoreTask,
) -> impl FnOnce(&Result<StoreResult, TopicError>) + use<> {
    let change = match task {
        StoreTask::Status
        | StoreTask::ListBackups
        | StoreTask::TailEnds
        | StoreTask::Sizes(_)
        | StoreTask::UnknownTopic(_, false) => None,
        StoreTask::Mend(request) => mending(request),
        StoreTask::UnknownTopic(id, true) => Some(format!("gave up the unknown topic {id}")),
        StoreTask::Check => Some("checked the store with test objects".to_owned()),
        StoreTask::CreateBackup(name) => Some(format!("created the backup {name}")),
        StoreTask::DeleteBackup(name) => Some(format!("deleted the backup {name}")),
        StoreTask::RestoreTopic(request) => {
            let source = match &request.source {
                Source::Backup(name) => format!("the backup {name}"),
                Source::Lost => "its lost records".to_owned(),
                Source::Id(id) => format!("its copies with the id {id}"),
                _ => "its copies".to_owned(),
            };
            let (topic, name) = (&request.topic, &request.new_name);
            Some(format!(
                "began to restore the topic {topic} as {name} from {source}"
            ))
        }
    };
    let caller = request_id::caller();
    move |outcome| {
        if let (Some(caller), Some(change), Some(effect)) = (caller, change, effect(outcome)) {
            audit::log(&caller, Subject::Store, &change, effect);
        }
    }
}

/// A task that fails in a partition may have changed the others, or its leader has not answered.
fn effect(outcome: &Result<StoreResult, TopicError>) -> Option<Effect> {
    match outcome {
        Ok(StoreResult::Mended(results)) if results.iter().any(|(_, it)| it.is_err()) => {
            Some(Effect::Unknown)
        }
        outcome => Effect::of(outcome),
    }
}

fn mending(request: &MendRequest) -> Option<String> {
    let place = match request.partition {
        Some(index) => format!("partition {index} of the topic {}", request.topic),
        None => format!("the topic {}", request.topic),
    };
    let (kind, offsets) = match &request.task {
        Mend::Inspect => return None,
        Mend::Repair | Mend::RepairWithChecksums => {
            return Some(format!("asked for the repair of {place}"));
        }
        Mend::ForgetLost(offsets) => ("lost", offsets),
        Mend::ForgetHeld(offsets) => ("held", offsets),
    };
    let offsets =
        (offsets.iter()).map(|it| format!("{} to {}", it.start, it.end.saturating_sub(1)));
    let offsets = listed(offsets);
    Some(format!("gave up the {kind} offsets {offsets} of {place}"))
}

#[cfg(test)]
mod tests {
    use dlog_broker_cluster::message::uploads::Mended;

    use super::*;

    #[test]
    fn a_repair_is_done_only_if_no_partition_has_failed() {
        let with = |second| {
            let results = vec![(0, Ok(Mended::default())), (1, second)];
            effect(&Ok(StoreResult::Mended(results)))
        };
        assert!(matches!(with(Ok(Mended::default())), Some(Effect::Done)));
        assert!(matches!(with(Err(String::new())), Some(Effect::Unknown)));
    }
}
