//! The limit of parallel requests. It halves when the store asks to slow down, and then grows again.

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Largest number of parallel requests.
pub(crate) const MAX_PARALLEL: usize = 32;

#[derive(Debug)]
pub(crate) struct Limiter {
    permits: Semaphore,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    limit: usize,
    /// Permits in use that exceed the limit. They are not returned.
    surplus: usize,
    /// Successful requests since the limit changed.
    successes: usize,
}

/// The right to send one request.
pub(crate) struct Turn<'a> {
    limiter: &'a Limiter,
    permit: Option<SemaphorePermit<'a>>,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut state = self.limiter.state.lock();
        if let Some(permit) = self.permit.take().filter(|_| state.surplus > 0) {
            state.surplus -= 1;
            permit.forget();
        }
    }
}

impl Default for Limiter {
    fn default() -> Self {
        Self {
            permits: Semaphore::new(MAX_PARALLEL),
            state: Mutex::new(State {
                limit: MAX_PARALLEL,
                surplus: 0,
                successes: 0,
            }),
        }
    }
}

impl Limiter {
    /// Waits until a request may be sent. Requests keep their order.
    pub(crate) async fn turn(&self) -> Turn<'_> {
        // The semaphore is never closed.
        let permit = self.permits.acquire().await.ok();
        Turn {
            limiter: self,
            permit,
        }
    }

    /// Halves the limit, unless requests from before the last halving are still under way.
    pub(crate) fn slow_down(&self) {
        let mut state = self.state.lock();
        if state.surplus == 0 {
            let fewer = state.limit / 2;
            (state.limit, state.successes) = (state.limit - fewer, 0);
            state.surplus = fewer - self.permits.forget_permits(fewer);
        }
    }

    /// Raises the limit by one after as many successes as it allows requests.
    pub(crate) fn succeeded(&self) {
        let mut state = self.state.lock();
        state.successes += 1;
        if state.limit < MAX_PARALLEL && state.successes >= state.limit {
            (state.limit, state.successes) = (state.limit + 1, 0);
            self.permits.add_permits(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_limit_halves_once_for_a_burst_and_grows_again() {
        let limiter = Limiter::default();
        let mut turns = Vec::new();
        for _ in 0..MAX_PARALLEL {
            turns.push(limiter.turn().await);
        }
        limiter.slow_down();
        limiter.slow_down();
        drop(turns);
        assert_eq!(limiter.permits.available_permits(), MAX_PARALLEL / 2);
        (0..10).for_each(|_| limiter.slow_down());
        assert_eq!(limiter.permits.available_permits(), 1);
        (0..1000).for_each(|_| limiter.succeeded());
        assert_eq!(limiter.permits.available_permits(), MAX_PARALLEL);
    }
}
