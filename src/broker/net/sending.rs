//! The sending half of a connection: from a reply in its queue to the socket. This half also cleans
//! up when the connection has ended.
//!
//! The small responses that are due together leave with the [`Output`] of a pass. Any other
//! response gets a future, and so do the bytes that the socket has no room for.

use std::collections::VecDeque;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use bytes::Bytes;

use crate::internals::EngineInternals;
use crate::logger;
use crate::net::LOGGER;
use crate::net::budget::Claim;
use crate::net::closing::Linger;
use crate::net::connection::{Connection, Course, Pending, Wait};
use crate::net::large_response;
use crate::net::output::Output;
use crate::net::receiving::Receiving;
use crate::net::reply::Reply;
use crate::net::response::{Response, ResponseError, Rest, SMALL_BYTES_MAX};
use crate::net::server::{Server, Service};

/// The state of a connection's sending half.
pub(super) enum Sending {
    /// The half waits for the first reply of the queue, or for a request.
    Idle,
    /// The first reply is not polled until there is memory to build its response.
    AwaitingMemory(Wait),
    /// The first reply has had its turn for memory, and is building its response.
    Building,
    /// These responses are in the output of the current pass.
    Encoded(Responses),
    /// A future is sending responses, and may wait for the client or for a file.
    Writing(Box<Writing>),
    /// The last response has left, and the client gets the time to read it.
    Lingering(Box<Linger>),
    /// The socket is closed, and the requests that have got no response are still being worked on.
    Finishing(Wait),
    Ended,
}

/// Consecutive responses that leave together.
#[derive(Clone, Copy)]
pub(super) struct Responses {
    count: usize,
    are_pipelined: bool,
}

pub(super) struct Writing {
    sent: Wait<Result<(), ResponseError>>,
    responses: Responses,
    began: Instant,
    /// The request's bytes, unless they were released when the response was copied.
    claim: Option<Claim>,
    rest: Option<Rest>,
}

impl Connection {
    /// Advances the sending half until it has to wait, or has put responses into `output`.
    pub fn poll_sending<S: Service>(
        &mut self,
        server: &Server<S>,
        index: usize,
        output: &mut Output,
    ) -> Poll<()> {
        loop {
            let mut context = Context::from_waker(&self.waker);
            match &mut self.sending {
                Sending::Idle | Sending::Building => {
                    if self.must_end() {
                        self.begin_end(server);
                    } else {
                        ready!(self.take_due(server, index, output));
                    }
                }
                Sending::AwaitingMemory(wait) => {
                    ready!(wait.as_mut().poll(&mut context));
                    self.sending = Sending::Building;
                }
                Sending::Writing(writing) => {
                    let result = ready!(writing.sent.as_mut().poll(&mut context));
                    self.end_writing(server, result);
                }
                Sending::Lingering(linger) => {
                    let has_peer_ended = matches!(self.receiving, Receiving::Stopped);
                    ready!(linger.poll(
                        &mut context,
                        &self.transport,
                        &self.habits,
                        has_peer_ended
                    ));
                    self.close(server);
                }
                Sending::Finishing(wait) => {
                    ready!(wait.as_mut().poll(&mut context));
                    self.sending = Sending::Ended;
                    let token = self.info.token().take();
                    if let Some(token) = token {
                        server.service.ended(token);
                    }
                }
                Sending::Encoded(_) | Sending::Ended => return Poll::Ready(()),
            }
        }
    }

    /// Ends the state [`Sending::Encoded`]. The socket has had no room for `unsent`, or has failed.
    pub fn note_output_sent(&mut self, unsent: &[u8]) {
        let Sending::Encoded(responses) = std::mem::replace(&mut self.sending, Sending::Idle)
        else {
            unreachable!("the output has bytes of this connection");
        };
        if unsent.is_empty() {
            return self.note_sent(responses.count);
        }

        let transport = self.transport.clone();
        let unsent = Bytes::copy_from_slice(unsent);
        let sent = Box::pin(async move {
            // The budget for requests limits acknowledgements, but not a small fetch's records.
            let unread_bytes = if responses.are_pipelined { 0 } else { unsent.len() };
            let _unread = transport.memory.count_unread(unread_bytes);
            Ok(transport.socket.send(unsent).await?)
        });
        self.begin_writing(Writing {
            sent,
            responses,
            began: Instant::now(),
            claim: None,
            rest: None,
        });
        self.wake();
    }

    /// Whether the sending half is between responses, and no further one can follow.
    pub fn must_end(&self) -> bool {
        let has_answered_all = self.has_stopped_receiving() && !self.is_working();
        matches!(self.sending, Sending::Idle | Sending::Building)
            && (has_answered_all || self.course == Course::Broken)
    }

    /// Whether a response is on its way into the socket.
    pub fn is_sending(&self) -> bool {
        matches!(self.sending, Sending::Writing(_))
    }

    /// Whether the response to a pipelined request waits for room in the socket.
    pub fn is_acknowledging(&self) -> bool {
        matches!(&self.sending, Sending::Writing(writing) if writing.responses.are_pipelined)
    }

