//! `dlog produce --schema`: JSON becomes keys and values of a schema in the registry.

use std::path::Path;

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::Args;
use dlog_cli_common::connection::NotFound;
use dlog_cli_common::registry::{Api, encoded};
use dlog_client::Client;
use dlog_registry::{Code, Found};
use dlog_schemas::{Format, TextError};

/// The options of `dlog produce` that choose schemas.
#[derive(Args, Debug)]
pub(super) struct SchemaArgs {
    /// Values are JSON. Encode them with the latest version of this subject, or with VERSION. The default subject is TOPIC-value.
    #[arg(long, value_name = "SUBJECT[:VERSION]", num_args = 0..=1)]
    schema: Option<Option<String>>,
    /// The Protobuf message type of the values; by default the first one in the schema.
    #[arg(long, value_name = "NAME", requires = "schema")]
    message: Option<String>,
    /// Like --schema, for keys. The default subject is TOPIC-key.
    #[arg(long, value_name = "SUBJECT[:VERSION]", num_args = 0..=1)]
    key_schema: Option<Option<String>>,
    /// Like --message, for keys.
    #[arg(long, value_name = "NAME", requires = "key_schema")]
    key_message: Option<String>,
}

impl SchemaArgs {
    pub(super) fn has_schema(&self) -> bool {
        self.schema.is_some() || self.key_schema.is_some()
    }

    /// Reads the chosen versions.
    pub(super) async fn load(&self, client: &Client, topic: &str) -> Result<Encoders> {
        let api = Api::of(client.clone());
        let load =
            async |part, chosen: &Option<Option<String>>, message: &Option<String>| match chosen {
                Some(chosen) => {
                    let chosen = chosen.clone().unwrap_or_else(|| format!("{topic}-{part}"));
                    Encoder::load(&api, (topic, part), chosen, message.clone())
                        .await
                        .map(Some)
                }
                None => Ok(None),
            };
        Ok(Encoders {
            key: load("key", &self.key_schema, &self.key_message).await?,
            value: load("value", &self.schema, &self.message).await?,
        })
    }
}

/// The schemas of keys and values.
#[derive(Default)]
pub(super) struct Encoders {
    pub key: Option<Encoder>,
    pub value: Option<Encoder>,
}

/// Encodes the keys or the values.
pub(crate) struct Encoder {
    /// `key` or `value`.
    part: &'static str,
    /// The subject and the version, as the user has written them.
    chosen: String,
    message: Option<String>,
    found: Found,
    /// Whether the schema accepts a list as one value.
    pub takes_lists: bool,
}

impl Encoder {
    pub(crate) async fn load(
        api: &Api,
        (topic, part): (&str, &'static str),
        chosen: String,
        message: Option<String>,
    ) -> Result<Self> {
        let (subject, version) = split_version(&chosen);
        let target = format!(
            "/dlog/subjects/{}/versions/{version}?topic={}&key={}",
            encoded(subject),
            encoded(topic),
            part == "key"
        );
        let found = api
            .schema(&target)
            .await?
            .map_err(|error| match error.code {
                Code::NoSchema if Path::new(&chosen).is_file() => NotFound(format!(
                    "{chosen} is a file, not a subject: name the files before the option"
                ))
                .into(),
                Code::NoSchema => {
                    NotFound(format!("{error} `dlog schema list` shows the subjects.")).into()
                }
                _ => anyhow!(error),
            })?;
        ensure!(
            message.is_none() || found.schema.format() == Format::Protobuf,
            "{chosen} is not Protobuf, so it has no messages"
        );
        Ok(Self {
            takes_lists: found.encode("[]", message.as_deref()).is_ok(),
            part,
            chosen,
            message,
            found,
        })
    }

    /// Returns the bytes of a JSON text. An error has a line only if the text has several.
    pub(crate) fn encode(&self, json: &[u8]) -> Result<Vec<u8>> {
        let json = dlog_cli_common::text::decode(json.to_vec()).map_err(|cause| anyhow!(cause));
        let encoded = json.and_then(|json| {
            let encoded = self.found.encode(&json, self.message.as_deref());
            let line = |error: &TextError| error.line.filter(|_| json.trim_end().contains('\n'));
            Ok(encoded.map_err(|error| TextError {
                line: line(&error),
                ..error
            })?)
        });
        encoded.with_context(|| format!("the {} does not match {}", self.part, self.chosen))
    }
}

/// The subjects of other contexts have colons too.
pub(crate) fn split_version(chosen: &str) -> (&str, &str) {
    let is_version = |text: &str| text == "latest" || text.parse::<u32>().is_ok();
    let split = chosen
        .rsplit_once(':')
        .filter(|(_, version)| is_version(version));
    split.unwrap_or((chosen, "latest"))
}
