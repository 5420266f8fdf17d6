//! Finds the setting that a user may have meant.

use dlog_metadata::configs::topic;

/// The broker setting that gives the default of a topic setting, if it has another name.
pub fn default_of_topics(name: &str) -> Option<&'static str> {
    topic::find(name)?
        .synonym
        .filter(|default| *default != name)
}

/// The name most similar to `wanted`, if it is similar enough.
pub fn closest<'a>(wanted: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let scored = names.map(|name| (strsim::jaro_winkler(wanted, name), name));
    let best = scored.max_by(|a, b| a.0.total_cmp(&b.0))?;
    (best.0 > 0.85).then_some(best.1)
}
