//! Apache Avro.
//!
//! The stored texts and the compatibility follow Avro 1.11 for Java, as Confluent's registry uses it. A schema is a graph of
//! [`types`]. Names can make this graph cyclic, and much deeper than the text. So only the walks along a text or a value are
//! recursive.
//!
//! `apache-avro` is not used. A registry must print a schema exactly as Java does, but that crate loses the order of properties
//! and their line numbers. Its compatibility check also rejects changes that Java accepts.

mod attributes;
mod compatibility;
mod decimal;
mod decode;
mod encode;
mod jackson;
mod logical;
mod name;
mod normalize;
mod parse;
mod path;
mod print;
mod time;
mod types;

use crate::json::{Comments, Json};
use crate::{Budget, Checks, DecodeError, Import, Incompatibility, TextError};
use print::Style;
use types::{TypeId, Types};

/// An Avro schema with the types of its imports.
#[derive(Debug)]
pub(crate) struct Schema {
    types: Types,
    root: TypeId,
    /// The named types before this id come from imports.
    first_own: TypeId,
}

impl Schema {
    pub fn parse(text: &str, imports: &[Import<'_>], checks: Checks) -> Result<Self, TextError> {
        parse::schema(text, imports, checks)
    }

    pub fn text(&self) -> String {
        print::schema(self, Style::Stored)
    }

    pub fn normalized_text(&self) -> String {
        print::schema(self, Style::Normalized)
    }

    pub fn resolved_text(&self) -> String {
        print::schema(self, Style::Resolved)
    }

    pub fn incompatibilities(&self, writer: &Self) -> Vec<Incompatibility> {
        compatibility::check(self, writer)
    }

    pub fn decode(&self, payload: &[u8], budget: &mut Budget) -> Result<String, DecodeError> {
        decode::record(&self.types, self.root, payload, budget)
    }

    pub fn encode(&self, json: &str) -> Result<Vec<u8>, TextError> {
        let json = Json::parse(json, Comments::Refused)?;
        encode::record(&self.types, self.root, &json)
    }

    /// Returns the name with which the paths in messages begin.
    fn root_name(&self) -> &str {
        self.types[self.root].simple_name()
    }
}
