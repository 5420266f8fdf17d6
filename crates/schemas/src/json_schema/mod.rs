//! JSON Schema, in the drafts 4, 6, 7, 2019-09 and 2020-12.
//!
//! [`compile`] turns a schema and its imports into one [`Graph`] that no longer depends on the draft. [`validate`] checks a
//! value against a graph, and [`compatibility`] compares two graphs. Both count their steps in a [`Budget`].

mod compatibility;
mod compile;
mod graph;
mod number;
mod pattern;
mod validate;
mod value;

use graph::Graph;

use crate::budget::Budget;
use crate::json::Json;
use crate::{Checks, DecodeError, Import, Incompatibility, Policy, TextError};

/// The steps that the validation of any record may take.
const BASE_STEPS: usize = 100_000;

/// The further steps for each byte of the record and for each subschema.
const STEPS_PER_UNIT: usize = 100;

#[derive(Debug)]
pub(crate) struct Schema {
    text: String,
    normalized_text: String,
    graph: Graph,
    pub warnings: Vec<TextError>,
}

impl Schema {
    pub fn parse(text: &str, imports: &[Import<'_>], checks: Checks) -> Result<Self, TextError> {
        let mut document = value::parse_schema(text)?;
        let text = document.to_string();
        value::sort_fields(&mut document);
        let (graph, warnings) = compile::compile(&document, imports, checks)?;
        Ok(Self {
            text,
            normalized_text: document.to_string(),
            graph,
            warnings,
        })
    }

    pub fn text(&self) -> String {
        self.text.clone()
    }

    pub fn normalized_text(&self) -> String {
        self.normalized_text.clone()
    }

    pub fn incompatibilities(&self, writer: &Self, policy: Policy) -> Vec<Incompatibility> {
        compatibility::incompatibilities(&self.graph, &writer.graph, policy)
    }

    pub fn decode(&self, payload: &[u8], budget: &mut Budget) -> Result<String, DecodeError> {
        let text = str::from_utf8(payload).map_err(|error| {
            let position = error.valid_up_to();
            DecodeError(format!("the record is not UTF-8 at byte {position}"))
        })?;
        let record = self.read(crate::without_mark(text), budget);
        Ok(record.map_err(|e| DecodeError(e.to_string()))?.to_string())
    }

    pub fn encode(&self, json: &str) -> Result<Vec<u8>, TextError> {
        let record = self.read(json, &mut Budget::unlimited())?;
        Ok(record.to_string().into_bytes())
    }

    /// Parses and validates a record.
    fn read(&self, text: &str, budget: &mut Budget) -> Result<Json, TextError> {
        let record = value::parse_record(text)?;
        let units = text.len() + self.graph.len();
        budget.lend(BASE_STEPS + STEPS_PER_UNIT * units, |budget| {
            validate::validate(&self.graph, &record, budget)
        })?;
        Ok(record)
    }
}
