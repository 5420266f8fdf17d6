//! The schema registry: subjects, versions and ids in the topic `_schemas`, with Confluent's REST API.
//!
//! * `record`: the records of the topic. `state`: the result of all records. `content`, `subject`, `settings`: their parts.
//! * `rules`: each change as a pure function from the state to new records. `parse`: a schema with its references.
//! * `contract`: the metadata and rules of a version. `resolve`: aliases, and the search of the contexts.
//! * `rights`: the ACLs that an operation on a subject needs.
//! * `store`: reads and appends to the topic, as a Kafka client.
//! * `api`: the routes. The HTTP ports and the commands pass their requests to [`Registry::answer`].
//! * `records`: the schemas of records, for readers and for the checks of the broker.
//!
//! Invariants: a change is one batch, and is appended only at the offset up to which its decision has read. So each node accepts
//! changes. An id never gets a second text. The registry has no lasting task, and makes no request before its first call.

mod api;
mod content;
mod contract;
mod error;
mod metrics;
mod node;
mod parse;
mod record;
mod records;
mod resolve;
mod rights;
mod rules;
mod settings;
mod state;
mod store;
mod subject;

pub use api::{Answer, Call, MAX_BODY_BYTES, Registry};
pub use dlog_security::Rights;
pub use error::{Code, Error};
pub use node::{Caller, Node};
pub use records::{Bundle, Decoded, Finder, Found};
pub use rules::transfer::in_import_order;
