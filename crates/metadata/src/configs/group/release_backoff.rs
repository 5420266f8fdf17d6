//! Kafka's names for the backoff of a share group (KIP-1395).

use super::{GroupSettings, setting};
use crate::configs::Check::{Between, By};
use crate::configs::Section;
use crate::configs::typed::settings;

/// Kafka's upper limit: one hour, in ms.
const MAX_MS: i64 = 3_600_000;

settings! {
    /// Kafka's backoff settings. They apply only to a group that sets at least one of them.
    pub struct ReleaseBackoffValues = setting, Section::Groups;

    /// Maximum pause with share.release.backoff.mode=exponential, in ms.
    share_release_backoff_max_ms: i32 = ("share.release.backoff.max.ms", Some("60000"), Between(0, MAX_MS), None);

    /// Backoff after a failed delivery: `off`, `fixed` or `exponential`. If a group has any share.release.backoff setting, these
    /// three replace its dlog.share.retry.backoff settings.
    share_release_backoff_mode: String = ("share.release.backoff.mode", Some("exponential"), By(check_mode), None);

    /// Each pause with share.release.backoff.mode=fixed, and the first one with `exponential`, in ms.
    share_release_backoff_ms: i32 = ("share.release.backoff.ms", Some("2000"), Between(0, MAX_MS), None);
}

impl ReleaseBackoffValues {
    /// The settings of a group, if it sets any of them.
    pub fn resolve(settings: &GroupSettings<'_>) -> Option<Self> {
        let is_set = Self::DEFS.iter().any(|def| settings.is_set(def));
        is_set.then(|| Self::read(&|def| settings.resolve(def)))
    }

    /// The first and the longest pause, in ms.
    pub fn pauses_ms(&self) -> (i64, i64) {
        let first_ms = i64::from(self.share_release_backoff_ms);
        match &*self.share_release_backoff_mode.to_ascii_lowercase() {
            "off" => (0, 0),
            "fixed" => (first_ms, first_ms),
            _ => (first_ms, i64::from(self.share_release_backoff_max_ms)),
        }
    }
}

/// Kafka ignores the case of this setting.
fn check_mode(value: &str) -> Result<(), String> {
    match &*value.to_ascii_lowercase() {
        "off" | "fixed" | "exponential" => Ok(()),
        _ => Err("String must be one of (case insensitive): OFF, FIXED, EXPONENTIAL".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mode_decides_the_pauses() {
        for (mode, expected) in [("off", (0, 0)), ("FIXED", (5, 5)), ("exponential", (5, 9))] {
            let values = ReleaseBackoffValues {
                share_release_backoff_max_ms: 9,
                share_release_backoff_mode: mode.to_owned(),
                share_release_backoff_ms: 5,
            };
            assert_eq!((check_mode(mode), values.pauses_ms()), (Ok(()), expected));
        }
    }
}
