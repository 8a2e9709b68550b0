//! Wakers that tell one task which entries of a table to poll.

use std::cell::RefCell;
use std::sync::{Arc, Mutex};
use std::task::{Wake, Waker};

use tokio::sync::Notify;

/// A waker for each key of a table, and the keys that were woken. The entries that have a key one
/// after another share its waker, so an entry may be woken needlessly, or after its removal.
#[derive(Default)]
pub struct ReadyKeys {
    wakers: RefCell<Vec<Waker>>,
    queue: Arc<Queue>,
}

#[derive(Default)]
struct Queue {
    /// Only the shard's thread takes this lock. It exists because a waker must be `Sync`.
    keys: Mutex<Vec<usize>>,
    has_keys: Notify,
}

struct KeyWaker {
    key: usize,
    queue: Arc<Queue>,
}

impl ReadyKeys {
    /// Calls `poll` with the waker of a key.
    pub fn with_waker<T>(&self, key: usize, poll: impl FnOnce(&Waker) -> T) -> T {
        let mut wakers = self.wakers.borrow_mut();
        for key in wakers.len()..=key {
            wakers.push(Arc::new(KeyWaker { key, queue: self.queue.clone() }).into());
        }
        poll(&wakers[key])
    }

    /// Waits for woken keys, and moves them into the empty vector `keys`.
    pub async fn take(&self, keys: &mut Vec<usize>) {
        assert!(keys.is_empty());
        self.queue.has_keys.notified().await;
        std::mem::swap(keys, &mut self.queue.keys.lock().expect("nobody panics with it"));
    }

    /// Frees the wakers of all keys from `key_count` on.
    pub fn truncate(&self, key_count: usize) {
        self.wakers.borrow_mut().truncate(key_count);
    }
}

impl Wake for KeyWaker {
    fn wake(self: Arc<Self>) {
        let mut keys = self.queue.keys.lock().expect("nobody panics with it");
        keys.push(self.key);
        if keys.len() == 1 {
            self.queue.has_keys.notify_one();
        }
    }
}
