//! Extracts the text that users read from the manual, the deployment files, the Rust sources and the console.

use std::path::{Path, PathBuf};

use anyhow::Result;
use proc_macro2::TokenTree;

use super::{collect, documents, read};
use crate::tokens::{is_for_tests, is_word, item_length, tokens};

/// The derive macros that turn doc comments into `--help`.
const CLAP_DERIVES: [&str; 4] = ["Args", "Parser", "Subcommand", "ValueEnum"];

/// The TypeScript keywords that can be next to an identifier, with only a space between them.
const KEYWORDS: [&str; 16] = [
    "as",
    "async",
    "await",
    "class",
    "const",
    "extends",
    "function",
    "in",
    "instanceof",
    "interface",
    "let",
    "new",
    "of",
    "return",
    "type",
    "typeof",
];

/// A piece of text, and the line on which it begins.
pub type Passage = (usize, String);

/// The files that contain text for users. Setting descriptions are read from `SETTINGS.md`, and REST descriptions from `openapi.json`.
pub fn files(root: &Path) -> Result<Vec<PathBuf>> {
    let mut sources = Vec::new();
    for extension in ["rs", "ts", "tsx"] {
        collect(&root.join("crates"), extension, &mut sources)?;
    }
    sources.retain(|path| {
        let name = path.strip_prefix(root).unwrap_or(path).to_string_lossy();
        let excluded = ["crates/sim/", "/tests/", "tests.rs", ".test."];
        name.contains("/src/") && !excluded.iter().any(|part| name.contains(part))
    });
    let mut files = documents(root)?;
    files.extend(sources);
    files.push(root.join("crates/console/openapi.json"));
    for extension in ["json", "service", "toml", "tpl", "txt", "yaml"] {
        collect(&root.join("deploy"), extension, &mut files)?;
    }
    Ok(files)
}

/// The text for users in one of the [`files`].
pub fn passages(file: &Path) -> Result<Vec<Passage>> {
    Ok(
        match file.extension().and_then(|extension| extension.to_str()) {
            Some("rs") => rust(&tokens(file)?, false),
            Some("ts" | "tsx") => typescript(&read(file)?),
            _ => vec![(1, read(file)?)],
        },
    )
}

/// String literals with several words, and the doc comments that become `--help`. A single word is a name that programs read.
fn rust(tokens: &[TokenTree], is_help: bool) -> Vec<Passage> {
    let mut passages = Vec::new();
    let (mut at, mut help_end) = (0, 0);
    while let Some(token) = tokens.get(at) {
        if is_for_tests(&tokens[at..]) {
            at += item_length(&tokens[at..]);
            continue;
        }
        match token {
            TokenTree::Literal(literal) => {
                let text = literal.to_string();
                if text.contains(' ') {
                    passages.push((
                        literal.span().start().line,
                        text.replace("\\n", " ").replace('\\', " "),
                    ));
                }
            }
            TokenTree::Group(group) => {
                let inner: Vec<TokenTree> = group.stream().into_iter().collect();
                match inner.as_slice() {
                    [name, TokenTree::Group(macros)] if is_word(name, "derive") => {
                        let is_clap =
                            |token: TokenTree| CLAP_DERIVES.iter().any(|it| is_word(&token, it));
                        if macros.stream().into_iter().any(is_clap) {
                            help_end = at + item_length(&tokens[at..]);
                        }
                    }
                    [name, _, _] if is_word(name, "doc") && !is_help => {}
                    [name, _] if is_word(name, "expect") || is_word(name, "allow") => {}
                    _ => passages.extend(rust(&inner, is_help || at < help_end)),
                }
            }
            _ => {}
        }
        at += 1;
    }
    passages
}

/// Runs of two or more words outside comments. In code, only keywords form such runs, so the others are strings or JSX text.
fn typescript(source: &str) -> Vec<Passage> {
    let mut passages = Vec::new();
    for (number, line) in (1..).zip(source.lines()) {
        if ["//", "/*", "{/*", "*"]
            .iter()
            .any(|mark| line.trim_start().starts_with(mark))
        {
            continue;
        }
        for run in line.split_inclusive(|c: char| !c.is_alphabetic() && !" -_".contains(c)) {
            let words = run
                .split(|c: char| !c.is_alphabetic())
                .filter(|word| !word.is_empty() && !KEYWORDS.contains(word));
            // A run that ends with `=` is a JSX element with its first attribute.
            if words.count() > 1 && !run.ends_with('=') {
                passages.push((number, run.to_owned()));
            }
        }
    }
    passages
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::docs::tests::repository;

    fn lines(name: &str, source: &str) -> Vec<usize> {
        let root = repository(&[(name, source)]);
        let passages = passages(&root.path().join(name)).unwrap();
        passages.into_iter().map(|(line, _)| line).collect()
    }

    #[test]
    fn rust_text_is_messages_and_help() {
        let source = r#"#[derive(Debug, clap::Args)] struct Options {
            /// A help text.
            flag: bool }
            struct Internal {
            /// A comment.
            field: bool }
            fn f() { warn!(event = "name",
                "a message"); }
            #[cfg(test)] mod tests { const A: &str = "a test"; }"#;
        assert_eq!(lines("a.rs", source), [2, 8]);
    }

    #[test]
    fn typescript_text_is_strings_and_jsx() {
        let source = "// A comment
            const answer = await get();
            fail(`no answer from ${node}`);
            return <figure class={a}>
                Its folder.";
        assert_eq!(lines("a.tsx", source), [3, 5]);
    }
}
