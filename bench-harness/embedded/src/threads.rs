//! Runs writers whose appends block, each on its own thread.

use std::thread;

use crate::contender::AnyError;
use crate::load::Until;

/// Calls `append` with each writer's number, and returns the number of all calls.
pub fn run_writers(
    writers: usize,
    until: Until,
    append: impl Fn(usize) -> Result<(), AnyError> + Sync,
) -> Result<u64, AnyError> {
    run_threads(writers, |writer| {
        let mut appended = 0;
        while !until.is_reached(appended) {
            append(writer)?;
            appended += 1;
        }
        Ok(appended)
    })
}

/// Calls `write` once with each writer's number, and returns the sum of the results.
pub fn run_threads(
    writers: usize,
    write: impl Fn(usize) -> Result<u64, AnyError> + Sync,
) -> Result<u64, AnyError> {
    let write = &write;
    thread::scope(|scope| {
        let spawn = |writer| scope.spawn(move || write(writer));
        let threads: Vec<_> = (0..writers).map(spawn).collect();
        threads.into_iter().map(|thread| thread.join().expect("writers do not panic")).sum()
    })
}
