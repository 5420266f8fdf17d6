//! Futures and blocking work with erased types, which shorten the build.
//!
//! - tokio's code for a task is compiled again for each type of future or closure. Tasks share that code if they are made with
//!   [`boxed`] and have the same output type, or if they are started with [`run_blocking`].
//! - An `async fn`, and all that it awaits, is compiled in each crate that awaits it. A plain function without type parameters
//!   that returns a [`BoxFuture`] is compiled only in its own crate.
//!
//! Each box is an allocation. Code that runs for each record, or for each produce or fetch request, does not use them.

use std::any::Any;
use std::io;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::mpsc;
use std::task::{Context, Poll};

use dlog_storage::Threads;
use tokio::runtime::{Builder, Runtime};
use tokio::task::{JoinError, JoinHandle};

/// A future whose type depends only on its output.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

type AnyOutput = Box<dyn Any + Send>;

/// Erases the type of a future before it is spawned.
pub fn boxed<F: Future + Send + 'static>(future: F) -> BoxFuture<'static, F::Output> {
    Box::pin(future)
}

/// Runs a task on a thread with a runtime of its own, so that it continues while all workers are blocked. The tasks that it
/// spawns end with it.
///
/// # Errors
/// When the operating system cannot start the thread or the runtime.
pub fn spawn_apart(threads: &Threads, name: &str, task: BoxFuture<'static, ()>) -> io::Result<()> {
    if let Threads::Simulated(simulation) = threads {
        simulation.spawn_apart(task).map(tokio::spawn);
        return Ok(());
    }
    // The thread comes first: if it failed to start, the drop of a runtime in an async context would panic.
    let (send, receive) = mpsc::channel::<Runtime>();
    threads.spawn(name, move || {
        if let Ok(runtime) = receive.recv() {
            runtime.block_on(task);
        }
    })?;
    let runtime = Builder::new_current_thread().enable_all().build()?;
    send.send(runtime)
        .map_err(|_| io::Error::other("the thread has ended"))
}

/// As [`spawn_blocking`](crate::spawn_blocking), with one type of task for all work. The work starts at once.
pub fn run_blocking<T: Send + 'static>(
    threads: &Threads,
    work: impl FnOnce() -> T + Send + 'static,
) -> BlockingTask<T> {
    let work = move || -> AnyOutput { Box::new(work()) };
    BlockingTask {
        task: spawn_erased(threads, Box::new(work)),
        output: PhantomData,
    }
}

fn spawn_erased(
    threads: &Threads,
    work: Box<dyn FnOnce() -> AnyOutput + Send>,
) -> JoinHandle<AnyOutput> {
    crate::spawn_blocking(threads, work)
}

/// Work that [`run_blocking`] has started. The work continues if this handle is dropped.
pub struct BlockingTask<T> {
    task: JoinHandle<AnyOutput>,
    output: PhantomData<fn() -> T>,
}

impl<T: 'static> Future for BlockingTask<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let polled = Pin::new(&mut self.task).poll(context);
        polled.map_ok(|output| *output.downcast::<T>().expect("the work returns a T"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn blocking_work_returns_its_output_or_its_panic() {
        assert_eq!(run_blocking(&Threads::System, || 7).await.unwrap(), 7);
        let failed = run_blocking::<()>(&Threads::System, || panic!("on purpose"));
        assert!(failed.await.unwrap_err().is_panic());
    }

    #[tokio::test]
    async fn blocking_work_continues_without_its_handle() {
        let (done, until_done) = tokio::sync::oneshot::channel();
        drop(run_blocking(&Threads::System, move || done.send(())));
        until_done.await.unwrap();
    }
}
