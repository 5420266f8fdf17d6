//! The input and the output of the clients' programs, and the schemas and values of the test.
//!
//! A program reads one [`Job`] as JSON from standard input. It prints a JSON array with one [`Answer`] for each topic of the job.
//! Its login is in the environment, as for `cargo xtask compat`. Bytes are in base64.

use std::path::Path;

use anyhow::{Result, bail};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Prefix of all topics and groups.
pub(super) const PREFIX: &str = "shop-";

/// The files of `tests/compat/schemas/definitions`, with their type names in Avro. Each file imports the one before it.
const FILES: [(&str, &str); 3] = [
    ("currency", "shop.Currency"),
    ("money", "shop.Money"),
    ("order", "shop.Order"),
];

/// One run of a program.
#[derive(Debug, Serialize)]
pub(super) struct Job<'a> {
    pub(super) mode: Mode,
    pub(super) bootstrap: String,
    /// URL of the registry at one node.
    pub(super) registry: &'a str,
    /// For libraries that cannot read without a group.
    pub(super) group: String,
    /// File with the `FileDescriptorSet` of the Protobuf definitions.
    pub(super) descriptors: &'a Path,
    pub(super) topics: &'a [Topic],
}

/// The action for each topic of a job.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Mode {
    /// Registers `schemas`, and serializes and produces `values`. The answer has `records`.
    Write,
    /// Consumes and deserializes `count` records. The answer has `values`.
    Read,
    /// Deserializes `records`. The answer has `values`.
    Decode,
    /// Produces `records` as one batch. The answer has `deliveries`. Only Java and Python have this mode.
    Send,
}

/// A topic with one partition.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Topic {
    pub(super) name: String,
    #[serde(skip)]
    pub(super) kind: Kind,
    /// The registry's name of the format.
    format: &'static str,
    /// Full name of the Protobuf message.
    pub(super) message: &'static str,
    /// Whether a header has the schema's GUID. Otherwise a prefix has its id.
    header: bool,
    /// The imports, and then the topic's own schema.
    schemas: Vec<Schema>,
    pub(super) values: Vec<Value>,
    count: usize,
    /// `None` is a null value.
    pub(super) records: Vec<Option<String>>,
}

#[derive(Clone, Debug, Serialize)]
struct Schema {
    subject: String,
    text: String,
    /// In the form of the registry's API.
    references: Vec<Value>,
}

/// The result for one topic.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Answer {
    pub(super) records: Vec<String>,
    pub(super) values: Vec<Value>,
    /// The error that the application gets for each record. `None` means that the broker has accepted it.
    pub(super) deliveries: Vec<Option<String>>,
    /// The library's error, if the action has failed.
    pub(super) error: Option<String>,
    /// The HTTP status within that error.
    pub(super) status: Option<u16>,
}

/// A format, together with the way in which a record names its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Avro,
    /// Avro with the GUID in a header.
    AvroGuid,
    Json,
    /// The first message of the file.
    Protobuf,
    /// The second message of the file. It also imports one of Google's types.
    ProtobufSecond,
}

impl Kind {
    pub(super) const ALL: [Self; 5] = [
        Self::Avro,
        Self::AvroGuid,
        Self::Json,
        Self::Protobuf,
        Self::ProtobufSecond,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Avro => "avro",
            Self::AvroGuid => "avro-guid",
            Self::Json => "json",
            Self::Protobuf => "protobuf",
            Self::ProtobufSecond => "protobuf-second",
        }
    }

    /// The registry's name of the format, and the extension of its files.
    fn format(self) -> (&'static str, &'static str) {
        match self {
            Self::Avro | Self::AvroGuid => ("AVRO", "avsc"),
            Self::Json => ("JSON", "json"),
            Self::Protobuf | Self::ProtobufSecond => ("PROTOBUF", "proto"),
        }
    }

    /// Two values that name their topic. No field has its default, because Protobuf's JSON would omit it.
    fn values(self, topic: &str) -> Vec<Value> {
        let value = |(item, cents, currency): (&str, i32, &str)| {
            let item = format!("{item} in {topic}");
            let money = json!({"cents": cents, "currency": currency});
            if self == Self::ProtobufSecond {
                json!({"item": item, "amount": money, "at": "2026-01-02T03:04:05Z"})
            } else {
                json!({"item": item, "price": money, "tags": ["new", "gift"]})
            }
        };
        let rows = [("tea", 1250, "EUR"), ("抹茶 \"🍵\"", i32::MIN, "JPY")];
        rows.map(value).into()
    }

    /// The schemas of a topic. The subject of an import is the name of its file, as Protobuf's serializers choose it.
    fn schemas(self, definitions: &Path, topic: &str) -> Result<Vec<Schema>> {
        let (format, extension) = self.format();
        let (mut schemas, mut references) = (Vec::new(), Vec::new());
        for (stem, avro_name) in FILES {
            let file = format!("{stem}.{extension}");
            let is_import = schemas.len() + 1 < FILES.len();
            schemas.push(Schema {
                subject: if is_import {
                    file.clone()
                } else {
                    format!("{topic}-value")
                },
                text: std::fs::read_to_string(definitions.join(&file))?,
                references: references.clone(),
            });
            let name = if format == "AVRO" { avro_name } else { &file };
            // Confluent's JavaScript client fails on an indirect import of Avro, unless the schema also lists it, first.
            if format != "AVRO" {
                references.clear();
            }
            references.push(json!({"name": name, "subject": file, "version": 1}));
        }
        Ok(schemas)
    }
}

impl Topic {
    /// The topic `shop-OWNER-KIND`.
    pub(super) fn new(definitions: &Path, owner: &str, kind: Kind) -> Result<Self> {
        let name = format!("{PREFIX}{owner}-{}", kind.name());
        let values = kind.values(&name);
        Ok(Self {
            kind,
            format: kind.format().0,
            message: if kind == Kind::ProtobufSecond {
                "shop.Refund"
            } else {
                "shop.Order"
            },
            header: kind == Kind::AvroGuid,
            schemas: kind.schemas(definitions, &name)?,
            count: values.len(),
            values,
            records: Vec::new(),
            name,
        })
    }

    /// The same topic with bytes for the modes that take them.
    pub(super) fn with_records(&self, records: Vec<Option<String>>) -> Self {
        Self {
            records,
            ..self.clone()
        }
    }

    /// The topic's own subject.
    pub(super) fn subject(&self) -> String {
        format!("{}-value", self.name)
    }

    /// Fails unless a reader has found exactly the topic's values.
    pub(super) fn expect_values(&self, reader: &str, found: &[Value]) -> Result<()> {
        if found != self.values {
            let (name, found, expected) = (&self.name, json!(found), json!(self.values));
            bail!("{reader} has read {found} from {name}, expected {expected}");
        }
        Ok(())
    }
}
