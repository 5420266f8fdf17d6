//! The pool of threads that flush logs.
//!
//! One [`Flusher`] serves all logs of a data directory. A log asks for a flush when an append must wait for
//! one; requests that arrive while the log is being flushed share the next flush (group commit). Threads
//! are started up to a bound when there is work and none is idle, because a disk does concurrent flushes of
//! different files faster than one after the other. If flushes are quick, though, they mostly take
//! processor time. Then no more threads than cores work, unless many logs wait, and the appends that wait
//! meanwhile share a flush.
//!
//! Invariants: a log is queued at most once per kind of work; a thread never holds the queue's lock
//! while it works; dropping the `Flusher` ends its threads once the queue is empty.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::pacer::Pacer;
use crate::threads::Threads;
use crate::waits::{DiskWaits, INDIRECT_GRACE, WaitReading};

/// A flush that takes longer than this, in µs, mostly waits for the disk, so others can run beside it.
const SLOW_FLUSH_US: u64 = 1_000;

/// Number of waiting logs for each thread beyond the number of cores, when flushes are quick.
const WAITING_PER_THREAD: usize = 4;

/// Observes all flushes, for metrics.
pub trait FlushObserver: Send + Sync {
    /// One flush of one log ended after `elapsed`.
    fn flushed(&self, elapsed: Duration, ok: bool);
}

/// Work that a flusher thread does for a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    /// Sync what was appended, and acknowledge it.
    Flush,
    /// In a simulation: acknowledge what an earlier [`Work::Flush`] synced.
    Acknowledge,
    /// Sync, then move the recovery point.
    Checkpoint,
    /// Write a stream id into the checkpoint, so that the log can use the journal.
    Enroll,
    /// Sync and close files of any log, because too many are open.
    CloseFiles,
}

/// A log as the flusher sees it.
pub(crate) trait Flushable: Send + Sync {
    /// Does the work. Returns the next work for the same log, which is queued behind that of other logs.
    fn work(&self, work: Work) -> Option<Work>;

    /// Whether commits wait for its flushes.
    fn is_awaited(&self) -> bool {
        false
    }
}

/// A pool of flushing threads.
pub struct Flusher {
    shared: Arc<Shared>,
}

struct Shared {
    /// The threads have this name, with a number.
    name: &'static str,
    threads: Threads,
    queue: Mutex<Queue>,
    wake: Condvar,
    max_threads: usize,
    /// Number of threads that may always work at the same time.
    cores: usize,
    /// Time of a flush in µs, averaged over the last few.
    average_us: AtomicU64,
    observer: Mutex<Option<Arc<dyn FlushObserver>>>,
    waits: Arc<DiskWaits>,
    pacer: Arc<Pacer>,
}

#[derive(Default)]
struct Queue {
    ready: VecDeque<(Weak<dyn Flushable>, Work)>,
    /// Number of [`Work::Flush`] in `ready`.
    ready_flushes: usize,
    /// The last time at which a thread took work, or `ready_flushes` rose from zero.
    moved_at: Duration,
    /// Flushes that are due later, by time; the counter keeps equal times apart.
    later: BTreeMap<(Duration, u64), Weak<dyn Flushable>>,
    counter: u64,
    threads: usize,
    /// Threads that sleep; `notified` of them are about to wake up.
    idle: usize,
    notified: usize,
    closing: bool,
    manual: bool,
}

impl Queue {
    fn push(&mut self, log: Weak<dyn Flushable>, work: Work, now: Duration) {
        if self.ready_flushes == 0 {
            self.moved_at = now;
        }
        self.ready_flushes += usize::from(work == Work::Flush);
        self.ready.push_back((log, work));
    }

    fn pop(&mut self, now: Duration) -> Option<(Weak<dyn Flushable>, Work)> {
        let (log, work) = self.ready.pop_front()?;
        self.ready_flushes -= usize::from(work == Work::Flush);
        self.moved_at = now;
        Some((log, work))
    }

    /// How long a flush has waited while no thread took any work. A long queue that moves is not stuck.
    fn stuck_for(&self, now: Duration) -> Duration {
        if self.ready_flushes == 0 {
            return Duration::ZERO;
        }
        now.saturating_sub(self.moved_at)
    }
}

impl fmt::Debug for Flusher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Flusher")
            .field("max_threads", &self.shared.max_threads)
            .finish_non_exhaustive()
    }
}