    /// Copies the small responses that are due to `output`, or else begins the first response.
    fn take_due<S: Service>(
        &mut self,
        server: &Server<S>,
        index: usize,
        output: &mut Output,
    ) -> Poll<()> {
        let Some(first) = self.queue.front() else { return Poll::Pending };
        let are_pipelined = first.claim.is_backlog();
        if !are_pipelined && matches!(self.sending, Sending::Idle) {
            assert!(self.queue.len() == 1, "a barrier is alone in the queue");
            self.sending = Sending::Building;
            if self.transport.memory.is_short() {
                let transport = self.transport.clone();
                let room = async move { transport.memory.room_for_response().await };
                self.sending = Sending::AwaitingMemory(Box::pin(room));
                return Poll::Ready(());
            }
        }

        let start = output.buffer.len();
        let mut count = 0;
        while let Some(pending) = self.queue.front_mut()
            && let Some(response) =
                pending.reply.poll_response(&mut Context::from_waker(&self.waker))
        {
            let room = SMALL_BYTES_MAX - (output.buffer.len() - start);
            if response.try_copy(&mut output.buffer, room) {
                let pending = self.queue.pop_front().expect("it was polled");
                self.release(pending.claim, None);
                count += 1;
            } else if count == 0 {
                self.respond(server);
                return Poll::Ready(());
            } else {
                // The earlier responses have to leave first.
                self.wake();
                break;
            }
        }
        if count == 0 {
            return Poll::Pending;
        }
        self.sending = Sending::Encoded(Responses { count, are_pipelined });
        output.add(index, self, start);
        Poll::Ready(())
    }

    /// Carries out the first response, which is due and does not fit into the output of a pass.
    fn respond<S: Service>(&mut self, server: &Server<S>) {
        let Some(Pending { reply: Reply::Ready(response), claim }) = self.queue.pop_front() else {
            unreachable!("the response is due");
        };
        let (parts, rest) = match response {
            Response::Parts(parts) => (parts, None),
            Response::Early(parts, rest) => (parts, Some(rest)),
            Response::Nothing => unreachable!("it takes no room"),
            Response::Close(reason) => {
                server.service.rejected(self.info.peer, &reason);
                server.engine.core().stats.connections_refused.add(1);
                // Later requests may have taken effect already, and still get their responses.
                self.stop_reading();
                self.sending = Sending::Idle;
                self.release(claim, None);
                return self.note_sent(1);
            }
        };
        let transport = self.transport.clone();
        let bulk = server.bulk.clone();
        self.begin_writing(Writing {
            sent: Box::pin(async move { large_response::send(&transport, &bulk, parts).await }),
            responses: Responses { count: 1, are_pipelined: claim.is_backlog() },
            began: Instant::now(),
            claim: Some(claim),
            rest,
        });
    }

    fn begin_writing(&mut self, writing: Writing) {
        self.transport.last_progress.set(writing.began);
        self.sending = Sending::Writing(Box::new(writing));
    }

    /// A failure closes the connection.
    fn end_writing<S>(&mut self, server: &Server<S>, result: Result<(), ResponseError>) {
        let Sending::Writing(writing) = std::mem::replace(&mut self.sending, Sending::Idle) else {
            unreachable!("the future was just polled");
        };
        let Writing { responses, began, claim, rest, .. } = *writing;
        if let Some(claim) = claim {
            self.release(claim, rest);
        }
        self.note_sent(responses.count);

        let Err(error) = result else {
            self.transport.note_progress();
            return server
                .engine
                .core()
                .stats
                .answer
                .record(self.transport.last_progress.get() - began);
        };
        let peer = self.info.peer;
        logger::debug!(target: LOGGER, %peer, %error, "connection closed during an answer");
        if responses.are_pipelined {
            self.give_up();
        } else {
            // The cause may be a file rather than the socket. No response follows this one, but the
            // client may not have read the earlier ones yet.
            self.stop_reading();
        }
    }

    fn begin_end<S>(&mut self, server: &Server<S>) {
        // Closing a socket with unread input resets it, and the client would lose its last
        // responses. A socket pair is never reset.
        if self.course == Course::Closing && !self.info.policy().is_in_process {
            self.sending = Sending::Lingering(Box::new(Linger::new(self.transport.clone())));
        } else {
            self.close(server);
        }
    }

    fn close<S>(&mut self, server: &Server<S>) {
        server.unregister(self);
        server.engine.core().stats.connections_closed.add(1);
        self.give_up();
        self.sending =
            Sending::Finishing(Box::pin(finish_unanswered(std::mem::take(&mut self.queue))));
    }
}

/// Waits for the requests of a broken connection. They get no responses, but their work goes on,
/// and their bytes count until it is done.
async fn finish_unanswered(queue: VecDeque<Pending>) {
    for Pending { reply, claim } in queue {
        if let Response::Early(_, rest) = reply.response().await {
            rest.await;
        }
        drop(claim);
    }
}
