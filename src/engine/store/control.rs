//! The control thread's loop. It changes the catalog one job at a time, with blocking calls, so
//! that no shard waits for a file of the store itself.

use std::sync::Arc;
use std::sync::mpsc;

use super::backlog::Backlog;
use super::catalog::Catalog;
use super::liveness::Liveness;
use super::pending::Reply;
use super::unseen::{NoteUnseen, Unseen};
use super::{Error, Pending};
use crate::disk::thread_group::{self, contain_panic};

enum Job {
    Run(Box<dyn FnOnce(&mut Catalog) + Send>),
    Close(Reply<()>),
}

/// Sends jobs to the control thread.
#[derive(Clone)]
pub(super) struct Control {
    sender: mpsc::Sender<Job>,
    pub liveness: Liveness,
    pub backlog: Arc<Backlog>,
    /// The failures of dropped creations and deletions, which only the close reports.
    unseen: Arc<Unseen>,
}

/// The control thread's end of the channel of jobs.
pub(super) struct Jobs {
    receiver: mpsc::Receiver<Job>,
    unseen: Arc<Unseen>,
}

impl Control {
    pub fn new() -> (Control, Jobs) {
        let (sender, receiver) = mpsc::channel();
        let unseen = Arc::new(Unseen::default());
        let jobs = Jobs { receiver, unseen: unseen.clone() };
        (Control { sender, liveness: Liveness::new(), backlog: Arc::default(), unseen }, jobs)
    }

    /// Runs `work` on the control thread.
    pub fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Catalog) -> Result<T, Error> + Send + 'static,
    ) -> Pending<T> {
        if let Err(error) = self.liveness.check() {
            return Pending::failed(error);
        }
        self.send(|reply| Job::Run(Box::new(|catalog| reply.send(work(catalog)))))
    }

    /// Like [`Control::run`], for work whose failure must be known even if its result is dropped.
    pub fn change<T: Send + 'static>(
        &self,
        note_unseen: NoteUnseen,
        work: impl FnOnce(&mut Catalog) -> Result<T, Error> + Send + 'static,
    ) -> Pending<T> {
        if let Err(error) = self.liveness.check() {
            return Pending::failed(error);
        }
        let note_unwanted = note_unseen.clone();
        let pending = self.send(|reply| {
            Job::Run(Box::new(move |catalog| {
                if let Some(Err(error)) = reply.send_or_return(work(catalog)) {
                    note_unwanted(error);
                }
            }))
        });
        pending.with_note_unseen(note_unseen)
    }

    /// Runs a [change](Control::change) that creates or deletes a log.
    pub fn change_logs<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Catalog) -> Result<T, Error> + Send + 'static,
    ) -> Pending<T> {
        let unseen = self.unseen.clone();
        // Only flushes need the numbers of calls, and a store has no flush.
        self.change(Arc::new(move |error| unseen.add(0, error)), work)
    }

    /// Runs `work` after the earlier jobs. After the close it is dropped instead.
    pub fn post(&self, work: impl FnOnce(&mut Catalog) + Send + 'static) {
        let _ = self.sender.send(Job::Run(Box::new(work)));
    }

    /// Has the control thread look after the reserve.
    pub fn maintain_reserve(&self) {
        self.post(Catalog::maintain_reserve);
    }

    /// Closes the store. That is also needed after a panic, to unlock the directory.
    pub fn close(&self) -> Pending<()> {
        if !self.liveness.process.is_current() {
            return Pending::failed(Error::Forked);
        }
        self.send(Job::Close)
    }

    fn send<T>(&self, job: impl FnOnce(Reply<T>) -> Job) -> Pending<T> {
        let (reply, pending) = Pending::new(&self.liveness);
        match self.sender.send(job(reply)) {
            Ok(()) => pending,
            Err(_) => Pending::failed(self.liveness.cause_of_end()),
        }
    }
}

impl Jobs {
    /// Runs the jobs until the store is closed.
    pub fn serve(self, mut catalog: Catalog) {
        let close_reply = loop {
            match self.receiver.recv().expect("the catalog has a sender") {
                Job::Run(work) => run_unless_poisoned(|| work(&mut catalog)),
                Job::Close(reply) => break reply,
            }
        };

        let result = contain_panic(|| catalog.close()).unwrap_or(Err(Error::Poisoned));
        close_reply.send(result.and_then(|()| self.unseen.check_reported()));
    }
}

fn run_unless_poisoned(work: impl FnOnce()) {
    if !thread_group::is_poisoned() {
        contain_panic(work);
    }
}
