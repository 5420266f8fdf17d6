//! The settings of a topic that is both tiered and mirrored.

use std::collections::BTreeMap;

use dlog_metadata::TopicImage;
use dlog_metadata::configs::topic::{TopicValues, is_tiered};
use dlog_metadata::image::Configs;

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

/// Returns the reason why a client cannot give a mirrored topic the settings `after`.
pub fn mirror_refusal(topic: &TopicImage, after: &Configs) -> Option<String> {
    let name = &topic.name;
    (topic.is_tiered() && !is_tiered(after)).then(|| format!(
        "switching tiered storage off would delete records that the source has: `dlog mirror restart {name}` copies the topic again without it"
    ))
}

/// Plans the `settings` of a source. *A topic whose tiering contradicts them keeps all records*, because its source may be lost
/// before an operator resolves the conflict. Such a plan comes with the refusal of the original settings.
pub fn plan_or_keep_all<T, E>(
    topic: &TopicImage,
    mut settings: BTreeMap<String, Option<String>>,
    plan: impl Fn(&BTreeMap<String, Option<String>>) -> Result<T, E>,
) -> Result<(T, Option<E>), E> {
    let refusal = match plan(&settings) {
        Err(refusal) if topic.is_tiered() => refusal,
        planned => return planned.map(|it| (it, None)),
    };
    let owned = |(name, value): (&str, &str)| (name.to_owned(), Some(value.to_owned()));
    settings.extend(KEEP_ALL.map(owned));
    let planned = plan(&settings).or_else(|_| {
        // `remote.log.copy.disable` allows no local limit.
        settings.extend(LOCAL_AS_TOTAL.map(owned));
        plan(&settings)
    })?;
    Ok((planned, Some(refusal)))
}

/// Describes a refusal from [`plan_or_keep_all`] for the status of the mirror.
pub fn mirror_conflict(topic: &str, refusal: &str) -> String {
    // The advice after the colon is for a topic without a mirror.
    let cause = refusal.split(':').next().unwrap_or_default();
    format!(
        "its tiering here contradicts the settings there ({cause}), so it keeps all records; `dlog mirror restart {topic}` copies it again without tiering"
    )
}
