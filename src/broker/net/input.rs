//! The first two passes: they receive and decrypt, and then turn the bytes into started requests.
//!
//! Every frame of every connection takes the same way. [`Connection::begin_frame`] checks its
//! length and the budget, and [`Connection::start_requests`] the room for its request.

use std::ops::Range;
use std::time::{Duration, Instant};

use slab::Slab;

use crate::internals::{Clocks, EngineInternals};
use crate::net::connection::{Connection, Pending, RequestKind};
use crate::net::frames::{
    self, FrameError, FrameMemory, LENGTH_BYTES, PartialFrame, SMALL_BYTES_MAX, WholeFrame,
};
use crate::net::listener_policy::Admission;
use crate::net::read_ahead::{FIRST_READ_BYTES, ReadAhead};
use crate::net::receiving::{MaySpill, Receiving, Work};
use crate::net::reply::Reply;
use crate::net::server::{Server, Service};
use crate::net::transport::{Destination, Received};
use crate::units::{byte_count, usize_of};

/// A producer of small requests gets a read of this size, which usually brings all of them.
const LONG_READ_BYTES: usize = 64 << 10;
/// The buffer of a pass, which is small enough to stay in the processor's cache.
const INPUT_BYTES: usize = 2 * LONG_READ_BYTES;

/// Login frames up to this size count against the usual budget. Larger ones have a budget of their
/// own, so that anonymous clients cannot delay ordinary logins with them.
const USUAL_TOKEN_BYTES: usize = 16 << 10;

/// After requests that have taken so long, the shard reaps the disk's completions. The runtime
/// would first serve all ready connections, and the device would be idle during a burst.
const LONG_CALL: Duration = Duration::from_micros(100);

/// The plaintext that a pass has received from its connections.
#[derive(Default)]
pub(super) struct Input {
    buffer: Vec<u8>,
    filled: usize,
    /// The memory for TLS records on their way to a session, and for discarded input.
    scratch: Vec<u8>,
    /// The indexes of the connections that may start requests, with their parts of `buffer`.
    due: Vec<(usize, Range<usize>)>,
    frames: FrameMemory,
    pub intake: Intake,
}

/// Counts the received bytes and the pipelined requests that have started.
#[derive(Clone, Copy, Default)]
pub(super) struct Intake {
    pub bytes: usize,
    pub requests: usize,
}

impl Input {
    /// Whether the requests have to start before another receive.
    pub fn is_full(&self) -> bool {
        INPUT_BYTES < self.filled + LONG_READ_BYTES
    }

    /// Receives at most once, without waiting.
    pub fn take_from<S: Service>(
        &mut self,
        server: &Server<S>,
        index: usize,
        connection: &mut Connection,
        work: Work,
    ) {
        if work == Work::Start {
            return self.due.push((index, 0..0));
        }
        let start = self.filled;
        match self.receive(server, connection) {
            Ok(Received::Bytes(count)) => {
                self.due.push((index, start..self.filled));
                self.intake.bytes += count;
            }
            Ok(Received::Nothing | Received::Incomplete(_)) => {}
            Ok(Received::NeedsPermit) => connection.wait_for_tls_permit(server),
            Ok(Received::End) if connection.is_in_frame() => {
                connection.reject(server, &FrameError::Cut { missing: connection.missing_bytes() });
            }
            Ok(Received::End) => connection.stop_receiving(Receiving::Stopped),
            Err(error) => connection.reject(server, &error.into()),
        }
    }

    /// Starts the requests that need not wait. The connections keep the other bytes.
    pub fn start_requests<S: Service>(
        &mut self,
        server: &Server<S>,
        connections: &mut Slab<Connection>,
    ) {
        if self.due.is_empty() {
            return;
        }
        let now = Clocks::read();
        let mut pipelined_count = 0;
        for (index, range) in self.due.drain(..) {
            let connection = &mut connections[index];
            connection.transport.last_progress.set(now.steady);
            let mut head = std::mem::take(&mut connection.head);
            let is_fresh = !range.is_empty();
            let all = if is_fresh { &self.buffer[range] } else { head.bytes() };
            let mut rest = all;
            pipelined_count += connection.start_requests(server, &mut rest, &mut self.frames, now);
            if connection.has_stopped_receiving() {
                continue;
            }
            if is_fresh {
                head = ReadAhead::new(rest.to_vec(), &server.kept_bytes);
            } else {
                head.consume(all.len() - rest.len());
            }
            connection.head = head;
        }
        self.filled = 0;
        self.intake.requests += usize_of(pipelined_count.into());
        note_started(server, pipelined_count, now.steady);
    }

