//! The receiving half of a connection: its states, and all that it may have to wait for.
//!
//! ```text
//! NeedsBytes <-> HasBytes -> InFrame -> Whole -> (Calling) -> HasBytes
//!         \          |          |
//!          Moving, Waiting    Waiting        any state but Calling -> Discarding -> Stopped
//! ```
//!
//! [`super::input`] receives the bytes, and takes a frame through the states of the first line.

use std::io;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use crate::internals::EngineInternals;
use crate::net::accept::Arrival;
use crate::net::connection::{Connection, Course, Pending, RequestKind, Wait};
use crate::net::frames::{FrameError, PartialFrame, WholeFrame};
use crate::net::listener_policy::Admission;
use crate::net::read_ahead::{FIRST_READ_BYTES, ReadAhead};
use crate::net::reply::Reply;
use crate::net::response::Response;
use crate::net::sending::Sending;
use crate::net::server::{Server, Service};

/// The state of a connection's receiving half.
pub(super) enum Receiving {
    /// The head has too few bytes to begin the next frame.
    NeedsBytes,
    /// The head may have enough bytes to begin the next frame.
    HasBytes,
    /// The budget has admitted a frame, whose rest is in the head or has yet to come.
    InFrame(PartialFrame),
    /// The shard has begun to spill while a frame waited for the budget.
    Displaced(PartialFrame),
    /// A frame waits until the connection has room for another request.
    Whole(WholeFrame),
    /// The service has a request that has not taken effect yet. It may do so at any moment, so this
    /// state lasts even if the connection ends.
    Calling(Box<Pending>),
    /// A quota, a limit on memory or the coalescing of wake-ups holds up the state that follows. A
    /// spilled frame arrives in this state too.
    Waiting(Wait<Result<Receiving, FrameError>>),
    /// The connection goes to this shard when all its responses have left. No request there can
    /// then overtake an earlier one.
    Moving(usize),
    /// The connection is closing, and drops its input until the client closes too.
    Discarding,
    Stopped,
}

/// The work that a pass has to do for a connection's receiving half.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Work {
    Receive,
    /// A request may start with the bytes that the connection has.
    Start,
}

/// Whether a frame's wait for the budget ends when the shard spills.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MaySpill {
    Yes,
    /// All of the frame has come, so it waits only for memory.
    No,
}

/// The reason why a connection cannot begin its next frame.
pub(super) enum Obstacle {
    Barrier,
    Refused,
    Muted,
    /// This other shard serves nearly all of the connection's requests.
    BetterShard(usize),
}

impl Connection {
    /// Advances the receiving half until it has work for a pass, or has to wait.
    pub fn poll_receiving<S: Service>(&mut self, server: &Server<S>) -> Poll<Work> {
        loop {
            if self.must_spill() {
                self.spill(server);
            }
            let mut context = Context::from_waker(&self.waker);
            match &mut self.receiving {
                Receiving::NeedsBytes | Receiving::HasBytes => {
                    match self.obstacle(server, self.head.bytes().len()) {
                        Some(obstacle) => ready!(self.meet(obstacle)),
                        None if matches!(self.receiving, Receiving::HasBytes) => break,
                        None if ready!(self.poll_socket(server)) => {
                            return Poll::Ready(Work::Receive);
                        }
                        None => {}
                    }
                }
                Receiving::InFrame(frame) if frame.is_whole() || !self.head.bytes().is_empty() => {
                    break;
                }
                Receiving::InFrame(frame) if frame.must_wait() => {
                    self.wait_for_budget(server, MaySpill::Yes);
                }
                Receiving::Displaced(_) => self.wait_for_budget(server, MaySpill::No),
                Receiving::InFrame(_) | Receiving::Discarding => {
                    if ready!(self.poll_socket(server)) {
                        return Poll::Ready(Work::Receive);
                    }
                }
                Receiving::Whole(frame) => {
                    let is_pipelined = frame.claim.is_backlog();
                    return if self.has_room(server, is_pipelined) {
                        Poll::Ready(Work::Start)
                    } else {
                        Poll::Pending
                    };
                }
                Receiving::Calling(pending) => {
                    ready!(pending.reply.poll_unblocked(&mut context));
                    self.end_call();
                }
                Receiving::Waiting(wait) => {
                    match ready!(wait.as_mut().poll(&mut context)) {
                        Ok(next) => self.receiving = next,
                        Err(error) => self.reject(server, &error),
                    }
                    // The client has not been silent: the shard has kept it waiting.
                    self.transport.last_progress.set(Instant::now());
                }
                &mut Receiving::Moving(shard) => {
                    if self.is_working() {
                        return Poll::Pending;
                    }
                    self.depart(server, shard);
                }
                Receiving::Stopped => return Poll::Pending,
            }
        }
        Poll::Ready(Work::Start)
    }

