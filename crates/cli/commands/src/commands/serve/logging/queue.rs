//! The queue between the threads that log and the one thread that writes their lines.
//!
//! Standard error may be a file on a frozen disk, or a pipe that its reader has stopped reading.
//!
//! Invariants:
//! - lines are written in the order of their arrival, each with one call;
//! - the lock is not held during a write;
//! - while the output keeps up, a line is written before its thread continues, so a killed server loses none;
//! - ordinary lines delay their threads by about [`WRITE_WAIT`] in each [`WAIT_PERIOD`] at most;
//! - an audit line is never dropped.

use std::collections::VecDeque;
use std::io::Write;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

/// Ordinary lines are dropped once this many bytes wait, until less than half as many do.
const DROP_BYTES: usize = 4 << 20;

/// An audit line waits for room while this many bytes wait.
const MAX_BYTES: usize = 16 << 20;

/// Longest time that a thread waits for the write of its line.
const WRITE_WAIT: Duration = Duration::from_millis(100);

/// The ordinary lines of this time share one [`WRITE_WAIT`].
const WAIT_PERIOD: Duration = Duration::from_secs(1);

/// An empty queue keeps memory for this many lines.
const KEPT_LINES: usize = 64;

/// Lines that wait to be written.
#[derive(Default)]
pub(super) struct LineQueue {
    state: Mutex<State>,
    line_added: Condvar,
    line_written: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Vec<u8>>,
    /// Bytes of `lines`, and of the line that is being written.
    bytes: usize,
    /// Number of lines that were queued.
    added: u64,
    /// Number of lines whose write has ended: `written ≤ added`.
    written: u64,
    /// Number of dropped lines that are not reported yet.
    dropped: u64,
    /// Whether [`WRITE_WAIT`] has expired since the queue was last empty. Further lines then skip that wait.
    is_behind: bool,
    budget: WaitBudget,
}

/// The time for which ordinary lines have waited in the current [`WAIT_PERIOD`].
#[derive(Default)]
struct WaitBudget {
    period_began: Option<Instant>,
    spent: Duration,
}

impl WaitBudget {
    /// The time for which the next line may wait.
    fn left(&mut self, now: Instant) -> Duration {
        if self.period_began.is_none_or(|it| now >= it + WAIT_PERIOD) {
            (self.period_began, self.spent) = (Some(now), Duration::ZERO);
        }
        WRITE_WAIT.saturating_sub(self.spent)
    }
}

impl LineQueue {
    /// Queues a line and briefly waits for its write, or drops it if the queue is full.
    pub(super) fn push(&self, line: Vec<u8>) {
        let mut state = self.state.lock();
        // Dropping goes on until its report. With an output that is always too slow, the report would otherwise never have room.
        if state.bytes < DROP_BYTES && state.dropped == 0 {
            self.add(&mut state, line);
            let began = Instant::now();
            let limit = state.budget.left(began);
            if !limit.is_zero() {
                self.wait_for_last_line(&mut state, limit);
                state.budget.spent += began.elapsed();
            }
        } else {
            state.dropped += 1;
        }
    }

    /// Queues a line of the audit log. While the output works, the line is written when this returns. A server that is killed has
    /// therefore logged each change that it has confirmed.
    pub(super) fn push_audit(&self, line: Vec<u8>) {
        let mut state = self.state.lock();
        while state.bytes >= MAX_BYTES {
            self.line_written.wait(&mut state);
        }
        self.add(&mut state, line);
        self.wait_for_last_line(&mut state, WRITE_WAIT);
    }

    /// Waits for the write of the newest line, unless the output is behind.
    fn wait_for_last_line(&self, state: &mut MutexGuard<'_, State>, limit: Duration) {
        let own = state.added;
        let must_wait = |state: &mut State| state.written < own && !state.is_behind;
        self.line_written.wait_while_for(state, must_wait, limit);
        if state.written < own && limit == WRITE_WAIT {
            state.is_behind = true;
        }
    }

    fn add(&self, state: &mut State, line: Vec<u8>) {
        state.bytes += line.len();
        state.added += 1;
        state.lines.push_back(line);
        self.line_added.notify_one();
    }

    /// Waits until all lines so far are written. Gives up when one write takes longer than `patience`.
    pub(super) fn flush(&self, patience: Duration) {
        let mut state = self.state.lock();
        let last = state.added;
        while state.written < last {
            if self.line_written.wait_for(&mut state, patience).timed_out() {
                return;
            }
        }
    }

    /// Waits for a line and writes it. Returns the number of dropped lines to report, once the queue has room for that report.
    pub(super) fn write_next(&self, out: &mut impl Write) -> u64 {
        let line = self.next();
        // A full disk, or a reader that has ended, must not stop the server. The error has no other place to go.
        let _ = out.write_all(&line);
        let mut state = self.state.lock();
        state.bytes -= line.len();
        state.written += 1;
        // The writer itself logs the report of dropped lines, and should not wait for that line.
        if state.lines.is_empty() && state.dropped == 0 {
            state.is_behind = false;
            state.lines.shrink_to(KEPT_LINES);
        }
        self.line_written.notify_all();
        if state.bytes < DROP_BYTES / 2 {
            std::mem::take(&mut state.dropped)
        } else {
            0
        }
    }

    fn next(&self) -> Vec<u8> {
        let mut state = self.state.lock();
        loop {
            if let Some(line) = state.lines.pop_front() {
                return line;
            }
            self.line_added.wait(&mut state);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{io, thread};

    use super::*;

    #[test]
    fn a_hanging_output_drops_and_counts_only_ordinary_lines() {
        let queue = LineQueue::default();
        queue.push(vec![0; DROP_BYTES]);
        queue.push(b"dropped ".to_vec());
        queue.push_audit(b"audit ".to_vec());
        queue.push(b"dropped ".to_vec());
        queue.flush(Duration::ZERO);
        assert_eq!(queue.write_next(&mut io::sink()), 2);
        queue.push(b"later".to_vec());
        let mut out = Vec::new();
        assert_eq!(queue.write_next(&mut out), 0);
        assert_eq!(queue.write_next(&mut out), 0);
        assert_eq!(out, b"audit later");
        assert!(!queue.state.lock().is_behind);
    }

    #[test]
    fn ordinary_lines_wait_for_their_write_within_a_budget() {
        let queue = LineQueue::default();
        queue.push(b"never written".to_vec());
        let mut state = queue.state.lock();
        assert!(state.is_behind);
        let began = state.budget.period_began.unwrap();
        assert_eq!(state.budget.left(began), Duration::ZERO);
        assert_eq!(state.budget.left(began + WAIT_PERIOD), WRITE_WAIT);
    }

    #[test]
    fn an_audit_line_waits_for_room_and_a_flush_for_all_lines() {
        let queue = LineQueue::default();
        queue.push(vec![0; MAX_BYTES]);
        thread::scope(|scope| {
            scope.spawn(|| {
                queue.push_audit(b"audit".to_vec());
                assert!(queue.state.lock().bytes < MAX_BYTES);
                queue.flush(Duration::from_secs(600));
                assert_eq!(queue.state.lock().written, 2);
            });
            queue.write_next(&mut io::sink());
            queue.write_next(&mut io::sink());
        });
    }
}
