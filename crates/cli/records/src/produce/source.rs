//! Reads the records of one file, or of standard input, one at a time.
//!
//! Files come as other programs save them: with a byte-order mark, in UTF-16, with CR LF or CR at the ends of lines, with empty lines,
//! or as one JSON list. [`Input::Whole`] keeps all bytes unchanged.

use std::fmt;
use std::io::Cursor;
use std::pin::Pin;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use dlog_cli_common::connection::note;
use dlog_cli_common::text::{self, FromUtf16, Utf16};
use serde_json::error::Category;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt};

use super::input::{Input, JSON_FORM, Parsed, Parser, WrongField};
use super::splitter::Splitter;

/// Longest record in the input, in bytes: Kafka's brokers take no larger request.
const MAX_RECORD_BYTES: u64 = 100 << 20;
/// Bytes of the first line from which the encoding is detected. JSON and hexadecimal digits have ASCII from the beginning, and
/// JSON may be a stream of objects without line ends.
const HEAD_BYTES: u64 = 64;
const TEXT_HEAD_BYTES: u64 = 1024;
/// How long the second byte of a line end in UTF-16LE may come after the first. Programs write both at once.
const LINE_END_TIMEOUT: Duration = Duration::from_millis(100);
/// The beginnings of an HL7 message, batch and file.
const HL7_HEADERS: [&[u8]; 3] = [b"MSH|", b"BHS|", b"FHS|"];

/// The place of a mistake in the input. Errors have it as their context.
#[derive(Clone, Debug)]
pub(super) struct Place {
    name: String,
    /// From 1; `None` if the mistake may be on several lines.
    line: Option<u64>,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(f, "line {line} of {}", self.name),
            None => f.write_str(&self.name),
        }
    }
}

pub(super) struct Source<'a> {
    name: &'a str,
    parser: &'a Parser,
    input: Pin<Box<dyn AsyncBufRead + Send + 'a>>,
    /// The line or value that was read last.
    text: Vec<u8>,
    lines: u64,
    /// LF, or CR for an input without LF.
    line_end: u8,
    /// Set once the JSON input is not one object per line.
    splitter: Option<Splitter>,
    /// Bytes that were read since [`Self::take_progress`].
    progress: u64,
    is_whole_read: bool,
}

impl<'a> Source<'a> {
    /// Finds out how the input is encoded. Reads no more than its first line.
    pub(super) async fn open(
        mut input: impl AsyncBufRead + Unpin + Send + 'a,
        parser: &'a Parser,
        name: &'a str,
    ) -> Result<Self> {
        let mut head = Vec::new();
        if parser.input != Input::Whole {
            let length = match parser.input {
                Input::Text => TEXT_HEAD_BYTES,
                _ => HEAD_BYTES,
            };
            let mut beginning = (&mut input).take(length);
            let read = beginning.read_until(b'\n', &mut head).await;
            read.with_context(|| format!("cannot read {name}"))?;
        }
        let mark = text::mark(&head);
        if mark.is_none()
            && let Some(encoding) = unmarked_utf16(&head, &mut input)
                .await
                .with_context(|| format!("cannot read {name}"))?
        {
            bail!(
                "{name} is {encoding} without a byte-order mark: convert it with iconv -f {encoding} -t UTF-8 (to send the bytes as they are, use --input whole or hex)"
            );
        }
        let mut head = Cursor::new(head);
        head.set_position(mark.map_or(0, |(_, length)| length as u64));
        let input = head.chain(input);
        let utf16 = mark.and_then(|(mark, _)| Utf16::after(mark));
        Ok(Self {
            name,
            parser,
            input: match utf16 {
                Some(utf16) => Box::pin(FromUtf16::new(input, utf16)),
                None => Box::pin(input),
            },
            text: Vec::new(),
            lines: 0,
            line_end: b'\n',
            splitter: None,
            progress: 0,
            is_whole_read: false,
        })
    }

