//! The memory that all readers of compressed batches share. A node is one process, so the budget is a static.
//!
//! A reader leases a [`Workspace`], which is enough for almost every batch and is reused. It asks for more if it meets a large
//! record, block or window. One thread at a time may *overdraw* the budget, by what its batch needs.
//!
//! Invariant: no deadlock. A thread that holds a lease waits only while another thread overdraws, and that thread never waits.
//! A lease cannot move to another thread or live across an `.await`, so a simulation with its single thread never waits at all.

use std::cell::Cell;
use std::marker::PhantomData;

use parking_lot::{Condvar, Mutex};

use super::codec::Contexts;

/// The memory of all readers together, besides one overdraft.
const BUDGET_BYTES: usize = 64 << 20;

/// The size of a new buffer. Clients limit their batches to this by default.
pub(super) const BUFFER_BYTES: usize = 1 << 20;

/// Covers the codecs' tables, and small allocations of a reader.
const STATE_BYTES: usize = 256 << 10;

const WORKSPACE_BYTES: usize = BUFFER_BYTES + STATE_BYTES;

/// The most leases. Their workspaces leave a part of the budget for growth.
const MAX_LEASES: usize = 32;

/// The most workspaces that are kept while nothing is decoded.
const MAX_KEPT: usize = 8;

/// The budget of this process.
pub(super) static BUDGET: Budget = Budget::new();

thread_local! {
    /// The number of leases of this thread.
    static HELD: Cell<usize> = const { Cell::new(0) };
    static IS_OVERDRAWING: Cell<bool> = const { Cell::new(false) };
}

/// The reusable memory of one reader.
#[derive(Default)]
pub(super) struct Workspace {
    /// Decompressed bytes.
    pub(super) buffer: Vec<u8>,
    pub(super) contexts: Contexts,
    /// The largest window that `contexts` may have allocated.
    pub(super) window_bytes: usize,
}

impl Workspace {
    fn size_bytes(&self) -> usize {
        self.buffer.len().max(BUFFER_BYTES) + self.window_bytes + STATE_BYTES
    }
}

pub(super) struct Budget {
    state: Mutex<State>,
    released: Condvar,
}

struct State {
    /// The charges of all leases, and the sizes of the idle workspaces.
    used_bytes: usize,
    leases: usize,
    is_overdrawn: bool,
    idle: Vec<Workspace>,
}

impl State {
    /// Charges the budget if the bytes fit. Frees idle workspaces for them.
    fn try_charge(&mut self, bytes: usize) -> bool {
        let idle_bytes: usize = self.idle.iter().map(Workspace::size_bytes).sum();
        if bytes > BUDGET_BYTES - (self.used_bytes - idle_bytes) {
            return false;
        }
        while self.used_bytes + bytes > BUDGET_BYTES
            && let Some(workspace) = self.idle.pop()
        {
            self.used_bytes -= workspace.size_bytes();
        }
        self.used_bytes += bytes;
        true
    }

    /// Returns a workspace whose size is charged.
    fn try_lease(&mut self) -> Option<Workspace> {
        if self.leases >= MAX_LEASES {
            return None;
        }
        let idle = self.idle.pop();
        idle.or_else(|| self.try_charge(WORKSPACE_BYTES).then(Workspace::default))
    }

    /// Whether this thread may overdraw, from now until its last lease ends.
    fn try_overdraw(&mut self) -> bool {
        if HELD.get() > 0 && !self.is_overdrawn {
            self.is_overdrawn = true;
            IS_OVERDRAWING.set(true);
        }
        IS_OVERDRAWING.get()
    }

    /// Frees what only a burst of work has needed.
    fn trim(&mut self) {
        self.idle.retain(|it| it.size_bytes() == WORKSPACE_BYTES);
        self.idle.truncate(MAX_KEPT);
        self.used_bytes = self.idle.len() * WORKSPACE_BYTES;
    }
}

impl Budget {
    const fn new() -> Self {
        Self {
            state: Mutex::new(State {
                used_bytes: 0,
                leases: 0,
                is_overdrawn: false,
                idle: Vec::new(),
            }),
            released: Condvar::new(),
        }
    }

    /// Leases a workspace, unless that would have to wait.
    pub(super) fn try_lease(&'static self) -> Option<Lease> {
        let mut state = self.state.lock();
        let workspace = state.try_lease()?;
        Some(self.begin(&mut state, workspace.size_bytes(), workspace))
    }

    /// Waits for a workspace.
    pub(super) fn lease(&'static self) -> Lease {
        let mut state = self.state.lock();
        loop {
            if let Some(workspace) = state.try_lease() {
                return self.begin(&mut state, workspace.size_bytes(), workspace);
            }
            if state.try_overdraw() {
                return self.begin(&mut state, 0, Workspace::default());
            }
            self.released.wait(&mut state);
        }
    }

