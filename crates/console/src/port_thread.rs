//! The thread `dlog-http`. It keeps the port answering while the server's workers wait for a frozen disk.

use std::io;

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, DropGuard};

const NAME: &str = "dlog-http";

/// A thread with a runtime of its own. It ends when this is dropped.
#[derive(Debug)]
pub(crate) struct PortThread {
    pub(crate) runtime: Handle,
    _stop: DropGuard,
}

impl PortThread {
    pub(crate) async fn start() -> io::Result<Self> {
        let stop = CancellationToken::new();
        let guard = stop.clone().drop_guard();
        let (started, until_started) = oneshot::channel();
        let run = move || {
            let mut builder = Builder::new_current_thread();
            match builder.thread_name(NAME).enable_all().build() {
                Ok(runtime) => {
                    drop(started.send(Ok(runtime.handle().clone())));
                    runtime.block_on(stop.cancelled());
                    // A scrape may still wait for the disk.
                    runtime.shutdown_background();
                }
                Err(error) => drop(started.send(Err(error))),
            }
        };
        std::thread::Builder::new()
            .name(NAME.to_owned())
            .spawn(run)?;
        Ok(Self {
            runtime: until_started.await.map_err(io::Error::other)??,
            _stop: guard,
        })
    }
}
