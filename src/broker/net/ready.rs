//! The list of the connections that have something to do. A connection has no task, so its waker
//! only puts its index on this list.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Wake, Waker};

/// The woken connections of a shard, oldest first. Workers on other threads wake connections too.
#[derive(Clone, Default)]
pub(super) struct ReadyList(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    indexes: VecDeque<usize>,
    /// The task that serves the connections, while it waits for the list.
    task: Option<Waker>,
}

/// One connection's means to get on the list.
pub(super) struct Readiness {
    list: ReadyList,
    index: usize,
    is_listed: AtomicBool,
}

impl ReadyList {
    pub fn readiness(&self, index: usize) -> Arc<Readiness> {
        Arc::new(Readiness { list: self.clone(), index, is_listed: AtomicBool::new(false) })
    }

    /// Moves up to `count_max` indexes to `taken`. If there are none, the next one wakes the task.
    pub fn take(&self, count_max: usize, taken: &mut Vec<usize>, context: &Context<'_>) {
        let mut state = self.lock();
        let count = state.indexes.len().min(count_max);
        taken.extend(state.indexes.drain(..count));
        if count == 0 {
            state.task = Some(context.waker().clone());
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Readiness {
    /// Lets the next wake-up list the connection again. Call this before the connection is served.
    pub fn reset(&self) {
        self.is_listed.swap(false, Ordering::AcqRel);
    }

    /// Ignores the wakers that outlive their connection, whose index another one may get. Returns
    /// `false` if the index is still on the list.
    pub fn retire(&self) -> bool {
        !self.is_listed.swap(true, Ordering::AcqRel)
    }
}

impl Wake for Readiness {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.is_listed.swap(true, Ordering::AcqRel) {
            return;
        }
        let mut state = self.list.lock();
        state.indexes.push_back(self.index);
        let task = state.task.take();
        drop(state);
        if let Some(task) = task {
            task.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(list: &ReadyList, count_max: usize) -> Vec<usize> {
        let mut taken = Vec::new();
        list.take(count_max, &mut taken, &Context::from_waker(Waker::noop()));
        taken
    }

    #[test]
    fn a_busy_connection_is_listed_once_and_after_those_that_wait() {
        let list = ReadyList::default();
        let [busy, other] = [0, 1].map(|index| list.readiness(index));
        for readiness in [&busy, &busy, &other] {
            readiness.wake_by_ref();
        }
        assert_eq!(take(&list, 1), [0]);
        busy.reset();
        busy.wake_by_ref();
        assert_eq!(take(&list, 9), [1, 0]);
    }

    #[test]
    fn an_index_is_free_only_when_it_cannot_be_listed_any_more() {
        let list = ReadyList::default();
        let readiness = list.readiness(0);
        readiness.wake_by_ref();
        assert!(!readiness.retire());
        assert_eq!(take(&list, 9), [0]);
        readiness.reset();
        assert!(readiness.retire());
        readiness.wake_by_ref();
        assert!(take(&list, 9).is_empty());
    }
}
