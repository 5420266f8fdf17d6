//! Runs the tasks on the path of a record on one worker while the load is light.
//!
//! Tokio wakes a further worker whenever two tasks are ready, or a thread outside the runtime wakes a task. With small requests,
//! that worker rarely finds anything to do, and its wake-up costs more than the request.
//!
//! A future that [`RunQueue::adopt`] wraps is still a Tokio task, its *own* task. But while the load is light, a wake-up puts the
//! future into one queue, which a single *runner* task polls in order. The own tasks take over in two cases:
//!
//! - The runner has been busy for `MAX_DELAY`. No timer enforces this: it is checked at each wake-up and after each poll. If one
//!   poll blocks and nothing else is woken, the waiting futures depend on [`RunQueue::hand_over_if_late`].
//! - All futures together use most of one core (see `load`). Tokio then spreads them over all workers.
//!
//! Invariants: one thread at a time polls a future; each wake-up is followed by a poll.

mod load;
mod task;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::{self, Handle, RuntimeFlavor};
use tokio::task::JoinHandle;
use tokio::task::coop::has_budget_remaining;
use tokio::time::Instant;

use crate::system::Event;
use crate::task::BoxFuture;
use load::Load;
use task::Task;

/// The time after which the runner passes waiting futures to their own tasks.
const MAX_DELAY: Duration = Duration::from_micros(500);

thread_local! {
    /// The queue of the future that this thread is polling.
    static CURRENT: RefCell<Option<Arc<Shared>>> = const { RefCell::new(None) };
}

/// See the [module](self). Its runner ends when this is dropped, and the own tasks continue alone.
pub struct RunQueue {
    /// `None` in a runtime with one worker, and so in a simulation.
    shared: Option<Arc<Shared>>,
}

struct Shared {
    state: Mutex<State>,
    load: Load,
    runtime: runtime::Id,
    /// Wakes the runner through the I/O driver. Unlike a waker, it wakes only the worker that waits for I/O.
    event: Option<Event>,
}

struct State {
    ready: VecDeque<Arc<Task>>,
    phase: Phase,
    runner: Waker,
}

/// The phase of the runner.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// It waits for a wake-up, and the queue is empty.
    Idle,
    /// It was woken, and takes futures until this time.
    Busy { until: Instant },
    /// It takes no futures until it is idle again, and the queue is empty.
    Late,
    /// It has ended or is about to, and the queue is empty.
    Closed,
}

impl RunQueue {
    /// Starts the runner.
    pub fn start(runtime: &Handle) -> Self {
        if runtime.metrics().num_workers() == 1 {
            return Self { shared: None };
        }
        let shared = Arc::new(Shared {
            state: Mutex::new(State {
                ready: VecDeque::new(),
                phase: Phase::Late,
                runner: Waker::noop().clone(),
            }),
            load: Load::new(Instant::now()),
            runtime: runtime.id(),
            event: Event::new(runtime),
        });
        runtime.spawn(crate::task::boxed(Runner(shared.clone()).run()));
        Self {
            shared: Some(shared),
        }
    }

    /// Whether the futures use most of one core. With only one worker, the load is not measured.
    pub fn is_load_high(&self) -> bool {
        self.shared.as_ref().is_some_and(|it| it.load.is_high())
    }

    /// Releases the futures that wait behind a blocked one. Call it regularly from a thread outside the runtime.
    pub fn hand_over_if_late(&self) {
        let state = self.shared.as_ref().map(|shared| shared.state.lock());
        let is_late = |phase| matches!(phase, Phase::Busy { until } if until <= Instant::now());
        if let Some(state) = state.filter(|state| is_late(state.phase)) {
            hand_over(state, Phase::Late);
        }
    }

    /// Wraps a future. The result must be spawned as a task of its own, in the runtime of this queue.
    pub fn adopt(&self, future: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        adopt(self.shared.clone(), future)
    }
}

fn adopt(shared: Option<Arc<Shared>>, future: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
    match shared {
        Some(shared) => Box::pin(Task::own(future, shared)),
        None => future,
    }
}

/// Spawns a task. If the caller belongs to a run queue, so does the new task.
pub fn spawn(future: BoxFuture<'static, ()>) -> JoinHandle<()> {
    tokio::spawn(adopt(CURRENT.with_borrow(Option::clone), future))
}

/// Runs work that may take long. The other tasks of this worker, and the futures that wait for it as their runner, move to other
/// workers.
pub fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    CURRENT.with_borrow(|current| {
        let state = current.as_ref().map(|shared| shared.state.lock());
        if let Some(state) = state.filter(|state| matches!(state.phase, Phase::Busy { .. })) {
            hand_over(state, Phase::Late);
        }
    });
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::MultiThread => tokio::task::block_in_place(work),
        _ => work(),
    }
}

impl Drop for RunQueue {
    fn drop(&mut self) {
        if let Some(shared) = &self.shared {
            let state = shared.state.lock();
            let runner = state.runner.clone();
            hand_over(state, Phase::Closed);
            runner.wake();
        }
    }
}

impl Shared {
    /// Passes a woken future to the runner, or to its own task.
    fn schedule(&self, task: Arc<Task>) {
        if self.load.is_high() {
            return task.wake_own();
        }
        let now = Instant::now();
        let mut state = self.state.lock();
        state.ready.push_back(task);
        match state.phase {
            Phase::Idle => {
                let until = now + MAX_DELAY;
                state.phase = Phase::Busy { until };
                let runner = state.runner.clone();
                drop(state);
                let is_outside = !Handle::try_current().is_ok_and(|it| it.id() == self.runtime);
                if !(is_outside && self.event.as_ref().is_some_and(Event::signal)) {
                    runner.wake();
                }
            }
            Phase::Busy { until } if now < until => {}
            Phase::Busy { .. } | Phase::Late => hand_over(state, Phase::Late),
            Phase::Closed => hand_over(state, Phase::Closed),
        }
    }
}

/// Changes the phase, and passes the waiting futures to their own tasks.
fn hand_over(mut state: MutexGuard<'_, State>, phase: Phase) {
    state.phase = phase;
    if state.ready.is_empty() {
        return;
    }
    let ready = std::mem::take(&mut state.ready);
    drop(state);
    ready.iter().for_each(|task| task.wake_own());
}

/// Dropping it, as a runtime does when it shuts down, closes the queue.
struct Runner(Arc<Shared>);

impl Runner {
    async fn run(self) {
        poll_fn(|context| self.poll(context)).await;
    }

    /// Polls the waiting futures until there are none, or Tokio's budget or [`MAX_DELAY`] is used up.
    fn poll(&self, context: &mut Context<'_>) -> Poll<()> {
        let shared = &*self.0;
        if let Some(event) = &shared.event {
            event.watch(context);
        }
        let mut now = Instant::now();
        // The first future has only waited for a worker, which its own task would have to do again.
        let mut is_first = true;
        loop {
            let mut state = shared.state.lock();
            let next = match state.phase {
                Phase::Closed => return Poll::Ready(()),
                Phase::Busy { until } if (is_first || now < until) && has_budget_remaining() => {
                    state.ready.pop_front()
                }
                _ => None,
            };
            let Some(task) = next else {
                state.runner.clone_from(context.waker());
                hand_over(state, Phase::Idle);
                return Poll::Pending;
            };
            drop(state);
            if task.run(&mut now) {
                task.wake_own();
            }
            is_first = false;
        }
    }
}

impl Drop for Runner {
    fn drop(&mut self) {
        hand_over(self.0.state.lock(), Phase::Closed);
    }
}
