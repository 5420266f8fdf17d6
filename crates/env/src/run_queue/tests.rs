#![allow(clippy::unwrap_used, reason = "a test may fail that way")]

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread;

use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Notify, oneshot};
use tokio::task::Id;

use super::*;
use crate::task::boxed;

const PATIENCE: Duration = Duration::from_secs(60);

struct Fixture {
    runtime: Runtime,
    queue: RunQueue,
}

impl Fixture {
    fn new() -> Self {
        let mut builder = Builder::new_multi_thread();
        let runtime = builder.worker_threads(2).enable_all().build().unwrap();
        let queue = RunQueue::start(runtime.handle());
        Self { runtime, queue }
    }

    fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        self.runtime.spawn(self.queue.adopt(boxed(future)))
    }

    fn join<T>(&self, future: impl Future<Output = T>) -> T {
        let limited = async { tokio::time::timeout(PATIENCE, future).await };
        self.runtime.block_on(limited).unwrap()
    }

    /// Spawns a future that calls `work` as soon as the runner polls it. A thread outside the runtime wakes it until then.
    fn in_runner(&self, work: impl FnOnce() + Send + 'static) -> JoinHandle<()> {
        let (wake, (began, has_begun)) = (Arc::new(Notify::new()), mpsc::channel());
        let woken = wake.clone();
        let task = self.spawn(async move {
            let own = tokio::task::id();
            while tokio::task::id() == own {
                woken.notified().await;
            }
            began.send(()).unwrap();
            work();
        });
        let deadline = Instant::now() + PATIENCE;
        while has_begun.recv_timeout(Duration::from_millis(2)).is_err() {
            assert!(Instant::now() < deadline, "the runner never polls it");
            wake.notify_one();
        }
        task
    }
}

#[test]
fn one_runner_polls_the_futures_of_a_light_load() {
    let fixture = Fixture::new();
    let (polled_by, ids) = mpsc::channel::<Id>();
    for _ in 0..3 {
        let polled_by = polled_by.clone();
        let task = fixture.in_runner(move || polled_by.send(tokio::task::id()).unwrap());
        fixture.join(task).unwrap();
    }
    assert_eq!(ids.try_iter().collect::<HashSet<_>>().len(), 1);
}

#[test]
fn a_blocked_future_does_not_hold_up_one_that_is_woken_later() {
    let fixture = Fixture::new();
    let (wake, mut woken) = tokio::sync::mpsc::unbounded_channel();
    let (release, released) = mpsc::channel();
    let (waits, is_waiting) = mpsc::channel();
    fixture.spawn(async move {
        waits.send(()).unwrap();
        woken.recv().await;
        release.send(()).unwrap();
    });
    is_waiting.recv().unwrap();
    let blocked = fixture.in_runner(move || released.recv_timeout(PATIENCE).unwrap());
    thread::sleep(MAX_DELAY);
    wake.send(()).unwrap();
    fixture.join(blocked).unwrap();
}

/// Wakes a future from within the runner, and then calls `block` with a function that waits for that future.
fn wake_and_block(fixture: &Fixture, block: fn(&dyn Fn())) -> JoinHandle<()> {
    let ((wake, woken), (release, released)) = (oneshot::channel(), mpsc::channel());
    fixture.spawn(async move {
        woken.await.unwrap();
        // `block` may have returned without waiting.
        let _ = release.send(());
    });
    fixture.in_runner(move || {
        wake.send(()).unwrap();
        block(&|| released.recv_timeout(PATIENCE).unwrap());
    })
}

#[test]
fn a_future_that_blocks_in_place_releases_those_behind_it() {
    let fixture = Fixture::new();
    let blocked = wake_and_block(&fixture, |wait| block_in_place(wait));
    fixture.join(blocked).unwrap();
}

#[test]
fn another_thread_releases_the_futures_behind_a_blocked_one() {
    static HAS_WAITED: AtomicBool = AtomicBool::new(false);
    let deadline = Instant::now() + PATIENCE;
    // On a busy machine, the runner can be late before the wake-up. The future then bypasses the queue, so the attempt is repeated.
    while !HAS_WAITED.load(Ordering::SeqCst) {
        assert!(Instant::now() < deadline, "the future is never queued");
        let fixture = Fixture::new();
        let blocked = wake_and_block(&fixture, |wait| {
            let shared = CURRENT.with_borrow(Option::clone).unwrap();
            let is_queued = !shared.state.lock().ready.is_empty();
            if is_queued {
                wait();
                HAS_WAITED.store(true, Ordering::SeqCst);
            }
        });
        while !blocked.is_finished() {
            fixture.queue.hand_over_if_late();
            thread::sleep(MAX_DELAY);
        }
        fixture.join(blocked).unwrap();
    }
}

#[test]
fn futures_that_are_always_ready_use_both_workers_and_starve_no_other() {
    let fixture = Fixture::new();
    let (inside, has_met) = (Arc::new(Mutex::new(())), Arc::new(AtomicBool::new(false)));
    let is_over = Arc::new(AtomicBool::new(false));
    let busy = [(); 2].map(|()| {
        let (inside, has_met, is_over) = (inside.clone(), has_met.clone(), is_over.clone());
        fixture.spawn(poll_fn(move |context| {
            match inside.try_lock() {
                Some(_alone) => thread::sleep(MAX_DELAY / 10),
                None => has_met.store(true, Ordering::SeqCst),
            }
            context.waker().wake_by_ref();
            if is_over.load(Ordering::SeqCst) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        }))
    });
    fixture.spawn(async move {
        while !has_met.load(Ordering::SeqCst) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        is_over.store(true, Ordering::SeqCst);
    });
    for task in busy {
        fixture.join(task).unwrap();
    }
}

/// Each thread waits for each response, so one lost wake-up stops it.
#[test]
fn no_wake_up_is_lost_while_the_load_changes() {
    let fixture = Fixture::new();
    thread::scope(|scope| {
        for number in 1..=4 {
            let (request, mut requests) = tokio::sync::mpsc::unbounded_channel();
            let (respond, responses) = mpsc::channel();
            fixture.spawn(async move {
                while let Some(round) = requests.recv().await {
                    match round % (100 * number) {
                        0 => thread::sleep(2 * MAX_DELAY),
                        1..10 => tokio::task::yield_now().await,
                        _ => {}
                    }
                    respond.send(round).unwrap();
                }
            });
            scope.spawn(move || {
                for round in 0..5_000 {
                    request.send(round).unwrap();
                    assert_eq!(responses.recv_timeout(PATIENCE), Ok(round));
                }
            });
        }
    });
}

#[test]
fn a_panic_ends_only_its_own_task() {
    let fixture = Fixture::new();
    let failed = fixture.in_runner(|| panic!("on purpose"));
    assert!(fixture.join(failed).unwrap_err().is_panic());
    fixture.join(fixture.in_runner(|| ())).unwrap();
}

#[test]
fn an_aborted_task_drops_its_future_and_the_others_outlive_the_queue() {
    let mut fixture = Fixture::new();
    let ((alive, dropped), (began, has_begun)) = (oneshot::channel::<()>(), mpsc::channel());
    let aborted = fixture.spawn(async move {
        let _alive = alive;
        poll_fn(|context| {
            // The waker keeps the task's state alive.
            began.send(context.waker().clone()).unwrap();
            Poll::<()>::Pending
        })
        .await;
    });
    let survivor = fixture.spawn(async move { assert!(dropped.await.is_err()) });
    let _waker = has_begun.recv().unwrap();
    fixture.queue = RunQueue { shared: None };
    aborted.abort();
    fixture.join(survivor).unwrap();
}
