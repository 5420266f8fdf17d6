//! A future that either the runner or its own task polls.

use std::any::Any;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{CURRENT, Shared};
use crate::task::BoxFuture;

// The flags of a task. `WOKEN` alone means that it is in the queue, or that its own task was woken.
const WOKEN: u8 = 1;
const RUNNING: u8 = 2;
const FINISHED: u8 = 4;

pub(super) struct Task {
    flags: AtomicU8,
    future: Mutex<Option<BoxFuture<'static, ()>>>,
    /// The panic that has ended the future. Its own task continues it.
    panic: Mutex<Option<Box<dyn Any + Send>>>,
    /// The waker of its own task, which makes the first poll.
    own: OnceLock<Waker>,
    shared: Arc<Shared>,
}

/// Drops the future together with its own task, although wakers may outlive both.
struct Owner(Arc<Task>);

impl Drop for Owner {
    fn drop(&mut self) {
        self.0.flags.fetch_or(FINISHED, Ordering::AcqRel);
        let future = self.0.future.lock().take();
        drop(future);
    }
}

impl Task {
    /// The own task of a future.
    pub(super) async fn own(future: BoxFuture<'static, ()>, shared: Arc<Shared>) {
        let owner = Owner(Arc::new(Self {
            flags: AtomicU8::new(WOKEN),
            future: Mutex::new(Some(future)),
            panic: Mutex::new(None),
            own: OnceLock::new(),
            shared,
        }));
        let task = &owner.0;
        poll_fn(|context| {
            task.own.get_or_init(|| context.waker().clone());
            task.run(&mut Instant::now());
            if task.flags.load(Ordering::Acquire) & FINISHED == 0 {
                Poll::Pending
            } else {
                Poll::Ready(())
            }
        })
        .await;
        if let Some(panic) = task.panic.lock().take() {
            resume_unwind(panic);
        }
    }

    pub(super) fn wake_own(&self) {
        self.own.get().inspect(|own| own.wake_by_ref());
    }

    /// Polls the future if it was woken, and advances `now`. Returns whether this poll has finished it.
    pub(super) fn run(self: &Arc<Self>, now: &mut Instant) -> bool {
        let flags = &self.flags;
        let taken = flags.compare_exchange(WOKEN, RUNNING, Ordering::AcqRel, Ordering::Acquire);
        if taken.is_err() {
            return false;
        }
        let is_finished = self.poll_future();
        let began = std::mem::replace(now, Instant::now());
        self.shared.load.add(began, *now);
        if is_finished {
            flags.fetch_or(FINISHED, Ordering::AcqRel);
        } else if flags.fetch_and(!RUNNING, Ordering::AcqRel) == RUNNING | WOKEN {
            self.shared.schedule(self.clone());
        }
        is_finished
    }

    /// Returns whether the future has ended.
    fn poll_future(self: &Arc<Self>) -> bool {
        let waker = Waker::from(self.clone());
        let mut slot = self.future.lock();
        let Some(future) = slot.as_mut() else {
            return true;
        };
        let mut context = Context::from_waker(&waker);
        let outer = CURRENT.replace(Some(self.shared.clone()));
        let polled = catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(&mut context)));
        CURRENT.set(outer);
        match polled {
            Ok(polled) => polled.is_ready(),
            Err(panic) => {
                *self.panic.lock() = Some(panic);
                true
            }
        }
    }
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.flags.fetch_or(WOKEN, Ordering::AcqRel) == 0 {
            self.shared.schedule(self.clone());
        }
    }
}
