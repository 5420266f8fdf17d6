//! The user of a client's certificate: its subject as Java prints it, changed by the rules in `ssl.principal.mapping.rules`.

use std::fmt::{self, Write as _};
use std::str::FromStr;

use regex::Regex;
use x509_parser::asn1_rs::{Any, Class, Oid, Tag, ToDer as _};
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

use crate::principal::{UserName, UserNameError};

/// The rule that takes the whole subject.
const DEFAULT: &str = "DEFAULT";

/// The beginning of the other rules.
const RULE: &str = "RULE:";

/// Escapes that mean something else in Java, with the syntax of `regex` for that meaning. Java's classes have only ASCII.
const JAVA_ESCAPES: &[(&str, &str)] = &[
    (r"\w", "[[:word:]]"),
    (r"\W", "[[:^word:]]"),
    (r"\d", "[[:digit:]]"),
    (r"\D", "[[:^digit:]]"),
    (r"\s", "[[:space:]]"),
    (r"\S", "[[:^space:]]"),
    (r"\p{Alpha}", "[[:alpha:]]"),
    (r"\p{Alnum}", "[[:alnum:]]"),
    (r"\p{Digit}", "[[:digit:]]"),
    (r"\p{Lower}", "[[:lower:]]"),
    (r"\p{Upper}", "[[:upper:]]"),
    (r"\b", r"(?-u:\b)"),
    (r"\<", "<"),
    (r"\>", ">"),
    // An escaped backslash does not begin an escape.
    (r"\\", r"\\"),
];

/// The reason why a certificate has no user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateUserError {
    /// The certificate cannot be read.
    #[error("the client's certificate is damaged")]
    Damaged,
    /// The rules do not say what to do with the subject.
    #[error(
        "no rule in ssl.principal.mapping.rules matches the subject `{0}` of the client's certificate: add one, or DEFAULT as the last one"
    )]
    NoRule(String),
    /// The rules make a name that no user can have.
    #[error(
        "the subject `{subject}` of the client's certificate does not map to a valid user: {reason}; a rule in ssl.principal.mapping.rules can change it"
    )]
    Name {
        /// The subject.
        subject: String,
        /// The fault of the name.
        reason: UserNameError,
    },
}

/// The rules that make a user name from the subject of a certificate. The first one that matches the whole subject counts.
#[derive(Clone, Debug)]
pub struct CertificateRules(Vec<Rule>);

/// The rule `DEFAULT`.
impl Default for CertificateRules {
    fn default() -> Self {
        Self(vec![Rule::Subject])
    }
}

#[derive(Clone, Debug)]
enum Rule {
    /// The name is the subject.
    Subject,
    Replace {
        pattern: Regex,
        name: Vec<Part>,
        case: Case,
    },
}

/// A part of a replacement.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Text(char),
    /// What this group of the pattern has matched.
    Group(usize),
}

#[derive(Clone, Copy, Debug)]
enum Case {
    Unchanged,
    Lower,
    Upper,
}

impl CertificateRules {
    /// The user of a certificate in DER.
    ///
    /// # Errors
    /// [`CertificateUserError`].
    pub fn user(&self, certificate: &[u8]) -> Result<UserName, CertificateUserError> {
        let read = X509Certificate::from_der(certificate);
        let (_, certificate) = read.map_err(|_| CertificateUserError::Damaged)?;
        let subject = subject(certificate.subject());
        match self.apply(&subject) {
            None => Err(CertificateUserError::NoRule(subject)),
            Some(name) => UserName::new(&name)
                .map_err(|reason| CertificateUserError::Name { subject, reason }),
        }
    }

    fn apply(&self, subject: &str) -> Option<String> {
        self.0.iter().find_map(|rule| rule.apply(subject))
    }
}

impl Rule {
    fn apply(&self, subject: &str) -> Option<String> {
        let (pattern, parts, case) = match self {
            Self::Subject => return Some(subject.to_owned()),
            Self::Replace {
                pattern,
                name,
                case,
            } => (pattern, name, case),
        };
        let found = pattern.captures(subject)?;
        let mut name = String::new();
        for part in parts {
            match *part {
                Part::Text(char) => name.push(char),
                Part::Group(group) => name.push_str(found.get(group).map_or("", |m| m.as_str())),
            }
        }
        Some(match case {
            Case::Unchanged => name,
            Case::Lower => name.to_lowercase(),
            Case::Upper => name.to_uppercase(),
        })
    }

