//! Finds where JSON values begin and end if the input is not one value per line: values over several lines, or elements of a
//! list.

use anyhow::{Result, bail};

/// Splits JSON text into its values. The elements of a list count as values, and so do those of several lists.
#[derive(Debug)]
pub(super) struct Splitter {
    /// Current line, from 1.
    line: u64,
    /// Line on which the current value begins.
    began: u64,
    in_list: bool,
    /// Open braces and brackets of the current value.
    depth: usize,
    in_string: bool,
    is_escaped: bool,
    /// The last byte that is neither white space nor within a text.
    last: u8,
}

impl Splitter {
    /// For text that begins on this line of the input.
    pub(super) fn new(line: u64) -> Self {
        Self {
            line,
            began: line,
            in_list: false,
            depth: 0,
            in_string: false,
            is_escaped: false,
            last: 0,
        }
    }

    /// Line on which the last value begins.
    pub(super) fn began(&self) -> u64 {
        self.began
    }

    /// Appends the next bytes of the text to the value that they belong to. Returns how many it took, and whether the value is
    /// complete.
    ///
    /// # Errors
    /// When anything but an object begins between values, or when a new value begins before the current one ends: a reader of a
    /// stream must not wait for the end of the broken value.
    pub(super) fn take(&mut self, text: &[u8], value: &mut Vec<u8>) -> Result<(usize, bool)> {
        let mut begin = 0;
        for (at, &byte) in text.iter().enumerate() {
            if byte == b'\n' {
                self.line += 1;
            }
            if self.depth == 0 {
                begin = at;
                self.between(byte, &text[at..])?;
                continue;
            }
            if self.in_string {
                match byte {
                    _ if self.is_escaped => self.is_escaped = false,
                    b'\\' => self.is_escaped = true,
                    b'"' => self.in_string = false,
                    b'\n' => bail!("line {}: a string has no closing quote", self.line - 1),
                    _ => {}
                }
                continue;
            }
            match byte {
                b' ' | b'\t' | b'\r' | b'\n' => continue,
                b'"' | b'{' | b'[' if !matches!(self.last, b'{' | b'[' | b',' | b':') => bail!(
                    "line {}: a comma is missing, or the end of the object that begins on line {}",
                    self.line,
                    self.began
                ),
                b'"' => self.in_string = true,
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' => self.depth -= 1,
                _ => {}
            }
            self.last = byte;
            if self.depth == 0 {
                value.extend_from_slice(&text[begin..=at]);
                return Ok((at + 1, true));
            }
        }
        if self.depth > 0 {
            value.extend_from_slice(&text[begin..]);
        }
        Ok((text.len(), false))
    }

    /// A byte between two values.
    fn between(&mut self, byte: u8, text: &[u8]) -> Result<()> {
        match byte {
            b' ' | b'\t' | b'\r' | b'\n' | b',' => {}
            b'[' if !self.in_list => self.in_list = true,
            b']' if self.in_list => self.in_list = false,
            b'{' => {
                self.began = self.line;
                self.depth = 1;
                self.last = byte;
            }
            _ => {
                let line = text.split(|&byte| byte == b'\n').next().unwrap_or(text);
                let line = String::from_utf8_lossy(&line[..line.len().min(20)]);
                let at = self.line;
                bail!(
                    "line {at}: a record is an object, such as {{\"value\":\"text\"}}, but here is {line:?}"
                );
            }
        }
        Ok(())
    }

    /// Checks that the text does not end within a value or list.
    ///
    /// # Errors
    /// When it does, because the text is incomplete.
    pub(super) fn end(&self) -> Result<()> {
        match (self.depth, self.in_list) {
            (0, false) => Ok(()),
            (0, true) => bail!("the list is not closed: the input may be truncated"),
            _ => bail!(
                "the object that begins on line {} is not closed: the input may be truncated",
                self.began
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values with their lines. Checks that the result is the same for pieces of any length.
    fn split(text: &str) -> Result<Vec<(u64, String)>> {
        let mut results = (1..=text.len()).map(|length| {
            let (mut splitter, mut value, mut found) = (Splitter::new(1), Vec::new(), Vec::new());
            for mut piece in text.as_bytes().chunks(length) {
                while !piece.is_empty() {
                    let (taken, is_complete) = splitter.take(piece, &mut value)?;
                    piece = &piece[taken..];
                    if is_complete {
                        let value = String::from_utf8(std::mem::take(&mut value))?;
                        found.push((splitter.began(), value));
                    }
                }
            }
            splitter.end().map(|()| found)
        });
        let first = results.next().unwrap();
        for other in results {
            match (&first, &other) {
                (Ok(first), Ok(other)) => assert_eq!(first, other),
                (Err(_), Err(_)) => {}
                _ => panic!("{first:?} and {other:?}"),
            }
        }
        first
    }

    #[test]
    fn values_are_found_however_they_are_written() {
        let tricky = r#"{"value":"]}\"[{\\"}"#;
        for (text, expected) in [
            ("[]\n", vec![]),
            ("[{},{}]", vec![(1, "{}"), (1, "{}")]),
            (
                "[\n  {\"a\":\n[1]},\n\n  {}\n]\n",
                vec![(2, "{\"a\":\n[1]}"), (5, "{}")],
            ),
            (
                "{}{}\r\n{} ,\n{},",
                vec![(1, "{}"), (1, "{}"), (2, "{}"), (3, "{}")],
            ),
            ("[{}] [{}]", vec![(1, "{}"), (1, "{}")]),
            (tricky, vec![(1, tricky)]),
        ] {
            let found = split(text).unwrap();
            let found: Vec<_> = found
                .iter()
                .map(|(line, value)| (*line, &**value))
                .collect();
            assert_eq!(found, expected, "{text}");
        }
    }

    #[test]
    fn values_that_are_no_objects_or_have_no_end_are_refused() {
        for (text, expected) in [
            ("[{},\n", "the list is not closed"),
            ("{}\n{\"a\":", "begins on line 2 is not closed"),
            ("{}]", "but here is \"]\""),
            ("[[{}]]", "but here is \"["),
            ("{}\n```\n", "line 2: a record is an object"),
        ] {
            let error = split(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
