//! The logging macros of the broker's crates. They are those of `tracing`, with a target that does not change when code moves.
//!
//! By default, the target of an event is its module path. Operators select events by target, as in `dlog_broker::cluster=debug`,
//! and JSON logs contain it. These macros therefore use the path that the module had when the broker was a single crate.
//! [`Target`] computes it at compile time.
//!
//! The other crates of the broker depend on this one under the name `tracing`, so they cannot use the original macros by mistake.

mod target;
#[cfg(test)]
mod tests;

pub use target::Target;
#[doc(hidden)]
pub use tracing as upstream;

/// Calls a macro of `tracing`, and adds the target of the calling module unless the call has its own.
#[doc(hidden)]
#[macro_export]
macro_rules! with_target {
    ($level:ident, target: $($rest:tt)+) => {
        $crate::upstream::$level!(target: $($rest)+)
    };
    ($level:ident, $($rest:tt)+) => {{
        const TARGET: &str = $crate::Target::of(module_path!()).as_str();
        $crate::upstream::$level!(target: TARGET, $($rest)+)
    }};
}

/// Logs an event at the error level.
#[macro_export]
macro_rules! error {
    ($($arguments:tt)+) => { $crate::with_target!(error, $($arguments)+) };
}

/// Logs an event at the warn level.
#[macro_export]
macro_rules! warn {
    ($($arguments:tt)+) => { $crate::with_target!(warn, $($arguments)+) };
}

/// Logs an event at the info level.
#[macro_export]
macro_rules! info {
    ($($arguments:tt)+) => { $crate::with_target!(info, $($arguments)+) };
}

/// Logs an event at the debug level.
#[macro_export]
macro_rules! debug {
    ($($arguments:tt)+) => { $crate::with_target!(debug, $($arguments)+) };
}
