//! Share groups (KIP-932) as pure state machines, without I/O, clocks and wire format. They decide which
//! member acquires which record, for how long and how often, and which state must be stored.
//!
//! - [`SharePartition`] is a share-partition: which offsets are available, waiting, acquired or finished.
//!   *No record is acquired by two members at once; a record whose acceptance is stored is never
//!   delivered again; no record is delivered more often than the limit; no record is skipped.*
//! - [`StateCoordinator`] is the share coordinator: it stores the state of share-partitions in one
//!   partition of `__share_group_state`, in Kafka's format ([`codec`]). *State epochs and leader epochs
//!   fence older writers; a request is answered only after its record is stored.*
//! - [`ShareSessions`] are the share sessions of a broker (KIP-932, "share sessions").
//!
//! Time is an argument: deadlines use the monotonic clock, records the wall clock.

pub mod codec;
mod partition;
mod session;
mod state;

pub use partition::{
    AcknowledgeError, AcknowledgeKind, AcknowledgementBatch, Acquire, AcquireMode, Acquired,
    Content, Delay, Events, Hold, Letters, LoadError, Offer, Reading, Rules, Scan, Scanned,
    ShareLimits, SharePartition, Span, StateWrite, Unfinished, WindowCounts,
    check_acknowledgements,
};
pub use session::{FetchStep, ReleasedSession, SessionError, SessionKey, ShareSessions};
pub use state::{
    Applied, Cause, Delivered, DeliveryState, Effect, PartitionState, Reply, ShareKey, StateBatch,
    StateConfig, StateCoordinator, StateError, Summary, combine, state_partition,
};
