//! The settings that make a share group a queue: dead letters (KIP-1191), backoff, order per key, and delay.

use super::{GroupSettings, setting};
use crate::configs::Check::{Any, Between, OneOf};
use crate::configs::typed::settings;
use crate::configs::{ConfigDef, ConfigError, InvalidValue, Section};
use crate::image::Configs;

/// The address and the principal that last set the dead letter topic of a group. The metadata keep it among the group's settings,
/// but clients can neither set nor read it. *Without it the configured topic is inactive*: an older release stored its name.
pub const AUTHOR: &str = "dlog.share.dead.letters.author";

/// The longest backoff or delay: 366 days, in ms.
const MAX_WAIT_MS: i64 = 366 * 86_400_000;

settings! {
    /// The settings of a queue. They are no part of [`GroupValues`](super::GroupValues), because a new field there would break programs.
    #[non_exhaustive]
    pub struct QueueValues = setting, Section::Groups;

    /// Whether a share group without errors.deadletterqueue.topic.name copies its failed records to the topic dlq.SOURCE.auto. With
    /// `false`, it discards them.
    dlog_share_auto_dead_letters_enable: bool = ("dlog.share.auto.dead.letters.enable", Some("true"), Any, Some("dlog.share.auto.dead.letters.enable"));

    /// Header with the earliest time at which a share group gets a record, in decimal Unix ms; empty for no delays.
    dlog_share_delay_header: String = ("dlog.share.delay.header", Some(""), Any, None);

    /// Maximum delivery delay, in ms. A record with a later or invalid time goes to errors.deadletterqueue.topic.name, or is
    /// delivered immediately if that is not set.
    dlog_share_delay_max_ms: i64 = ("dlog.share.delay.max.ms", Some("86400000"), Between(0, MAX_WAIT_MS), None);

    /// Whether a share group member gets only as many records as it has shown that it can finish in time. With `false`, it
    /// gets as many as it requests.
    dlog_share_fetch_adaptive_enable: bool = ("dlog.share.fetch.adaptive.enable", Some("true"), Any, None);

    /// With `key`, a share group gets a record only after all earlier records with its key in the partition are
    /// finished.
    dlog_share_order: String = ("dlog.share.order", Some("none"), OneOf(&["none", "key"]), None);

    /// Maximum pause between two deliveries of a record to a share group, in ms.
    dlog_share_retry_backoff_max_ms: i64 = ("dlog.share.retry.backoff.max.ms", Some("900000"), Between(0, MAX_WAIT_MS), None);

    /// Pause after the first failed delivery of a record to a share group, in ms. It doubles with each delivery.
    dlog_share_retry_backoff_ms: i64 = ("dlog.share.retry.backoff.ms", Some("1000"), Between(0, MAX_WAIT_MS), Some("dlog.share.retry.backoff.ms"));

    /// Maximum unfinished records that a share group works on in one partition. Later records wait.
    dlog_share_window_records: i32 = ("dlog.share.window.records", Some("10000"), Between(1, 100_000), None);

    /// Whether a dead letter in errors.deadletterqueue.topic.name includes the key, value and headers of the original record.
    /// Otherwise it only identifies the record.
    errors_deadletterqueue_copy_record_enable: bool = ("errors.deadletterqueue.copy.record.enable", Some("false"), Any, None);

    /// Dead-letter topic for the records that a share group rejects or fails to process. If it is empty,
    /// dlog.share.auto.dead.letters.enable applies.
    errors_deadletterqueue_topic_name: String = ("errors.deadletterqueue.topic.name", Some(""), Any, None);
}

impl QueueValues {
    /// The effective settings of one group.
    pub fn resolve(settings: &GroupSettings<'_>) -> Self {
        Self::read(&|def| settings.resolve(def))
    }

    /// Checks the settings together.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let (first_ms, max_ms) = (
            self.dlog_share_retry_backoff_ms,
            self.dlog_share_retry_backoff_max_ms,
        );
        if first_ms <= max_ms {
            return Ok(());
        }
        Err(ConfigError::Group(format!(
            "{} must be in the range 0 to {max_ms} inclusive, which is the value of {}.",
            Self::dlog_share_retry_backoff_ms.name,
            Self::dlog_share_retry_backoff_max_ms.name
        )))
    }
}

/// Whether older releases would ignore this setting of a group.
pub fn needs_queue_version(name: &str) -> bool {
    name.starts_with("dlog.share.")
}

/// The dead letter topic in the own settings of a group, active or not.
pub fn named_target(own: &Configs) -> Option<&str> {
    let name = own.get(QueueValues::errors_deadletterqueue_topic_name.name)?;
    Some(name.trim()).filter(|name| !name.is_empty())
}

/// Whether a group with these settings of its own asks for copies in its dead letters.
pub fn copies_records(own: &Configs) -> bool {
    let value = own.get(QueueValues::errors_deadletterqueue_copy_record_enable.name);
    value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// Whether this is one of the two settings of a group for dead letters.
pub fn is_about_letters(name: &str) -> bool {
    name.starts_with("errors.deadletterqueue.")
}

/// Names the whole range in the error for a number of a queue. The errors of Kafka's settings keep Kafka's words.
pub(in crate::configs) fn with_range(def: &ConfigDef, error: InvalidValue) -> InvalidValue {
    match def.check {
        Between(least, most) if needs_queue_version(def.name) => InvalidValue {
            reason: format!("Value must be a whole number from {least} to {most}"),
            ..error
        },
        _ => error,
    }
}
