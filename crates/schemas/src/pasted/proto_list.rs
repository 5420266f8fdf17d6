//! `.proto` files that follow each other in one text. Each further one begins with its `syntax` or `edition`.

use std::fmt::Write as _;

use crate::limits::MAX_IMPORTS;
use crate::{Checks, Import, TextError, protobuf};

const PROTO3: &str = "syntax = \"proto3\";";

/// Parses the first file, which imports all others.
pub(super) fn parse(text: &str) -> Result<protobuf::Schema, TextError> {
    let mut files = split(text);
    if files.len() > MAX_IMPORTS {
        return Err(TextError::new(format!(
            "the text has more than {MAX_IMPORTS} files"
        )));
    }
    let others = files.split_off(1);
    let names: Vec<_> = (2..)
        .take(others.len())
        .map(|number| format!("file {number}"))
        .collect();
    let mut first = files.concat();
    for name in &names {
        // Writing to a string cannot fail.
        _ = write!(first, "\nimport \"{name}\";");
    }
    let imports: Vec<_> = (names.iter().zip(&others))
        .map(|(name, text)| Import { name, text })
        .collect();
    protobuf::Schema::parse(&first, &imports, Checks::Lenient)
}

/// Returns at least one file.
fn split(text: &str) -> Vec<String> {
    let (mut files, mut file, mut has_syntax) = (Vec::new(), String::new(), false);
    for line in text.split_inclusive('\n') {
        let value_of = |word| {
            line.trim_start()
                .strip_prefix(word)?
                .trim_start()
                .strip_prefix('=')
        };
        let is_text = |value: &&str| value.trim_start().starts_with(['"', '\'']);
        let edition = value_of("edition").filter(is_text);
        if edition.or(value_of("syntax").filter(is_text)).is_some()
            && std::mem::replace(&mut has_syntax, true)
        {
            files.push(std::mem::take(&mut file));
        }
        // The default features of the editions encode records as proto3 does.
        match edition.and_then(|value| value.split_once(';')) {
            Some((_, rest)) => file.extend([PROTO3, rest]),
            None => file.push_str(line),
        }
    }
    // People often paste a message without its file. Only proto2 has `required`.
    let has_word = |wanted: &str| {
        text.split(|it: char| it.is_whitespace() || "{;=/".contains(it))
            .any(|word| word == wanted)
    };
    if !has_syntax && !has_word("required") && !has_word("syntax") {
        file.insert_str(0, PROTO3);
    }
    files.push(file);
    files
}
