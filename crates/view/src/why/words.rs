//! Numbers and names in the sentences of causes.

use std::cmp::Reverse;
use std::fmt::Display;

use super::facts::Partition;

/// Limit of names in a sentence.
const MAX_NAMES: usize = 3;

/// Limit of bars in a cause.
const MAX_BARS: usize = 5;

/// `1,204`.
pub(super) fn whole(number: impl Display) -> String {
    let mut text = number.to_string();
    for at in (1..text.len()).rev().skip(2).step_by(3) {
        text.insert(at, ',');
    }
    text
}

/// `1 member`, `1,204 members`.
pub(super) fn count(number: impl Display, noun: &str) -> String {
    let number = whole(number);
    format!("{number} {noun}{}", if number == "1" { "" } else { "s" })
}

/// `0.4`, `1,204`.
pub(super) fn rate(per_second: f64) -> String {
    match per_second > 0.0 && per_second < 10.0 {
        true => format!("{:.1}", per_second.max(0.1)),
        false => whole(per_second.round() as u64),
    }
}

/// `42 s`, `6 min`, `3 h`, `12 days`.
pub(super) fn duration(ms: i64) -> String {
    match ms.max(0) / 1000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7_200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3_600),
        seconds => count(seconds / 86_400, "day"),
    }
}

/// `a`, `a and b`, `a, b, c and 4 more`.
pub(super) fn names(all: impl IntoIterator<Item = impl Display>) -> String {
    let mut all: Vec<_> = all.into_iter().map(|it| it.to_string()).collect();
    if all.len() > MAX_NAMES {
        let more = all.split_off(MAX_NAMES).len();
        all.push(format!("{} more", whole(more)));
    }
    match all.split_last() {
        Some((last, others)) if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        _ => all.concat(),
    }
}

pub(super) fn partition_names(partitions: &[&Partition]) -> String {
    names(partitions.iter().map(|it| it.name()))
}

/// The word that agrees with a number of things.
pub(super) fn agree<'a>(number: usize, one: &'a str, more: &'a str) -> &'a str {
    if number == 1 { one } else { more }
}

/// The partitions with the most unread records.
pub(super) fn unread_bars<'a>(
    partitions: impl IntoIterator<Item = &'a Partition>,
) -> Vec<(String, i64)> {
    let mut all: Vec<_> = partitions.into_iter().collect();
    all.sort_by_key(|it| Reverse(it.unread()));
    all.iter()
        .take(MAX_BARS)
        .map(|it| (format!("unread in {}", it.name()), it.unread()))
        .collect()
}

pub(super) fn rate_bars(produced: f64, consumed: f64) -> Vec<(String, i64)> {
    let bars = [
        ("produced per second", produced),
        ("consumed per second", consumed),
    ];
    bars.map(|(label, rate)| (label.to_owned(), rate.round() as i64))
        .into()
}
