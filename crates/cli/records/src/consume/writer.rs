//! Writes records to standard output, as the format options of a command say.

use std::io::{self, BufWriter, IsTerminal as _, Write};
use std::sync::Arc;

use anyhow::{Result, bail};
use clap::Args;
use dlog_cli_common::registry::Api;
use dlog_client::Client;
use dlog_storage::record::Record;

use super::decoding::{Decoder, Parts};
use super::print::{Format, Printer, Template};

/// The options that determine how a record is printed.
#[derive(Args, Debug)]
pub(crate) struct FormatArgs {
    /// Output format.
    ///
    /// On a terminal, the text format escapes control characters other than LF and tab. Pipes, files and the raw format
    /// receive the bytes unchanged. `dlog produce --input` can read the json and hex formats.
    #[arg(long, value_enum, default_value_t = Format::Text)]
    format: Format,
    /// Output template for each record: %k key, %v value, %K and %S their sizes in bytes (-1: null), %t topic, %p
    /// partition, %o offset, %T timestamp (Unix ms), %h headers, %d delivery count in a share group, %% percent; \n,
    /// \r, \t, \0 and \\.
    #[arg(long, default_value = "%v\\n", value_parser = |text: &str| text.parse::<Template>())]
    template: Template,
    /// Printed for a null key or value.
    #[arg(long, default_value = "", value_name = "TEXT")]
    null_marker: String,
    /// Decode keys and values to JSON with their registered schemas. Also decodes __consumer_offsets and
    /// __transaction_state. --json adds the results as key_decoded and value_decoded.
    #[arg(long)]
    decode: bool,
}

impl FormatArgs {
    /// Fails if the options contradict each other.
    pub(crate) fn check(&self) -> Result<()> {
        if self.decode && self.format == Format::Hex {
            bail!("--format hex prints bytes, so it cannot be used with --decode");
        }
        Ok(())
    }
}

/// See the [module](self).
pub(crate) struct RecordWriter<'a> {
    options: &'a FormatArgs,
    pub(crate) format: Format,
    pub(crate) is_terminal: bool,
    out: BufWriter<Box<dyn Write + Send>>,
    /// Set with `--decode`.
    decoder: Option<Decoder>,
}

impl<'a> RecordWriter<'a> {
    /// `is_json` is the option `--json`, which overrides the format. `stdout` writes to standard output.
    pub(crate) fn new(
        options: &'a FormatArgs,
        is_json: bool,
        stdout: impl Write + Send + 'static,
    ) -> Self {
        Self {
            options,
            format: if is_json {
                Format::Json
            } else {
                options.format
            },
            is_terminal: io::stdout().is_terminal(),
            out: BufWriter::with_capacity(1 << 18, Box::new(stdout)),
            decoder: None,
        }
    }

    /// Lets `--decode` read its schemas through this client.
    pub(crate) fn connect(&mut self, client: &Client) {
        let decoder = || Decoder::new(Api::of(client.clone()));
        self.decoder = self.options.decode.then(decoder);
    }

    /// Decodes a record if `--decode` is set.
    pub(crate) async fn decode(
        &mut self,
        topic: &Arc<str>,
        partition: i32,
        record: &Record,
    ) -> Result<Parts> {
        match &mut self.decoder {
            Some(decoder) => decoder.decode(topic, partition, record).await,
            None => Ok(Parts::default()),
        }
    }

    pub(crate) fn write(
        &mut self,
        (topic, partition): (&str, i32),
        record: &Record,
        decoded: &Parts,
        delivery_count: Option<i16>,
    ) -> Result<()> {
        let printer = Printer {
            topic,
            is_terminal: self.is_terminal,
            format: self.format,
            template: &self.options.template,
            null_marker: &self.options.null_marker,
            delivery_count,
        };
        printer.print_decoded(partition, record, decoded, &mut self.out)
    }

    pub(crate) fn flush(&mut self) -> Result<()> {
        Ok(self.out.flush()?)
    }

    /// Fails if a key or a value with a schema was not decoded.
    pub(crate) fn finish(&self) -> Result<()> {
        self.decoder.as_ref().map_or(Ok(()), Decoder::finish)
    }
}
