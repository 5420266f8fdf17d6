//! Reads the path and the query of a request.

use std::borrow::Cow;

use dlog_schemas::{Part, SchemaName};
use percent_encoding::percent_decode_str;
use uuid::Uuid;

use crate::error::{Code, Error, Result};
use crate::state::{Deleted, Which};
use crate::subject::{self, DEFAULT_CONTEXT, Name};

/// An operation of the API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Route {
    Read(Read),
    Write(Write),
}

/// An operation that changes nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Read {
    Root,
    Types,
    Contexts,
    Subjects,
    Schemas,
    Id(i32, IdPart),
    Guid(Uuid),
    Versions(Name),
    Version(Name, Which, VersionPart),
    WithMetadata(Name),
    Lookup(Name),
    Compatibility(Name, Option<Which>),
    Config(Name),
    Mode(Name),
    Export,
    Adoption,
    Overview,
    Topics(Name),
    /// The schema that a part of a topic's record names.
    ForRecord(Name, Part, SchemaName),
    WithImports(Name, Which),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IdPart {
    Whole,
    Text,
    Subjects,
    Versions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VersionPart {
    Whole,
    Text,
    Referrers,
}

/// An operation that may append records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Write {
    Register(Name),
    DeleteSubject(Name),
    DeleteVersion(Name, Which),
    SetConfig(Name),
    DeleteConfig(Name),
    SetMode(Name),
    DeleteMode(Name),
    Import,
    Adopt,
}

/// The parameters of a request. Unknown ones are ignored.
#[derive(Clone, Debug, Default)]
pub(super) struct Query {
    /// The context of a path that begins with `/contexts/NAME`.
    pub context: Option<Name>,
    pairs: Vec<(String, String)>,
}

/// Reads a method and a path with its query.
pub(super) fn parse(method: &str, target: &str) -> Result<(Route, Query)> {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let parts = path.split('/').filter(|part| !part.is_empty());
    let parts: Result<Vec<Cow<'_, str>>, _> = parts
        .map(|part| percent_decode_str(part).decode_utf8())
        .collect();
    let parts = parts.map_err(|_| Code::BadRequest.error("The path is not UTF-8."))?;
    let parts: Vec<&str> = parts.iter().map(|part| &**part).collect();
    let (context, parts) = match &parts[..] {
        ["contexts", name, rest @ ..] if !rest.is_empty() => (Some(context_named(name)), rest),
        all => (None, all),
    };
    let query = Query {
        context,
        pairs: form_urlencoded::parse(query.as_bytes())
            .into_owned()
            .collect(),
    };
    if let Some(route) = route(method, parts, &query)? {
        return Ok((route, query));
    }
    let has_method = |method| !matches!(route(method, parts, &query), Ok(None));
    Err(
        match ["GET", "POST", "PUT", "DELETE"].into_iter().any(has_method) {
            true => Code::WrongMethod.error("HTTP 405 Method Not Allowed"),
            // Clients try newer routes first, and fall back only on this answer.
            false => Code::NoRoute.error("HTTP 404 Not Found"),
        },
    )
}

fn route(method: &str, parts: &[&str], query: &Query) -> Result<Option<Route>> {
    Ok(match method {
        "GET" | "HEAD" => get(parts, query)?.map(Route::Read),
        _ => other(method, parts, query)?,
    })
}

fn get(parts: &[&str], query: &Query) -> Result<Option<Read>> {
    let name = |text: &str| query.qualify(text);
    let version =
        |subject, number, part| Ok::<_, Error>(Read::Version(name(subject), which(number)?, part));
    Ok(Some(match parts {
        [] => Read::Root,
        ["contexts"] => Read::Contexts,
        ["schemas"] => Read::Schemas,
        ["schemas", "types"] => Read::Types,
        ["schemas", "ids", number] => Read::Id(id(number)?, IdPart::Whole),
        ["schemas", "ids", number, "schema"] => Read::Id(id(number)?, IdPart::Text),
        ["schemas", "ids", number, "subjects"] => Read::Id(id(number)?, IdPart::Subjects),
        ["schemas", "ids", number, "versions"] => Read::Id(id(number)?, IdPart::Versions),
        ["schemas", "guids", guid] => Read::Guid(guid.parse().map_err(|_| Error::no_schema())?),
        ["subjects"] => Read::Subjects,
        ["subjects", subject, "metadata"] => Read::WithMetadata(name(subject)),
        ["subjects", subject, "versions"] => Read::Versions(name(subject)),
        ["subjects", subject, "versions", number] => version(subject, number, VersionPart::Whole)?,
        ["subjects", subject, "versions", number, "schema"] => {
            version(subject, number, VersionPart::Text)?
        }
        ["subjects", subject, "versions", number, "referencedby"] => {
            version(subject, number, VersionPart::Referrers)?
        }
        ["config"] => Read::Config(name("")),
        ["config", scope] => Read::Config(name(scope)),
        ["mode"] => Read::Mode(name("")),
        ["mode", scope] => Read::Mode(name(scope)),
        ["dlog", rest @ ..] => return get_own(rest, query),
        _ => return Ok(None),
    }))
}

