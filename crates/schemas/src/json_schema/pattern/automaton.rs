//! A Thompson automaton that reads characters.
//!
//! A class is one state, and its repetitions share its ranges. An automaton that reads bytes, as those of the `regex` crate do,
//! needs hundreds of states for each repetition of `\p{L}`.

use std::collections::HashMap;
use std::ptr;

use regex_syntax::hir::{Class, ClassUnicodeRange, Hir, HirKind, Look, Repetition};

use crate::budget::{Budget, Exhausted};

/// The most bytes of one automaton.
pub(super) const MAX_BYTES: usize = 2 << 20;

/// The index of a state.
type StateId = u32;

#[derive(Clone, Copy, Debug)]
enum State {
    Match,
    Letter(char, StateId),
    /// Reads a character of the class with this index.
    Class(u32, StateId),
    Look(Look, StateId),
    Either(StateId, StateId),
}

#[derive(Debug, Default)]
pub(super) struct Automaton {
    states: Vec<State>,
    /// The sorted ranges of each class.
    classes: Vec<Vec<ClassUnicodeRange>>,
    start: StateId,
    /// Whether each match begins at the start of the text.
    is_anchored: bool,
    pub bytes: usize,
}

impl Automaton {
    /// Returns `None` if the automaton needs more than [`MAX_BYTES`].
    pub fn new(syntax: &Hir) -> Option<Self> {
        let mut builder = Builder::default();
        let end = builder.push(State::Match)?;
        let start = builder.add(syntax, end)?;
        builder.automaton.states.shrink_to_fit();
        Some(Self {
            start,
            is_anchored: syntax.properties().look_set_prefix().contains(Look::Start),
            ..builder.automaton
        })
    }

    /// Returns whether a part of the text matches. The search follows all paths at once.
    pub fn search(&self, text: &str, budget: &mut Budget) -> Result<bool, Exhausted> {
        // One bit for each state that was visited at the current position.
        let mut seen = vec![0_u64; self.states.len().div_ceil(64)];
        budget.spend(seen.len() / 128)?;
        let (mut active, mut following) = (Vec::new(), Vec::new());
        let mut previous = None;
        for letter in text.chars().map(Some).chain([None]) {
            if previous.is_none() || !self.is_anchored {
                active.push(self.start);
            } else if active.is_empty() {
                break;
            }
            let mut steps = 0;
            while let Some(&id) = active.get(steps) {
                steps += 1;
                let (word, bit) = (&mut seen[id as usize / 64], 1 << (id % 64));
                if *word & bit != 0 {
                    continue;
                }
                *word |= bit;
                match self.states[id as usize] {
                    State::Match => return budget.spend(steps).map(|()| true),
                    State::Letter(own, next) if letter == Some(own) => following.push(next),
                    State::Class(class, next)
                        if letter.is_some_and(|it| self.contains(class, it)) =>
                    {
                        following.push(next);
                    }
                    State::Look(look, next) if holds(look, previous, letter) => active.push(next),
                    State::Either(first, second) => active.extend([first, second]),
                    _ => {}
                }
            }
            budget.spend(steps.div_ceil(2))?;
            active.drain(..).for_each(|id| seen[id as usize / 64] = 0);
            std::mem::swap(&mut active, &mut following);
            previous = letter;
        }
        Ok(false)
    }

    fn contains(&self, class: u32, letter: char) -> bool {
        let ranges = &self.classes[class as usize];
        let first = ranges.partition_point(|range| range.end() < letter);
        ranges
            .get(first)
            .is_some_and(|range| range.start() <= letter)
    }
}

/// Returns whether an assertion holds between two characters. The dialect produces only these four.
fn holds(look: Look, before: Option<char>, after: Option<char>) -> bool {
    let is_word =
        |letter: Option<char>| letter.is_some_and(|it| it.is_ascii_alphanumeric() || it == '_');
    match look {
        Look::Start => before.is_none(),
        Look::End => after.is_none(),
        Look::WordAscii => is_word(before) != is_word(after),
        Look::WordAsciiNegate => is_word(before) == is_word(after),
        _ => false,
    }
}

/// Builds an automaton from its end. Each method returns `None` above [`MAX_BYTES`].
#[derive(Default)]
struct Builder {
    automaton: Automaton,
    class_indexes: HashMap<*const Class, u32>,
}

impl Builder {
    fn push(&mut self, state: State) -> Option<StateId> {
        let Automaton { states, bytes, .. } = &mut self.automaton;
        *bytes += size_of::<State>();
        states.push(state);
        (*bytes <= MAX_BYTES).then_some(states.len() as StateId - 1)
    }

    /// Returns a state that reads `syntax` and continues at `next`. Each call adds a state, so the size bounds the time.
    fn add(&mut self, syntax: &Hir, next: StateId) -> Option<StateId> {
        match syntax.kind() {
            HirKind::Empty => self.push(State::Either(next, next)),
            HirKind::Literal(literal) => {
                let mut letters = str::from_utf8(&literal.0).ok()?.chars();
                letters.try_rfold(next, |next, letter| self.push(State::Letter(letter, next)))
            }
            HirKind::Class(class) => {
                let index = self.class_index(class)?;
                self.push(State::Class(index, next))
            }
            HirKind::Look(look) => self.push(State::Look(*look, next)),
            HirKind::Repetition(repetition) => self.repeat(repetition, next),
            HirKind::Capture(group) => self.add(&group.sub, next),
            HirKind::Concat(parts) => parts
                .iter()
                .try_rfold(next, |next, part| self.add(part, next)),
            HirKind::Alternation(branches) => {
                let (first, others) = branches.split_first()?;
                others
                    .iter()
                    .try_fold(self.add(first, next)?, |earlier, branch| {
                        let branch = self.add(branch, next)?;
                        self.push(State::Either(earlier, branch))
                    })
            }
        }
    }

    fn repeat(
        &mut self,
        Repetition { min, max, sub, .. }: &Repetition,
        next: StateId,
    ) -> Option<StateId> {
        let (rest, required) = if let Some(max) = max {
            let optional = (*min..*max).try_fold(next, |rest, _| {
                let once = self.add(sub, rest)?;
                self.push(State::Either(once, next))
            })?;
            (optional, *min)
        } else {
            let again = self.push(State::Either(next, next))?;
            let once = self.add(sub, again)?;
            self.automaton.states[again as usize] = State::Either(once, next);
            min.checked_sub(1)
                .map_or((again, 0), |others| (once, others))
        };
        (0..required).try_fold(rest, |rest, _| self.add(sub, rest))
    }

    fn class_index(&mut self, class: &Class) -> Option<u32> {
        if let Some(index) = self.class_indexes.get(&ptr::from_ref(class)) {
            return Some(*index);
        }
        let ranges = match class {
            Class::Unicode(class) => class.ranges().to_vec(),
            Class::Bytes(class) => class.to_unicode_class()?.ranges().to_vec(),
        };
        let index = self.automaton.classes.len() as u32;
        self.automaton.bytes += size_of_val(&ranges) + size_of_val(ranges.as_slice());
        self.automaton.classes.push(ranges);
        self.class_indexes.insert(class, index);
        Some(index)
    }
}