    /// Reads the first rule of a text. Returns the text behind it, too.
    fn read(text: &str) -> Result<(Self, &str), CertificateRulesError> {
        if let Some(rest) = text.strip_prefix(DEFAULT) {
            return Ok((Self::Subject, rest));
        }
        let form = || CertificateRulesError::Form(text.to_owned());
        let rest = text.strip_prefix(RULE).ok_or_else(form)?;
        let (pattern, rest) = split_at_slash(rest).ok_or_else(form)?;
        let (replacement, rest) = split_at_slash(rest).ok_or_else(form)?;
        let (case, rest) = match rest.as_bytes().first() {
            Some(b'L') => (Case::Lower, &rest[1..]),
            Some(b'U') => (Case::Upper, &rest[1..]),
            _ => (Case::Unchanged, rest),
        };
        let unsupported = |error: regex::Error| CertificateRulesError::Pattern {
            pattern: pattern.to_owned(),
            reason: reason(&error),
        };
        let pattern = from_java(pattern);
        // Alone first: parentheses that are not balanced could become so below.
        Regex::new(&pattern).map_err(unsupported)?;
        let whole = Regex::new(&format!(r"\A(?:{pattern})\z")).map_err(unsupported)?;
        let name = parts(replacement, whole.captures_len())?;
        let rule = Self::Replace {
            pattern: whole,
            name,
            case,
        };
        Ok((rule, rest))
    }
}

/// Translates the [`JAVA_ESCAPES`] of a pattern.
fn from_java(pattern: &str) -> String {
    let (mut translated, mut rest) = (String::new(), pattern);
    while let Some(at) = rest.find('\\') {
        let (before, escape) = rest.split_at(at);
        let known = JAVA_ESCAPES
            .iter()
            .find(|(java, _)| escape.starts_with(java));
        let (java, ours) = known.copied().unwrap_or((r"\", r"\"));
        translated.extend([before, ours]);
        rest = &escape[java.len()..];
    }
    translated + rest
}

/// The text before and behind the first slash without a backslash before it.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    let end = text.find(|char| {
        let is_end = char == '/' && !is_escaped;
        is_escaped = char == '\\' && !is_escaped;
        is_end
    })?;
    Some((&text[..end], &text[end + 1..]))
}

/// The last line of the library's error, which has several.
fn reason(error: &regex::Error) -> String {
    let text = error.to_string();
    let last = text.lines().last().unwrap_or_default();
    last.trim_start_matches("error: ").to_owned()
}

/// Reads a replacement for a pattern with this number of groups, as Kafka does: `$12` is the first group and a 2 if there are
/// fewer than twelve, and a group that does not exist is text.
fn parts(replacement: &str, groups: usize) -> Result<Vec<Part>, CertificateRulesError> {
    let mut parts = Vec::new();
    let mut chars = replacement.chars().peekable();
    while let Some(char) = chars.next() {
        match char {
            '\\' => parts.extend(chars.next().map(Part::Text)),
            '$' => {
                let next_digit = |chars: &mut std::iter::Peekable<std::str::Chars<'_>>| {
                    let digit = chars.peek()?.to_digit(10)?;
                    usize::try_from(digit).ok()
                };
                let first = next_digit(&mut chars);
                let mut group =
                    first.ok_or_else(|| CertificateRulesError::Group(replacement.to_owned()))?;
                if group >= groups {
                    parts.push(Part::Text('$'));
                    continue;
                }
                chars.next();
                while let Some(digit) = next_digit(&mut chars)
                    && group * 10 + digit < groups
                {
                    group = group * 10 + digit;
                    chars.next();
                }
                parts.push(Part::Group(group));
            }
            char => parts.push(Part::Text(char)),
        }
    }
    Ok(parts)
}

/// An error in the value of `ssl.principal.mapping.rules`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateRulesError {
    /// There is no rule.
    #[error("there is no rule, so no client could connect: use DEFAULT")]
    Empty,
    /// The text does not begin with a rule.
    #[error(
        "`{0}` does not begin with a rule: rules are DEFAULT and RULE:pattern/replacement/, and L or U may follow"
    )]
    Form(String),
    /// The library does not support the pattern.
    #[error("the pattern `{pattern}` is not supported: {reason}")]
    Pattern {
        /// The pattern.
        pattern: String,
        /// The reason of the library.
        reason: String,
    },
    /// A dollar sign without a number.
    #[error(
        "in the replacement `{0}`, the number of a group must follow each $; write \\$ for a literal dollar sign"
    )]
    Group(String),
}

