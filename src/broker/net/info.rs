//! The facts about a connection that its requests can read and change.

use std::any::Any;
use std::cell::{Cell, RefCell, RefMut};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Instant;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::net::listener_policy::{Admission, ListenerPolicy, PeerState};
use crate::net::revocation::Revocation;
use crate::net::shard_affinity::ShardAffinity;

/// A handle to one connection, for the service.
#[derive(Clone)]
pub struct ConnectionInfo {
    /// The client's address.
    pub peer: SocketAddr,
    /// A number that is unique in the shard's lifetime.
    pub id: u64,
    pub(super) state: Rc<State>,
}

/// The state that lasts from one request to the next.
pub(super) struct State {
    socket: Weak<OwnedFd>,
    muted_until: Cell<Option<Instant>>,
    pub affinity: Cell<ShardAffinity>,
    session: Cell<i32>,
    /// See [`ConnectionInfo::note_memory`].
    pub request_memory: Cell<usize>,
    /// See [`ConnectionInfo::note_long_poll`].
    pub is_long_poll: Cell<bool>,
    pub peer_state: RefCell<PeerState>,
}

impl ConnectionInfo {
    pub(super) fn new(
        peer: SocketAddr,
        id: u64,
        socket: Weak<OwnedFd>,
        peer_state: PeerState,
    ) -> ConnectionInfo {
        let state = State {
            socket,
            muted_until: Cell::new(None),
            affinity: Cell::default(),
            session: Cell::new(0),
            request_memory: Cell::new(0),
            is_long_poll: Cell::new(false),
            peer_state: peer_state.into(),
        };
        ConnectionInfo { peer, id, state: Rc::new(state) }
    }

    /// The client's principal in Kafka's form. It is `User:ANONYMOUS` until the client has proved a
    /// name.
    pub fn principal(&self) -> Arc<str> {
        self.state.peer_state.borrow().principal.clone()
    }

    /// Sets the name that the client has proved. This happens before its first request with an
    /// effect, and holds for the life of the connection.
    pub fn set_principal(&self, principal: Arc<str>) {
        self.state.peer_state.borrow_mut().principal = principal;
    }

    /// Sets the flag of the login's credential. The connection is closed when that is revoked.
    pub fn set_revocation(&self, revocation: Option<Revocation>) {
        self.state.peer_state.borrow_mut().revocation = revocation;
    }

    /// Notes whether the current request may wait long for other clients. A revocation drops the
    /// response to such a request.
    pub fn note_long_poll(&self, is_long_poll: bool) {
        self.state.is_long_poll.set(is_long_poll);
    }

    /// The rules of the connection's listener.
    pub fn policy(&self) -> Arc<ListenerPolicy> {
        self.state.peer_state.borrow().policy.clone()
    }

    /// See [`ListenerPolicy::is_forwarder`].
    pub fn is_forwarder(&self) -> bool {
        self.state.peer_state.borrow().policy.is_forwarder
    }

    /// Whether the connection's requests are served.
    pub fn admission(&self) -> Admission {
        self.state.peer_state.borrow().admission
    }

    /// Records that a login has begun, succeeded or failed.
    pub fn admit(&self, admission: Admission) {
        self.state.peer_state.borrow_mut().admission = admission;
    }

    /// Borrows the service's state of the login. No other method may be called during the borrow.
    pub fn login<T: Any + Send + Default>(&self) -> RefMut<'_, T> {
        RefMut::map(self.state.peer_state.borrow_mut(), |peer_state| kept(&mut peer_state.login))
    }

    /// Borrows the service's notes on earlier requests, under the rule of
    /// [`ConnectionInfo::login`].
    pub fn notes<T: Any + Send + Default>(&self) -> RefMut<'_, T> {
        RefMut::map(self.state.peer_state.borrow_mut(), |peer_state| kept(&mut peer_state.notes))
    }

    /// The token that [`Service::ended`](super::Service::ended) gets when the connection ends, on
    /// whichever shard.
    pub fn token(&self) -> RefMut<'_, Option<u64>> {
        RefMut::map(self.state.peer_state.borrow_mut(), |peer_state| &mut peer_state.token)
    }

    /// Borrows the service's notes on earlier fetches, under the rule of
    /// [`ConnectionInfo::login`].
    pub fn fetch_notes<T: Any + Send + Default>(&self) -> RefMut<'_, T> {
        let peer_state = self.state.peer_state.borrow_mut();
        RefMut::map(peer_state, |peer_state| kept(&mut peer_state.fetch_notes))
    }

    /// Whether the client has closed its side. Nobody reads the socket while a request waits.
    pub fn has_hung_up(&self) -> bool {
        let Some(socket) = self.state.socket.upgrade() else { return true };
        let mut watched = [PollFd::new(&socket, PollFlags::RDHUP)];
        let no_wait = Timespec::default();
        poll(&mut watched, Some(&no_wait)) == Ok(1)
    }

    /// Reads no further request before `then`, because the client has used up its quota (KIP-219).
    pub fn mute_until(&self, then: Instant) {
        let later = self.state.muted_until.get().map_or(then, |before| before.max(then));
        self.state.muted_until.set(Some(later));
    }

    /// Notes the shards whose partitions a request needs. They decide whether the connection moves.
    pub fn wants(&self, mut shards: impl Iterator<Item = usize>) {
        if let Some(first) = shards.next() {
            let only = shards.all(|shard| shard == first).then_some(first);
            self.state.affinity.update(|affinity| affinity.after(only));
        }
    }

    /// Notes that the current request holds so many bytes beside its frame until its response has
    /// left. They count only under a memory budget.
    pub fn note_memory(&self, bytes: usize) {
        self.state.request_memory.set(bytes);
    }

    /// The id of the fetch session that the connection has used last.
    pub fn session(&self) -> &Cell<i32> {
        &self.state.session
    }

    pub(super) fn is_revoked(&self) -> bool {
        self.state.peer_state.borrow().revocation.as_ref().is_some_and(Revocation::is_revoked)
    }

    pub(super) fn is_muted(&self) -> bool {
        self.state.muted_until.get().is_some()
    }

    /// Waits until the connection may be read again.
    pub(super) async fn unmuted(self) -> std::io::Result<()> {
        while let Some(until) = self.state.muted_until.take() {
            tokio::time::sleep_until(until.into()).await;
        }
        Ok(())
    }
}

/// Returns the value in a slot of the service, and creates it at the first use.
fn kept<T: Any + Send + Default>(place: &mut Option<Box<dyn Any + Send>>) -> &mut T {
    let value = place.get_or_insert_with(|| Box::new(T::default()));
    value.downcast_mut().expect("a service keeps one type in each place")
}
