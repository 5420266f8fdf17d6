//! Background work of a journal, on a pool of flushing threads.

use std::sync::{Arc, Weak};
use std::time::Duration;

use super::JournalCore;
use crate::flush::{FlushQueue, Flushable, Flusher, Work};

/// A function that runs in the background, at most once at a time.
pub(super) struct Job {
    journal: Weak<JournalCore>,
    pool: Arc<Flusher>,
    run: fn(&JournalCore),
    queue: FlushQueue,
    this: Weak<Self>,
}

impl Job {
    pub(super) fn new(
        journal: &Weak<JournalCore>,
        pool: &Arc<Flusher>,
        run: fn(&JournalCore),
    ) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            journal: journal.clone(),
            pool: pool.clone(),
            run,
            queue: FlushQueue::default(),
            this: this.clone(),
        })
    }

    /// Has the function run soon. One run serves all requests made before it starts.
    pub(super) fn request(&self) {
        if self.queue.request() {
            self.pool.submit(self.this.clone(), Work::Flush);
        }
    }

    pub(super) fn request_after(&self, delay: Duration) {
        self.pool.submit_later(self.this.clone(), delay);
    }
}

impl Flushable for Job {
    fn work(&self, _: Work) -> Option<Work> {
        let journal = self.journal.upgrade()?;
        if !self.queue.begin() {
            return None;
        }
        (self.run)(&journal);
        self.queue.end().then_some(Work::Flush)
    }

    fn is_awaited(&self) -> bool {
        let journal = self.journal.upgrade();
        journal.is_some_and(|journal| journal.jobs.commit.this.ptr_eq(&self.this))
    }
}
