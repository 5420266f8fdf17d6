//! Formats values for error messages and logs.

use std::fmt::Display;

/// The elements with commas between them.
pub fn listed(elements: impl IntoIterator<Item = impl Display>) -> String {
    let texts: Vec<_> = elements.into_iter().map(|one| one.to_string()).collect();
    texts.join(", ")
}

/// A size in a message.
pub(crate) fn shown(bytes: u64) -> String {
    let (unit, unit_bytes) = match bytes.checked_ilog2() {
        Some(30..) => ("GiB", 1 << 30),
        Some(20..30) => ("MiB", 1 << 20),
        _ => ("KiB", 1_u32 << 10),
    };
    format!("{:.1} {unit}", bytes as f64 / f64::from(unit_bytes))
}
