//! The rules of tiered storage. Other modules ask the items below, and do not read its settings or metadata themselves.
//!
//! * `mode`: the effects of a topic's settings on its logs.
//! * `changes`: which changes begin or end tiering, and which are refused. `mirrored`: the same for mirrored topics.
//! * `stale`: which leaders must compare their logs with the store.
//! * `offsets`: the offsets and times of a log with offloaded records.
//!
//! *No rule does I/O or imports from another module*, so each layer can ask. `dlog-broker-uploads` does the work that needs the
//! store or a manifest.

mod changes;
mod mirrored;
mod mode;
mod offsets;
mod stale;

pub use changes::NO_STORE;
pub use changes::audit_suffix;
pub use changes::begins;
pub use changes::is_requested;
pub use changes::reader_refusal;
pub use changes::settings_refusal;
pub use mirrored::mirror_conflict;
pub use mirrored::mirror_refusal;
pub use mirrored::plan_or_keep_all;
pub use mode::Tiering;
pub use offsets::announced_local_start;
pub use offsets::has_own_records;
pub(crate) use offsets::newest_timestamp;
pub use offsets::reset_offset;
pub use stale::mark_after_election;
pub use stale::mark_after_restart;
pub use stale::mark_after_votes;
pub use stale::mark_all_stale;
pub use stale::must_compare;
