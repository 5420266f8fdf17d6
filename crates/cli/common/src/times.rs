//! Times and durations as people write them, and as we show them.

use std::time::Duration;

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{Span, SpanRelativeTo, Timestamp};

use dlog_storage::system_time_ms as now_ms;

/// A duration in ms: `1h`, `7d`, `1h 30m`, `500ms`, `P1D`, or a number of ms. A day has 24 hours.
pub fn duration_ms(text: &str) -> Result<i64, String> {
    let wrong = || format!("{text:?} is not a duration such as 500ms, 90s, 1h30m or 7d");
    let ms = match text.parse::<i64>() {
        Ok(ms) => ms,
        Err(_) => {
            let span: Span = text.parse().map_err(|_| wrong())?;
            let duration = span
                .to_duration(SpanRelativeTo::days_are_24_hours())
                .map_err(|_| format!("{text:?} has months or years, whose length changes"))?;
            i64::try_from(duration.as_millis()).map_err(|_| wrong())?
        }
    };
    match ms {
        ..0 => Err(wrong()),
        ms => Ok(ms),
    }
}

/// A duration whose bare number means seconds, at least 1 ms.
pub fn seconds(text: &str) -> Result<Duration, String> {
    let ms = match text.parse::<u32>() {
        Ok(seconds) => i64::from(seconds) * 1000,
        Err(_) => duration_ms(text)?,
    };
    match u64::try_from(ms) {
        Ok(ms @ 1..=86_400_000) => Ok(Duration::from_millis(ms)),
        _ => Err(format!("{text:?} is not between 1 ms and a day")),
    }
}

/// Whole seconds, at least one: a number, or `1m`.
pub fn whole_seconds(text: &str) -> Result<u64, String> {
    let seconds = match text.parse::<u64>() {
        Ok(seconds) => seconds,
        Err(_) => duration_ms(text)?.unsigned_abs() / 1000,
    };
    match seconds {
        1..=1_000_000 => Ok(seconds),
        _ => Err(format!("{text:?} is not between 1 and 1000000 seconds")),
    }
}

/// A moment in Unix ms: `2026-12-17T06:00:00Z`, `2026-12-17` (UTC unless it says another offset), `-1h` for so long
/// ago, `now`, or a number of ms, also behind an `@`. A Unix time in another unit is an error.
pub fn time_ms(text: &str) -> Result<i64, String> {
    let text = text.strip_prefix('@').unwrap_or(text);
    if let Ok(ms @ 0..) = text.parse::<i64>() {
        return match in_other_unit(ms) {
            Some((unit, meant)) => Err(format!(
                "{text} looks like Unix {unit}, but a time is in milliseconds: use @{meant} or {}",
                shown(meant)
            )),
            None => Ok(ms),
        };
    }
    if text == "now" {
        return Ok(now_ms());
    }
    // A negative number without a unit is more likely a mistake.
    let ago = text
        .strip_prefix('-')
        .filter(|ago| ago.parse::<i64>().is_err());
    if let Some(ago) = ago {
        return Ok(now_ms().saturating_sub(duration_ms(ago)?));
    }
    let with_offset = text.parse::<Timestamp>();
    let found = with_offset.or_else(|_| {
        let local: DateTime = text.parse()?;
        TimeZone::UTC.to_timestamp(local)
    });
    let found = found.map(Timestamp::as_millisecond);
    found.map_err(|_| {
        format!(
            "{text:?} is not a time such as 2026-12-17T06:00:00Z, -1h for an hour ago, or Unix ms"
        )
    })
}

/// The unit and the Unix ms of a number that is a plausible time only in another unit. As ms, it would be before 1974 or after
/// the year 30000.
pub fn in_other_unit(number: i64) -> Option<(&'static str, i64)> {
    match number {
        100_000_000..100_000_000_000 => Some(("seconds", number * 1000)),
        1_000_000_000_000_000..5_000_000_000_000_000 => Some(("microseconds", number / 1000)),
        1_000_000_000_000_000_000..5_000_000_000_000_000_000 => {
            Some(("nanoseconds", number / 1_000_000))
        }
        _ => None,
    }
}

/// A time in Unix ms as `2026-11-24T15:30:00.123Z`; `-` for none.
pub fn shown(ms: i64) -> String {
    match Timestamp::from_millisecond(ms) {
        _ if ms == -1 => "-".to_owned(),
        Ok(time) => format!("{time:.3}"),
        // Producers can set any timestamp.
        Err(_) => format!("{ms} ms"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations() {
        for (text, ms) in [
            ("0", 0),
            ("250", 250),
            ("500ms", 500),
            ("90s", 90_000),
            ("1h", 3_600_000),
            ("1h30m", 5_400_000),
            ("1h 30m", 5_400_000),
            ("7d", 604_800_000),
            ("2w", 1_209_600_000),
            ("PT5M", 300_000),
            ("P1DT0H0M0S", 86_400_000),
        ] {
            assert_eq!(duration_ms(text), Ok(ms), "{text}");
        }
        for text in [
            "",
            "h",
            "-1",
            "-1h",
            "1x",
            "1 year",
            "99999999999999999999h",
        ] {
            duration_ms(text).expect_err(text);
        }
        assert_eq!(seconds("5"), Ok(Duration::from_secs(5)));
        assert_eq!(seconds("250ms"), Ok(Duration::from_millis(250)));
        for text in ["0", "2d", "x"] {
            seconds(text).expect_err(text);
        }
        assert_eq!(["7", "7s", "2m"].map(whole_seconds), [7, 7, 120].map(Ok));
        for text in ["0", "10ms", "x"] {
            whole_seconds(text).expect_err(text);
        }
    }

    #[test]
    fn times() {
        for (text, ms) in [
            ("1700000000000", 1_700_000_000_000),
            ("@1700000000000", 1_700_000_000_000),
            ("2000-02-29", 951_782_400_000),
            ("2000-02-29T00:00", 951_782_400_000),
            ("2000-02-29 00:00:00.5", 951_782_400_500),
            ("2000-02-29T01:00:00+01:00", 951_782_400_000),
            ("2000-02-29T00:00:00Z", 951_782_400_000),
        ] {
            assert_eq!(time_ms(text), Ok(ms), "{text}");
        }
        let parsed = time_ms("-1h").unwrap();
        let ago = now_ms() - parsed;
        assert!((3_600_000..3_660_000).contains(&ago), "{ago}");
        for text in ["", "-", "x", "-5", "--1h", "2000-02-30", "tomorrow"] {
            time_ms(text).expect_err(text);
        }
    }

    #[test]
    fn times_are_shown_in_utc() {
        for (ms, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (1_709_251_199_999, "2024-02-29T23:59:59.999Z"),
            (-2, "1969-12-31T23:59:59.998Z"),
            (-1, "-"),
            (i64::MAX, "9223372036854775807 ms"),
        ] {
            assert_eq!(shown(ms), text);
        }
    }
}
