//! Regular expressions that run in linear time and count their steps.
//!
//! A pattern that needs backtracking, or whose automaton is too large, is *unchecked*. A schema may have one, and its answer
//! for each text is [`Verdict::Maybe`].

mod automaton;
mod dialect;

use std::collections::HashMap;
use std::sync::Arc;

use automaton::Automaton;
use regex_syntax::ast::ErrorKind;

use super::graph::Verdict;
use crate::budget::{Budget, Exhausted};

/// The most bytes of the text of a checked pattern.
const MAX_SOURCE_BYTES: usize = 10_000;

/// The most levels of groups, repetitions and classes in a checked pattern.
const MAX_NESTING: u32 = 50;

/// The most bytes of all automata of a schema. The patterns after that are unchecked.
const MAX_TOTAL_BYTES: usize = 16 << 20;

/// The bytes that the parser needs for a class such as `\p{L}`.
const UNICODE_CLASS_BYTES: usize = 8 << 10;

/// The reason why a pattern is unchecked.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum Unchecked {
    #[error("it has look-around, a back reference, a flag, or an unknown class or escape")]
    Unsupported,
    #[error("it is too large")]
    TooLarge,
    #[error("the schema has too many large patterns")]
    TooMany,
    #[error("it is invalid")]
    Invalid,
}

#[derive(Debug)]
pub(super) struct Pattern {
    pub source: String,
    automaton: Result<Automaton, Unchecked>,
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source
    }
}

impl Pattern {
    pub fn invalid(source: &str) -> Arc<Self> {
        Arc::new(Self {
            source: source.to_owned(),
            automaton: Err(Unchecked::Invalid),
        })
    }

    pub fn is_checked(&self) -> bool {
        self.automaton.is_ok()
    }

    pub fn why_unchecked(&self) -> Option<&Unchecked> {
        self.automaton.as_ref().err()
    }

    /// Returns whether the pattern matches a part of the text.
    pub fn matches(&self, text: &str, budget: &mut Budget) -> Result<Verdict, Exhausted> {
        budget.spend(1)?;
        Ok(match &self.automaton {
            Err(_) => Verdict::Maybe,
            Ok(automaton) if automaton.search(text, budget)? => Verdict::Yes,
            Ok(_) => Verdict::No,
        })
    }

    /// Returns whether the literal beginnings of two patterns show that no text matches both.
    pub fn excludes(&self, other: &Self) -> bool {
        let (first, second) = (self.beginning(), other.beginning());
        !first.starts_with(second) && !second.starts_with(first)
    }

    /// Returns a text with which all matching texts begin.
    fn beginning(&self) -> &str {
        let source = self.source.strip_prefix('^');
        let source = source.filter(|rest| !rest.contains('|')).unwrap_or("");
        let literal = |byte: &u8| byte.is_ascii_alphanumeric() || b"_-:/".contains(byte);
        let length = source.bytes().take_while(literal).count();
        let last_is_optional = source[length..].starts_with(['?', '*', '{', '+']);
        &source[..length.saturating_sub(usize::from(last_is_optional))]
    }
}

/// Compiles each pattern of a schema once.
#[derive(Default)]
pub(super) struct Patterns {
    known: HashMap<String, Arc<Pattern>>,
    total_bytes: usize,
}

impl Patterns {
    /// Returns the pattern, or the reason why it is not a regular expression.
    pub fn compile(&mut self, source: &str) -> Result<Arc<Pattern>, String> {
        if let Some(pattern) = self.known.get(source) {
            return Ok(Arc::clone(pattern));
        }
        let pattern = Arc::new(Pattern {
            source: source.to_owned(),
            automaton: self.automaton(source)?,
        });
        self.known.insert(source.to_owned(), Arc::clone(&pattern));
        Ok(pattern)
    }

    fn automaton(&mut self, source: &str) -> Result<Result<Automaton, Unchecked>, String> {
        if source.len() > MAX_SOURCE_BYTES {
            return Ok(Err(Unchecked::TooLarge));
        }
        if self.total_bytes > MAX_TOTAL_BYTES {
            return Ok(Err(Unchecked::TooMany));
        }
        let Some(translated) = dialect::translate(source) else {
            return Ok(Err(Unchecked::Unsupported));
        };
        let classes = translated.matches(r"\p").count() + translated.matches(r"\P").count();
        self.total_bytes += classes * UNICODE_CLASS_BYTES;
        let mut parser = regex_syntax::ParserBuilder::new();
        let syntax = match parser.nest_limit(MAX_NESTING).build().parse(&translated) {
            Ok(syntax) => syntax,
            Err(regex_syntax::Error::Parse(error)) if is_wrong_in_all_dialects(error.kind()) => {
                return Err(error.kind().to_string());
            }
            Err(regex_syntax::Error::Parse(error))
                if matches!(error.kind(), ErrorKind::NestLimitExceeded(_)) =>
            {
                return Ok(Err(Unchecked::TooLarge));
            }
            Err(_) => return Ok(Err(Unchecked::Unsupported)),
        };
        let built = Automaton::new(&syntax);
        self.total_bytes += built.as_ref().map_or(automaton::MAX_BYTES, |it| it.bytes);
        Ok(built.ok_or(Unchecked::TooLarge))
    }
}

fn is_wrong_in_all_dialects(error: &ErrorKind) -> bool {
    matches!(
        error,
        ErrorKind::ClassRangeInvalid
            | ErrorKind::ClassUnclosed
            | ErrorKind::EscapeUnexpectedEof
            | ErrorKind::GroupUnclosed
            | ErrorKind::GroupUnopened
            | ErrorKind::RepetitionCountInvalid
            | ErrorKind::RepetitionMissing
    )
}
