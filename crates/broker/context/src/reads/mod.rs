//! TODO

pub mod current_leader;
mod empty;
pub mod follower_sessions;
pub mod held_files;
pub mod nearest;
pub mod read;
pub mod session;
mod session_partitions;
pub mod wanted;