    /// The next record; `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Parsed>> {
        match self.parser.input {
            Input::Whole => self.whole().await,
            Input::Text if self.parser.has_json_values() => self.json().await,
            Input::Text | Input::Hex => self.line().await,
            Input::Json => self.json().await,
        }
    }

    /// Bytes that were read since the last call.
    pub(super) fn take_progress(&mut self) -> u64 {
        std::mem::take(&mut self.progress)
    }

    async fn whole(&mut self) -> Result<Option<Parsed>> {
        if self.is_whole_read {
            return Ok(None);
        }
        self.is_whole_read = true;
        let mut limited = (&mut self.input).take(MAX_RECORD_BYTES + 1);
        let read = limited.read_to_end(&mut self.text).await;
        let read = read.with_context(|| format!("cannot read {}", self.name))?;
        check_length(read).with_context(|| place(None, self.name))?;
        self.progress += read as u64;
        self.parser.parse(&self.text)
    }

    async fn line(&mut self) -> Result<Option<Parsed>> {
        while self.read_line().await? {
            let line = match self.line_end {
                b'\r' => self.text.strip_suffix(b"\r").unwrap_or(&self.text),
                _ => without_end(&self.text),
            };
            let parsed = self.parser.parse(line);
            if let Some(record) = parsed.with_context(|| place(Some(self.lines), self.name))? {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }

    /// Reads the next line into `text`; false at the end.
    async fn read_line(&mut self) -> Result<bool> {
        self.lines += 1;
        let mut read = self.read_to_line_end().await;
        if self.lines == 1 && read.is_ok() && self.has_cr_line_ends() {
            note(&format!(
                "{} has no LF, so each CR ends a line (to send it as one record, use --input whole)",
                self.name
            ));
            self.line_end = b'\r';
            self.put_back_text();
            read = self.read_to_line_end().await;
        }
        let place = || place(Some(self.lines), self.name);
        let read = read.with_context(|| format!("cannot read {}", place()))?;
        check_length(read).with_context(place)?;
        self.progress += read as u64;
        Ok(read > 0)
    }

    async fn read_to_line_end(&mut self) -> std::io::Result<usize> {
        self.text.clear();
        let mut limited = (&mut self.input).take(MAX_RECORD_BYTES + 1);
        limited.read_until(self.line_end, &mut self.text).await
    }

    /// Whether lines end with CR alone, as on old Macs: `text`, the beginning of the input, has CR and no LF. A value may contain CR,
    /// so [`Input::Text`] must also look like a text file. An HL7 message is one value with CR between its segments.
    fn has_cr_line_ends(&self) -> bool {
        if self.text.ends_with(b"\n")
            || (self.parser.input == Input::Text && !is_text_with_cr(&self.text))
        {
            return false;
        }
        let first_end = self.text.iter().position(|byte| *byte == b'\r');
        first_end.is_some_and(|end| {
            let mut windows = self.text[..end].windows(4);
            !windows.any(|window| HL7_HEADERS.contains(&window))
        })
    }

    /// Puts `text` back before the rest of the input.
    fn put_back_text(&mut self) {
        let text = Cursor::new(std::mem::take(&mut self.text));
        let rest = std::mem::replace(&mut self.input, Box::pin(tokio::io::empty()));
        self.input = Box::pin(text.chain(rest));
    }

    /// One object a line is the usual form, and the quickest to read. At the first line that is something else, a [`Splitter`] takes
    /// over.
    async fn json(&mut self) -> Result<Option<Parsed>> {
        while self.splitter.is_none() {
            if self.is_before_list().await? {
                self.splitter = Some(Splitter::new(self.lines + 1));
                break;
            }
            if !self.read_line().await? {
                return Ok(None);
            }
            match self.parser.parse(&self.text) {
                Ok(None) => {}
                Ok(record) => return Ok(record),
                Err(error) if is_about_syntax(&error) => self.split_from_here(),
                Err(error) => return Err(named(error, self.lines, self.name)),
            }
        }
        self.value().await
    }

    /// Whether a JSON list is next. Skips white space only if the whole buffer consists of it.
    async fn is_before_list(&mut self) -> Result<bool> {
        loop {
            let buffered = self.input.fill_buf().await;
            let next = buffered.with_context(|| format!("cannot read {}", self.name))?;
            if let Some(first) = next.trim_ascii_start().first() {
                return Ok(*first == b'[');
            }
            if next.is_empty() {
                return Ok(false);
            }
            let length = next.len();
            self.lines += next.iter().filter(|byte| **byte == b'\n').count() as u64;
            self.progress += length as u64;
            self.input.consume(length);
        }
    }

    /// Puts back the last line, for a [`Splitter`] to read it again.
    fn split_from_here(&mut self) {
        self.splitter = Some(Splitter::new(self.lines));
        self.progress -= self.text.len() as u64;
        self.put_back_text();
    }

    async fn value(&mut self) -> Result<Option<Parsed>> {
        let name = self.name;
        self.text.clear();
        let Some(splitter) = &mut self.splitter else {
            return Ok(None);
        };
        loop {
            let piece = self.input.fill_buf().await;
            let piece = piece.with_context(|| format!("cannot read {name}"))?;
            if piece.is_empty() {
                splitter.end().with_context(|| place(None, name))?;
                return Ok(None);
            }
            let (taken, is_complete) = splitter
                .take(piece, &mut self.text)
                .with_context(|| place(None, name))?;
            self.input.consume(taken);
            self.progress += taken as u64;
            let line = splitter.began();
            check_length(self.text.len()).map_err(|error| named(error, line, name))?;
            if is_complete {
                let parsed = self.parser.parse(&self.text);
                return parsed.map_err(|error| named(error, line, name));
            }
        }
    }
}

fn place(line: Option<u64>, name: &str) -> Place {
    Place {
        name: name.to_owned(),
        line,
    }
}

/// The name of the encoding if the first line of the input is UTF-16 without a mark. `head` is its beginning. Consumes nothing
/// from `input`, which has the rest.
async fn unmarked_utf16(
    head: &[u8],
    input: &mut (impl AsyncBufRead + Unpin),
) -> std::io::Result<Option<&'static str>> {
    if !head.iter().any(is_control) && std::str::from_utf8(head).is_ok() {
        return Ok(None);
    }
    let mut head = head.to_vec();
    if head.len() % 2 == 1 && head.ends_with(b"\n") {
        match tokio::time::timeout(LINE_END_TIMEOUT, input.fill_buf()).await {
            Ok(next) => head.extend(next?.first().filter(|byte| **byte == 0)),
            Err(_) => return Ok(None),
        }
    }
    Ok(text::unmarked_utf16(&head))
}

