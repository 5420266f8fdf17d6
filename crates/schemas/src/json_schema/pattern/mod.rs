//! Regular expressions that run in linear time and count their steps.
//!
//! A pattern that needs backtracking, or whose automaton is too large, is *unchecked*. A schema may have one, and its answer
//! for each text is [`Verdict::Maybe`].

mod dialect;

use std::collections::HashMap;
use std::sync::Arc;

use regex_automata::nfa::thompson::{self, NFA, State, WhichCaptures};
use regex_automata::util::primitives::StateID;
use regex_syntax::ast::ErrorKind;

use super::graph::Verdict;
use crate::budget::{Budget, Exhausted};

/// The most bytes of the text of a checked pattern.
const MAX_SOURCE_BYTES: usize = 10_000;

/// The most levels of groups, repetitions and classes in a checked pattern.
const MAX_NESTING: u32 = 50;

/// The most bytes of the automaton of one pattern.
const MAX_AUTOMATON_BYTES: usize = 2 << 20;

/// The most bytes of all automata of a schema. The patterns after that are unchecked.
const MAX_TOTAL_BYTES: usize = 16 << 20;

/// The bytes that the parser needs for a class such as `\p{L}`.
const UNICODE_CLASS_BYTES: usize = 8 << 10;

#[derive(Debug)]
pub(super) struct Pattern {
    pub source: String,
    /// `None` if the pattern is unchecked.
    automaton: Option<NFA>,
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source
    }
}

impl Pattern {
    pub fn unchecked(source: &str) -> Arc<Self> {
        Arc::new(Self {
            source: source.to_owned(),
            automaton: None,
        })
    }

    pub fn is_checked(&self) -> bool {
        self.automaton.is_some()
    }

    /// Returns whether the pattern matches a part of the text.
    pub fn matches(&self, text: &str, budget: &mut Budget) -> Result<Verdict, Exhausted> {
        budget.spend(1)?;
        Ok(match &self.automaton {
            None => Verdict::Maybe,
            Some(automaton) if search(automaton, text, budget)? => Verdict::Yes,
            Some(_) => Verdict::No,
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

/// Follows all paths of the automaton at once. The engines of the library do the same, but cannot count or stop their work.
fn search(automaton: &NFA, text: &str, budget: &mut Budget) -> Result<bool, Exhausted> {
    let bytes = text.as_bytes();
    budget.spend(automaton.states().len() / 256)?;
    // For each state, the last position at which it was active, plus one.
    let mut seen = vec![0_u32; automaton.states().len()];
    let (mut active, mut following) = (Vec::<StateID>::new(), Vec::new());
    for (position, stamp) in (0..=bytes.len()).zip(1..) {
        let anchored = automaton.is_always_start_anchored();
        if position == 0 || (!anchored && text.is_char_boundary(position)) {
            active.push(automaton.start_anchored());
        } else if anchored && active.is_empty() {
            break;
        }
        let mut steps = 0;
        while let Some(id) = active.pop() {
            steps += 1;
            if std::mem::replace(&mut seen[id.as_usize()], stamp) == stamp {
                continue;
            }
            match automaton.state(id) {
                State::Match { .. } => return budget.spend(steps).map(|()| true),
                State::ByteRange { trans } => {
                    following.extend(trans.matches(bytes, position).then_some(trans.next));
                }
                State::Sparse(ranges) => following.extend(ranges.matches(bytes, position)),
                State::Dense(table) => following.extend(table.matches(bytes, position)),
                State::Look { look, next } => {
                    let holds = automaton.look_matcher().matches(*look, bytes, position);
                    active.extend(holds.then_some(*next));
                }
                State::Union { alternates } => active.extend(alternates.iter()),
                State::BinaryUnion { alt1, alt2 } => active.extend([*alt1, *alt2]),
                State::Capture { next, .. } => active.push(*next),
                State::Fail => {}
            }
        }
        budget.spend(steps.div_ceil(2))?;
        std::mem::swap(&mut active, &mut following);
    }
    Ok(false)
}

/// Compiles each pattern of a schema once.
pub(super) struct Patterns {
    compiler: thompson::Compiler,
    known: HashMap<String, Arc<Pattern>>,
    total_bytes: usize,
}

impl Patterns {
    pub fn new() -> Self {
        let config = thompson::Config::new()
            .which_captures(WhichCaptures::None)
            .nfa_size_limit(Some(MAX_AUTOMATON_BYTES));
        let mut compiler = NFA::compiler();
        compiler.configure(config);
        Self {
            compiler,
            known: HashMap::new(),
            total_bytes: 0,
        }
    }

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

    fn automaton(&mut self, source: &str) -> Result<Option<NFA>, String> {
        if source.len() > MAX_SOURCE_BYTES || self.total_bytes > MAX_TOTAL_BYTES {
            return Ok(None);
        }
        let Some(translated) = dialect::translate(source) else {
            return Ok(None);
        };
        let classes = translated.matches(r"\p").count() + translated.matches(r"\P").count();
        self.total_bytes += classes * UNICODE_CLASS_BYTES;
        let mut parser = regex_syntax::ParserBuilder::new();
        let syntax = match parser.nest_limit(MAX_NESTING).build().parse(&translated) {
            Ok(syntax) => syntax,
            Err(regex_syntax::Error::Parse(error)) if is_wrong_in_all_dialects(error.kind()) => {
                return Err(error.kind().to_string());
            }
            Err(_) => return Ok(None),
        };
        let automaton = self.compiler.build_from_hir(&syntax).ok();
        self.total_bytes += (automaton.as_ref()).map_or(MAX_AUTOMATON_BYTES, NFA::memory_usage);
        Ok(automaton)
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
