//! The sending half of a connection: from a reply in its queue to the socket. This half also cleans
//! up when the connection has ended.
//!
//! The small responses that are due together leave in one send of a pass. Any other response gets a
//! future, and so do the bytes that the socket has no room for.

use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;
use std::time::Instant;

use bytes::Bytes;
use rustix::net::SendFlags;

use crate::internals::EngineInternals;
use crate::logger;
use crate::net::LOGGER;
use crate::net::connection::{Connection, Pending, Wait};
use crate::net::reply::Reply;
use crate::net::response::{self, Response, ResponseError, SMALL_BYTES_MAX};
use crate::net::server::{Server, Service};

/// Once a pass has encoded so many bytes, its further connections send theirs at once.
const OUTPUT_BYTES_MAX: usize = 48 << 10;

/// The sending half of one connection.
#[derive(Default)]
pub(super) struct Sender {
    wait: Option<Wait>,
    encoded: Encoded,
    /// Whether the first reply of the queue has waited for the memory to build its response.
    has_room: bool,
    /// Whether no further response follows `wait`.
    is_ending: bool,
}

/// One connection's responses in the [`Output`].
#[derive(Default)]
struct Encoded {
    range: Range<usize>,
    count: usize,
    are_pipelined: bool,
}

/// The small responses of all connections in a pass.
#[derive(Default)]
pub(super) struct Output {
    buffer: Vec<u8>,
    first_copy: Option<Instant>,
    first_send: Option<Instant>,
    sends: u32,
}

impl Sender {
    /// Puts the small responses that are due into `output`, or begins to send another response.
    pub fn encode<S: Service>(
        &mut self,
        server: &Rc<Server<S>>,
        connection: &Rc<Connection>,
        output: &mut Output,
    ) {
        let start = output.buffer.len();
        while connection.poll_wait(&mut self.wait).is_ready() && !self.is_ending {
            let mut queue = connection.queue.borrow_mut();
            let is_over = connection.has_stopped_receiving.get() && !connection.is_working();
            if is_over || connection.is_broken.get() {
                self.is_ending = true;
                if !connection.has_moved.get() {
                    self.wait = Some(Box::pin(close(server.clone(), connection.clone())));
                }
                continue;
            }

            let Some(Pending { reply, held }) = queue.front_mut() else { break };
            let is_pipelined = held.is_backlog();
            if !is_pipelined && !self.has_room && connection.transport.memory.is_short() {
                self.has_room = true;
                self.wait = Some(Box::pin(room_for_response(connection.clone())));
                continue;
            }
            let response = reply.poll_response(&mut connection.context());
            self.has_room = response.is_none();
            let Some(response) = response else { break };

            let room = SMALL_BYTES_MAX - (output.buffer.len() - start);
            let is_copied = response.try_copy(&mut output.buffer, room);
            if !is_copied && self.encoded.count != 0 {
                // The earlier responses have to leave first.
                connection.wake();
                break;
            }
            let pending = queue.pop_front().expect("it was polled");
            if is_copied {
                // The sweep for idle connections may run before the send.
                connection.last_progress.set(*output.first_copy.get_or_insert_with(Instant::now));
                connection.release(pending.held);
                self.encoded.count += 1;
                self.encoded.are_pipelined = is_pipelined;
            } else {
                self.wait = Some(Box::pin(respond(server.clone(), connection.clone(), pending)));
            }
        }
        self.encoded.range = start..output.buffer.len();
        if OUTPUT_BYTES_MAX < output.buffer.len() {
            self.send(server, connection, output);
            output.buffer.truncate(start);
        }
    }

    /// Sends the responses that [`Sender::encode`] has put into `output`.
    pub fn send<S: Service>(
        &mut self,
        server: &Rc<Server<S>>,
        connection: &Rc<Connection>,
        output: &mut Output,
    ) {
        if self.encoded.count == 0 {
            return;
        }
        let encoded = std::mem::take(&mut self.encoded);
        output.first_send.get_or_insert_with(Instant::now);
        let mut bytes = &output.buffer[encoded.range.clone()];
        if !connection.transport.is_encrypted() {
            // Sending the rest meets the same error.
            let _ = connection.transport.socket.send_now(&mut bytes, SendFlags::empty());
        }
        if bytes.is_empty() {
            output.sends += u32::from(!encoded.range.is_empty());
            connection.note_sent(encoded.count);
        } else {
            let rest = Bytes::copy_from_slice(bytes);
            self.wait =
                Some(Box::pin(send_rest(server.clone(), connection.clone(), rest, encoded)));
        }
        if connection.poll_wait(&mut self.wait).is_ready() && connection.has_stopped_receiving.get()
        {
            connection.wake();
        }
    }