fn is_control(byte: &u8) -> bool {
    *byte < b' ' && !matches!(byte, b'\t' | b'\r' | b'\n')
}

/// Whether the bytes are UTF-8 without control characters, and end with CR or have several.
fn is_text_with_cr(bytes: &[u8]) -> bool {
    // The limit of a record may have cut a character.
    let is_cut = bytes.len() as u64 > MAX_RECORD_BYTES;
    let mut line_ends = bytes.iter().filter(|byte| **byte == b'\r');
    (bytes.ends_with(b"\r") || line_ends.nth(1).is_some())
        && !bytes.iter().any(is_control)
        && str::from_utf8(bytes)
            .err()
            .is_none_or(|error| is_cut && error.error_len().is_none())
}

fn check_length(bytes: usize) -> Result<()> {
    if bytes as u64 > MAX_RECORD_BYTES {
        bail!("it has more than {MAX_RECORD_BYTES} bytes");
    }
    Ok(())
}

/// An error of a value that begins on this line. JSON's own errors count lines from there.
fn named(error: anyhow::Error, line: u64, name: &str) -> anyhow::Error {
    let Some(json) = error.downcast_ref::<serde_json::Error>() else {
        return error.context(place(Some(line), name));
    };
    let line = line + json.line().saturating_sub(1) as u64;
    let text = json.to_string();
    let what = text
        .rsplit_once(" at line ")
        .map_or(&*text, |(what, _)| what);
    let at = format!("at column {}", json.column());
    let what = match error.downcast_ref::<WrongField>() {
        Some(field) if field.is_unknown => format!(
            "unknown field `{field}`, {at}: --input json reads records such as {JSON_FORM}; to send each line as a value, leave out --input json"
        ),
        Some(field) => format!("{field}: {what}, {at}"),
        None => format!("{what}, {at}"),
    };
    anyhow::Error::msg(what).context(place(Some(line), name))
}

/// A line without its LF or CR LF.
fn without_end(line: &[u8]) -> &[u8] {
    match line {
        [text @ .., b'\r', b'\n'] | [text @ .., b'\n'] => text,
        text => text,
    }
}