    /// Finds what holds up the next frame, of which the connection has `head_bytes`.
    pub fn obstacle<S>(&self, server: &Server<S>, head_bytes: usize) -> Option<Obstacle> {
        if self.last_request == RequestKind::Barrier && self.is_full(1) {
            return Some(Obstacle::Barrier);
        }
        if self.info.admission() == Admission::Refused {
            return Some(Obstacle::Refused);
        }
        if self.info.is_muted() {
            return Some(Obstacle::Muted);
        }
        let shard = self.info.state.affinity.get().shard()?;
        // A connection could take more bytes to another shard than that one has room for. A server
        // with little memory therefore moves none that has read far ahead.
        let must_stay = server.budget.reserves() && FIRST_READ_BYTES < head_bytes;
        let moves = server.options.follows && shard != server.shard && !must_stay;
        moves.then_some(Obstacle::BetterShard(shard))
    }

    /// Whether a request of this kind may start.
    pub fn has_room<S>(&self, server: &Server<S>, is_pipelined: bool) -> bool {
        !self.is_full(if is_pipelined { server.options.pipeline_max } else { 1 })
    }

    /// Whether part of a frame has come, and the server waits for the rest.
    pub fn is_in_frame(&self) -> bool {
        match self.receiving {
            Receiving::InFrame(_) => true,
            Receiving::NeedsBytes => !self.head.bytes().is_empty(),
            _ => false,
        }
    }

    pub fn is_calling(&self) -> bool {
        matches!(self.receiving, Receiving::Calling(_))
    }

    /// Whether the queue will get no further reply.
    pub fn has_stopped_receiving(&self) -> bool {
        matches!(self.receiving, Receiving::Discarding | Receiving::Stopped)
    }

    /// Leaves the current state for a wait, which returns the next one.
    pub fn wait<F>(&mut self, wait: impl FnOnce(Receiving) -> F)
    where
        F: Future<Output = Result<Receiving, FrameError>> + 'static,
    {
        let current = std::mem::replace(&mut self.receiving, Receiving::Stopped);
        self.receiving = Receiving::Waiting(Box::pin(wait(current)));
    }

    /// Resumes the current state after an event.
    pub fn wait_for(&mut self, event: impl Future<Output = io::Result<()>> + 'static) {
        self.wait(async |current| Ok(event.await.map(|()| current)?));
    }

    /// Lets the partial frame take no more bytes until the budget has room for it.
    pub fn wait_for_budget<S>(&mut self, server: &Server<S>, may_spill: MaySpill) {
        server.note_memory_wait();
        self.wait(async move |current| {
            let (Receiving::InFrame(mut frame) | Receiving::Displaced(mut frame)) = current else {
                unreachable!("only a frame is charged")
            };
            let budget = frame.budget().clone();
            tokio::select! {
                biased;
                () = frame.wait_for_budget() => Ok(Receiving::InFrame(frame)),
                () = budget.spilling(), if may_spill == MaySpill::Yes => {
                    Ok(Receiving::Displaced(frame))
                }
            }
        });
    }

    /// Resumes the current state when the connection may hold large TLS records.
    pub fn wait_for_tls_permit<S>(&mut self, server: &Server<S>) {
        server.note_memory_wait();
        self.wait_for(self.transport.clone().permit_records());
    }

