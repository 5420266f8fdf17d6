//! Sends requests of the registry's REST API over a connection to Kafka's port.

use std::fmt::Display;
use std::io::{self, Write as _};

use anyhow::{Result, anyhow, bail};
use dlog_broker_context::operator_messages::{Question, Reply};
use dlog_broker_context::schema_registry::RegistryRequest;
use dlog_client::{Client, ClientError};
use dlog_registry::{Bundle, Code, Found};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize as _;
use serde_json::Value;

use crate::connection::{self, NotFound, RemoteArgs};
use crate::operator::ask;
use crate::text::write_line;

/// A subject refuses a schema.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Incompatible(pub String);

/// A schema cannot be read now.
#[derive(Debug, thiserror::Error)]
#[error("cannot read a schema")]
pub struct Unavailable;

/// The registry of a cluster.
pub struct Api {
    client: Client,
    /// Whether the command has `--json`.
    pub prints_json: bool,
}

impl Api {
    pub async fn connect(remote: &RemoteArgs) -> Result<Self> {
        Ok(Self {
            client: remote.connect().await?,
            prints_json: remote.json,
        })
    }

    /// Uses the connections of a client that exists.
    pub fn of(client: Client) -> Self {
        Self {
            client,
            prints_json: false,
        }
    }

    /// Reads a schema with its imports. The inner error is final: the registry lacks the schema, or refuses the caller.
    pub async fn schema(&self, target: &str) -> Result<Result<Found, dlog_registry::Error>> {
        let answer = self.exchange("GET", target, String::new()).await;
        let (status, body) = answer.map_err(|error| match error.is::<ClientError>() {
            true => error.context(Unavailable),
            false => error,
        })?;
        let message = body["message"].as_str().unwrap_or_default();
        match status {
            200 => Ok(Bundle::deserialize(&body)?.parse()),
            404 => Ok(Err(Code::NoSchema.error(message))),
            ..500 => Ok(Err(Code::NotPermitted.error(message))),
            _ => Err(anyhow!("{message}").context(Unavailable)),
        }
    }

    pub async fn get(&self, target: &str) -> Result<Value> {
        self.call("GET", target, String::new()).await
    }

    pub async fn send(&self, method: &str, target: &str, body: &Value) -> Result<Value> {
        self.call(method, target, body.to_string()).await
    }

    async fn exchange(&self, method: &str, target: &str, body: String) -> Result<(u16, Value)> {
        let (method, target) = (method.to_owned(), target.to_owned());
        let question = Question::Registry(RegistryRequest {
            method,
            target,
            body,
        });
        let Reply::Registry(answer) = ask(&self.client, &question).await? else {
            bail!("the broker's response belongs to another request");
        };
        Ok((answer.status, serde_json::from_str(&answer.body)?))
    }

    /// Returns the body of a successful answer.
    pub async fn call(&self, method: &str, target: &str, body: String) -> Result<Value> {
        let (status, body) = self.exchange(method, target, body).await?;
        let message = || {
            body["message"]
                .as_str()
                .unwrap_or_default()
                .replace("permanent=true", "--permanent")
        };
        match status {
            200 => Ok(body),
            404 => Err(NotFound(message()).into()),
            409 => Err(Incompatible(message()).into()),
            _ => Err(anyhow!(message())),
        }
    }

    /// Prints a result as JSON or as one line.
    pub fn report(&self, json: &Value, line: &str) -> Result<()> {
        if self.prints_json {
            return connection::print_json(json);
        }
        Ok(write_line!(io::stdout(), "{line}")?)
    }
}

/// Prints the warnings of an answer on standard error.
pub fn note_warnings(answer: &Value) {
    let warnings = answer["warnings"].as_array().into_iter().flatten();
    for warning in warnings.filter_map(Value::as_str) {
        connection::note(&format!("warning: {warning}"));
    }
}

/// Returns a text as a part of a path or query.
pub fn encoded(text: &str) -> impl Display {
    utf8_percent_encode(text, NON_ALPHANUMERIC)
}