/// Reads rules that are separated by commas.
impl FromStr for CertificateRules {
    type Err = CertificateRulesError;

    fn from_str(text: &str) -> Result<Self, CertificateRulesError> {
        let is_separator = |char: char| char == ',' || char.is_whitespace();
        let (mut rules, mut rest) = (Vec::new(), text.trim_start_matches(is_separator));
        while !rest.is_empty() {
            let (rule, behind) = Rule::read(rest)?;
            rules.push(rule);
            let behind = behind.trim_start();
            if !behind.is_empty() && !behind.starts_with(',') {
                return Err(CertificateRulesError::Form(behind.to_owned()));
            }
            rest = behind.trim_start_matches(is_separator);
        }
        match rules.is_empty() {
            true => Err(CertificateRulesError::Empty),
            false => Ok(Self(rules)),
        }
    }
}

/// A name as `X500Principal.getName()` of Java prints it, so that ACLs of Kafka fit: RFC 2253, where the last part comes first.
fn subject(name: &X509Name<'_>) -> String {
    let mut parts: Vec<String> = Vec::new();
    for part in name.iter_rdn() {
        let attributes: Vec<String> = part.iter().map(attribute).collect();
        parts.push(attributes.join("+"));
    }
    parts.reverse();
    parts.join(",")
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let id = dotted(attribute.attr_type());
    let keyword = match &*id {
        "2.5.4.3" => "CN",
        "2.5.4.6" => "C",
        "2.5.4.7" => "L",
        "2.5.4.8" => "ST",
        "2.5.4.9" => "STREET",
        "2.5.4.10" => "O",
        "2.5.4.11" => "OU",
        "0.9.2342.19200300.100.1.1" => "UID",
        "0.9.2342.19200300.100.1.25" => "DC",
        _ => "",
    };
    let value = attribute.attr_value();
    if !keyword.is_empty()
        && let Some(text) = text(value)
    {
        return format!("{keyword}={}", Escaped(&text));
    }
    let name = if keyword.is_empty() { &*id } else { keyword };
    let mut printed = format!("{name}=#");
    // Only a length that does not fit its type fails.
    for byte in value.to_der_vec().unwrap_or_default() {
        let _ = write!(printed, "{byte:02x}");
    }
    printed
}

/// An object identifier as numbers with dots. The library misprints identifiers from 2.40 on, and those with a UUID.
fn dotted(id: &Oid<'_>) -> String {
    let number = |bytes: &[u8]| {
        let add_digit =
            |number: u128, byte: &u8| Some(number.checked_mul(0x80)? | u128::from(byte & 0x7f));
        bytes.iter().try_fold(0, add_digit)
    };
    let encoded = id.as_bytes().split_inclusive(|byte| byte & 0x80 == 0);
    let numbers: Option<Vec<u128>> = encoded.map(number).collect();
    let Some([first, rest @ ..]) = numbers.as_deref() else {
        return id.to_id_string();
    };
    // The first number encodes two arcs: 40 × root + second, with root ≤ 2.
    let root = (first / 40).min(2);
    let mut printed = format!("{root}.{}", first - 40 * root);
    for arc in rest {
        let _ = write!(printed, ".{arc}");
    }
    printed
}

/// The text of a value, if Java prints its type as text and its bytes are valid.
///
/// Java 25.0.3 decodes each type by its own character set. Java 17.0.15 reads all types as UTF-8, and both replace invalid
/// bytes. Either would give different subjects the same user.
fn text(value: &Any<'_>) -> Option<String> {
    if value.class() != Class::Universal || value.header.is_constructed() {
        return None;
    }
    let bytes = value.as_bytes();
    match value.tag() {
        Tag::Utf8String => String::from_utf8(bytes.to_vec()).ok(),
        Tag::PrintableString | Tag::TeletexString | Tag::Ia5String | Tag::GeneralString => {
            Some(bytes.iter().copied().map(char::from).collect())
        }
        Tag::BmpString => bytes
            .chunks(2)
            .map(|pair| char::from_u32(u16::from_be_bytes(pair.try_into().ok()?).into()))
            .collect(),
        _ => None,
    }
}

