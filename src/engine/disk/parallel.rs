//! Runs blocking work on several threads and waits for all of it.

use std::convert::Infallible;
use std::sync::{Mutex, PoisonError};
use std::thread;

/// Applies `work` to each item, and returns the results in the order of the items.
///
/// Up to `threads_max` threads share the items, the caller's included. A single item starts no
/// thread, and fewer threads do the work if the process can't have more.
pub fn map<T, U: Send>(
    items: impl ExactSizeIterator<Item = T> + Send,
    threads_max: usize,
    work: impl Fn(T) -> U + Sync,
) -> Vec<U> {
    let Ok(results) = try_map(items, threads_max, |item| Ok::<U, Infallible>(work(item)));
    results
}

/// Like [`map`], but begins no further item after a failure.
///
/// # Errors
/// The error of the first item that failed.
pub fn try_map<T, U: Send, E: Send>(
    items: impl ExactSizeIterator<Item = T> + Send,
    threads_max: usize,
    work: impl Fn(T) -> Result<U, E> + Sync,
) -> Result<Vec<U>, E> {
    let count = items.len();
    // Each item has a slot for its result, which stays `None` if the item is never begun.
    let mut results: Vec<Option<Result<U, E>>> = (0..count).map(|_| None).collect();
    {
        // The queue pairs each item with its slot. A failure replaces the queue with `None`.
        let queue = Mutex::new(Some(items.zip(&mut results)));
        let lock_queue = || queue.lock().unwrap_or_else(PoisonError::into_inner);
        let next_item = || lock_queue().as_mut().and_then(Iterator::next);
        let work_through_queue = || {
            while let Some((item, slot)) = next_item() {
                let result = work(item);
                if result.is_err() {
                    *lock_queue() = None;
                }
                *slot = Some(result);
            }
        };
        run_on_threads(threads_max.min(count), &work_through_queue);
    }
    results.into_iter().flatten().collect()
}

/// Runs `work` on up to `threads` threads, the caller's included, and waits for all of them.
///
/// This function is not generic, so that the code which starts threads is compiled once.
fn run_on_threads(threads: usize, work: &(dyn Fn() + Sync)) {
    thread::scope(|scope| {
        let mut helpers = Vec::new();
        for _ in 1..threads {
            let Ok(helper) = thread::Builder::new().spawn_scoped(scope, work) else {
                crate::threads::note_limit();
                break;
            };
            helpers.push(helper);
        }
        work();
        for helper in helpers {
            helper.join().expect("the work doesn't panic");
        }
    });
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn items_run_at_the_same_time_and_keep_their_order() {
        let barrier = Barrier::new(3);
        let double = |item: u32| {
            barrier.wait();
            2 * item
        };
        assert_eq!(map(0..6, 3, double), [0, 2, 4, 6, 8, 10]);
        assert!(map(0..0, 3, double).is_empty());
    }

    #[test]
    fn no_item_is_begun_after_a_failure() {
        let work = |item: u32| {
            assert!(item <= 2);
            if item == 2 { Err(item) } else { Ok(item) }
        };
        assert_eq!(try_map(0..5, 1, work), Err(2));
    }
}
