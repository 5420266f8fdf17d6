//! The parsed schemas that records have named.

use std::collections::HashMap;
use std::sync::Arc;

use dlog_schemas::Schema;
use parking_lot::Mutex;

use super::Bundle;
use crate::content::Content;
use crate::error::{Code, Error, Result};
use crate::record::Id;
use crate::state::State;

/// The most bytes of the texts of all kept schemas, with their imports.
const MAX_BYTES: usize = 32 << 20;

/// The size that each schema counts at least.
const MIN_SCHEMA_BYTES: usize = 2 << 10;

/// The most bytes of texts that one check or one fetch of a reader may parse.
const MAX_PARSED_BYTES: usize = 64 << 20;

#[derive(Default)]
pub(super) struct Cache(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    by_id: HashMap<Id, Entry>,
    bytes: usize,
}

struct Entry {
    /// An id has another content after `_schemas` was replaced.
    content: Arc<Content>,
    schema: Arc<Schema>,
    bytes: usize,
}

impl Cache {
    /// Returns the schema of an id. `parsed_bytes` counts the texts that the caller has had to parse.
    pub(super) fn get(
        &self,
        state: &State,
        id: &Id,
        parsed_bytes: &mut usize,
    ) -> Result<Arc<Schema>> {
        let content = state.content(id).ok_or_else(Error::no_schema)?.clone();
        if let Some(known) = self.0.lock().by_id.get(id)
            && Arc::ptr_eq(&known.content, &content)
        {
            return Ok(known.schema.clone());
        }
        if *parsed_bytes > MAX_PARSED_BYTES {
            let mib = MAX_PARSED_BYTES >> 20;
            return Err(Code::SchemaTooLarge.error(format!(
                "the records refer to more than {mib} MiB of schemas"
            )));
        }
        let bundle = Bundle::new(state, id, false)?;
        let bytes = bundle.bytes().max(MIN_SCHEMA_BYTES);
        *parsed_bytes += bytes;
        let schema = bundle.parse()?.schema;
        let entry = Entry {
            content,
            schema: schema.clone(),
            bytes,
        };
        self.0.lock().insert(id, entry);
        Ok(schema)
    }
}

impl Entries {
    /// Makes room by dropping arbitrary entries.
    fn insert(&mut self, id: &Id, entry: Entry) {
        if self.bytes + entry.bytes > MAX_BYTES {
            self.by_id.retain(|_, old| {
                let is_kept = self.bytes + entry.bytes <= MAX_BYTES / 4 * 3;
                self.bytes -= if is_kept { 0 } else { old.bytes };
                is_kept
            });
        }
        self.bytes += entry.bytes;
        self.bytes -= self
            .by_id
            .insert(id.clone(), entry)
            .map_or(0, |old| old.bytes);
    }
}
