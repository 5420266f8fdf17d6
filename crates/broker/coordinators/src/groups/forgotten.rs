//! The deleted topics whose offsets the groups have removed.
//!
//! A deletion may be reported more than once, and by then a new topic may have the same name: its offsets
//! must stay.

use std::collections::BTreeSet;

use dlog_metadata::MetadataImage;
use parking_lot::Mutex;
use uuid::Uuid;

/// From this number of topics on, those are dropped that the metadata do not remember either.
const CLEANUP_SIZE: usize = 10_000;

/// Deleted topics whose offsets were removed.
#[derive(Debug, Default)]
pub struct ForgottenTopics(Mutex<ForgottenIds>);

#[derive(Debug, Default)]
struct ForgottenIds {
    ids: BTreeSet<Uuid>,
    most: usize,
}

impl ForgottenTopics {
    /// Whether this is the first call for the topic.
    pub(crate) fn is_first(&self, image: &MetadataImage, id: Uuid) -> bool {
        let mut known = self.0.lock();
        if known.ids.len() >= known.most.max(CLEANUP_SIZE) {
            known.ids.retain(|id| image.deleted_topic(*id).is_some());
            known.most = known.ids.len() * 2;
        }
        known.ids.insert(id)
    }
}
