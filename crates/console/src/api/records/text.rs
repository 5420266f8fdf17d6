//! Finds text in the bytes of a record, and reads hex.

use memchr::memmem;

/// Whether bytes contain a text, as it is or with the escapes of JSON. With `ignores_case`, `text` must be [`lowercase`].
pub(super) fn contains(bytes: &[u8], text: &[u8], ignores_case: bool) -> bool {
    let has = |bytes: &[u8]| {
        if ignores_case {
            memmem::find(&lowercase(bytes), text).is_some()
        } else {
            memmem::find(bytes, text).is_some()
        }
    };
    has(bytes) || (memchr::memchr(b'\\', bytes).is_some() && has(&unescaped(bytes)))
}

/// Each character in lower case. Bytes that are not UTF-8 stay.
pub(super) fn lowercase(bytes: &[u8]) -> Vec<u8> {
    if bytes.is_ascii() {
        return bytes.to_ascii_lowercase();
    }
    let mut lower = Vec::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars().flat_map(char::to_lowercase) {
            push(&mut lower, if c == 'ς' { 'σ' } else { c });
        }
        lower.extend(chunk.invalid());
    }
    lower
}

/// Replaces the escapes of JSON by their characters. A backslash without an escape stays.
fn unescaped(mut bytes: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(bytes.len());
    while let Some(at) = memchr::memchr(b'\\', bytes) {
        plain.extend(&bytes[..at]);
        let (c, len) = escape(&bytes[at..]).unwrap_or(('\\', 1));
        push(&mut plain, c);
        bytes = &bytes[at + len..];
    }
    plain.extend(bytes);
    plain
}

/// The character of the escape that `bytes` begin with, and the length of the escape.
fn escape(bytes: &[u8]) -> Option<(char, usize)> {
    let unit = |at: usize| {
        let digits = bytes.get(at..at + 6)?.strip_prefix(b"\\u")?;
        let add = |sum: u16, digit: &u8| Some(sum << 4 | char::from(*digit).to_digit(16)? as u16);
        digits.iter().try_fold(0, add)
    };
    let c = match *bytes.get(1)? {
        b'u' => {
            let c = char::decode_utf16([unit(0)?].into_iter().chain(unit(6)))
                .next()?
                .ok()?;
            return Some((c, 6 * c.len_utf16()));
        }
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        byte @ (b'"' | b'\\' | b'/') => char::from(byte),
        _ => return None,
    };
    Some((c, 2))
}

fn push(bytes: &mut Vec<u8>, c: char) {
    bytes.extend(c.encode_utf8(&mut [0; 4]).as_bytes());
}

/// The bytes of pairs of hex digits. Spaces and line breaks between them are skipped.
pub(super) fn from_hex(hex: &str) -> Option<Vec<u8>> {
    let digits = hex.chars().filter(|c| !c.is_whitespace());
    let digits: Vec<u32> = digits.map(|c| c.to_digit(16)).collect::<Option<_>>()?;
    let (pairs, rest) = digits.as_chunks();
    let bytes = pairs.iter().map(|[high, low]| (high * 16 + low) as u8);
    rest.is_empty().then(|| bytes.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_found_behind_escapes_and_in_any_case() {
        let value = br#"{"name": "M\u00fcller \ud83d\ude00", "url": "a\/b", "path": "C:\\users"}"#;
        for text in ["Müller 😀", "a/b", r"C:\users", r"M\u00fc"] {
            assert!(contains(value, text.as_bytes(), false), "{text}");
        }
        assert!(!contains(value, "müller".as_bytes(), false));
        assert!(contains(value, &lowercase("MÜLLER".as_bytes()), true));
        assert!(contains(
            "οδός".as_bytes(),
            &lowercase("ΟΔΌΣ".as_bytes()),
            true
        ));
    }

    #[test]
    fn broken_escapes_and_other_bytes_stay() {
        for bytes in [
            &br"\"[..],
            br"\u12",
            br"\ud83d!",
            br"\u+123",
            br"\x",
            b"\xff\\\xfe",
        ] {
            assert_eq!(unescaped(bytes), bytes);
        }
        assert_eq!(lowercase(b"A\xffB"), b"a\xffb");
    }
}
