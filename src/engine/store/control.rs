//! The control thread's loop. It changes the catalog one job at a time, with blocking calls, so
//! that no shard waits for a file of the store itself.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use super::catalog::Catalog;
use super::pending::{Reply, send_result};
use super::{Error, Pending};
use crate::disk::thread_group::ThreadGroup;

const RESERVE_CHECK_EVERY: Duration = Duration::from_secs(1);

enum Job {
    Run(Box<dyn FnOnce(&mut Catalog) + Send>),
    Close(Reply<()>),
}

/// Sends jobs to the control thread. Once that thread has ended, a job is dropped, and its caller
/// gets [`Error::Closed`].
#[derive(Clone)]
pub(super) struct Control {
    sender: mpsc::Sender<Job>,
}

/// The control thread's end of the channel of jobs.
pub(super) struct Jobs {
    receiver: mpsc::Receiver<Job>,
}

impl Control {
    pub fn new() -> (Control, Jobs) {
        let (sender, receiver) = mpsc::channel();
        (Control { sender }, Jobs { receiver })
    }

    /// Runs `work` on the control thread.
    pub fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Catalog) -> Result<T, Error> + Send + 'static,
    ) -> Pending<T> {
        let (reply, pending) = Pending::new();
        let job = Job::Run(Box::new(|catalog| send_result(reply, work(catalog))));
        let _ = self.sender.send(job);
        pending
    }

    pub fn close(&self) -> Pending<()> {
        let (reply, pending) = Pending::new();
        let _ = self.sender.send(Job::Close(reply));
        pending
    }
}

impl Jobs {
    /// Runs the jobs until the store is closed.
    pub fn serve(self, mut catalog: Catalog, threads: &ThreadGroup) {
        let mut last_reserve_check = Instant::now();
        let close_reply = loop {
            match self.receiver.recv_timeout(RESERVE_CHECK_EVERY) {
                Ok(Job::Run(work)) => work(&mut catalog),
                Ok(Job::Close(reply)) => break reply,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => unreachable!("the catalog has a sender"),
            }
            if last_reserve_check.elapsed() >= RESERVE_CHECK_EVERY {
                catalog.maintain_reserve();
                last_reserve_check = Instant::now();
            }
        };

        let result = catalog.close(threads);
        send_result(close_reply, result);
    }
}
