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
    let mut results: Vec<Option<Result<U, E>>> = (0..count).map(|_| None).collect();
    {
        let queue = Mutex::new(Some(items.zip(&mut results)));
        let queue = || queue.lock().unwrap_or_else(PoisonError::into_inner);
        let next = || queue().as_mut().and_then(Iterator::next);
        run_on_threads(threads_max.min(count), &|| {
            while let Some((item, result)) = next() {
                if result.insert(work(item)).is_err() {
                    *queue() = None;
                }
            }
        });
    }
    results.into_iter().flatten().collect()
}

/// This function is not generic, so that the code which starts threads is compiled once.
fn run_on_threads(threads: usize, work: &(dyn Fn() + Sync)) {
    thread::scope(|scope| {
        let spawn = |_| thread::Builder::new().spawn_scoped(scope, work).ok();
        let others = Vec::from_iter((1..threads).filter_map(spawn));
        work();
        others.into_iter().for_each(|it| it.join().expect("the work doesn't panic"));
    });
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn items_run_at_the_same_time_and_keep_their_order() {
        let all = Barrier::new(3);
        let double = |it: u32| {
            all.wait();
            2 * it
        };
        assert_eq!(map(0..6, 3, double), [0, 2, 4, 6, 8, 10]);
        assert!(map(0..0, 3, double).is_empty());
    }

    #[test]
    fn no_item_is_begun_after_a_failure() {
        let work = |it: u32| {
            assert!(it <= 2);
            if it == 2 { Err(it) } else { Ok(it) }
        };
        assert_eq!(try_map(0..5, 1, work), Err(2));
    }
}
