//! Sends the requests of cases, and reads what the answers say about permissions.

use std::collections::{BTreeMap, HashMap};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use anyhow::{Context, Result};
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, RequestKind};
use uuid::Uuid;

use super::cases::{Case, Outcome, User, Users};
use super::table::{Denied, MISSING, Names, Request, Resource, Stem};
use super::{answer, newer, streams};
use crate::users::log_in;
use crate::wire::{
    Connection, api_versions_request, encode, frame_of, plain_handshake, plain_token,
};

/// The answer to a refused request depends on whether a name exists.
pub const DIFFERS: &str = "a missing name has another answer";

/// The correlation id of all requests, so that equal answers have equal bytes.
const CORRELATION_ID: i32 = 7;

/// The users of a broker, with one connection each.
#[derive(Debug)]
pub struct Clients {
    address: SocketAddr,
    names: Users,
    topic_ids: HashMap<String, Uuid>,
    connections: BTreeMap<User, Connection>,
    /// Changes each request before it is sent.
    pub adapt: fn(&mut RequestKind),
}

/// What came of a case.
#[derive(Debug)]
pub struct Seen {
    /// The permission.
    pub outcome: Outcome,
    /// What the answer tells about forbidden names.
    pub revealed: Option<&'static str>,
}

/// Whether a request was answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Answered {
    /// As the first request of a connection.
    pub without_login: bool,
    /// Behind a failed login.
    pub with_wrong_password: bool,
}

impl Clients {
    /// No client is connected yet. `names` has the names of the users, and `topic_ids` the existing topics.
    pub fn new(address: SocketAddr, names: Users, topic_ids: HashMap<String, Uuid>) -> Self {
        Self {
            address,
            names,
            topic_ids,
            connections: BTreeMap::new(),
            adapt: |_| {},
        }
    }

    /// Sends the request of a case. Returns `None` if it cannot have several names.
    ///
    /// # Errors
    /// When the broker cannot be reached, or its answer cannot be read.
    pub fn try_case(&mut self, case: &Case) -> Result<Option<Seen>> {
        let request = self.body(case, case.row.api, case.row.request, None)?;
        if let [_, other] = case.stems.as_slice()
            && !self.names_topic(&request, other)
            && !contains(&request, other.owner.as_bytes())
        {
            return Ok(None);
        }
        let answer = self.ask(case, None)?;
        let outcome = outcome(case, answer.as_ref())?;
        let revealed = match (case.hidden, answer) {
            _ if outcome != case.expected => None,
            (Some(hidden), Some(answer)) => self.revealed(case, hidden, &request, &answer)?,
            (None, Some(answer)) => {
                let mut names = case.unseen_names();
                let is_seen = names.any(|name| contains(&answer, name.as_bytes()));
                is_seen.then_some("the answer contains a forbidden name")
            }
            (_, None) => None,
        };
        Ok(Some(Seen { outcome, revealed }))
    }