    /// Queues the reply of a request that has taken effect.
    pub fn queue_reply(&mut self, pending: Pending) {
        // The requests after this one could not be answered, so they must have no effect.
        if matches!(pending.reply, Reply::Ready(Response::Close(_))) {
            self.stop_reading();
        }
        self.push(pending);
    }

    /// Closes the connection because of what its client has sent, or has failed to send.
    pub fn reject<S: Service>(&mut self, server: &Server<S>, error: &FrameError) {
        if matches!(self.receiving, Receiving::Discarding) {
            return self.stop_receiving(Receiving::Stopped);
        }
        server.reject(self.info.peer, error);
        server.engine.core().stats.connections_refused.add(1);
        self.stop_reading();
    }

    /// Brings the receiving half in line with a new [`Course`], and lets the sending half look too.
    pub fn follow_course(&mut self) {
        match (&self.receiving, self.course) {
            (Receiving::Calling(_) | Receiving::Stopped, _) | (_, Course::Open) => {}
            (_, Course::Closing) => self.stop_receiving(Receiving::Discarding),
            (_, Course::Broken) => self.stop_receiving(Receiving::Stopped),
        }
        self.wake();
    }

    /// Takes no further request, and frees all that was received.
    pub fn stop_receiving(&mut self, last_state: Receiving) {
        assert!(!self.is_calling(), "a request that may take effect needs its response");
        self.receiving = last_state;
        self.head = ReadAhead::default();
        self.transport.end_receiving();
        self.wake();
    }

    /// The result is pending if only the sending half can remove the obstacle.
    fn meet(&mut self, obstacle: Obstacle) -> Poll<()> {
        match obstacle {
            Obstacle::Barrier => return Poll::Pending,
            Obstacle::Refused => self.stop_reading(),
            Obstacle::Muted => self.wait_for(self.info.clone().unmuted()),
            Obstacle::BetterShard(shard) => {
                // The score starts anew, whether or not the move succeeds.
                self.info.state.affinity.take();
                self.receiving = Receiving::Moving(shard);
            }
        }
        Poll::Ready(())
    }

    /// Returns `true` if bytes may have come, and `false` if the state has changed instead.
    fn poll_socket<S: Service>(&mut self, server: &Server<S>) -> Poll<bool> {
        if self.course == Course::Open && self.transport.is_coalescing() {
            self.wait_for(self.transport.clone().coalesce());
            return Poll::Ready(false);
        }
        let result = ready!(self.transport.poll_readable(&mut Context::from_waker(&self.waker)));
        if let Err(error) = result {
            self.reject(server, &error.into());
            return Poll::Ready(false);
        }
        Poll::Ready(true)
    }

    fn end_call(&mut self) {
        let Receiving::Calling(pending) =
            std::mem::replace(&mut self.receiving, Receiving::HasBytes)
        else {
            unreachable!("the call was just polled");
        };
        self.queue_reply(*pending);
        self.follow_course();
    }

    /// Hands the connection to another shard, with the bytes of its next frames.
    fn depart<S: Service>(&mut self, server: &Server<S>, shard: usize) {
        self.receiving = Receiving::HasBytes;
        if self.has_early_requests() || !server.dispatcher.is_alive(shard) {
            return;
        }
        let Ok(descriptor) = self.transport.socket.descriptor().try_clone() else { return };

        assert!(matches!(self.sending, Sending::Idle), "all responses have left");
        let service_state = Some(server.service.pack(&self.info));
        server.engine.core().stats.connections_moved.add(1);
        let peer_state = self.info.state.peer_state.borrow_mut().depart();
        let arrival = Arrival {
            stream: descriptor.into(),
            peer: self.info.peer,
            head: self.head.bytes().to_vec(),
            tls: self.transport.depart(),
            peer_state,
            permit: server.unregister(self),
            service_state,
        };
        self.sending = Sending::Ended;
        self.stop_receiving(Receiving::Stopped);
        server.dispatcher.dispatch(shard, arrival);
    }
}
