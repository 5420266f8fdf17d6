//! Sizes and settings with units, as people write them, become the plain numbers that every Kafka broker takes.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use parse_size::{Config, Error};

use crate::times::duration_ms;

/// A size in bytes: `512MB`, `64 KiB`, `2.5g`, or a number of bytes. All units are powers of 1024; a fraction of a byte is rounded.
pub fn bytes(text: &str) -> Result<u64, String> {
    if let Ok(size) = text.parse() {
        return Ok(size);
    }
    let wrong = || format!("{text:?} is not a size such as 512MB, 64 KiB, 2.5g or 1048576");
    // The library reads "1 5 MB" as 15 MB, and ignores what is behind the point without a unit.
    let mut words = text.split_whitespace();
    let (number, unit) = match (words.next(), words.next(), words.next()) {
        (Some(number), None, None) => (number, ""),
        (Some(number), Some(unit), None) if unit.starts_with(|c: char| c.is_ascii_alphabetic()) => {
            (number, unit)
        }
        _ => return Err(wrong()),
    };
    let whole = format!("{number}{unit}");
    let counts_bytes = whole
        .trim_end_matches(['b', 'B'])
        .ends_with(|c: char| c.is_ascii_digit());
    if counts_bytes && whole.contains('.') {
        return Err(wrong());
    }
    let size = Config::new().with_binary().parse_size(&whole);
    match size {
        // The fraction was rounded to 0, which often means "no limit".
        Ok(0) if whole.contains(|c| matches!(c, '1'..='9')) => Err(wrong()),
        Ok(size) if i64::try_from(size).is_ok() => Ok(size),
        Ok(_) | Err(Error::PosOverflow) => {
            Err(format!("{text:?} is larger than any broker accepts"))
        }
        Err(_) => Err(wrong()),
    }
}

/// Reads a size within these bounds, for clap.
pub fn bytes_in<T: TryFrom<u64>>(
    bounds: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<T, String> + Clone + Send + Sync + 'static {
    move |text| {
        let size = Some(bytes(text)?).filter(|size| bounds.contains(size));
        let size = size.and_then(|size| T::try_from(size).ok());
        size.ok_or_else(|| {
            let (least, most) = (bounds.start(), bounds.end());
            format!("{text:?} is not between {least} and {most} bytes")
        })
    }
}

/// The value of a setting as the number that brokers know: `retention.ms=7d`, `retention.bytes=10GB`, `dlog.flush=interval:1s`.
/// Values without a unit stay unchanged.
///
/// # Errors
/// When the setting is a size and the value is not.
pub fn setting<'a>(name: &str, value: &'a str) -> Result<Cow<'a, str>, String> {
    if let Some(every) = value.strip_prefix("interval:")
        && name == "dlog.flush"
    {
        return Ok(match duration_ms(every) {
            Ok(ms) => format!("interval:{ms}").into(),
            Err(_) => value.into(),
        });
    }
    if value.is_empty() || value.trim().parse::<f64>().is_ok() {
        return Ok(value.into());
    }
    if is_size(name) {
        return bytes(value).map(|size| size.to_string().into());
    }
    Ok(match duration_ms(value) {
        Ok(ms) if name.ends_with(".ms") => ms.to_string().into(),
        _ => value.into(),
    })
}

/// A size for people, such as `1.5 GiB`.
pub fn shown_bytes(bytes: u64) -> String {
    let units = ["KiB", "MiB", "GiB", "TiB"].into_iter().zip(1..);
    match units
        .take_while(|(_, power)| bytes >> (10 * power) > 0)
        .last()
    {
        Some((unit, power)) => {
            format!("{:.1} {unit}", bytes as f64 / (1u64 << (10 * power)) as f64)
        }
        None => format!("{bytes} B"),
    }
}

/// Whether a setting of a broker or topic counts bytes. This follows from its name, also for settings that only Kafka has.
fn is_size(name: &str) -> bool {
    name.ends_with(".bytes")
        || name.contains(".bytes.")
        || name.ends_with(".buffer.size")
        || name.ends_with(".receive.size")
        || name.ends_with(".throttled.rate")
}

#[cfg(test)]
mod tests {
    use dlog_metadata::configs::ConfigKind;
    use dlog_metadata::configs::broker::BROKER_CONFIGS;
    use dlog_metadata::configs::topic::TOPIC_CONFIGS;

    use super::*;

    #[test]
    fn sizes() {
        for (text, size) in [
            ("0", 0),
            ("1000", 1000),
            ("1GB", 1 << 30),
            ("512 MB", 512 << 20),
            ("2.5g", 5 << 29),
            ("64KiB", 64 << 10),
            ("1 tib", 1 << 40),
            ("10 B", 10),
            ("1_000k", 1000 << 10),
            ("512\u{a0}MB", 512 << 20),
            ("0.1k", 102),
            ("7.999999999999999999EB", i64::MAX as u64),
        ] {
            assert_eq!(bytes(text), Ok(size), "{text}");
        }
        for text in [
            "",
            "GB",
            "-1GB",
            "1XB",
            "1,5GB",
            "1 5 MB",
            "1 5MB",
            "1.5",
            "1.5B",
            "0.0001k",
            "8EB",
            "99999999999GB",
            "MB 5",
            "0x10",
        ] {
            bytes(text).expect_err(text);
        }
        let small = bytes_in::<u32>(1..=1 << 20);
        assert_eq!(small("1MB"), Ok(1 << 20));
        assert!(small("0").is_err() && small("2MB").is_err());
    }

    #[test]
    fn settings() {
        for (name, value, expected) in [
            ("retention.ms", "7d", "604800000"),
            ("retention.ms", "-1", "-1"),
            ("retention.ms", "soon", "soon"),
            ("dlog.flush", "interval:1s", "interval:1000"),
            ("dlog.flush", "interval:soon", "interval:soon"),
            ("dlog.flush", "always", "always"),
            ("retention.bytes", "10GB", "10737418240"),
            ("retention.bytes", "-1", "-1"),
            ("segment.bytes", "", ""),
            ("log.cleaner.io.max.bytes.per.second", "50MB", "52428800"),
            ("log.cleaner.io.max.bytes.per.second", "1.5E9", "1.5E9"),
            ("group.max.size", "1k", "1k"),
            ("cleanup.policy", "compact", "compact"),
        ] {
            assert_eq!(
                setting(name, value).as_deref(),
                Ok(expected),
                "{name}={value}"
            );
        }
        setting("retention.bytes", "7d").unwrap_err();
    }

    #[test]
    fn every_setting_that_counts_bytes_takes_units() {
        for def in BROKER_CONFIGS.iter().chain(TOPIC_CONFIGS.iter()) {
            let is_number = !matches!(def.kind, ConfigKind::List | ConfigKind::String);
            let doc = def.doc.to_ascii_lowercase();
            let counts_bytes = doc.contains("in bytes") || doc.starts_with("bytes");
            let is_size = is_size(def.name);
            assert!(is_size || !(is_number && counts_bytes), "{}", def.name);
            assert!(
                !is_size || is_number && doc.contains("bytes"),
                "{}",
                def.name
            );
        }
    }
}
