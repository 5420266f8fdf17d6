//! Values that earlier releases took and that are outside today's bounds. A server that ran with one of them starts, with
//! the nearest value that is allowed.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use dlog_metadata::configs::broker::{CoordinatorValues, ServerValues};
use dlog_metadata::configs::{Check, ConfigDef, split_list};

/// The ranges that release 5f4a715 accepted, where they are wider than today.
const NUMBERS: [(&str, RangeInclusive<i128>); 23] = {
    const I32: RangeInclusive<i128> = i32::MIN as i128..=i32::MAX as i128;
    const I64: RangeInclusive<i128> = i64::MIN as i128..=i64::MAX as i128;
    const U16: RangeInclusive<i128> = 0..=u16::MAX as i128;
    const U32: RangeInclusive<i128> = 0..=u32::MAX as i128;
    const U64: RangeInclusive<i128> = 0..=u64::MAX as i128;
    const NOT_NEGATIVE: RangeInclusive<i128> = 0..=i32::MAX as i128;
    [
        ("connections.max.idle.ms", U64),
        ("fetch.max.bytes", U32),
        ("first.request.max.bytes", U32),
        ("flusher.threads", U16),
        ("group.initial.rebalance.delay.ms", I32),
        ("group.max.session.timeout.ms", I32),
        ("group.min.session.timeout.ms", I32),
        ("log.cleaner.threads", NOT_NEGATIVE),
        ("log.flush.interval.ms", I64),
        ("log.retention.check.interval.ms", U64),
        ("max.connections", U32),
        ("max.connections.per.ip", U32),
        ("max.in.flight.requests", U16),
        ("max.incremental.fetch.session.cache.slots", U32),
        ("min.incremental.fetch.session.eviction.ms", I64),
        ("num.recovery.threads.per.data.dir", U16),
        ("producer.id.expiration.ms", I64),
        ("producer.id.max.per.partition", U32),
        ("shutdown.timeout.ms", U64),
        ("socket.receive.buffer.bytes", U32),
        ("socket.request.max.bytes", NOT_NEGATIVE),
        ("socket.send.buffer.bytes", U32),
        ("write.timeout.ms", U64),
    ]
};

/// Log levels of other programs, and the equivalent here.
const LEVELS: [(&str, &str); 3] = [
    ("warning", "warn"),
    ("fatal", "error"),
    ("critical", "error"),
];

/// Converts `value` to the value that has the same effect today as in the earlier release.
pub fn value<'a>(def: &ConfigDef, value: &'a str) -> Cow<'a, str> {
    if def.name == ServerValues::log_level.name {
        return levels(value);
    }
    let is_assignors = [
        CoordinatorValues::group_consumer_assignors.name,
        CoordinatorValues::group_share_assignors.name,
    ];
    if is_assignors.contains(&def.name) {
        return assignors(def, value);
    }
    // 0 is not a gzip level, but 5f4a715 noticed that only when it compressed.
    if def.name == "compression.gzip.level" && value.parse::<i32>() == Ok(0) {
        return "1".into();
    }
    let taken = NUMBERS.iter().find(|(name, _)| *name == def.name);
    let number = value.parse::<i128>().ok();
    let bounds = def.bounds().map(|(least, most)| match def.check {
        Check::PositiveOrNoLimit => (1, most),
        _ => (least, most),
    });
    match (taken, number, bounds) {
        (Some((_, taken)), Some(number), Some((least, most))) if taken.contains(&number) => {
            let allowed = number.clamp(least.into(), most.into());
            match allowed == number {
                true => value.into(),
                false => allowed.to_string().into(),
            }
        }
        _ => value.into(),
    }
}

fn levels(value: &str) -> Cow<'_, str> {
    let known = |word: &str| {
        let word = word.trim();
        let found = LEVELS
            .iter()
            .find(|(theirs, _)| word.eq_ignore_ascii_case(theirs));
        found.map(|(_, ours)| *ours)
    };
    if value.split(',').all(|word| known(word).is_none()) {
        return value.into();
    }
    let words: Vec<&str> = value
        .split(',')
        .map(|word| known(word).unwrap_or(word))
        .collect();
    words.join(",").into()
}

/// Earlier releases ignored unknown assignors, and used the default if no other was named.
fn assignors<'a>(def: &ConfigDef, value: &'a str) -> Cow<'a, str> {
    let known: Vec<&str> = split_list(value)
        .filter(|name| def.validate(name).is_ok())
        .collect();
    if known.len() == split_list(value).count() {
        return value.into();
    }
    match known.is_empty() {
        true => def.default.unwrap_or_default().into(),
        false => known.join(",").into(),
    }
}

#[cfg(test)]
mod tests {
    use dlog_metadata::configs::broker;

    use super::*;

    #[test]
    fn numbers_that_5f4a715_took_become_the_nearest() {
        for (name, given, today) in [
            ("max.connections.per.ip", "4294967295", "2147483647"),
            (
                "connections.max.idle.ms",
                "18446744073709551615",
                "9223372036854775807",
            ),
            ("producer.id.expiration.ms", "-1", "1"),
            ("flusher.threads", "0", "1"),
            ("fetch.max.bytes", "7", "1024"),
            ("max.connections", "007", "007"),
            // It refused these as well.
            ("max.connections", "4294967296", "4294967296"),
            ("num.partitions", "0", "0"),
            ("compression.gzip.level", "0", "1"),
            (
                "log.level",
                "Warning,dlog_broker=debug",
                "warn,dlog_broker=debug",
            ),
            ("log.level", "loud", "loud"),
            ("group.consumer.assignors", "sticky, range", "range"),
            ("group.consumer.assignors", "sticky", "uniform,range"),
        ] {
            let def = broker::find(name).unwrap();
            assert_eq!(value(def, given), today, "{name}");
        }
        for (name, taken) in &NUMBERS {
            let def = broker::find(name).unwrap();
            for number in [taken.start(), taken.end()] {
                let today = value(def, &number.to_string()).into_owned();
                assert_eq!(def.validate(&today), Ok(()), "{name} = {number}");
            }
        }
    }
}
