//! Generates the tables of `METRICS.md` and `LOGS.md` from the sources, without building the server.

mod events;
mod metrics;
mod source;

use std::path::Path;

use anyhow::Result;

use super::{Block, user_text};
use source::Source;

/// The table of metrics and the table of log events.
pub fn blocks(root: &Path) -> Result<Vec<Block>> {
    let mut sources = Vec::new();
    for path in user_text::files(root)? {
        if path.extension().is_some_and(|extension| extension == "rs") {
            sources.push(Source::read(&path)?);
        }
    }
    let block = |page: &str, name: &str, text| Block {
        page: root.join(page),
        name: name.to_owned(),
        text,
    };
    Ok(vec![
        block("docs/METRICS.md", "metrics", metrics::table(&sources)?),
        block(
            "docs/LOGS.md",
            "events",
            events::table(&sources, events::DESCRIPTIONS)?,
        ),
    ])
}
