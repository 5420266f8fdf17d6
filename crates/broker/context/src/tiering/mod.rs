//! The rules of tiered storage. Other modules ask the items below, and do not read its settings or metadata themselves.
//!
//! * `mode`: the effects of a topic's settings on its logs.
//! * `changes`: which changes begin or end tiering, and which are refused. `mirrored`: the same for mirrored topics.
//! * `stale`: which leaders must compare their logs with the store.
//! * `offsets`: the offsets and times of a log with offloaded records.
//!
//! *No rule does I/O or imports from another module*, so each layer can ask. [`crate::remote::Remote`] does the work that needs the
//! store or a manifest.

mod changes;
mod mirrored;
mod mode;
mod offsets;
mod stale;

pub(crate) use changes::{
    NO_STORE, audit_suffix, begins, is_requested, reader_refusal, settings_refusal,
};
pub(crate) use mirrored::{mirror_conflict, mirror_refusal, plan_or_keep_all};
pub use mode::Tiering;
pub(crate) use offsets::{announced_local_start, has_own_records, newest_timestamp, reset_offset};
pub use stale::mark_all_stale;
pub(crate) use stale::{mark_after_election, mark_after_restart, mark_after_votes, must_compare};
