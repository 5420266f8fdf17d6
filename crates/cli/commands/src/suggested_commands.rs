//! Checks that the commands in messages, in the runbooks and in help texts are complete and valid. System tests run them in the
//! states for which they are suggested.

use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use clap::{Command, CommandFactory as _};
use regex::Regex;

use crate::{Arguments, try_parse};

/// Adds the Rust files below a directory, except tests and the simulator.
fn add_sources(dir: &Path, files: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        if ["tests", "tests.rs", "sim", "web", "suggested_commands.rs"].contains(&name) {
            continue;
        }
        if path.is_dir() {
            add_sources(&path, files);
        } else if name.ends_with(".rs") {
            files.push(path);
        }
    }
}

/// The lines of a file that mention `dlog`, except comments and unit tests. Continued string literals are joined.
fn messages_in(source: &str) -> Vec<String> {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let code: String = code.split("\\\n").map(str::trim_start).collect();
    let is_message = |it: &&str| it.contains("dlog ") && !it.trim_start().starts_with("//");
    code.lines().filter(is_message).map(str::to_owned).collect()
}

/// Whether the words are a valid command. A placeholder becomes `1`, which not every value parser accepts.
fn is_valid(parser: &mut Command, words: &[&str]) -> bool {
    let is_placeholder = |word: &str| {
        word.contains('{') || (!word.starts_with('-') && word.starts_with(char::is_uppercase))
    };
    let filled = words.iter().map(|word| match word.split_once('=') {
        Some((name, value)) if is_placeholder(value) => format!("{name}=1"),
        None if is_placeholder(word) => "1".to_owned(),
        _ => word.trim_matches('\'').to_owned(),
    });
    match try_parse(parser, filled.map(Into::into)).map_err(|error| error.kind()) {
        Ok(_) | Err(ErrorKind::DisplayHelp) => true,
        Err(ErrorKind::ValueValidation) => words.iter().any(|it| is_placeholder(it)),
        Err(_) => false,
    }
}

/// The commands with flags in a text, and whether each is valid. Without backticks, a sentence may continue after the command.
fn commands_in(parser: &mut Command, text: &str, pattern: &Regex) -> Vec<(String, bool)> {
    let check = |found: regex::Captures<'_>| {
        let words: Vec<_> = found[2].trim_end_matches('…').split_whitespace().collect();
        let last_flag = words.iter().rposition(|it| it.starts_with('-'))?;
        let is_assembled = |it: &&str| it.starts_with("--{") || it.starts_with("{}");
        if words.iter().any(is_assembled) || words.contains(&"has") {
            return None;
        }
        let shortest = if found[1].is_empty() {
            last_flag + 1
        } else {
            words.len()
        };
        let valid = (shortest..=words.len()).any(|length| is_valid(parser, &words[..length]));
        Some((found[2].to_owned(), valid))
    };
    pattern.captures_iter(text).filter_map(check).collect()
}

#[test]
fn suggested_commands_are_valid() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let mut files = vec![root.join("docs/RUNBOOKS.md")];
    add_sources(&root.join("crates"), &mut files);
    let mut parser = Arguments::command();
    let names = Vec::from_iter(parser.get_subcommands().map(|it| it.get_name())).join("|");
    let word = r#"(?:'[^']*'|:|[^\s`";|#()\\]*[^\s`";|#()\\,.:])"#;
    let pattern = Regex::new(&format!(r"(`?)\b(dlog (?:{names})\b(?: {word})*)")).unwrap();
    let (mut count, mut invalid) = (0, Vec::new());
    for file in files {
        for message in messages_in(&std::fs::read_to_string(&file).unwrap()) {
            let commands = commands_in(&mut parser, &message, &pattern);
            count += commands.len();
            let wrong = commands.into_iter().filter(|(_, is_valid)| !is_valid);
            invalid.extend(wrong.map(|(command, _)| format!("{}: {command}", file.display())));
        }
    }
    assert!(invalid.is_empty(), "{invalid:#?}");
    assert!(count > 80, "only {count} commands were found");
}
