//! Text as editors, spreadsheets and shells save it: byte-order marks, UTF-16 and line ends. `escape` makes text safe to print.
//!
//! A file without a mark is UTF-8, or bytes without an encoding. It is never decoded by a guess.

mod escape;
pub mod shell;

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncBufRead, AsyncRead, ReadBuf};

pub use crate::write_line;
pub use escape::{Escaped, is_hidden, visible_json, write_escaped};

/// An encoding that a byte-order mark stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// UTF-8.
    Utf8,
    /// UTF-16, low byte first. Notepad and PowerShell call it "Unicode".
    Utf16Le,
    /// UTF-16, high byte first.
    Utf16Be,
}

/// The byte-order mark at the beginning of a file, with its length.
pub fn mark(bytes: &[u8]) -> Option<(Encoding, usize)> {
    match bytes {
        [0xef, 0xbb, 0xbf, ..] => Some((Encoding::Utf8, 3)),
        [0xff, 0xfe, ..] => Some((Encoding::Utf16Le, 2)),
        [0xfe, 0xff, ..] => Some((Encoding::Utf16Be, 2)),
        _ => None,
    }
}

/// The name of the encoding if `bytes`, which have no mark, are certainly UTF-16. They are the beginning of a file, up to the end
/// of its first line or further.
///
/// UTF-8 text has no NUL. Bytes with NUL may also be binary values, so all of them must decode to printable text.
pub fn unmarked_utf16(bytes: &[u8]) -> Option<&'static str> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    if pairs.len() < 2 || !rest.is_empty() {
        return None;
    }
    let nul_at = |at: usize| pairs.iter().filter(|pair| pair[at] == 0).count();
    let (high_first, low_first) = (nul_at(0), nul_at(1));
    let (is_big_endian, has_whole_line) = match bytes {
        [.., 0, b'\n'] => (true, false),
        [.., b'\n', 0] => (false, true),
        [.., b'\n'] => return None,
        _ if high_first == low_first => return None,
        _ => (high_first > low_first, false),
    };
    let unit = |pair: &[u8; 2]| match is_big_endian {
        true => u16::from_be_bytes(*pair),
        false => u16::from_le_bytes(*pair),
    };
    // The second half of the last letter may be missing.
    let is_cut = pairs
        .last()
        .map(unit)
        .is_some_and(|last| (0xd800..0xdc00).contains(&last));
    let pairs = &pairs[..pairs.len() - usize::from(is_cut)];
    let is_text = |letter: char| !letter.is_control() || matches!(letter, '\t' | '\r' | '\n');
    let mut letters = char::decode_utf16(pairs.iter().map(unit));
    if !letters.all(|letter| letter.is_ok_and(is_text)) {
        return None;
    }
    // "ab\0\n" is a string with its terminator rather than the Chinese letter U+6162.
    let is_ascii = |pair: &&[u8; 2]| {
        pair.iter()
            .all(|byte| matches!(byte, 0 | b'\t' | b' '..=b'~'))
    };
    let mut foreign = pairs.iter().filter(|pair| unit(pair) > 0xff).peekable();
    let is_doubtful =
        !has_whole_line && foreign.peek().is_some() && foreign.all(|pair| is_ascii(&pair));
    (!is_doubtful).then_some(match is_big_endian {
        true => "UTF-16BE",
        false => "UTF-16LE",
    })
}

/// The letter that a backslash and `letter` stand for in an option; `None` if they have no meaning.
pub fn escaped(letter: char) -> Option<char> {
    match letter {
        'n' => Some('\n'),
        'r' => Some('\r'),
        't' => Some('\t'),
        '0' => Some('\0'),
        '\\' => Some('\\'),
        _ => None,
    }
}

/// Replaces `\t`, `\n`, `\r`, `\0` and `\\` by the letters that they stand for. All others stay unchanged.
pub fn unescape(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        let next = letters.clone().next().filter(|_| letter == '\\');
        match next.and_then(escaped) {
            Some(meant) => {
                letters.next();
                plain.push(meant);
            }
            None => plain.push(letter),
        }
    }
    plain
}

