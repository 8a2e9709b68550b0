//! A shard's sockets, which another thread can shut down while the shard is blocked.
//!
//! The set has the shard's own descriptors, because a duplicate of each would lower the number of
//! connections that the process can have.

use std::collections::BTreeMap;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Cheap to clone. It is locked only when a connection begins, moves or ends.
#[derive(Clone, Default, Debug)]
pub struct SocketSet(Arc<Mutex<State>>);

#[derive(Default, Debug)]
struct State {
    /// Each descriptor, and whether it has been shut down.
    sockets: BTreeMap<RawFd, bool>,
    is_refusing: bool,
}

/// Keeps a socket open and in the set.
pub struct SocketGuard {
    set: SocketSet,
    socket: Rc<OwnedFd>,
}

impl SocketSet {
    /// Adds a socket, which stays in the set until the guard is dropped.
    pub fn insert(&self, socket: Rc<OwnedFd>) -> SocketGuard {
        self.state().sockets.insert(socket.as_raw_fd(), false);
        SocketGuard { set: self.clone(), socket }
    }

    /// Ends all connections. The shard closes their descriptors when it notices.
    pub fn shut_down(&self) {
        let mut state = self.state();
        for (socket, is_shut_down) in &mut state.sockets {
            if !std::mem::replace(is_shut_down, true) {
                // SAFETY: a `SocketGuard` owns the descriptor until it has removed the entry, for
                // which it needs the lock that is held here.
                unsafe { libc::shutdown(*socket, libc::SHUT_RDWR) };
            }
        }
    }

    /// Whether new connections are closed instead of waiting for the shard.
    pub fn is_refusing(&self) -> bool {
        self.state().is_refusing
    }

    /// Sets whether new connections are refused.
    pub fn set_refusing(&self, is_refusing: bool) {
        self.state().is_refusing = is_refusing;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for SocketGuard {
    fn drop(&mut self) {
        self.set.state().sockets.remove(&self.socket.as_raw_fd());
    }
}
