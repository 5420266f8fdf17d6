//! Opens partitions again that could not be opened.

use std::sync::Arc;

use crate::reconcile;
use crate::state::HostState;

/// Tries again to open partitions and to apply their settings, where that failed. Waits for the disk.
pub(crate) fn retry_unopened(state: &Arc<HostState>) {
    for topic in state.partitions.take_to_retry() {
        reopen(state, &topic);
    }
}

fn reopen(state: &Arc<HostState>, name: &str) {
    let _changing = state.partitions.changing.topic(name);
    let image = state.image();
    // The topic may have been deleted or replaced since.
    let (Some(hosted), Some(topic)) = (state.partitions.topic(name), image.topic(name)) else {
        return;
    };
    let opener = state.opener(&image);
    let config = hosted.settings.load().log.clone();
    // The partition objects stay the same, so that code that holds one finds its log there.
    let to_open = hosted.partitions().iter();
    for partition in to_open.filter(|one| one.can_retry_open()) {
        let before = partition.offline_reason();
        let log = opener.open_log(&partition.dir, topic, partition.index, config.clone());
        match &log {
            Ok(_) => {
                tracing::info!(topic = %topic.name, partition = partition.index, "the partition was offline, and is open again");
            }
            Err(unopened) if before.as_ref() != Some(&unopened.reason) => {
                opener.report_offline(topic, partition.index, unopened);
            }
            Err(_) => {}
        }
        partition.opened(log);
        reconcile::apply_role(state, &image, topic, partition);
    }
    // Partitions that still have no log are tried again later.
    state.partitions.publish([hosted]);
    reconcile::apply_settings(state, name);
}