/// Turns UTF-16 into UTF-8, piece by piece.
#[derive(Debug, Default)]
pub struct Utf16 {
    is_big_endian: bool,
    /// The first byte of a code unit whose second byte was not in the last piece.
    half: Option<u8>,
    /// The first code unit of a pair.
    high: Option<u16>,
}

impl Utf16 {
    /// A decoder for the text after `mark`; `None` if that is not a mark of UTF-16.
    pub fn after(mark: Encoding) -> Option<Self> {
        let is_big_endian = match mark {
            Encoding::Utf8 => return None,
            Encoding::Utf16Le => false,
            Encoding::Utf16Be => true,
        };
        Some(Self {
            is_big_endian,
            ..Self::default()
        })
    }

    /// Appends the text of the next piece.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] when the bytes are not valid UTF-16.
    pub fn decode(&mut self, piece: &[u8], text: &mut Vec<u8>) -> io::Result<()> {
        for &byte in piece {
            let Some(first) = self.half.take() else {
                self.half = Some(byte);
                continue;
            };
            let unit = match self.is_big_endian {
                true => u16::from_be_bytes([first, byte]),
                false => u16::from_le_bytes([first, byte]),
            };
            let decoded = match self.high.take() {
                Some(high) => char::decode_utf16([high, unit]).next(),
                None if (0xd800..0xdc00).contains(&unit) => {
                    self.high = Some(unit);
                    continue;
                }
                None => char::decode_utf16([unit]).next(),
            };
            let Some(Ok(letter)) = decoded else {
                return Err(not_utf16());
            };
            text.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes());
        }
        Ok(())
    }

    /// Checks that the text does not end within a letter.
    ///
    /// # Errors
    /// As [`Self::decode`].
    pub fn end(&self) -> io::Result<()> {
        match (self.half, self.high) {
            (None, None) => Ok(()),
            _ => Err(not_utf16()),
        }
    }
}

fn not_utf16() -> io::Error {
    let text = "it begins with the byte-order mark of UTF-16, but some bytes are not UTF-16: is it truncated, or joined from \
     several files?";
    io::Error::new(io::ErrorKind::InvalidData, text)
}

/// The text of a whole file.
///
/// # Errors
/// The encoding that was found, and how to convert the file.
pub fn decode(bytes: Vec<u8>) -> Result<String, String> {
    let (encoding, length) = mark(&bytes).unwrap_or((Encoding::Utf8, 0));
    if let Some(mut utf16) = Utf16::after(encoding) {
        let mut text = Vec::with_capacity(bytes.len());
        let decoded = utf16.decode(&bytes[length..], &mut text);
        decoded
            .and_then(|()| utf16.end())
            .map_err(|error| error.to_string())?;
        return String::from_utf8(text).map_err(|error| error.to_string());
    }
    if let Some(name) = unmarked_utf16(&bytes) {
        return Err(format!("it is {name}: save it as UTF-8"));
    }
    let text = String::from_utf8(bytes).map_err(|error| {
        let before = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = before.iter().filter(|&&byte| byte == b'\n').count() + 1;
        format!("line {line} is not UTF-8: save the file as UTF-8")
    })?;
    Ok(match text.strip_prefix('\u{feff}') {
        Some(rest) => rest.to_owned(),
        None => text,
    })
}