    /// Compares the answer with the one about a name that does not exist.
    fn revealed(
        &mut self,
        case: &Case,
        hidden: Resource,
        request: &[u8],
        answer: &[u8],
    ) -> Result<Option<&'static str>> {
        let stem = &case.stems[0];
        let name = stem.name(hidden, "");
        if hidden == Resource::Topic && self.names_topic(request, stem) {
            // An unknown id has another error than a forbidden one.
            let is_named = contains(answer, name.as_bytes());
            return Ok(is_named.then_some("the answer contains the name of the topic"));
        }
        if !contains(request, name.as_bytes()) {
            return Ok(None);
        }
        let missing = Stem::new(stem.owner, MISSING).name(hidden, "");
        let expected = replace(answer, name.as_bytes(), missing.as_bytes());
        let answer = self.ask(case, Some(hidden))?;
        let is_equal = answer.is_some_and(|answer| *answer == *expected);
        Ok((!is_equal).then_some(DIFFERS))
    }

    /// Whether a request contains the id of a topic.
    fn names_topic(&self, request: &[u8], stem: &Stem) -> bool {
        let id = self.topic_ids.get(&stem.name(Resource::Topic, ""));
        id.is_some_and(|id| contains(request, id.as_bytes()))
    }

    /// Sends the requests of a case, in which names of one type may be missing. Returns the last answer; `None` if the connection
    /// ended.
    fn ask(&mut self, case: &Case, missing: Option<Resource>) -> Result<Option<Bytes>> {
        let row = case.row;
        let mut frames = Vec::new();
        if let Some((api, request)) = row.before {
            let body = self.body(case, api, request, missing)?;
            frames.push(frame_of(api, case.version, CORRELATION_ID, &body)?);
        }
        frames.push(self.frame(case, missing)?);
        let answers = frames.len();
        if row.is_silent {
            // Its answer shows that the connection is still open.
            let next = api_versions_request();
            frames.push(encode(ApiKey::ApiVersions, 3, CORRELATION_ID, &next)?);
        }
        let connection = match self.connections.remove(&case.user) {
            Some(connection) => connection,
            None => log_in(self.address, &self.names[&case.user])?,
        };
        let mut exchange = Exchange(connection);
        exchange.send(&frames.concat())?;
        let mut last = None;
        for _ in 0..answers {
            last = exchange.receive()?;
        }
        if last.is_some() {
            self.connections.insert(case.user.clone(), exchange.0);
        }
        Ok(last)
    }

    /// The frame with the request of a case.
    fn frame(&self, case: &Case, missing: Option<Resource>) -> Result<BytesMut> {
        let row = case.row;
        let body = self.body(case, row.api, row.request, missing)?;
        let mut frame = frame_of(row.api, case.version, CORRELATION_ID, &body)?;
        frame[4..6].copy_from_slice(&row.key().to_be_bytes());
        Ok(frame)
    }

    fn body(
        &self,
        case: &Case,
        api: ApiKey,
        request: Request,
        missing: Option<Resource>,
    ) -> Result<Vec<u8>> {
        let names = Names {
            stems: case.stems.clone(),
            several: case.several,
            missing,
            topic_ids: &self.topic_ids,
        };
        let mut request = request(case.version, &names);
        (self.adapt)(&mut request);
        match streams::encode(case.row.key(), case.version, &request) {
            Some(body) => Ok(body),
            None => newer::encode(api, case.version, &request, &names),
        }
    }

    /// Sends the request of each case without a login, and behind a login with a wrong password.
    ///
    /// # Errors
    /// As [`Clients::try_case`].
    pub fn ask_as_strangers(&self, cases: &[&Case]) -> Result<Vec<Answered>> {
        let user = self.names.values().next().context("there are users")?;
        let handshake = encode(ApiKey::SaslHandshake, 1, 1, &plain_handshake())?;
        let token = encode(ApiKey::SaslAuthenticate, 2, 2, &plain_token(user, "wrong"))?;
        // The server delays the answer to a wrong password, so all connections wait at the same time.
        let mut waiting = Vec::new();
        for case in cases {
            let request = self.frame(case, None)?;
            let mut without_login = Exchange(Connection::connect(self.address)?);
            without_login.send(&request)?;
            let mut refused = Exchange(Connection::connect(self.address)?);
            refused.send(&[&handshake[..], &token, &request].concat())?;
            waiting.push((without_login, refused));
        }
        let answers = waiting.into_iter().map(|(mut without_login, mut refused)| {
            refused.receive()?.context("no answer to the handshake")?;
            refused
                .receive()?
                .context("no answer to a wrong password")?;
            Ok(Answered {
                without_login: without_login.receive()?.is_some(),
                with_wrong_password: refused.receive()?.is_some(),
            })
        });
        answers.collect()
    }
}

/// A connection that the server may end at any time.
struct Exchange(Connection);

impl Exchange {
    fn send(&mut self, frames: &[u8]) -> Result<()> {
        still_open(self.0.write_raw(frames)).map(drop)
    }

    /// The next answer; `None` if the connection ended.
    fn receive(&mut self) -> Result<Option<Bytes>> {
        Ok(still_open(self.0.read_frame())?.flatten())
    }
}

/// `None` instead of the error of a connection that the server closed.
fn still_open<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) => match error.downcast_ref::<io::Error>().map(io::Error::kind) {
            Some(ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) => Ok(None),
            _ => Err(error),
        },
    }
}

/// What an answer says about the permission.
fn outcome(case: &Case, answer: Option<&Bytes>) -> Result<Outcome> {
    let Some(answer) = answer else {
        return Ok(Outcome::Closed);
    };
    if case.row.is_silent {
        return Ok(Outcome::allowed());
    }
    let mut refused = answer::codes(case.row, case.version, answer.clone())?;
    refused.retain(|(_, code)| Resource::of_error(*code).is_some());
    let mut left_out = Vec::new();
    for need in case.row.needs {
        if let Denied::LeftOut(resource) = need.denied
            && refused.is_empty()
            && !contains(answer, case.stems[0].name(resource, "").as_bytes())
        {
            left_out.push(resource);
        }
    }
    Ok(Outcome::Answered { refused, left_out })
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

fn replace(bytes: &[u8], old: &[u8], new: &[u8]) -> Vec<u8> {
    let mut replaced = bytes.to_vec();
    for at in 0..bytes.len().saturating_sub(old.len() - 1) {
        if bytes[at..].starts_with(old) {
            replaced[at..at + old.len()].copy_from_slice(new);
        }
    }
    replaced
}
