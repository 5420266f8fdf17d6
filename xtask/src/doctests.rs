//! Checks that `doctest = false` hides no example. Crates without examples set it, because an empty rustdoc run also takes time.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use cargo_metadata::MetadataCommand;

use crate::docs::{collect, read};

/// Fails if a library contains an example that `cargo test` would not run.
pub fn check(root: &Path) -> Result<()> {
    let metadata = MetadataCommand::new().current_dir(root).no_deps().exec()?;
    let targets = metadata.packages.iter().flat_map(|it| &it.targets);
    for library in targets.filter(|it| it.is_lib() && !it.doctest) {
        let mut files = Vec::new();
        let sources = library
            .src_path
            .parent()
            .context("a library has no directory")?;
        collect(sources.as_std_path(), "rs", &mut files)?;
        for file in files {
            ensure!(
                !has_example(&read(&file)?),
                "{} contains an example: remove `doctest = false` from its Cargo.toml",
                file.display()
            );
        }
    }
    Ok(())
}

fn has_example(source: &str) -> bool {
    let comments = source.lines().filter_map(|line| {
        let line = line.trim_start();
        line.strip_prefix("///").or(line.strip_prefix("//!"))
    });
    let fences = comments.filter_map(|comment| comment.trim().strip_prefix("```"));
    let is_rust = |tags: &str| {
        tags.split(',')
            .any(|tag| ["", "rust", "no_run", "should_panic", "compile_fail"].contains(&tag))
    };
    fences.step_by(2).any(is_rust) || source.contains("doc = include_str!")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rust_blocks_are_examples() {
        assert!(!has_example("//! ```text\n//! a\n//! ```\n"));
        assert!(has_example(
            "//! ```sh\n//! ```\n    /// ```\n    /// f();\n    /// ```\n"
        ));
    }
}
