//! Decides whether a store's threads can still take calls.

use super::Error;
use crate::disk::thread_group::ThreadGroup;
use crate::sys::process::Process;

/// The threads of a store, and the process in which they run.
#[derive(Clone)]
pub(super) struct Liveness {
    pub process: Process,
    pub threads: ThreadGroup,
}

impl Liveness {
    pub fn new() -> Liveness {
        Liveness { process: Process::current(), threads: ThreadGroup::default() }
    }

    /// Fails after a panic or a fork. A call checks this before it takes any lock, because in a
    /// forked child a lock may never be released.
    pub fn check(&self) -> Result<(), Error> {
        if !self.process.is_current() {
            return Err(Error::Forked);
        }
        if self.threads.is_poisoned() {
            return Err(Error::Poisoned);
        }
        Ok(())
    }

    /// The error for a call whose thread has ended.
    pub fn cause_of_end(&self) -> Error {
        self.check().err().unwrap_or(Error::Closed)
    }
}