    pub fn is_done(&self) -> bool {
        self.is_ending && self.wait.is_none()
    }
}

impl Output {
    /// Records the mean time of the pass's sends, and empties the buffer.
    pub fn end_pass<S>(&mut self, server: &Server<S>) {
        self.buffer.clear();
        self.first_copy = None;
        let sends = std::mem::take(&mut self.sends);
        if let Some(began) = self.first_send.take()
            && let Some(mean) = began.elapsed().checked_div(sends)
        {
            server.engine.core().stats.answer.record_many(mean, sends.into());
        }
    }
}

async fn room_for_response(connection: Rc<Connection>) {
    connection.transport.memory.room_for_response().await;
}

async fn send_rest<S>(
    server: Rc<Server<S>>,
    connection: Rc<Connection>,
    rest: Bytes,
    encoded: Encoded,
) {
    let began = begin_sending(&connection, encoded.are_pipelined);
    // The budget for requests limits the acknowledgements, but not the records of a small fetch.
    let unread_bytes = if encoded.are_pipelined { 0 } else { rest.len() };
    let _unread = connection.transport.memory.hold_unread(unread_bytes);
    let result = connection.transport.send(rest).await;
    end_sending(&server, &connection, began, result.map_err(Into::into));
    connection.note_sent(encoded.count);
}

/// Carries out a response that is due, and that a pass cannot send.
async fn respond<S: Service>(server: Rc<Server<S>>, connection: Rc<Connection>, pending: Pending) {
    let Pending { reply: Reply::Ready(response), held } = pending else {
        unreachable!("the response is due");
    };
    let (parts, remaining_work) = match response {
        Response::Parts(parts) => (Some(parts), None),
        Response::Early(parts, rest) => (Some(parts), Some(rest)),
        Response::Nothing => (None, None),
        Response::Close(reason) => {
            server.service.rejected(connection.info.peer, &reason);
            server.engine.core().stats.connections_refused.add(1);
            // Later requests may have taken effect already, and still get their responses.
            connection.stop_reading();
            (None, None)
        }
    };
    if let Some(parts) = parts {
        let began = begin_sending(&connection, held.is_backlog());
        let progress = || connection.last_progress.set(Instant::now());
        let result = response::send(&connection.transport, &server.bulk, parts, progress).await;
        end_sending(&server, &connection, began, result);
    }
    match remaining_work {
        Some(rest) => connection.release_after(rest, held),
        None => connection.release(held),
    }
    connection.note_sent(1);
}

/// Marks the connection as waiting for its client, and returns the time.
fn begin_sending(connection: &Connection, is_pipelined: bool) -> Instant {
    connection.is_sending.set(true);
    connection.is_acknowledging.set(is_pipelined);
    connection.last_progress.set(Instant::now());
    connection.last_progress()
}

/// Ends what [`begin_sending`] has begun. A failure closes the connection.
fn end_sending<S>(
    server: &Server<S>,
    connection: &Rc<Connection>,
    began: Instant,
    result: Result<(), ResponseError>,
) {
    connection.is_sending.set(false);
    let is_pipelined = connection.is_acknowledging.take();
    let Err(error) = result else {
        connection.last_progress.set(Instant::now());
        return server.engine.core().stats.answer.record(connection.last_progress() - began);
    };
    let peer = connection.info.peer;
    logger::debug!(target: LOGGER, %peer, %error, "connection closed during an answer");
    if is_pipelined {
        connection.give_up();
    } else {
        // The cause may be a file rather than the socket. No response follows this one, but the
        // client may not have read the earlier ones yet.
        connection.stop_reading();
    }
}

/// Closes the socket, and tells the service once the last requests have finished.
async fn close<S: Service>(server: Rc<Server<S>>, connection: Rc<Connection>) {
    // Closing a socket with unread input resets it, and the client would lose its last responses.
    // A socket pair is never reset.
    let may_be_reset = connection.closing.has_begun() && !connection.info.policy().is_in_process;
    if may_be_reset && !connection.is_broken.get() {
        connection.closing.linger(&connection.transport, connection.last_progress()).await;
    }
    server.forget(&connection);
    server.engine.core().stats.connections_closed.add(1);
    connection.permit.take();
    connection.transport.shut_down();
    let queue = std::mem::take(&mut *connection.queue.borrow_mut());
    finish_unanswered(queue).await;
    let token = connection.info.token().take();
    if let Some(token) = token {
        server.service.ended(token);
    }
}

/// Waits for the requests of a broken connection. They get no responses, but their work goes on,
/// and their bytes count until it is done.
async fn finish_unanswered(queue: VecDeque<Pending>) {
    for Pending { reply, held } in queue {
        if let Response::Early(_, rest) = reply.response().await {
            rest.await;
        }
        drop(held);
    }
}