    fn begin(
        &'static self,
        state: &mut State,
        charged_bytes: usize,
        workspace: Workspace,
    ) -> Lease {
        state.leases += 1;
        HELD.set(HELD.get() + 1);
        Lease {
            budget: self,
            workspace,
            charged_bytes,
            outside_bytes: 0,
            on_this_thread: PhantomData,
        }
    }
}

/// The right of one reader to use memory.
pub(super) struct Lease {
    budget: &'static Budget,
    pub(super) workspace: Workspace,
    /// What the budget covers. The rest is overdrawn.
    charged_bytes: usize,
    /// The memory of the reader outside the workspace.
    outside_bytes: usize,
    on_this_thread: PhantomData<*const ()>,
}

impl Lease {
    /// Waits until the buffer may have this size, and enlarges it.
    pub(super) fn grow_buffer(&mut self, size_bytes: usize) {
        let buffer_bytes = self.workspace.buffer.len();
        self.cover(size_bytes.saturating_sub(buffer_bytes.max(BUFFER_BYTES)));
        let buffer = &mut self.workspace.buffer;
        if buffer.is_empty() {
            // The system provides these pages only when they are written.
            *buffer = vec![0; size_bytes];
        } else if size_bytes > buffer_bytes {
            buffer.reserve_exact(size_bytes - buffer_bytes);
            dlog_disk::zeros::resize(buffer, size_bytes);
        }
    }

    /// Waits until a codec may allocate a window of this size.
    pub(super) fn allow_window(&mut self, size_bytes: usize) {
        self.workspace.window_bytes = self.workspace.window_bytes.max(size_bytes);
        self.cover(0);
    }

    /// Waits until the reader may hold this much memory outside the workspace.
    pub(super) fn allow_outside(&mut self, size_bytes: usize) {
        self.outside_bytes = self.outside_bytes.max(size_bytes);
        self.cover(0);
    }

    /// Waits until the lease covers its memory and `more_bytes`.
    fn cover(&mut self, more_bytes: usize) {
        let needed_bytes = self.workspace.size_bytes() + self.outside_bytes + more_bytes;
        if needed_bytes <= self.charged_bytes || IS_OVERDRAWING.get() {
            return;
        }
        let mut state = self.budget.state.lock();
        while !state.try_charge(needed_bytes - self.charged_bytes) {
            if state.try_overdraw() {
                return;
            }
            self.budget.released.wait(&mut state);
        }
        self.charged_bytes = needed_bytes;
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        // An overdrawn workspace is freed here, before the next thread may overdraw.
        let workspace = Some(std::mem::take(&mut self.workspace))
            .filter(|workspace| workspace.size_bytes() <= self.charged_bytes);
        let mut state = self.budget.state.lock();
        state.leases -= 1;
        state.used_bytes -= self.charged_bytes;
        if let Some(workspace) = workspace {
            state.used_bytes += workspace.size_bytes();
            state.idle.push(workspace);
        }
        if state.leases == 0 {
            state.trim();
        }
        HELD.set(HELD.get() - 1);
        if HELD.get() == 0 && IS_OVERDRAWING.replace(false) {
            state.is_overdrawn = false;
        }
        drop(state);
        self.budget.released.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
    use std::thread;

    use super::*;

    #[test]
    fn one_thread_never_waits() {
        static BUDGET: Budget = Budget::new();
        let mut leases = Vec::from_iter((0..2 * MAX_LEASES).map(|_| BUDGET.lease()));
        assert!(BUDGET.try_lease().is_none());
        for lease in &mut leases {
            lease.allow_window(BUDGET_BYTES);
        }
        drop(leases);
        let state = BUDGET.state.lock();
        assert_eq!((state.used_bytes, state.is_overdrawn), (0, false));
    }

    #[test]
    fn an_overdraft_leaves_the_budget_to_others() {
        static BUDGET: Budget = Budget::new();
        let mut lease = BUDGET.lease();
        lease.allow_window(2 * BUDGET_BYTES);
        let other = thread::spawn(|| BUDGET.lease().allow_window(BUDGET_BYTES / 2));
        other.join().unwrap();
    }

    #[test]
    fn growing_leases_stay_within_the_budget_and_one_overdraft() {
        static BUDGET: Budget = Budget::new();
        const STEP_BYTES: usize = 10 << 20;
        let held_bytes = AtomicUsize::new(0);
        let work = |steps: usize| {
            let mut lease = BUDGET.lease();
            for step in 1..=steps {
                lease.allow_outside(step * STEP_BYTES);
                let held = held_bytes.fetch_add(STEP_BYTES, SeqCst) + STEP_BYTES;
                assert!(held <= BUDGET_BYTES + 9 * STEP_BYTES, "{held}");
                thread::yield_now();
            }
            held_bytes.fetch_sub(steps * STEP_BYTES, SeqCst);
        };
        thread::scope(|scope| {
            for _ in 0..2 * MAX_LEASES {
                scope.spawn(|| (0..10).for_each(work));
            }
        });
        assert!(BUDGET.state.lock().used_bytes <= MAX_KEPT * WORKSPACE_BYTES);
    }
}
