//! A shard's sockets, which another thread can shut down while the shard is blocked.
//!
//! The set holds the shard's own descriptors, because a duplicate of each would lower the number of
//! connections that the process can have.

use std::collections::BTreeMap;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A shared set of sockets, which is cheap to clone. It is locked only when a connection begins,
/// moves or ends.
#[derive(Clone, Default, Debug)]
pub struct SocketSet(Arc<Mutex<State>>);

#[derive(Default, Debug)]
struct State {
    sockets: BTreeMap<RawFd, SocketState>,
    is_refusing: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SocketState {
    Open,
    ShutDown,
}

/// Keeps a socket open and in the set.
pub struct SocketGuard {
    set: SocketSet,
    socket: Rc<OwnedFd>,
}

impl SocketSet {
    /// Adds a socket, which stays in the set until the guard is dropped.
    pub fn insert(&self, socket: Rc<OwnedFd>) -> SocketGuard {
        self.state().sockets.insert(socket.as_raw_fd(), SocketState::Open);
        SocketGuard { set: self.clone(), socket }
    }

    /// Ends all connections. The shard closes their descriptors when it notices.
    pub fn shut_down(&self) {
        let mut state = self.state();
        for (socket, socket_state) in &mut state.sockets {
            if *socket_state == SocketState::Open {
                *socket_state = SocketState::ShutDown;
                // SAFETY: a `SocketGuard` keeps the descriptor open until the guard has removed it
                // from the set, and for that the guard needs the lock that is held here.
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