/// Whether the text is not valid JSON, for example because it is only a part of a value.
fn is_about_syntax(error: &anyhow::Error) -> bool {
    let error = error.downcast_ref::<serde_json::Error>();
    error.is_some_and(|error| matches!(error.classify(), Category::Syntax | Category::Eof))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::produce::encoding::Encoders;

    /// Key and value of each record, and the error at the end, if any; `-` is null.
    async fn read(input: Input, separator: Option<&str>, bytes: &[u8]) -> (Vec<String>, String) {
        let parser = Parser {
            encoders: Encoders::default(),
            input,
            key: None,
            key_separator: separator.map(str::to_owned),
            null_marker: None,
        };
        let text = |bytes: Option<Vec<u8>>| {
            bytes.map_or("-".to_owned(), |bytes| {
                String::from_utf8_lossy(&bytes).into_owned()
            })
        };
        let mut found = Vec::new();
        let mut source = match Source::open(bytes, &parser, "f").await {
            Ok(source) => source,
            Err(error) => return (found, format!("{error:#}")),
        };
        loop {
            match source.next().await {
                Ok(Some(record)) => {
                    found.push(format!("{}={}", text(record.key), text(record.value)));
                }
                Ok(None) => return (found, String::new()),
                Err(error) => return (found, format!("{error:#}")),
            }
        }
    }

    fn utf16(text: &str) -> Vec<u8> {
        let units = "\u{feff}".encode_utf16().chain(text.encode_utf16());
        units.flat_map(u16::to_le_bytes).collect()
    }

    #[tokio::test]
    async fn the_same_records_however_the_file_was_saved() {
        let json = "{\"key\":\"a\",\"value\":\"1\"}\n{\"key\":\"b\",\"value\":\"ü\"}\n";
        for (input, separator, text) in [
            (Input::Text, Some(":"), "a:1\nb:ü\n"),
            (Input::Hex, None, "61 31\n62 c3bc\n"),
            (Input::Json, None, json),
        ] {
            for saved in [
                text.as_bytes().to_vec(),
                [b"\xef\xbb\xbf", text.as_bytes()].concat(),
                utf16(text),
                text.replace('\n', "\r\n").into_bytes(),
                utf16(&text.replace('\n', "\r\n")),
                text.trim_end().as_bytes().to_vec(),
                text.replace('\n', "\r").into_bytes(),
                utf16(&text.replace('\n', "\r")),
            ] {
                let found = read(input, separator, &saved).await;
                let expected = vec!["a=1".to_owned(), "b=ü".to_owned()];
                assert_eq!(found, (expected, String::new()), "{saved:?}");
            }
        }
        for saved in [
            "[{\"key\":\"a\",\"value\":\"1\"},{\"key\":\"b\",\"value\":\"ü\"}]".to_owned(),
            format!("\n[\n{}\n]\n\n", json.trim().replace('\n', ",\n")),
            json.replace(',', ",\n  "),
            json.replace('\n', "\n\n"),
            json.replace('\n', "\r"),
            json.replace('\n', " "),
            format!(" [{}]", json.trim().replace('\n', ",")),
            format!(
                "{}\r\n\t[{}]",
                " ".repeat(100),
                json.trim().replace('\n', ",")
            ),
        ] {
            let (found, error) = read(Input::Json, None, saved.as_bytes()).await;
            assert_eq!(
                (found.join(" "), error),
                ("a=1 b=ü".into(), "".into()),
                "{saved}"
            );
        }
    }

    #[tokio::test]
    async fn empty_lines() {
        let text = b"\na:1\r\n\r\n  \nb:2\n\n";
        let (found, error) = read(Input::Text, Some(":"), text).await;
        assert_eq!((found.join(" "), error), ("a=1 b=2".into(), "".into()));
        let (found, _) = read(Input::Text, None, b"x\n\n\r\ny\r").await;
        assert_eq!(found, ["-=x", "-=", "-=", "-=y\r"]);
        // The separator itself is white space.
        let (found, _) = read(Input::Text, Some("\t"), b"\t\n\n").await;
        assert_eq!(found, ["="]);
    }

    #[tokio::test]
    async fn a_single_record_keeps_its_carriage_returns() {
        for (separator, bytes, expected) in [
            (None, "MSH|a\rPID|b\r", "-=MSH|a\rPID|b\r"),
            (Some(":"), "k:MSH|10:30\rPID|b", "k=MSH|10:30\rPID|b"),
            (None, "a:1\rb:2\n", "-=a:1\rb:2"),
            (Some(":"), "k:a\rb\r\n", "k=a\rb"),
        ] {
            let found = read(Input::Text, separator, bytes.as_bytes()).await;
            assert_eq!(found, (vec![expected.to_owned()], String::new()));
        }
    }

    #[tokio::test]
    async fn only_text_files_are_split_at_cr() {
        for (bytes, records) in [
            (&b"\x08\x0d\x12\x03abc"[..], 1),
            (b"\x08\x0d\x10\x0d", 1),
            (b"a\xff\rb\r", 1),
            (b"{\"a\":1,\r\"b\":2}", 1),
            (b"a\tb\rc\r", 2),
            (b"a\rb\rc", 3),
        ] {
            let (found, error) = read(Input::Text, None, bytes).await;
            assert_eq!((found.len(), &*error), (records, ""), "{bytes:?}");
        }
    }

    #[tokio::test]
    async fn utf16_without_a_mark_is_named() {
        for text in [
            "1\n2\n",
            "Цена:10\n",
            "Цена:10\r\nЦена:11\r\n",
            "中文:1\n",
            "😀:1\n",
            "ü:b",
            &format!("{}:1\n", "Цена".repeat(50)),
        ] {
            let units = || text.encode_utf16();
            for (name, bytes) in [
                (
                    "f is UTF-16LE",
                    units().flat_map(u16::to_le_bytes).collect(),
                ),
                (
                    "f is UTF-16BE",
                    units().flat_map(u16::to_be_bytes).collect::<Vec<_>>(),
                ),
            ] {
                for separator in [None, Some(":")] {
                    let (found, error) = read(Input::Text, separator, &bytes).await;
                    assert!(found.is_empty() && error.contains(name), "{text}: {error}");
                }
            }
        }
    }

    #[tokio::test]
    async fn bytes_with_nul_that_are_no_utf16_are_sent() {
        for value in [
            "a\0",
            "ab\0",
            "a\0b",
            "ab\0c",
            "ab\0cd\0",
            "abc\0ef\0",
            "\0",
            "\0\0\0",
            "\x01\0\x02\0",
            "\0\x01\0",
            "\0a",
        ] {
            let bytes = format!("{value}\nnext\n");
            let found = read(Input::Text, None, bytes.as_bytes()).await;
            let expected = vec![format!("-={value}"), "-=next".to_owned()];
            assert_eq!(found, (expected, String::new()), "{value:?}");
        }
    }

    #[tokio::test]
    async fn whole_files_keep_every_byte() {
        for bytes in [
            &b"\xef\xbb\xbfa\r\n\r\n"[..],
            b"\xff\xfea\0",
            b"a\0b\0",
            b"",
        ] {
            let parser = Parser {
                encoders: Encoders::default(),
                input: Input::Whole,
                key: None,
                key_separator: None,
                null_marker: None,
            };
            let mut source = Source::open(bytes, &parser, "f").await.unwrap();
            let record = source.next().await.unwrap().unwrap();
            assert_eq!(record.value.as_deref(), Some(bytes));
            assert_eq!(source.next().await.unwrap(), None);
        }
    }

    #[tokio::test]
    async fn errors_name_the_place() {
        for (input, separator, bytes, records, expected) in [
            (
                Input::Text,
                Some(":"),
                &b"a:1\n\nb\n"[..],
                1,
                "line 3 of f: no \":\"",
            ),
            (Input::Text, None, b"a\0b\0\n\0", 0, "f is UTF-16LE"),
            (Input::Text, Some(":"), b"a:1\r\rb\r", 1, "line 3 of f: no"),
            (
                Input::Json,
                None,
                b"{\"value\":\"M\xfcller\"}",
                0,
                "line 1 of f: it is not UTF-8",
            ),
            (
                Input::Json,
                None,
                b"{\"value\":\"a\"}\n{\"valu\":1}",
                1,
                "line 2 of f: unknown field",
            ),
            (
                Input::Json,
                None,
                b"{\"value\":\"a\"}\n{\"value\":\"b\"\n{}",
                1,
                "line 3: a comma",
            ),
            (
                Input::Json,
                None,
                b"{\"value\":\"a\"}\n{\"value\":\"b\n{}",
                1,
                "line 2: a string",
            ),
            (
                Input::Json,
                None,
                b"[{\"value\":\"a\"},\n",
                1,
                "f: the list is not closed",
            ),
            (
                Input::Json,
                None,
                b"[\n{\"value\":\"a\"},\n{\"valu\":1}]",
                1,
                "line 3 of f: unknown",
            ),
            (
                Input::Json,
                None,
                b"{\"id\":1}",
                0,
                "to send each line as a value, leave out --input json",
            ),
            (
                Input::Json,
                None,
                b"{\"key\":\"k\",\n\"value\":{\"id\":1}}",
                0,
                "line 2 of f: value: invalid type: map, expected a string, at column 8",
            ),
            (
                Input::Json,
                None,
                b"{\"headers\":[{\"name\":\"h\"}]}",
                0,
                "line 1 of f: headers: unknown field `name`, expected one of",
            ),
            (
                Input::Json,
                None,
                b"{\"timestamp\":\"soon\"}",
                0,
                "line 1 of f: timestamp: \"soon\" is not a time such as",
            ),
            (
                Input::Json,
                None,
                b"\"text\"\n",
                0,
                "expected an object such as {\"key\":",
            ),
        ] {
            let (found, error) = read(input, separator, bytes).await;
            assert_eq!(found.len(), records, "{error}");
            assert!(error.contains(expected), "{error}");
        }
    }
}