/// Reads the routes that Confluent's API lacks.
fn get_own(parts: &[&str], query: &Query) -> Result<Option<Read>> {
    Ok(match parts {
        ["adopt"] => Some(Read::Adoption),
        ["export"] => Some(Read::Export),
        ["subjects"] => Some(Read::Overview),
        ["subjects", subject, "topics"] => Some(Read::Topics(query.qualify(subject))),
        ["subjects", subject, "versions", number] => {
            Some(Read::WithImports(query.qualify(subject), which(number)?))
        }
        ["topics", topic, part, schema] => {
            let part = Part::BOTH.into_iter().find(|it| it.name() == *part);
            let named = part.zip(schema.parse().ok());
            named.map(|(part, schema)| Read::ForRecord((*topic).into(), part, schema))
        }
        _ => None,
    })
}

fn other(method: &str, parts: &[&str], query: &Query) -> Result<Option<Route>> {
    let name = |text: &str| query.qualify(text);
    let scope = || name(parts.get(1).unwrap_or(&""));
    let read = |read| Ok(Some(Route::Read(read)));
    Ok(Some(Route::Write(match (method, parts) {
        ("POST", ["subjects", subject]) => return read(Read::Lookup(name(subject))),
        ("POST", ["compatibility", "subjects", subject, "versions"]) => {
            return read(Read::Compatibility(name(subject), None));
        }
        ("POST", ["compatibility", "subjects", subject, "versions", number]) => {
            return read(Read::Compatibility(name(subject), Some(which(number)?)));
        }
        ("POST", ["subjects", subject, "versions"]) => Write::Register(name(subject)),
        ("DELETE", ["subjects", subject]) => Write::DeleteSubject(name(subject)),
        ("DELETE", ["subjects", subject, "versions", number]) => {
            Write::DeleteVersion(name(subject), which(number)?)
        }
        ("PUT", ["config"] | ["config", _]) => Write::SetConfig(scope()),
        ("DELETE", ["config"] | ["config", _]) => Write::DeleteConfig(scope()),
        ("PUT", ["mode"] | ["mode", _]) => Write::SetMode(scope()),
        ("DELETE", ["mode"] | ["mode", _]) => Write::DeleteMode(scope()),
        ("POST", ["dlog", "import"]) => Write::Import,
        ("POST", ["dlog", "adopt"]) => Write::Adopt,
        _ => return Ok(None),
    })))
}

/// Reads the name of a context, with or without its dot and colons.
fn context_named(text: &str) -> Name {
    let name = text.trim_matches(':');
    format!(".{}", name.strip_prefix('.').unwrap_or(name)).into()
}

fn id(text: &str) -> Result<i32> {
    text.parse()
        .map_err(|_| Code::NoRoute.error("HTTP 404 Not Found"))
}

fn which(text: &str) -> Result<Which> {
    match text.parse() {
        Ok(number @ 1..) => Ok(Which::Number(number)),
        Ok(-1) => Ok(Which::Latest),
        _ if text.eq_ignore_ascii_case("latest") => Ok(Which::Latest),
        _ => Err(Code::InvalidVersion.error(format!(
            "'{text}' is not a version. Use a number from 1 to {}, or latest.",
            i32::MAX
        ))),
    }
}

impl Query {
    /// Returns all values of a parameter.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let pairs = self.pairs.iter().filter(move |(other, _)| other == name);
        pairs.map(|(_, value)| value.as_str())
    }

    /// Returns the value of a parameter, unless it is empty.
    pub fn text<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        self.all(name).next().filter(|value| !value.is_empty())
    }

    /// Whether a parameter is `true`. Python writes `True`.
    pub fn flag(&self, name: &str) -> bool {
        self.text(name)
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub fn number(&self, name: &str) -> Result<Option<i32>> {
        let number = self.text(name).map(str::parse).transpose();
        number.map_err(|_| Code::BadRequest.error(format!("The parameter {name} is not a number.")))
    }

    pub fn deleted(&self) -> Deleted {
        match self.flag("deleted") || self.flag("deletedOnly") {
            true => Deleted::Shown,
            false => Deleted::Hidden,
        }
    }

    /// Returns the full name of a subject of this request.
    pub fn qualify(&self, name: &str) -> Name {
        subject::qualify(self.context.as_deref().unwrap_or(DEFAULT_CONTEXT), name)
    }

    /// Returns the prefix of the subjects in a list. The default covers all contexts.
    pub fn subject_prefix(&self) -> Name {
        match (self.text("subjectPrefix"), &self.context) {
            (None, None) => ":*:".into(),
            (Some(prefix), Some(_)) => self.qualify(prefix.strip_prefix(":*:").unwrap_or(prefix)),
            (prefix, _) => self.qualify(prefix.unwrap_or_default()),
        }
    }

    /// Applies `offset` and `limit` to a list. A negative limit is no limit.
    pub fn page<T>(&self, items: impl Iterator<Item = T>) -> Result<Vec<T>> {
        let count =
            |name| Ok::<_, Error>(self.number(name)?.and_then(|it| usize::try_from(it).ok()));
        let (offset, limit) = (count("offset")?, count("limit")?);
        Ok(items
            .skip(offset.unwrap_or(0))
            .take(limit.unwrap_or(usize::MAX))
            .collect())
    }
}
