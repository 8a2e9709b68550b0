//! The logs of a shard, as its tasks share them. The end of each mutable borrow tells the
//! [subscribers](super::subscriptions) of the logs that it has changed. So no change needs code of
//! its own for that, and a subscriber knows of a change before anybody has an answer about it.

use std::cell::{Ref, RefCell, RefMut};
use std::ops::{Deref, DerefMut};

use crate::log::{DroppedSummary, Logs, PartitionLog};
use crate::shard::subscriptions::Subscribers;

/// The logs and their subscribers.
#[derive(Default)]
pub(crate) struct SharedLogs {
    logs: RefCell<Logs>,
    pub(super) subscribers: RefCell<Subscribers>,
}

/// A mutable borrow of all logs, or of one.
pub struct Changing<'a, T> {
    /// This field is dropped first, so that the next one can borrow the logs again.
    value: RefMut<'a, T>,
    _notifier: Option<Notifier<'a>>,
}

/// Tells the subscribers when it is dropped.
struct Notifier<'a>(&'a SharedLogs);

impl SharedLogs {
    #[inline]
    pub fn borrow(&self) -> Ref<'_, Logs> {
        self.logs.borrow()
    }

    #[inline]
    pub fn borrow_mut(&self) -> Changing<'_, Logs> {
        Changing { value: self.logs.borrow_mut(), _notifier: Some(Notifier(self)) }
    }

    /// Borrows the log with this number, which must exist.
    pub fn log_mut(&self, number: u32) -> Changing<'_, PartitionLog> {
        let value = RefMut::map(self.logs.borrow_mut(), |logs| logs.log_mut(number));
        Changing { value, _notifier: Some(Notifier(self)) }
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
        let mut logs = self.0.logs.borrow_mut();
        while let Some(DroppedSummary { number, summary }) = logs.pop_dropped_summary() {
            let mut subscribers = self.0.subscribers.borrow_mut();
            if subscribers.has_any(number) {
                // The table keeps the new summary, so the next change is noticed too.
                match logs.summary(number) {
                    Some(current) => subscribers.notify_of_change(number, summary, current),
                    None => subscribers.notify_all(number),
                }
            }
        }
    }
}
