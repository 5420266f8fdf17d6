//! Runs work on a bounded number of threads.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use dlog_test_clients::steps::Steps;

/// Calls `work` for each item, on `workers` threads. The calls begin in the order of the items, and the results have that order.
pub fn map<T: Sync, R: Send + Sync>(
    items: &[T],
    workers: usize,
    work: impl Fn(&T) -> R + Sync,
) -> Vec<R> {
    map_staggered(items, workers, |_| (), work)
}

/// Like [`map`], but each worker first calls `wait_for_turn` with its index.
pub fn map_staggered<T: Sync, R: Send + Sync>(
    items: &[T],
    workers: usize,
    wait_for_turn: impl Fn(usize) + Sync,
    work: impl Fn(&T) -> R + Sync,
) -> Vec<R> {
    let results: Vec<OnceLock<R>> = items.iter().map(|_| OnceLock::new()).collect();
    let next = AtomicUsize::new(0);
    let next_worker = AtomicUsize::new(0);
    thread::scope(|scope| {
        for _ in 0..workers.max(1) {
            scope.spawn(|| {
                wait_for_turn(next_worker.fetch_add(1, Ordering::Relaxed));
                loop {
                    let at = next.fetch_add(1, Ordering::Relaxed);
                    let Some(item) = items.get(at) else { break };
                    results[at].get_or_init(|| work(item));
                }
            });
        }
    });
    results
        .into_iter()
        .filter_map(OnceLock::into_inner)
        .collect()
}

/// Runs two sequences of steps at the same time.
pub fn both(
    steps: &mut Steps,
    first: impl FnOnce(&mut Steps),
    second: impl FnOnce(&mut Steps) + Send,
) {
    let mut others = Steps::new(steps.root().to_owned());
    thread::scope(|scope| {
        scope.spawn(|| second(&mut others));
        first(steps);
    });
    steps.append(others);
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn all_workers_run_at_once_and_the_results_keep_their_order() {
        let barrier = Barrier::new(3);
        let results = map(&[1, 2, 3, 4, 5, 6], 3, |item| {
            barrier.wait();
            (*item, thread::current().id())
        });
        let (items, threads): (Vec<i32>, HashSet<_>) = results.into_iter().unzip();
        assert_eq!(items, [1, 2, 3, 4, 5, 6]);
        assert_eq!(threads.len(), 3);
    }

    #[test]
    fn a_worker_takes_no_item_before_its_turn() {
        let barrier = Barrier::new(2);
        let meet_if = |is_due: bool| {
            if is_due {
                barrier.wait();
            }
        };
        let work = |item: &i32| {
            meet_if(*item > 1);
            meet_if(*item == 2);
            thread::current().id()
        };
        // Item 2 releases the second worker, and then waits for item 3.
        let threads = map_staggered(&[1, 2, 3], 2, |worker| meet_if(worker == 1), work);
        assert_eq!(threads[0], threads[1]);
        assert_ne!(threads[1], threads[2]);
    }
}
