//! The schema registry: `api` has its routes, `cluster` its failures, `adoption` other registries, `command` has `dlog schema`.
//! `records` decodes and encodes records, and `checks` has `dlog.schema.check`. `settings` has rules, aliases and
//! contexts, and `import` reads other registries.

mod adoption;
mod api;
mod checks;
mod cluster;
mod command;
mod import;
mod records;
mod settings;

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use anyhow::{Context as _, Result};
use dlog_system_tests::CONDITION_TIMEOUT;
use dlog_system_tests::server::{Server, ServerOptions};
use serde_json::{Value, json};

/// The address of a registry, and its root path.
#[derive(Clone, Copy)]
struct Registry(SocketAddr, &'static str);

impl Registry {
    fn of(server: &Server) -> Self {
        Self(server.http.unwrap(), "/registry")
    }

    /// Sends a request such as `GET /subjects`, with header lines that end with CR LF. A body that is not JSON becomes a string.
    fn send(self, request: &str, headers: &str, body: &str) -> Result<(u16, Value)> {
        let (method, path) = request.split_once(' ').unwrap();
        let mut stream = TcpStream::connect(self.0)?;
        stream.set_read_timeout(Some(CONDITION_TIMEOUT))?;
        let (root, length) = (self.1, body.len());
        let head = format!(
            "{method} {root}{path} HTTP/1.1\r\n{headers}host: localhost\r\nconnection: close\r\ncontent-length: {length}"
        );
        stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes())?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        let (head, body) = answer.split_once("\r\n\r\n").context("no answer")?;
        Ok((
            head[9..12].parse()?,
            serde_json::from_str(body).unwrap_or_else(|_| body.into()),
        ))
    }

    fn call(self, request: &str, body: &Value) -> Result<(u16, Value)> {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        self.send(
            request,
            "content-type: application/vnd.schemaregistry.v1+json\r\n",
            &body,
        )
    }

    /// Returns the answer to a request that must succeed.
    #[track_caller]
    fn done(self, request: &str, body: &Value) -> Value {
        let (status, answer) = self.call(request, body).unwrap();
        assert_eq!(status, 200, "{request}: {answer}");
        answer
    }

    #[track_caller]
    fn get(self, path: &str) -> Value {
        self.done(&format!("GET {path}"), &Value::Null)
    }

    /// Returns the message of a request that must fail with this `error_code`.
    #[track_caller]
    fn refused(self, request: &str, body: &Value, code: u64) -> String {
        let (status, answer) = self.call(request, body).unwrap();
        assert_eq!(answer["error_code"], code, "{request}: {answer}");
        assert!(
            code.to_string().starts_with(&status.to_string()),
            "{request}: {status}"
        );
        answer["message"].as_str().unwrap().to_owned()
    }

    /// Returns the id.
    #[track_caller]
    fn register(self, subject: &str, body: &Value) -> i64 {
        self.done(&format!("POST /subjects/{subject}/versions"), body)["id"]
            .as_i64()
            .unwrap()
    }
}

/// The body with an Avro record whose fields are strings. A name that ends with `?` has a default.
fn record(name: &str, fields: &[&str]) -> Value {
    let field = |field: &&str| match field.strip_suffix('?') {
        Some(name) => format!(r#"{{"name":"{name}","type":"string","default":""}}"#),
        None => format!(r#"{{"name":"{field}","type":"string"}}"#),
    };
    let fields: Vec<_> = fields.iter().map(field).collect();
    json!({"schema": format!(r#"{{"type":"record","name":"{name}","fields":[{}]}}"#, fields.join(","))})
}

const NONE: &Value = &Value::Null;
