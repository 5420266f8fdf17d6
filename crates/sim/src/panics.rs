//! Records panics of simulations. Without this, a panic in a task would only end that task, because the runtime catches it.

use std::cell::Cell;
use std::panic;
use std::sync::Once;

thread_local! {
    /// The first panic of this thread since the last call of [`take`].
    static PANIC: Cell<Option<String>> = const { Cell::new(None) };
}

/// Starts to record the panics of all threads. The previous panic hook still runs.
pub fn watch() {
    static WATCHING: Once = Once::new();
    WATCHING.call_once(|| {
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            // The summary of a search shows only the first line of a failure, so the message joins the location there.
            let first = PANIC
                .take()
                .unwrap_or_else(|| info.to_string().replacen('\n', " ", 1));
            PANIC.set(Some(first));
            before(info);
        }));
    });
}

/// The first panic of this thread since the last call.
pub fn take() -> Option<String> {
    PANIC.take()
}