    fn receive<S>(
        &mut self,
        server: &Server<S>,
        connection: &mut Connection,
    ) -> std::io::Result<Received> {
        let Connection { receiving, transport, head, last_request, habits, .. } = connection;
        match receiving {
            Receiving::NeedsBytes => {
                let expects_many = *last_request == RequestKind::SmallPipelined;
                let reads_ahead = expects_many && server.kept_bytes.has_room();
                let room = if reads_ahead { LONG_READ_BYTES } else { FIRST_READ_BYTES };
                if self.buffer.is_empty() {
                    self.buffer = vec![0; INPUT_BYTES];
                }
                let place = &mut self.buffer[self.filled..][..room];
                let (kept, free) = place.split_at_mut(head.bytes().len());
                let received = transport.receive(Destination::Slice(free), &mut self.scratch)?;
                if let Received::Bytes(count) = received {
                    kept.copy_from_slice(head.bytes());
                    self.filled += kept.len() + count;
                }
                Ok(received)
            }
            Receiving::InFrame(frame) => {
                let received = transport.receive(frame.destination(), &mut self.scratch)?;
                if let Received::Bytes(count) = received {
                    *head = ReadAhead::short(frame.note_received(count));
                }
                Ok(received)
            }
            Receiving::Discarding => {
                let received = transport.discard(&mut self.scratch)?;
                if let Received::Bytes(_) = received {
                    habits.note_late_input();
                    return Ok(Received::Nothing);
                }
                Ok(received)
            }
            _ => unreachable!("no other state receives"),
        }
    }
}

impl Connection {
    /// Starts requests from the start of `bytes` until one has to wait, or the bytes run out.
    /// Returns the number of the pipelined ones.
    fn start_requests<S: Service>(
        &mut self,
        server: &Server<S>,
        bytes: &mut &[u8],
        memory: &mut FrameMemory,
        now: Clocks,
    ) -> u32 {
        let mut pipelined_count = 0;
        loop {
            if let Err(error) = self.complete_frame(server, bytes, memory) {
                self.reject(server, &error);
            }
            let Receiving::Whole(frame) = &self.receiving else { break };
            let is_pipelined = frame.claim.is_backlog();
            if !self.has_room(server, is_pipelined) {
                break;
            }
            self.start_request(server, now);
            pipelined_count += u32::from(is_pipelined);
        }
        if !matches!(self.receiving, Receiving::InFrame(_) | Receiving::Waiting(_)) {
            self.transport.end_frame();
        }
        pipelined_count
    }

    /// Takes the next frame as far towards [`Receiving::Whole`] as `bytes` and the limits allow.
    fn complete_frame<S: Service>(
        &mut self,
        server: &Server<S>,
        bytes: &mut &[u8],
        memory: &mut FrameMemory,
    ) -> Result<(), FrameError> {
        if matches!(self.receiving, Receiving::NeedsBytes | Receiving::HasBytes) {
            self.receiving = Receiving::NeedsBytes;
            if bytes.is_empty() {
                return Ok(());
            }
            if self.obstacle(server, bytes.len()).is_some() {
                self.receiving = Receiving::HasBytes;
                return Ok(());
            }
            self.begin_frame(server, bytes)?;
        }

        let Receiving::InFrame(partial) = &mut self.receiving else { return Ok(()) };
        let Some(frame) = partial.fill(bytes, memory)? else { return Ok(()) };
        let Receiving::InFrame(partial) =
            std::mem::replace(&mut self.receiving, Receiving::Stopped)
        else {
            unreachable!("the frame was just filled");
        };
        let frame = partial.finish(frame);
        server.engine.core().stats.requests.add(1);
        self.habits.note_request(frame.claim.is_backlog(), self.is_working());
        self.receiving = Receiving::Whole(frame);
        Ok(())
    }