impl Flusher {
    /// A pool of at most `max_threads` threads (at least one), none of them started yet.
    pub fn new(max_threads: usize) -> Self {
        Self::on(Threads::System, max_threads)
    }

    /// As [`Flusher::new`]; in a simulation each flush takes simulated time.
    pub fn on(threads: Threads, max_threads: usize) -> Self {
        let waits = Arc::new(DiskWaits::new(threads.clone()));
        let pacer = Arc::new(Pacer::new(threads.clone()));
        Self::named("dlog-flush", threads, max_threads, waits, pacer)
    }

    /// Another pool for the same disk. It shares the [`DiskWaits`] and the pacer of this one.
    pub(crate) fn sibling(&self, name: &'static str, threads: Threads, max_threads: usize) -> Self {
        let (waits, pacer) = (self.shared.waits.clone(), self.shared.pacer.clone());
        Self::named(name, threads, max_threads, waits, pacer)
    }

    fn named(
        name: &'static str,
        threads: Threads,
        max_threads: usize,
        waits: Arc<DiskWaits>,
        pacer: Arc<Pacer>,
    ) -> Self {
        Self {
            shared: Arc::new(Shared {
                name,
                cores: threads.parallelism().max(2),
                threads,
                queue: Mutex::new(Queue::default()),
                wake: Condvar::new(),
                max_threads: max_threads.max(1),
                average_us: AtomicU64::new(SLOW_FLUSH_US),
                observer: Mutex::new(None),
                waits,
                pacer,
            }),
        }
    }

    /// A pool without threads: work waits for [`Flusher::run_pending`]. For tests and simulation.
    pub fn manual() -> Self {
        let pool = Self::new(1);
        pool.shared.queue.lock().manual = true;
        pool
    }

    /// Does all queued work on this thread, delayed work included.
    pub fn run_pending(&self) {
        loop {
            let next = {
                let mut queue = self.shared.queue.lock();
                let later = queue.later.pop_first().map(|(_, log)| (log, Work::Flush));
                queue.pop(self.shared.threads.now()).or(later)
            };
            let Some((log, work)) = next else { return };
            self.shared.perform(log, work);
        }
    }

    /// Sets the observer.
    pub fn observe(&self, observer: Arc<dyn FlushObserver>) {
        *self.shared.observer.lock() = Some(observer);
    }

    /// The disk operations that the commits of this pool's logs wait for. The owner of the logs may add its own.
    pub fn waits(&self) -> &DiskWaits {
        &self.shared.waits
    }

    /// The pacer of all background I/O on this pool's disk. For the broker.
    #[doc(hidden)]
    pub fn pacer(&self) -> &Pacer {
        &self.shared.pacer
    }

    /// How long commits wait for the disk. It returns at once, also while the disk hangs.
    pub fn reading(&self) -> WaitReading {
        let now = self.shared.threads.now();
        // The threads may all hang in background work, which registers no wait.
        let stuck_for = self.shared.queue.lock().stuck_for(now);
        let mut reading = self.shared.waits.reading();
        reading.stalled_for = stuck_for
            .saturating_sub(INDIRECT_GRACE)
            .max(reading.stalled_for);
        reading
    }

    pub(crate) fn report(&self, elapsed: Duration, ok: bool) {
        self.shared.note(elapsed);
        let observer = self.shared.observer.lock().clone();
        if let Some(observer) = observer {
            observer.flushed(elapsed, ok);
        }
    }

    /// Queues work for a log.
    pub(crate) fn submit(&self, log: Weak<dyn Flushable>, work: Work) {
        if matches!(self.shared.threads, Threads::Simulated(_)) {
            return self.shared.simulate(log, work, Duration::ZERO);
        }
        let now = self.shared.threads.now();
        let mut queue = self.shared.queue.lock();
        queue.push(log, work, now);
        self.shared.wake_or_spawn(&mut queue);
    }

    /// Queues a flush that is due after `delay`.
    pub(crate) fn submit_later(&self, log: Weak<dyn Flushable>, delay: Duration) {
        if matches!(self.shared.threads, Threads::Simulated(_)) {
            return self.shared.simulate(log, Work::Flush, delay);
        }
        let mut queue = self.shared.queue.lock();
        queue.counter += 1;
        let key = (self.shared.threads.now() + delay, queue.counter);
        queue.later.insert(key, log);
        self.shared.wake_or_spawn(&mut queue);
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        self.shared.queue.lock().closing = true;
        self.shared.wake.notify_all();
    }
}