/// Replaces each CR LF, and each CR alone, by LF.
pub fn with_line_feeds(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

/// Reads UTF-16 as UTF-8.
pub struct FromUtf16<R> {
    inner: R,
    utf16: Utf16,
    /// Text that was decoded; `taken` bytes of it were read.
    text: Vec<u8>,
    taken: usize,
}

impl<R> FromUtf16<R> {
    /// Reads `inner`, whose byte-order mark was already read.
    pub fn new(inner: R, utf16: Utf16) -> Self {
        Self {
            inner,
            utf16,
            text: Vec::new(),
            taken: 0,
        }
    }
}

impl<R: AsyncBufRead + Unpin> AsyncBufRead for FromUtf16<R> {
    fn poll_fill_buf(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<&[u8]>> {
        let this = self.get_mut();
        while this.taken == this.text.len() {
            let piece = ready!(Pin::new(&mut this.inner).poll_fill_buf(context))?;
            if piece.is_empty() {
                this.utf16.end()?;
                return Poll::Ready(Ok(&[]));
            }
            this.text.clear();
            this.taken = 0;
            let length = piece.len();
            this.utf16.decode(piece, &mut this.text)?;
            Pin::new(&mut this.inner).consume(length);
        }
        Poll::Ready(Ok(&this.text[this.taken..]))
    }

    fn consume(self: Pin<&mut Self>, amount: usize) {
        self.get_mut().taken += amount;
    }
}

impl<R: AsyncBufRead + Unpin> AsyncRead for FromUtf16<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let text = ready!(self.as_mut().poll_fill_buf(context))?;
        let length = text.len().min(buffer.remaining());
        buffer.put_slice(&text[..length]);
        self.consume(length);
        Poll::Ready(Ok(()))
    }
}

/// Reads a file with one secret, without the spaces and line ends around it.
///
/// # Errors
/// The reason, without the path.
pub fn read_secret(path: &std::path::Path) -> Result<dlog_security::Secret, String> {
    const MAX_BYTES: u64 = 1 << 20;
    let bytes = dlog_storage::disk::read_file(&*dlog_env::Env::real().disk, path, MAX_BYTES);
    match decode(bytes.map_err(|error| error.to_string())?)?.trim() {
        "" => Err("the file is empty".to_owned()),
        secret => Ok(secret.into()),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, BufReader};

    use super::*;

    const TEXT: &str = "a:ü\r\n𝄞\u{a0d}\n";

    fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        ['\u{feff}']
            .into_iter()
            .chain(text.chars())
            .flat_map(|letter| letter.encode_utf16(&mut [0; 2]).to_vec())
            .flat_map(unit)
            .collect()
    }

    #[test]
    fn whole_files() {
        for bytes in [
            TEXT.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", TEXT.as_bytes()].concat(),
            utf16(TEXT, u16::to_le_bytes),
            utf16(TEXT, u16::to_be_bytes),
        ] {
            assert_eq!(decode(bytes).as_deref(), Ok(TEXT));
        }
        for (bytes, expected) in [
            (&b"# one\n# M\xfcller"[..], "line 2 is not UTF-8"),
            (b"a\0 \0=\0", "it is UTF-16LE"),
            (b"\0a\0 \0=", "it is UTF-16BE"),
            (b"\xff\xfea", "some bytes are not UTF-16"),
            (b"\xff\xfe\x00\xd8a\0", "some bytes are not UTF-16"),
            (b"\xff\xfe\x00\xdc", "some bytes are not UTF-16"),
        ] {
            let error = decode(bytes.to_vec()).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
        assert_eq!(decode(Vec::new()).as_deref(), Ok(""));
        assert_eq!(unmarked_utf16(b"\x01\0\x02\0"), None);
    }

    #[test]
    fn escapes() {
        for (text, expected) in [
            (r"\t", "\t"),
            (r"a\\tb\0", "a\\tb\0"),
            (r"\|", r"\|"),
            ("\\", "\\"),
            ("", ""),
        ] {
            assert_eq!(unescape(text), expected);
        }
    }

    #[tokio::test]
    async fn pieces_of_any_length() {
        for bytes in [utf16(TEXT, u16::to_le_bytes), utf16(TEXT, u16::to_be_bytes)] {
            for capacity in 1..bytes.len() {
                let decoder = Utf16::after(mark(&bytes).unwrap().0).unwrap();
                let input = BufReader::with_capacity(capacity, &bytes[2..]);
                let mut text = String::new();
                let mut reader = FromUtf16::new(input, decoder);
                reader.read_to_string(&mut text).await.unwrap();
                assert_eq!(text, TEXT);
            }
        }
    }
}
