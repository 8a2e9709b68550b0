//! The logs of a shard, which its tasks share.
//!
//! When a mutable borrow ends, it notifies the [subscribers](super::change_feed) of the logs that
//! have changed. So the code that makes a change need not notify anybody, and a subscriber learns
//! of the change before any client gets a response about it.

use std::cell::{Ref, RefCell, RefMut};
use std::ops::{Deref, DerefMut};

use super::change_feed::Subscribers;
use crate::log::{DroppedSummary, Logs, PartitionLog};

/// The logs and their subscribers.
#[derive(Default)]
pub(crate) struct SharedLogs {
    logs: RefCell<Logs>,
    pub(super) subscribers: RefCell<Subscribers>,
}

/// A mutable borrow of all logs, or of one.
pub struct Changing<'a, T> {
    /// This field must come first. It is dropped before the notifier, which borrows the logs again.
    value: RefMut<'a, T>,
    _notifier: Option<Notifier<'a>>,
}

/// Notifies the subscribers of the changed logs when it is dropped.
struct Notifier<'a> {
    shared: &'a SharedLogs,
}

impl SharedLogs {
    #[inline]
    pub fn borrow(&self) -> Ref<'_, Logs> {
        self.logs.borrow()
    }

    #[inline]
    pub fn borrow_mut(&self) -> Changing<'_, Logs> {
        Changing { value: self.logs.borrow_mut(), _notifier: Some(Notifier { shared: self }) }
    }

    /// Borrows the log with this number, which must exist.
    pub fn log_mut(&self, number: u32) -> Changing<'_, PartitionLog> {
        let value = RefMut::map(self.logs.borrow_mut(), |logs| logs.log_mut(number));
        Changing { value, _notifier: Some(Notifier { shared: self }) }
    }
}

impl<'a> Changing<'a, PartitionLog> {
    /// Borrows a log that has left its shard, and so has no subscribers.
    pub(super) fn removed(log: &'a RefCell<PartitionLog>) -> Self {
        Changing { value: log.borrow_mut(), _notifier: None }
    }
}

impl<T> Deref for Changing<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> DerefMut for Changing<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}

impl Drop for Notifier<'_> {
    #[inline]
    fn drop(&mut self) {
        // The logs may be half changed, and a second panic would abort the process.
        if std::thread::panicking() {
            return;
        }
        let mut logs = self.shared.logs.borrow_mut();
        // The logs cache a summary of each log's offsets, and drop it when that log may change.
        while let Some(DroppedSummary { number, summary }) = logs.pop_dropped_summary() {
            let mut subscribers = self.shared.subscribers.borrow_mut();
            if subscribers.has_any(number) {
                // This call caches the new summary, so the next change is noticed too.
                match logs.summary(number) {
                    Some(current) => subscribers.notify_of_change(number, summary, current),
                    None => subscribers.notify_all(number),
                }
            }
        }
    }
}