impl Shared {
    fn wake_or_spawn(self: &Arc<Self>, queue: &mut Queue) {
        if queue.manual {
            return;
        }
        let sleeping = queue.idle.saturating_sub(queue.notified);
        if self.is_enough(queue.threads - sleeping, queue.ready.len()) && queue.later.is_empty() {
            // The working threads will take it when they come back to the queue.
            return;
        }
        if sleeping > 0 || queue.threads >= self.max_threads {
            queue.notified = (queue.notified + 1).min(queue.idle);
            self.wake.notify_one();
            return;
        }
        let shared = self.clone();
        let name = format!("{}-{}", self.name, queue.threads);
        let spawned = self.threads.spawn(&name, move || shared.run());
        match spawned {
            Ok(_) => queue.threads += 1,
            // Without any thread no append would ever be acknowledged.
            Err(error) if queue.threads == 0 => panic!("cannot start a flushing thread: {error}"),
            Err(error) => {
                tracing::warn!(event = "threads_short", %error, "cannot start another flushing thread");
            }
        }
    }

    fn note(&self, elapsed: Duration) {
        let sample = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX >> 3);
        let average = self.average_us.load(Ordering::Relaxed);
        // A sample of another thread may be lost here, which does not matter for an average.
        self.average_us
            .store((average * 7 + sample) / 8, Ordering::Relaxed);
    }

    /// Whether the `working` threads are enough for the `waiting` logs.
    fn is_enough(&self, working: usize, waiting: usize) -> bool {
        self.average_us.load(Ordering::Relaxed) < SLOW_FLUSH_US
            && working >= self.cores + waiting / WAITING_PER_THREAD
    }

    /// Lets the simulation do the work, and then the next work that the log returns.
    fn simulate(self: &Arc<Self>, log: Weak<dyn Flushable>, work: Work, delay: Duration) {
        let Threads::Simulated(simulation) = &self.threads else {
            return;
        };
        let shared = self.clone();
        // The time until the closure runs is the time of the simulated sync.
        let is_awaited = delay.is_zero()
            && matches!(work, Work::Flush | Work::Acknowledge)
            && log.upgrade().is_some_and(|log| log.is_awaited());
        let ticket = is_awaited.then(|| self.waits.begin(Duration::ZERO));
        let flush = move || {
            if let Some(ticket) = ticket {
                shared.waits.end_sync(ticket);
            }
            let next = log.upgrade().and_then(|log| log.work(work));
            if let Some(next) = next {
                shared.simulate(log, next, Duration::ZERO);
            }
        };
        simulation.flush_later(delay, Box::new(flush));
    }

    fn run(&self) {
        while let Some((log, work)) = self.next() {
            self.perform(log, work);
        }
    }

    /// Works for a log. Its next work is queued without waking a thread, because this one comes back to the
    /// queue.
    fn perform(&self, log: Weak<dyn Flushable>, work: Work) {
        let next = log.upgrade().and_then(|log| log.work(work));
        if let Some(next) = next {
            let now = self.threads.now();
            self.queue.lock().push(log, next, now);
        }
    }

    /// Waits for work; `None` once the pool is dropped and nothing is queued.
    fn next(&self) -> Option<(Weak<dyn Flushable>, Work)> {
        let mut queue = self.queue.lock();
        loop {
            let now = self.threads.now();
            if let Some(entry) = queue.later.first_entry()
                && entry.key().0 <= now
            {
                let log = entry.remove();
                queue.moved_at = now;
                return Some((log, Work::Flush));
            }
            if let Some(work) = queue.pop(now) {
                return Some(work);
            }
            if queue.closing {
                queue.threads -= 1;
                return None;
            }
            queue.idle += 1;
            match queue.later.first_key_value().map(|(key, _)| key.0) {
                Some(due) => {
                    let wait = due.saturating_sub(self.threads.now());
                    self.wake.wait_for(&mut queue, wait);
                }
                None => self.wake.wait(&mut queue),
            }
            queue.idle -= 1;
            queue.notified = queue.notified.saturating_sub(1);
        }
    }
}

