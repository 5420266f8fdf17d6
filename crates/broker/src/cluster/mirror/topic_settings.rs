//! Gives a mirrored topic the settings of its source. Pure.

use std::collections::BTreeMap;

use dlog_metadata::configs::topic::TopicValues;
use dlog_metadata::{MetadataRecord, TopicImage};

use super::{Planning, TopicError};

/// The settings with which a tiered topic deletes no record.
const KEEP_ALL: [(&str, &str); 3] = [
    (TopicValues::cleanup_policy.name, "delete"),
    (TopicValues::retention_ms.name, "-1"),
    (TopicValues::retention_bytes.name, "-1"),
];

/// The local retention that fits each total one.
const LOCAL_AS_TOTAL: [(&str, &str); 2] = [
    (TopicValues::local_retention_ms.name, "-2"),
    (TopicValues::local_retention_bytes.name, "-2"),
];

/// The new values of settings, by name. `None` removes a setting.
pub(super) type Wanted = BTreeMap<String, Option<String>>;

/// The changes that make a topic here like that of the source.
#[derive(Default)]
pub(crate) struct Followed {
    pub records: Vec<MetadataRecord>,
    /// The reason why the topic cannot take the retention or the cleanup policy of the source.
    pub conflict: Option<String>,
}

pub(super) fn wanted<'a>(settings: impl IntoIterator<Item = (&'a str, &'a str)>) -> Wanted {
    let owned = |(name, value): (&str, &str)| (name.to_owned(), Some(value.to_owned()));
    settings.into_iter().map(owned).collect()
}

impl Planning<'_> {
    /// Plans new settings. *A topic whose tiering contradicts them keeps all records*, because its source may be lost before an
    /// operator resolves the conflict.
    pub(super) fn take_settings(
        &self,
        topic: &TopicImage,
        mut settings: Wanted,
    ) -> Result<Followed, TopicError> {
        let plan = |settings: &Wanted| {
            let changes = Vec::from_iter(settings.clone());
            self.planner.topic_settings(&topic.name, &changes)
        };
        let error = match plan(&settings) {
            Err(error) if topic.is_tiered() => error,
            planned => return planned.map(Followed::from),
        };
        settings.extend(wanted(KEEP_ALL));
        let records = plan(&settings).or_else(|_| {
            // `remote.log.copy.disable` allows no local limit.
            settings.extend(wanted(LOCAL_AS_TOTAL));
            plan(&settings)
        })?;
        // The advice after the colon is for a topic without a mirror.
        let cause = error.message.split(':').next().unwrap_or_default();
        let conflict = format!(
            "its tiering here contradicts the settings there ({cause}), so it keeps all records; `dlog mirror restart {}` copies it again without tiering",
            topic.name
        );
        Ok(Followed {
            records,
            conflict: Some(conflict),
        })
    }
}

impl From<Vec<MetadataRecord>> for Followed {
    fn from(records: Vec<MetadataRecord>) -> Self {
        Self {
            records,
            conflict: None,
        }
    }
}
