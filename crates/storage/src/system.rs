//! Functions whose implementation depends on the operating system.

pub(crate) use dlog_disk::system::read_uncached;
pub use dlog_disk::system::{
    boot_id, lower_thread_priority, open_file_ceiling, raise_open_file_limit, sync_file,
};
