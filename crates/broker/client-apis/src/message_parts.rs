//! Helpers for the fields that many requests and responses contain.

use std::collections::HashMap;

use dlog_broker_coordinators::topics::TopicError;
use kafka_protocol::protocol::StrBytes;

/// Text for a response.
pub fn text(text: impl Into<String>) -> StrBytes {
    StrBytes::from_string(text.into())
}

/// A result as responses contain it: the code, and the message of an error.
pub fn outcome(result: Result<(), TopicError>) -> (i16, Option<StrBytes>) {
    match result {
        Ok(()) => (0, None),
        Err(error) => (error.code.code(), Some(text(error.message))),
    }
}

/// The elements of a request in order, without those that repeat a name. Each comes with whether its name was
/// repeated.
pub fn named_once<'a, T, N: Eq + std::hash::Hash + Clone + 'a>(
    elements: &'a [T],
    name: impl Fn(&T) -> N + 'a,
) -> impl Iterator<Item = (&'a T, bool)> {
    let mut counts: HashMap<N, usize> = HashMap::with_capacity(elements.len());
    for element in elements {
        *counts.entry(name(element)).or_default() += 1;
    }
    // The first element of a name removes its count, so later ones find none and are skipped.
    elements.iter().filter_map(move |element| {
        let count = counts.remove(&name(element))?;
        Some((element, count > 1))
    })
}
