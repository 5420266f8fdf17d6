//! Parts of commands that are printed for a shell.

use std::fmt::Write as _;

use super::is_hidden;

/// Returns a name such as `ALTER_CONFIGS` as options have it.
pub fn word(name: &str) -> String {
    name.to_ascii_lowercase().replace('_', "-")
}

/// Quotes a text for a shell. Clients choose names, so control characters must not reach the terminal.
pub fn quoted(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-:/@%+,".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.to_owned();
    }
    if !text.chars().any(is_hidden) {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }
    let mut quoted = "$'".to_owned();
    for letter in text.chars() {
        match letter {
            '\'' | '\\' => quoted.extend(['\\', letter]),
            // Writing to a text cannot fail.
            letter if is_hidden(letter) => drop(write!(quoted, "\\U{:08x}", u32::from(letter))),
            letter => quoted.push(letter),
        }
    }
    quoted + "'"
}
