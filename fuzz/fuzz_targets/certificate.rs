//! The user of a certificate reads back as its subject, so a value cannot pose as further attributes.
//!
//! The first byte of the input says what the rest is:
//!
//! | byte | rest |
//! |---|---|
//! | `A` | attributes, as [`parts`]; the target builds their certificate |
//! | `R` | mapping rules, then attributes |
//! | `S` | the content of a subject in DER; the target builds its certificate |
//! | others | a certificate in DER |
#![no_main]

use std::sync::LazyLock;

use dlog_fuzz::parts;
use dlog_security::certificate::{CertificateRules, CertificateUserError};
use libfuzzer_sys::fuzz_target;

const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const OCTET_STRING: u8 = 0x04;
const OID: u8 = 0x06;
const UTF8_STRING: u8 = 0x0C;
const UTC_TIME: u8 = 0x17;
const BMP_STRING: u8 = 0x1E;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;

/// The types of values: UTF8String, PrintableString, TeletexString, IA5String, BMPString, and one that is no text.
const TAGS: [u8; 6] = [UTF8_STRING, 0x13, 0x14, 0x16, BMP_STRING, OCTET_STRING];

/// The name of an attribute that has no keyword in RFC 2253.
const SERIAL_NUMBER: &str = "2.5.4.5";

/// The names of attributes, with the last number of their ids `2.5.4.N`.
const NAMES: [(&str, u8); 8] = [
    ("CN", 3),
    (SERIAL_NUMBER, 5),
    ("C", 6),
    ("L", 7),
    ("ST", 8),
    ("STREET", 9),
    ("O", 10),
    ("OU", 11),
];

/// One attribute. In the input it is a byte for the name, a byte for the type, and the value.
struct Attribute<'a> {
    name: (&'static str, u8),
    /// Whether it shares an RDN with the previous attribute.
    joined: bool,
    tag: u8,
    value: &'a [u8],
}

/// A character of a printed subject.
#[derive(Clone, Debug, PartialEq)]
enum Symbol {
    Syntax(char),
    Text(char),
}

impl<'a> Attribute<'a> {
    fn read(part: &'a [u8]) -> Option<Self> {
        let (&[name, tag], value) = part.split_first_chunk()?;
        Some(Self {
            name: NAMES[usize::from(name) % NAMES.len()],
            joined: name >= 0x80,
            tag: TAGS[usize::from(tag) % TAGS.len()],
            value,
        })
    }

    fn to_der(&self) -> Vec<u8> {
        sequence(&[
            &der(OID, &[0x55, 4, self.name.1]),
            &der(self.tag, self.value),
        ])
    }

    /// The value in the character set of its type; `None` if the subject must have its bytes instead.
    fn text(&self) -> Option<String> {
        match self.tag {
            _ if self.name.0 == SERIAL_NUMBER => None,
            OCTET_STRING => None,
            UTF8_STRING => String::from_utf8(self.value.into()).ok(),
            BMP_STRING => {
                let (pairs, []) = self.value.as_chunks() else {
                    return None;
                };
                pairs
                    .iter()
                    .map(|&pair| char::from_u32(u16::from_be_bytes(pair).into()))
                    .collect()
            }
            _ => Some(self.value.iter().copied().map(char::from).collect()),
        }
    }

    fn symbols(&self) -> Vec<Symbol> {
        let mut symbols = read_symbols(&format!("{}=", self.name.0));
        if let Some(text) = self.text() {
            symbols.extend(text.chars().map(Symbol::Text));
        } else {
            let bytes = der(self.tag, self.value);
            let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            symbols.extend(read_symbols(&format!("#{hex}")));
        }
        symbols
    }
}

/// Reads a subject in the form of RFC 2253.
fn read_symbols(subject: &str) -> Vec<Symbol> {
    let (mut chars, mut symbols) = (subject.chars(), Vec::new());
    while let Some(char) = chars.next() {
        symbols.push(match char {
            '\\' if chars.as_str().starts_with("00") => {
                chars.nth(1);
                Symbol::Text('\0')
            }
            '\\' => Symbol::Text(chars.next().expect("a character after a backslash")),
            ',' | '+' | '=' | '#' | ';' | '"' | '<' | '>' => Symbol::Syntax(char),
            _ => Symbol::Text(char),
        });
    }
    symbols
}

fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let len = content.len().to_be_bytes();
    let len = &len[content.len().leading_zeros() as usize / 8..];
    match content.len() {
        short @ ..0x80 => [&[tag, short as u8], content].concat(),
        _ => [&[tag, 0x80 | len.len() as u8], len, content].concat(),
    }
}

fn sequence(items: &[&[u8]]) -> Vec<u8> {
    der(SEQUENCE, &items.concat())
}

/// A certificate with an empty key and an empty signature. Only TLS checks those.
fn certificate(subject: &[u8]) -> Vec<u8> {
    let ed25519 = sequence(&[&der(OID, &[0x2B, 0x65, 0x70])]);
    let (empty, time) = (der(BIT_STRING, &[0]), der(UTC_TIME, b"250101000000Z"));
    let (serial, issuer) = (der(INTEGER, &[1]), sequence(&[]));
    let (validity, key) = (sequence(&[&time, &time]), sequence(&[&ed25519, &empty]));
    let signed = sequence(&[
        &serial,
        &ed25519,
        &issuer,
        &validity,
        &sequence(&[subject]),
        &key,
    ]);
    sequence(&[&signed, &ed25519, &empty])
}

/// The printed subject; `None` for a damaged certificate.
fn check_certificate(certificate: &[u8]) -> Option<String> {
    static IDENTITY: LazyLock<CertificateRules> = LazyLock::new(|| {
        "RULE:CN/only a part/,RULE:(?s)(.*)/$1/"
            .parse()
            .expect("valid rules")
    });
    let user = CertificateRules::default().user(certificate);
    assert_eq!(IDENTITY.user(certificate), user);
    match user {
        Ok(user) => Some(user.into()),
        Err(CertificateUserError::Name { subject, .. }) => Some(subject),
        Err(CertificateUserError::NoRule(subject)) => panic!("DEFAULT does not match {subject}"),
        Err(CertificateUserError::Damaged) => None,
    }
}

/// Checks the certificate with these attributes, and returns it.
fn check_attributes<'a>(parts: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let attributes: Vec<_> = parts.filter_map(Attribute::read).collect();
    let (mut subject, mut expected) = (Vec::new(), Vec::new());
    for rdn in attributes.chunk_by(|_, next| next.joined) {
        let content: Vec<u8> = rdn.iter().flat_map(Attribute::to_der).collect();
        subject.extend(der(SET, &content));
        let symbols: Vec<_> = rdn.iter().map(Attribute::symbols).collect();
        expected.push(symbols.join(&Symbol::Syntax('+')));
    }
    expected.reverse();
    let certificate = certificate(&subject);
    let printed = check_certificate(&certificate).expect("a valid certificate");
    assert_eq!(
        read_symbols(&printed),
        expected.join(&Symbol::Syntax(',')),
        "{printed}"
    );
    certificate
}

/// The first matching rule wins: a further rule changes the result only if no rule matched.
fn check_rules(text: &str, certificate: &[u8]) {
    let Ok(rules) = text.parse::<CertificateRules>() else {
        return;
    };
    let expected = match rules.user(certificate) {
        Err(CertificateUserError::NoRule(_)) => CertificateRules::default().user(certificate),
        result => result,
    };
    let extended: CertificateRules = format!("{text},DEFAULT").parse().expect("valid rules");
    assert_eq!(extended.user(certificate), expected);
}

fuzz_target!(|data: &[u8]| {
    match data {
        [b'A', rest @ ..] => drop(check_attributes(parts(rest))),
        [b'R', rest @ ..] => {
            let mut parts = parts(rest);
            let rules = String::from_utf8_lossy(parts.next().unwrap_or_default());
            check_rules(&rules, &check_attributes(parts));
        }
        [b'S', subject @ ..] => drop(check_certificate(&certificate(subject))),
        [_, certificate @ ..] => drop(check_certificate(certificate)),
        [] => {}
    }
});