/// Whether a background flush of the log is queued or under way, so that it is queued at most once and
/// no second thread ever waits for the first.
#[derive(Debug, Default)]
pub(crate) struct FlushQueue(Mutex<Flushing>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Flushing {
    #[default]
    Idle,
    /// Queued: it will cover everything appended before it starts.
    Queued,
    /// A thread is flushing. It may not cover what is appended now.
    Running,
    /// A thread is flushing, and must queue the log again when it is done.
    RunningAndWanted,
}

impl FlushQueue {
    /// Asks for a flush of everything appended so far; true when the caller has to queue it.
    pub(crate) fn request(&self) -> bool {
        let mut state = self.0.lock();
        let was = *state;
        *state = match was {
            Flushing::Idle | Flushing::Queued => Flushing::Queued,
            Flushing::Running | Flushing::RunningAndWanted => Flushing::RunningAndWanted,
        };
        was == Flushing::Idle
    }

    /// Starts a flush; false when another thread is flushing, which then queues the log again.
    pub(crate) fn begin(&self) -> bool {
        let mut state = self.0.lock();
        let running = matches!(*state, Flushing::Running | Flushing::RunningAndWanted);
        *state = if running {
            Flushing::RunningAndWanted
        } else {
            Flushing::Running
        };
        !running
    }

    /// The thread is done; true when the log has to be queued again.
    pub(crate) fn end(&self) -> bool {
        let mut state = self.0.lock();
        let wanted = *state == Flushing::RunningAndWanted;
        *state = if wanted {
            Flushing::Queued
        } else {
            Flushing::Idle
        };
        wanted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Barrier;
    use std::thread;

    #[test]
    fn a_flush_is_queued_once_and_again_for_what_came_while_it_ran() {
        let queue = FlushQueue::default();
        assert!(queue.request());
        assert!(!queue.request(), "the queued flush covers it");
        assert!(queue.begin());
        assert!(!queue.request(), "no second thread");
        assert!(!queue.begin(), "a due timer finds the flush under way");
        assert!(queue.end(), "what came meanwhile needs another flush");
        assert!(!queue.request(), "which is queued");
        assert!(queue.begin());
        assert!(!queue.end());
        assert!(queue.request());
    }

    struct Meets(Barrier);

    impl Flushable for Meets {
        fn work(&self, _: Work) -> Option<Work> {
            self.0.wait();
            None
        }
    }

    #[test]
    fn a_queue_is_stuck_while_a_flush_waits_and_no_work_begins() {
        let (mut queue, at) = (Queue::default(), Duration::from_secs);
        queue.push(Weak::<Meets>::new(), Work::Checkpoint, at(0));
        assert_eq!(queue.stuck_for(at(10)), at(0));
        queue.push(Weak::<Meets>::new(), Work::Flush, at(10));
        queue.push(Weak::<Meets>::new(), Work::Enroll, at(12));
        assert_eq!(queue.stuck_for(at(15)), at(5));
        queue.pop(at(15)).unwrap();
        assert_eq!(queue.stuck_for(at(16)), at(1));
        queue.pop(at(16)).unwrap();
        assert_eq!(queue.stuck_for(at(30)), at(0));
    }

    /// Two jobs that wait for each other are submitted while one thread is idle. The second must get a
    /// thread of its own instead of waiting for the one that the first woke.
    #[test]
    fn works_that_come_together_are_done_together() {
        let flusher = Flusher::new(2);
        let one = Arc::new(Meets(Barrier::new(1)));
        let two = Arc::new(Meets(Barrier::new(3)));
        let weak = |log: &Arc<Meets>| Arc::downgrade(log) as Weak<dyn Flushable>;
        flusher.submit(weak(&one), Work::Flush);
        while flusher.shared.queue.lock().idle == 0 {
            thread::yield_now();
        }
        flusher.submit(weak(&two), Work::Flush);
        flusher.submit(weak(&two), Work::Flush);
        two.0.wait();
    }

    #[test]
    fn quick_flushes_take_more_threads_than_cores_only_where_many_logs_wait() {
        let flusher = Flusher::new(64);
        let shared = &flusher.shared;
        let cores = shared.cores;
        assert!(!shared.is_enough(cores, 1), "a flush is slow until known");
        (0..100).for_each(|_| shared.note(Duration::from_micros(100)));
        assert!(shared.is_enough(cores, 1));
        assert!(!shared.is_enough(cores - 1, 1));
        assert!(!shared.is_enough(cores, WAITING_PER_THREAD));
        (0..100).for_each(|_| shared.note(Duration::from_millis(5)));
        assert!(!shared.is_enough(cores, 1));
    }
}