    /// Checks the length of the frame at the start of `bytes`, and charges the frame to the budget.
    fn begin_frame<S: Service>(
        &mut self,
        server: &Server<S>,
        bytes: &mut &[u8],
    ) -> Result<(), FrameError> {
        let Some(length) = frames::announced_length(bytes, server.options.frame_bytes_max)? else {
            return Ok(());
        };
        let is_logging_in = matches!(self.info.admission(), Admission::Pending(_));
        if is_logging_in && self.refuse_before_login(length) {
            return Ok(());
        }
        // A frame that is only announced is charged nothing.
        if bytes.len() < FIRST_READ_BYTES.min(LENGTH_BYTES + length) {
            return Ok(());
        }
        let start = &bytes[LENGTH_BYTES..bytes.len().min(LENGTH_BYTES + length)];
        // A frame gets the permit for TLS records before its share of the budget. Otherwise frames
        // that have one of the two would wait for each other.
        if start.len() < length && !self.transport.try_permit_frame(length) {
            self.receiving = Receiving::HasBytes;
            self.wait_for_tls_permit(server);
            return Ok(());
        }

        let is_large_token = is_logging_in && USUAL_TOKEN_BYTES < length;
        let budget = if is_large_token { &server.login_budget } else { &server.budget };
        let is_pipelined = !is_logging_in && server.service.is_pipelined(start);
        let mut frame =
            PartialFrame::new(length, budget, is_pipelined, self.transport.is_encrypted());
        let is_admitted = frame.try_admit();
        *bytes = &bytes[LENGTH_BYTES..];
        self.receiving = Receiving::InFrame(frame);
        if !is_admitted {
            self.wait_for_budget(server, MaySpill::Yes);
        }
        Ok(())
    }

    /// Before its login a client may send only small frames. Returns whether this one is refused.
    fn refuse_before_login(&mut self, length: usize) -> bool {
        let policy = self.info.policy();
        let Some(limit) = policy.login_bytes_max.filter(|limit| *limit < byte_count(length)) else {
            return false;
        };
        self.wait(async move |_| {
            tokio::time::sleep(policy.refusal_delay).await;
            Err(FrameError::BeforeLogin { length, limit: limit.0 })
        });
        true
    }

    /// Hands the whole frame to the service. The next pass polls the reply, so nobody is woken.
    fn start_request<S: Service>(&mut self, server: &Server<S>, now: Clocks) {
        let Receiving::Whole(frame) = std::mem::replace(&mut self.receiving, Receiving::NeedsBytes)
        else {
            unreachable!("only a whole frame starts");
        };
        let WholeFrame { bytes, mut claim } = frame;
        self.transport.memory.release_spliced();
        self.transport.coalescing.request_taken(bytes.len());
        self.last_request = match bytes.len() {
            _ if !claim.is_backlog() => RequestKind::Barrier,
            ..=SMALL_BYTES_MAX => RequestKind::SmallPipelined,
            _ => RequestKind::LargePipelined,
        };
        let reply = server.service.call(bytes, &self.info, now);
        claim.add_overhead(self.info.state.request_memory.take());
        if matches!(reply, Reply::Blocking(_)) {
            self.receiving = Receiving::Calling(Box::new(Pending { reply, claim }));
        } else {
            self.queue_reply(Pending { reply, claim });
        }
    }

    /// The number of bytes that the current frame, or else its length, lacks.
    fn missing_bytes(&self) -> usize {
        match &self.receiving {
            Receiving::InFrame(frame) => frame.missing_bytes(),
            _ => frames::missing_after(self.head.bytes()),
        }
    }
}

/// Records the mean time of the pipelined requests that have started since `began`.
fn note_started<S>(server: &Server<S>, pipelined_count: u32, began: Instant) {
    let core = server.engine.core();
    let took = began.elapsed();
    if let Some(mean) = took.checked_div(pipelined_count) {
        core.stats.parse.record_many(mean, pipelined_count.into());
    }
    if LONG_CALL < took {
        core.runner.enter_and_reap();
    }
}
