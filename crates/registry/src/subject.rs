//! The names of subjects and contexts.
//!
//! A subject of the default context has its plain name. Others are named `:.context:subject`. A *scope* of settings is a subject,
//! a context (`:.context:`), or the whole registry (the empty text).

use std::sync::Arc;

use crate::error::{Code, Result};

/// The name of a subject, a scope or a context.
pub(crate) type Name = Arc<str>;

/// The name of the default context.
pub(crate) const DEFAULT_CONTEXT: &str = ".";

/// The scope in which Confluent's registry keeps the defaults of all contexts.
const GLOBAL_SCOPE: &str = ":.__GLOBAL:";

/// The most bytes of a new subject's name.
const MAX_SUBJECT_BYTES: usize = 1024;

/// Returns the context of a subject, and its name in that context.
pub(crate) fn split(subject: &str) -> (&str, &str) {
    match subject.strip_prefix(':') {
        Some(rest) if rest.starts_with('.') => rest.split_once(':').unwrap_or((rest, "")),
        _ => (DEFAULT_CONTEXT, subject),
    }
}

/// Returns the full name of a subject. A name without a context belongs to `context`.
pub(crate) fn qualify(context: &str, name: &str) -> Name {
    let (context, name) = match name.starts_with(":.") {
        true => split(name),
        false => (context, name),
    };
    match context {
        DEFAULT_CONTEXT => name.into(),
        _ => format!(":{context}:{name}").into(),
    }
}

/// Returns the `T` of a subject `T-key` or `T-value`, if a topic can have that name.
pub(crate) fn named_topic(subject: &str) -> Option<&str> {
    let name = split(subject).1;
    let topic = name.strip_suffix("-value").or(name.strip_suffix("-key"))?;
    let is_legal = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    (!topic.is_empty() && topic.chars().all(is_legal)).then_some(topic)
}

/// Whether a scope is a context or the whole registry.
pub(crate) fn is_wide(scope: &str) -> bool {
    split(scope).1.is_empty()
}

/// Returns the scopes whose settings apply to a scope, the narrowest first.
pub(crate) fn scopes(scope: &str) -> [Name; 4] {
    [
        scope.into(),
        qualify(split(scope).0, ""),
        "".into(),
        GLOBAL_SCOPE.into(),
    ]
}

/// Whether a subject has a prefix. The prefix `:*:` stands for all contexts.
pub(crate) fn has_prefix(subject: &str, prefix: &str) -> bool {
    let (context, name) = split(subject);
    match prefix.strip_prefix(":*:") {
        Some(prefix) => name.starts_with(prefix),
        None => split(prefix).0 == context && name.starts_with(split(prefix).1),
    }
}

/// Checks the name of a scope that a change writes to the topic.
pub(crate) fn check_scope(scope: &str) -> Result<()> {
    let name = split(scope).1;
    let fault = if scope.len() > MAX_SUBJECT_BYTES {
        format!("has more than {MAX_SUBJECT_BYTES} bytes")
    } else if scope.contains(char::is_control) {
        "has a control character".to_owned()
    } else if name.starts_with(":.") || name.starts_with(":*:") {
        "does not name exactly one context".to_owned()
    } else if ["__GLOBAL", "__EMPTY"].contains(&name) {
        "is reserved".to_owned()
    } else {
        return Ok(());
    };
    Err(Code::InvalidSubject.error(format!("The name of the subject {fault}.")))
}

/// Checks the name of a subject that gets a version.
pub(crate) fn check_subject(subject: &str) -> Result<()> {
    if is_wide(subject) {
        return Err(Code::InvalidSubject.error("The name of the subject is empty."));
    }
    check_scope(subject)
}

/// Returns the words for a scope in messages.
pub(crate) fn described(scope: &str) -> String {
    match scope {
        "" => "the registry".to_owned(),
        _ => format!("'{scope}'"),
    }
}
