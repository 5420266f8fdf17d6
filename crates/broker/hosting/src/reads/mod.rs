//! Reads partitions for the fetches of consumers and followers. It knows nothing of connections or of the encoding of responses.
//!
//! [`request`] and [`wanted`] describe what a fetch asks for, and [`read`] reads it once. [`session`], [`implicit_session`] and
//! [`follower_sessions`] remember the partitions of a client or a follower between fetches, so that a fetch reads only those that
//! have changed.

pub mod current_leader;
mod empty;
#[cfg(test)]
mod fixtures;
pub mod follower_sessions;
pub mod held_files;
pub mod implicit_session;
pub mod nearest;
pub mod read;
pub mod request;
pub mod session;
pub mod session_partitions;
pub mod wanted;
