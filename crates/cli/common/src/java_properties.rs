//! Parses Java properties files.

use crate::text::with_line_feeds;

/// A name with its value, in the order of the file.
pub type Pair = (String, String);

/// Reads a Java properties file.
pub fn parse(text: &str) -> Vec<Pair> {
    let is_blank = |c: char| matches!(c, ' ' | '\t' | '\x0c');
    let text = with_line_feeds(text);
    let mut lines = text.lines().map(|line| line.trim_start_matches(is_blank));
    let mut pairs = Vec::new();
    while let Some(line) = lines.next() {
        if line.is_empty() || line.starts_with(['#', '!']) {
            continue;
        }
        let mut line = line.to_owned();
        // An odd number of backslashes at the end: the last one escapes the line break.
        while (line.len() - line.trim_end_matches('\\').len()) % 2 == 1 {
            line.pop();
            line += lines.next().unwrap_or_default();
        }
        let mut is_escaped = false;
        let end = line.find(|c: char| {
            let ends = !is_escaped && (is_blank(c) || c == '=' || c == ':');
            is_escaped = !is_escaped && c == '\\';
            ends
        });
        let (name, value) = line.split_at(end.unwrap_or(line.len()));
        let value = value.trim_start_matches(is_blank);
        let value = value.strip_prefix(['=', ':']).unwrap_or(value);
        let value = value.trim_start_matches(is_blank);
        pairs.push((unescaped(name), unescaped(value)));
    }
    pairs
}

fn unescaped(text: &str) -> String {
    let mut letters = text.chars();
    let mut result = String::new();
    while let Some(letter) = letters.next() {
        if letter != '\\' {
            result.push(letter);
            continue;
        }
        match letters.next() {
            Some('n') => result.push('\n'),
            Some('r') => result.push('\r'),
            Some('t') => result.push('\t'),
            Some('f') => result.push('\x0c'),
            Some('u') => {
                let mut units = vec![code_unit(&mut letters)];
                // A letter may take two of them.
                while letters.as_str().starts_with("\\u") {
                    letters.nth(1);
                    units.push(code_unit(&mut letters));
                }
                result += &String::from_utf16_lossy(&units);
            }
            other => result.extend(other),
        }
    }
    result
}

/// The UTF-16 code unit of the next four digits.
fn code_unit(letters: &mut std::str::Chars<'_>) -> u16 {
    let digits: String = letters.take(4).collect();
    u16::from_str_radix(&digits, 16).unwrap_or(0xfffd)
}
