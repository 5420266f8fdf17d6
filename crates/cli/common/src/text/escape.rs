//! Escapes text that clients or servers have chosen, so that it cannot control a terminal or forge a line.

use std::fmt::{self, Display, Write as _};
use std::io;

/// Whether a terminal shows something else than this letter: control characters, invisible separators, and letters that change
/// the direction of text.
pub fn is_hidden(letter: char) -> bool {
    letter.is_control()
        || matches!(
            letter,
            '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}'
        )
}

/// Shows a value with its hidden letters as `\n` or `\u{1b}`.
pub struct Escaped<T>(pub T);

impl<T: Display> Display for Escaped<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for letter in self.0.to_string().chars() {
            if is_hidden(letter) {
                write!(f, "{}", letter.escape_default())?;
            } else {
                f.write_char(letter)?;
            }
        }
        Ok(())
    }
}

/// As `writeln!`, but the result is always one line of visible text. Commands print names and messages of others with it.
#[macro_export]
macro_rules! write_line {
    ($out:expr, $($arguments:tt)*) => {
        writeln!($out, "{}", $crate::text::Escaped(format_args!($($arguments)*)))
    };
}

/// JSON with its hidden letters as `\u202e`. Parsers get the same text.
pub fn visible_json(json: &str) -> String {
    let mut visible = String::with_capacity(json.len());
    for letter in json.chars() {
        // JSON has the letters below the space only between its values. Each hidden letter has four digits.
        if letter >= ' ' && is_hidden(letter) {
            let _ = write!(visible, "\\u{:04x}", u32::from(letter));
        } else {
            visible.push(letter);
        }
    }
    visible
}

/// Writes a part of a record to a terminal. Line feeds, tabs and the joiners of scripts and emoji stay.
///
/// # Errors
/// The error of `out`.
pub fn write_escaped(out: &mut impl io::Write, bytes: &[u8]) -> io::Result<()> {
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            if is_hidden(letter) && !matches!(letter, '\n' | '\t' | '\u{200c}' | '\u{200d}') {
                write!(out, "{}", letter.escape_default())?;
            } else {
                write!(out, "{letter}")?;
            }
        }
        write!(out, "{}", chunk.invalid().escape_ascii())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_becomes_one_line_of_visible_text() {
        for (name, shown) in [
            ("a\nb\r\t", r"a\nb\r\t"),
            ("\x1b[2J\u{9b}\x7f", r"\u{1b}[2J\u{9b}\u{7f}"),
            ("\u{202e}\u{2066}\u{61c}", r"\u{202e}\u{2066}\u{61c}"),
            (r#"Цена "a" b\c"#, r#"Цена "a" b\c"#),
        ] {
            assert_eq!(Escaped(name).to_string(), shown);
        }
    }

    #[test]
    fn a_record_keeps_its_lines_on_a_terminal() {
        let mut out = Vec::new();
        write_escaped(&mut out, b"a\n\tb\x1b]0;x\x07\r\x9b").unwrap();
        assert_eq!(out, b"a\n\tb\\u{1b}]0;x\\u{7}\\r\\x9b");
    }

    #[test]
    fn json_has_no_hidden_letters_and_keeps_its_meaning() {
        let names = ["ü\\\u{9b}\u{202e}\x7f\n"];
        let json = visible_json(&serde_json::to_string_pretty(&names).unwrap());
        assert_eq!(
            json,
            concat!("[\n  ", r#""ü\\\u009b\u202e\u007f\n""#, "\n]")
        );
        assert_eq!(serde_json::from_str::<Vec<String>>(&json).unwrap(), names);
    }
}
