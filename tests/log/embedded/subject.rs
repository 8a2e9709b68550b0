//! A store whose every call and result is noted in the history.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

use uringlog::{Error, LogOptions, Pending, Store};

use super::appends::AppendId;
use super::check::{self, RecoveredLog, options_of};
use super::child::Task;
use super::history::{Event, History, NAMES, Promises, State};

/// Any thread may append, but only one may change the logs. A log is named by its index in `NAMES`.
pub struct Subject {
    pub store: Store,
    pub history: History,
    task: Task,
    logs: [Mutex<Option<RecoveredLog>>; NAMES.len()],
    versions: AtomicU64,
}

pub struct InFlight {
    log: usize,
    append: AppendId,
    result: Pending<u64>,
}

impl Subject {
    /// Opens the store, and checks it against the history.
    pub fn open(task: &Task) -> Subject {
        let subject = Subject {
            store: task.open_store(),
            history: History::open(&task.history),
            task: task.clone(),
            logs: Default::default(),
            versions: AtomicU64::new(task.run << 24),
        };
        subject.check();
        subject
    }

    pub fn check(&self) {
        let moment_ns = self.task.moment_ns.unwrap_or(i64::MAX);
        for (log, promises) in Promises::read(&self.task.history, moment_ns).iter().enumerate() {
            *self.slot(log) = check::log(&self.store, NAMES[log], promises, self.task.durability());
        }
    }

    pub fn found(&self, log: usize) -> Option<RecoveredLog> {
        self.slot(log).clone()
    }

    /// Creates the log if it is absent.
    pub fn create(&self, log: usize) -> Result<(), Error> {
        let state = match self.found(log) {
            Some(found) if found.log.options() != LogOptions::new() => return Ok(()),
            Some(found) => found.state,
            None => {
                let version = self.next_version();
                State { incarnation: version, version, start: 0 }
            }
        };
        self.history.note(log, Event::Asked(Some(state)));
        let options = options_of(state.version, self.task.durability());
        let handle = self.store.open_or_create(NAMES[log], options).wait()?;
        self.changed(log, Some(RecoveredLog { log: handle, state }));
        Ok(())
    }

    pub fn configure(&self, log: usize) -> Result<(), Error> {
        let mut found = self.found(log).expect("the log exists");
        found.state.version = self.next_version();
        self.history.note(log, Event::Asked(Some(found.state)));
        found.log.configure(options_of(found.state.version, self.task.durability())).wait()?;
        self.changed(log, Some(found));
        Ok(())
    }

    pub fn delete_before(&self, log: usize, offset: u64) -> Result<(), Error> {
        let mut found = self.found(log).expect("the log exists");
        found.state.start = offset;
        self.history.note(log, Event::Asked(Some(found.state)));
        found.log.delete_before(offset).wait()?;
        self.changed(log, Some(found));
        Ok(())
    }

    pub fn delete(&self, log: usize) -> Result<(), Error> {
        self.history.note(log, Event::Asked(None));
        self.store.delete(NAMES[log]).wait()?;
        self.changed(log, None);
        Ok(())
    }

    /// Returns `None` while the log is absent.
    pub fn start_append(&self, log: usize, writer: u64, sequence: u64) -> Option<InFlight> {
        let found = self.found(log)?;
        let writer = (self.task.run << 8) + writer;
        let append = AppendId { incarnation: found.state.incarnation, writer, sequence };
        Some(InFlight { log, append, result: found.log.append_batch(append.records()) })
    }

    pub fn finish_append(&self, InFlight { log, append, result }: InFlight) -> Result<(), Error> {
        let result = result.wait();
        match result {
            Ok(offset) => self.history.note(log, Event::Acknowledged { append, offset }),
            Err(Error::DiskFull(_)) => self.history.note(log, Event::Refused(append)),
            Err(_) => {}
        }
        result.map(drop)
    }

    fn changed(&self, log: usize, found: Option<RecoveredLog>) {
        self.history.note(log, Event::Changed);
        *self.slot(log) = found;
    }

    fn next_version(&self) -> u64 {
        self.versions.fetch_add(1, Ordering::Relaxed)
    }

    fn slot(&self, log: usize) -> MutexGuard<'_, Option<RecoveredLog>> {
        self.logs[log].lock().expect("a panic ends the process")
    }
}
