//! Kafka's settings that set another one in minutes or hours, as `log.retention.hours` sets `log.retention.ms`.

use std::collections::BTreeMap;

use dlog_metadata::configs::Served;
use dlog_metadata::configs::broker::BROKER_CONFIGS;

use super::sources::{Given, Origin};

/// Adds the settings in ms that were given in other units.
///
/// A flag overrides a variable, which overrides the file, whatever the units are. If one place gives several units, the smallest
/// unit wins, as in Kafka.
pub fn convert(given: &mut BTreeMap<&'static str, Given>) {
    let rows = BROKER_CONFIGS.iter().filter_map(|def| match def.served {
        Served::Converted(into, unit_ms) => Some((unit_ms, into, def.name)),
        _ => None,
    });
    let mut rows: Vec<_> = rows.collect();
    rows.sort_unstable();
    for (unit_ms, into, name) in rows {
        let Some(one) = given.get(name) else { continue };
        let known = given.get(into).map(|known| place(&known.origin));
        // The check of the setting itself refuses a value that is not a number.
        if let Ok(number) = one.value.trim().parse::<i32>()
            && known.is_none_or(|known| known < place(&one.origin))
        {
            // All negative numbers mean "no limit".
            let ms = (i64::from(number) * unit_ms).max(-1);
            let converted = Given {
                name: into.to_owned(),
                value: ms.to_string(),
                origin: one.origin.clone(),
            };
            given.insert(into, converted);
        }
    }
}

/// Precedence of a place. The larger number wins.
fn place(origin: &Origin) -> u8 {
    match origin {
        Origin::Default | Origin::MemoryLimit => 0,
        Origin::File { .. } | Origin::Properties { .. } => 1,
        Origin::Variable(_) => 2,
        Origin::Flag(_) => 3,
    }
}
