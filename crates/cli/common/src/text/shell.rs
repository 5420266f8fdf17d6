//! Parts of commands that are printed for a shell.

use super::is_hidden;

/// Returns a name such as `ALTER_CONFIGS` as options have it.
pub fn word(name: &str) -> String {
    name.to_ascii_lowercase().replace('_', "-")
}

/// Quotes a text for a POSIX shell. Clients choose names, so control characters must not reach the terminal.
pub fn quoted(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-:/@%+,".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.to_owned();
    }
    if !text.chars().any(is_hidden) {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }
    // dash lacks `$'…'`, and would run a part of the name as a command. Only line feeds at the end need that form, because a
    // command substitution drops them.
    let line = text.trim_end_matches('\n');
    let escape = |byte: u8| match byte {
        b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' => char::from(byte).to_string(),
        _ => format!("\\{byte:03o}"),
    };
    let escaped: String = line.bytes().map(escape).collect();
    let line_feeds = r"$'\n'".repeat(text.len() - line.len());
    format!("\"$(printf '{escaped}')\"{line_feeds}")
}