/// A value in which backslashes stand before special characters, and before spaces at both ends.
struct Escaped<'a>(&'a str);

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SPACES: [char; 2] = [' ', '\r'];
        let inner = self.0.trim_start_matches(SPACES);
        let begin = self.0.len() - inner.len();
        let end = begin + inner.trim_end_matches(SPACES).len();
        for (at, char) in self.0.char_indices() {
            match char {
                '\0' => f.write_str("\\00")?,
                ',' | '=' | '+' | '<' | '>' | '#' | ';' | '"' | '\\' => write!(f, "\\{char}")?,
                _ if at < begin || at >= end => write!(f, "\\{char}")?,
                _ => f.write_char(char)?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    //! Java and Apache Kafka wrote the fixture. These commands write it again, in `tests/compat/java`, with Java 25.0.3 or later:
    //!
    //! ```sh
    //! mvn -q -P kafka4 dependency:build-classpath -Dmdep.outputFile=/tmp/classpath
    //! java -Dstdout.encoding=UTF-8 -cp "$(cat /tmp/classpath)" oracle/Subjects.java \
    //!     > ../../../crates/security/testdata/subjects.jsonl
    //! ```

    use base64::prelude::{BASE64_STANDARD, Engine as _};
    use serde::de::DeserializeOwned;

    use super::*;

    /// The lines of the fixture whose first element is `kind`, without that element.
    fn cases<T: DeserializeOwned>(kind: &str) -> Vec<T> {
        let begin = format!("[\"{kind}\",");
        let cases: Vec<T> = include_str!("../testdata/subjects.jsonl")
            .lines()
            .filter_map(|line| line.strip_prefix(&begin))
            .map(|rest| serde_json::from_str(&format!("[{rest}")).unwrap())
            .collect();
        assert!(!cases.is_empty());
        cases
    }

    fn printed(der: &[u8]) -> String {
        subject(&X509Name::from_der(der).unwrap().1)
    }

    #[test]
    fn a_subject_is_printed_as_java_prints_it() {
        let differences: Vec<_> = cases::<(String, String)>("subject")
            .into_iter()
            .map(|(der, java)| (printed(&BASE64_STANDARD.decode(der).unwrap()), java))
            .filter(|(ours, java)| ours != java)
            .collect();
        assert_eq!(differences, []);
    }

    #[test]
    fn invalid_text_is_printed_as_bytes() {
        // A subject with only a CN, up to its value of four bytes.
        let begin = b"\x30\x0d\x31\x0b\x30\x09\x06\x03\x55\x04\x03".as_slice();
        assert_eq!(printed(&[begin, b"\x0c\x02a\xfc"].concat()), "CN=#0c0261fc");
        assert_eq!(
            printed(&[begin, b"\x1e\x02\xd8\0"].concat()),
            "CN=#1e02d800"
        );
    }

    /// The user here, in the cases where Kafka makes another one.
    fn known_difference(rules: &str, subject: &str) -> Option<&'static str> {
        match (rules, subject) {
            // After the whole subject has matched, Kafka searches it again and replaces each match. It makes `guestguest`
            // and `Opsa/b,O=Example`. Patterns between `^` and `$` have no such difference.
            ("RULE:.*/guest/", _) => Some("guest"),
            ("RULE:CN=(.*?),OU=(.*?)/$1/", "CN=Ops,OU=a/b,O=Example") => Some("Ops"),
            // Java ignores the case of ASCII letters only, so its `k` does not match the Kelvin sign.
            ("RULE:(?i)^CN=(kim)$/$1/", "CN=\u{212a}im") => Some("\u{212a}im"),
            _ => None,
        }
    }

    #[test]
    fn rules_make_the_same_users_as_in_kafka() {
        let cases = cases::<(String, String, Option<String>)>("user");
        for same_rules in cases.chunk_by(|a, b| a.0 == b.0) {
            let parsed: CertificateRules = same_rules[0].0.parse().unwrap();
            for (rules, subject, kafka) in same_rules {
                let expected = known_difference(rules, subject).or(kafka.as_deref());
                let user = parsed.apply(subject);
                assert_eq!(user.as_deref(), expected, "{rules} on {subject}");
            }
        }
    }

    #[test]
    fn a_wrong_rule_is_refused_with_its_fault() {
        for (rules, fault) in [
            ("", "no rule"),
            ("default", "does not begin with a rule"),
            ("RULE:a/b", "does not begin with a rule"),
            ("RULE:a/b/X", "`X` does not begin"),
            ("DEFAULT DEFAULT", "does not begin"),
            ("RULE:(?!a)b/c/", "look-around"),
            ("RULE:a)(b/c/", "unopened group"),
            ("RULE:(a)/${1}/", "must follow each $"),
        ] {
            let error = rules.parse::<CertificateRules>().unwrap_err().to_string();
            assert!(error.contains(fault), "{rules}: {error}");
        }
    }
}
