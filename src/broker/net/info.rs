//! What a request knows of its connection.

use std::any::Any;
use std::cell::{Cell, RefCell, RefMut};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Instant;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::net::listener_policy::{Admission, ListenerPolicy, PeerState};
use crate::net::shard_affinity::ShardAffinity;

/// Who is connected.
#[derive(Clone)]
pub struct ConnectionInfo {
    /// The client's address.
    pub peer: SocketAddr,
    /// Unique in the shard's lifetime.
    pub id: u64,
    pub(super) state: Rc<State>,
}

/// What requests leave behind for the next ones.
pub(super) struct State {
    socket: Weak<OwnedFd>,
    muted_until: Cell<Option<Instant>>,
    pub affinity: Cell<ShardAffinity>,
    session: Cell<i32>,
    /// See [`ConnectionInfo::note_memory`].
    pub request_memory: Cell<usize>,
    pub peer_state: RefCell<PeerState>,
}

impl ConnectionInfo {
    pub(super) fn new(
        peer: SocketAddr,
        id: u64,
        socket: Weak<OwnedFd>,
        peer_state: PeerState,
    ) -> ConnectionInfo {
        let (muted_until, affinity, session, request_memory) = Default::default();
        let state = State {
            socket,
            muted_until,
            affinity,
            session,
            request_memory,
            peer_state: peer_state.into(),
        };
        ConnectionInfo { peer, id, state: Rc::new(state) }
    }

    /// Who the client is, as Kafka writes it: `User:ANONYMOUS` until it has proved a name.
    pub fn principal(&self) -> Arc<str> {
        self.state.peer_state.borrow().principal.clone()
    }

    /// The client has proved who it is. That is before its first request with an effect, and holds
    /// for the life of the connection.
    pub fn set_principal(&self, principal: Arc<str>) {
        self.state.peer_state.borrow_mut().principal = principal;
    }

    /// The listener that it came by.
    pub fn policy(&self) -> Arc<ListenerPolicy> {
        self.state.peer_state.borrow().policy.clone()
    }

    /// Whether its requests are served.
    pub fn admission(&self) -> Admission {
        self.state.peer_state.borrow().admission
    }

    /// A login has begun, succeeded or failed.
    pub fn admit(&self, admission: Admission) {
        self.state.peer_state.borrow_mut().admission = admission;
    }

    /// The service's state of the login; nothing else here may be called while it is held.
    pub fn login<T: Any + Send + Default>(&self) -> RefMut<'_, T> {
        RefMut::map(self.state.peer_state.borrow_mut(), |peer_state| kept(&mut peer_state.login))
    }

    /// What the service remembers of its requests; held as [`ConnectionInfo::login`] is.
    pub fn notes<T: Any + Send + Default>(&self) -> RefMut<'_, T> {
        RefMut::map(self.state.peer_state.borrow_mut(), |peer_state| kept(&mut peer_state.notes))
    }

    /// The token with which the service hears of the connection's end, on whichever shard.
    pub fn token(&self) -> RefMut<'_, Option<u64>> {
        RefMut::map(self.state.peer_state.borrow_mut(), |peer_state| &mut peer_state.token)
    }

    /// Whether the client has closed its side. Nobody reads the socket while a request waits.
    pub fn has_hung_up(&self) -> bool {
        self.state.socket.upgrade().is_none_or(|socket| {
            poll(&mut [PollFd::new(&socket, PollFlags::RDHUP)], Some(&Timespec::default())) == Ok(1)
        })
    }

    /// No further request is read from this connection before then (KIP-219): its client has used
    /// up its share.
    pub fn mute_until(&self, then: Instant) {
        let later = self.state.muted_until.get().map_or(then, |before| before.max(then));
        self.state.muted_until.set(Some(later));
    }

    /// A request wants records of these shards.
    pub fn wants(&self, mut shards: impl Iterator<Item = usize>) {
        if let Some(first) = shards.next() {
            let only = shards.all(|shard| shard == first).then_some(first);
            self.state.affinity.update(|affinity| affinity.after(only));
        }
    }

    /// The request that is being taken in holds so many bytes beside its frame, until it is
    /// answered. They count only under a memory budget.
    pub fn note_memory(&self, bytes: usize) {
        self.state.request_memory.set(bytes);
    }

    /// The fetch session that it has used last.
    pub fn session(&self) -> &Cell<i32> {
        &self.state.session
    }

    /// Waits until it may be read.
    pub(super) async fn unmuted(&self) {
        while let Some(until) = self.state.muted_until.take() {
            tokio::time::sleep_until(until.into()).await;
        }
    }
}

fn kept<T: Any + Send + Default>(place: &mut Option<Box<dyn Any + Send>>) -> &mut T {
    let value = place.get_or_insert_with(|| Box::new(T::default()));
    value.downcast_mut().expect("a service keeps one type in each place")
}
