//! Reads the shell examples of a manual page, and compares their output with the output that the page shows.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::process::must;

/// The `sh` blocks of a page.
pub(super) struct Page {
    path: &'static str,
    examples: Vec<Example>,
}

/// One `sh` block.
pub(super) struct Example {
    pub script: String,
    /// The `text` block that directly follows the script, or an empty string.
    pub output: String,
}

impl Page {
    /// Fails if the page shows no output, because nothing would be compared.
    pub fn read(root: &Path, path: &'static str) -> Result<Self> {
        let text = std::fs::read_to_string(root.join(path)).context(path)?;
        let examples: Vec<_> = text
            .split("\n```sh\n")
            .skip(1)
            .filter_map(Example::parse)
            .collect();
        ensure!(
            examples.iter().any(|example| !example.output.is_empty()),
            "{path} shows no output"
        );
        Ok(Self { path, examples })
    }

    /// Returns the first example that contains `command`.
    pub fn example(&self, command: &str) -> Result<&Example> {
        self.examples
            .iter()
            .find(|example| example.script.contains(command))
            .with_context(|| format!("{} has no example with `{command}`", self.path))
    }

    /// Runs the examples in order, and compares the standard output of each one.
    pub fn run(&self, shell: impl Fn(&str) -> Command) -> Result<()> {
        for example in &self.examples {
            must(&mut shell(&example.script))
                .and_then(|printed| example.compare(printed.lines()))
                .with_context(|| format!("{}: {:?}", self.path, example.script))?;
        }
        Ok(())
    }
}

impl Example {
    /// Parses the text that follows an opening fence.
    fn parse(text: &str) -> Option<Self> {
        let (script, rest) = text.split_once("```")?;
        let output = rest
            .strip_prefix("\n\n```text\n")
            .and_then(|block| block.split("```").next());
        Some(Self {
            script: script.to_owned(),
            output: output.unwrap_or_default().to_owned(),
        })
    }

    /// Fails unless `printed` is exactly the output that the page shows.
    pub fn compare<'a>(&self, printed: impl Iterator<Item = &'a str>) -> Result<()> {
        let printed: Vec<_> = printed.collect();
        let shown: Vec<_> = self.output.lines().collect();
        ensure!(
            printed == shown,
            "the example printed {printed:?}, but the page shows {shown:?}"
        );
        Ok(())
    }
}
