//! The control thread's loop. It changes the catalog one job at a time, with blocking calls, so
//! that no shard waits for a file of the store itself.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use super::catalog::Catalog;
use super::pending::{Reply, answer};
use super::{Error, Pending};
use crate::disk::thread_group::ThreadGroup;

const RESERVE_CHECK_EVERY: Duration = Duration::from_secs(1);

enum Job {
    Run(Box<dyn FnOnce(&mut Catalog) + Send>),
    Close(Reply<()>),
}

/// The sending end of the control thread's jobs. Once the thread has ended, a job is dropped, which
/// answers [`Error::Closed`].
#[derive(Clone)]
pub(super) struct Control(mpsc::Sender<Job>);

/// The receiving end.
pub(super) struct Jobs(mpsc::Receiver<Job>);

impl Control {
    pub fn new() -> (Control, Jobs) {
        let (sender, receiver) = mpsc::channel();
        (Control(sender), Jobs(receiver))
    }

    pub fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Catalog) -> Result<T, Error> + Send + 'static,
    ) -> Pending<T> {
        let (reply, pending) = Pending::new();
        let _ = self.0.send(Job::Run(Box::new(|catalog| answer(reply, work(catalog)))));
        pending
    }

    pub fn close(&self) -> Pending<()> {
        let (reply, pending) = Pending::new();
        let _ = self.0.send(Job::Close(reply));
        pending
    }
}

impl Jobs {
    /// Runs the jobs until the store is closed.
    pub fn serve(self, mut catalog: Catalog, threads: &ThreadGroup) {
        let mut checked = Instant::now();
        let reply = loop {
            match self.0.recv_timeout(RESERVE_CHECK_EVERY) {
                Ok(Job::Run(work)) => work(&mut catalog),
                Ok(Job::Close(reply)) => break reply,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => unreachable!("the catalog has a sender"),
            }
            if RESERVE_CHECK_EVERY <= checked.elapsed() {
                catalog.keep_reserve();
                checked = Instant::now();
            }
        };
        let closed = catalog.close(threads);
        answer(reply, closed);
    }
}
