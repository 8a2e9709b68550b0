//! The server's thread: one ring, many sockets, ranges of one file.
//!
//! A request is two numbers of eight bytes: position and length. The response is its length in
//! eight bytes, then the range. A receive waits on every socket all the time, also while the
//! socket is spliced to. Sockets stay open until the server ends, so every completion finds its
//! connection.

use std::collections::VecDeque;
use std::fs::File;
use std::net::{Shutdown, TcpStream};
use std::os::fd::{AsRawFd, RawFd};
use std::sync::Arc;
use std::sync::mpsc::Sender;

use super::pipes::{Pipe, Pipes, hop_bytes_max};
use crate::failure::{Doing, ExperimentError};
use crate::measure::{self, Traced, Traces, u64_of, usize_of};
use crate::sys::mapping::Mapping;
use crate::sys::{Finished, Op, Ring};

/// The size of a request: a position and a length.
const REQUEST_BYTES: usize = 2 * size_of::<u64>();
const CORE: usize = 0;
/// Pipes in the pool, as many as the product has at most.
const PIPES_MAX: usize = 32;
const HEADER_BYTES: usize = size_of::<u64>();
const RING_ENTRIES: u32 = 1024;
const RECEIVE_BYTES: usize = 64 * REQUEST_BYTES;
/// The most bytes that are read into a buffer for one send.
const COPY_BYTES_MAX: u64 = 256 << 10;
/// The most that one `sendfile`, or one send of mapped memory, moves, so that one socket can't hold
/// the thread for long.
const SENDFILE_BYTES_MAX: u64 = 1 << 20;

/// How a range gets to a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Linked splices to a non-blocking socket.
    Splice,
    Sendfile,
    ReadSend,
    /// Like `ReadSend`, except that the network may take the buffer's pages instead of copying.
    ReadSendZeroCopy,
    /// Sends from memory that the file is mapped to.
    Mapped,
}

/// The server's counters.
pub struct Served {
    pub enters: u64,
    /// The tracepoint counts of the server's thread since its first request.
    pub traced: Traced,
}

/// The part of the file that is still to be sent.
#[derive(Clone, Copy)]
struct Range {
    at: u64,
    left: u64,
}

/// The phase of a socket's sending side. Every phase but `Idle` and `Waiting` has one chain in
/// flight, and a socket never has two transfers in flight.
enum Phase {
    Idle,
    Header,
    /// Waiting for a free pipe.
    Waiting,
    /// File to pipe, pipe to socket.
    BothHops {
        pipe: Pipe,
        bytes: u64,
    },
    /// Pipe to socket alone: the pipe held bytes.
    SecondHop {
        pipe: Pipe,
    },
    /// Waiting for room in the socket's send buffer.
    Full {
        pipe: Option<Pipe>,
    },
    Copying,
}

struct Connection {
    socket: TcpStream,
    requests: VecDeque<Range>,
    received: Vec<u8>,
    range: Range,
    phase: Phase,
}

struct Server {
    /// A chain's tag is twice the index of its connection, and one more for a transfer.
    ring: Ring,
    connections: Vec<Connection>,
    waiting: VecDeque<usize>,
    /// Connections that hold a pipe while their socket is full, the longest waiting first. Entries
    /// may be out of date.
    holders: VecDeque<usize>,
    pipes: Pipes,
    /// Buffers that nobody sends from.
    spare: Vec<Vec<u8>>,
    file: File,
    /// The mapping of the served file, if it is sent from memory.
    mapped: Option<Arc<Mapping>>,
    mode: Mode,
    traces: Traces,
    /// The counts of `traces` when the first request came.
    begun: Option<Traced>,
    /// Connections that the other side has not closed.
    open: usize,
}

/// Serves until all readers have closed. Sends on `ready` once it is set up.
pub fn serve(
    file: File,
    mode: Mode,
    sockets: Vec<TcpStream>,
    ready: &Sender<()>,
) -> Result<Served, ExperimentError> {
    measure::pin(CORE)?;
    let ring = Ring::new(RING_ENTRIES).doing("ring")?;
    let mapped = match mode {
        Mode::Mapped => Some(Arc::new(Mapping::read_only(&file).doing("map the file")?)),
        _ => None,
    };
    let mut server = Server {
        ring,
        open: sockets.len(),
        connections: sockets.into_iter().map(Connection::new).collect(),
        waiting: VecDeque::new(),
        holders: VecDeque::new(),
        pipes: Pipes::new(PIPES_MAX),
        spare: Vec::new(),
        file,
        mapped,
        mode,
        traces: Traces::of_this_thread(),
        begun: None,
    };
    for index in 0..server.open {
        server.receive(index, vec![0; RECEIVE_BYTES])?;
    }
    ready.send(()).map_err(|_| ExperimentError::Wrong("nobody waits for the server".to_owned()))?;
    server.run()?;
    let traced = server.begun.map_or(Traced::default(), |begun| server.traces.since(begun));
    Ok(Served { enters: server.ring.enters, traced })
}

impl Server {
    fn run(&mut self) -> Result<(), ExperimentError> {
        let mut finished = Vec::new();
        while 0 < self.open {
            self.ring.submit_and_wait(1).doing("enter")?;
            self.ring.reap(&mut finished);
            for chain in finished.drain(..) {
                let index = usize_of(chain.tag / 2);
                match chain.tag % 2 {
                    0 => self.received(index, chain)?,
                    _ => self.transferred(index, chain)?,
                }
            }
            self.serve_waiting()?;
        }
        Ok(())
    }

    fn socket(&self, index: usize) -> RawFd {
        self.connections[index].socket.as_raw_fd()
    }

    fn receive(&mut self, index: usize, buffer: Vec<u8>) -> Result<(), ExperimentError> {
        let op = Op::Receive { socket: self.socket(index), buffer };
        self.ring.push(u64_of(2 * index), vec![op]).doing("push")
    }

    fn received(&mut self, index: usize, mut chain: Finished) -> Result<(), ExperimentError> {
        let connection = &mut self.connections[index];
        let Some(Op::Receive { buffer, .. }) = chain.ops.pop() else {
            unreachable!("a receive is a chain of its own")
        };
        let count = usize::try_from(chain.results[0]).unwrap_or(0);
        if count == 0 {
            // The other side is gone; what is in flight to it ends by itself.
            self.open -= 1;
            return Ok(());
        }
        connection.received.extend_from_slice(&buffer[..count]);
        while let Some(range) = connection.next_request() {
            connection.requests.push_back(range);
        }
        let is_idle = matches!(connection.phase, Phase::Idle);
        self.receive(index, buffer)?;
        if is_idle { self.next_response(index) } else { Ok(()) }
    }

    fn next_response(&mut self, index: usize) -> Result<(), ExperimentError> {
        let connection = &mut self.connections[index];
        let Some(range) = connection.requests.pop_front() else {
            connection.phase = Phase::Idle;
            return Ok(());
        };
        connection.range = range;
        connection.phase = Phase::Header;
        if self.begun.is_none() {
            self.begun = Some(self.traces.start());
        }
        let socket = self.socket(index);
        let buffer = range.left.to_le_bytes().to_vec();
        self.start(index, vec![Op::Send { socket, buffer, len: HEADER_BYTES }])
    }

    fn start(&mut self, index: usize, ops: Vec<Op>) -> Result<(), ExperimentError> {
        self.ring.push(u64_of(2 * index + 1), ops).doing("push")
    }

    /// Goes on with a range, or with the next request when it is whole.
    fn go_on(&mut self, index: usize) -> Result<(), ExperimentError> {
        if self.connections[index].range.left == 0 {
            return self.next_response(index);
        }
        match self.mode {
            Mode::Splice => self.splice(index),
            Mode::Sendfile => self.sendfile(index),
            Mode::ReadSend | Mode::ReadSendZeroCopy => self.copy(index),
            Mode::Mapped => self.send_mapped(index),
        }
    }

    fn splice(&mut self, index: usize) -> Result<(), ExperimentError> {
        let Some(pipe) = self.take_pipe()? else {
            self.connections[index].phase = Phase::Waiting;
            self.waiting.push_back(index);
            return Ok(());
        };
        let Range { at, left } = self.connections[index].range;
        let bytes = left.min(hop_bytes_max(at));
        let len = u32::try_from(bytes).expect("a hop is below 1 MiB");
        let file = self.file.as_raw_fd();
        let socket = self.socket(index);
        let first = Op::Splice { from: file, at: Some(at), to: pipe.input(), len };
        let second = Op::Splice { from: pipe.out(), at: None, to: socket, len };
        self.connections[index].phase = Phase::BothHops { pipe, bytes };
        self.start(index, vec![first, second])
    }

    /// A pipe of the pool; when all are lent, the one that has waited
    /// longest for a full socket is closed. Its bytes are still in the file.
    fn take_pipe(&mut self) -> Result<Option<Pipe>, ExperimentError> {
        if let Some(pipe) = self.pipes.take()? {
            return Ok(Some(pipe));
        }
        while let Some(index) = self.holders.pop_front() {
            let Phase::Full { pipe } = &mut self.connections[index].phase else { continue };
            let Some(pipe) = pipe.take() else { continue };
            self.pipes.give_back(pipe);
            return self.pipes.take();
        }
        Ok(None)
    }

    fn serve_waiting(&mut self) -> Result<(), ExperimentError> {
        std::mem::take(&mut self.waiting).into_iter().try_for_each(|index| self.go_on(index))
    }

    fn sendfile(&mut self, index: usize) -> Result<(), ExperimentError> {
        let connection = &mut self.connections[index];
        while connection.range.left > 0 {
            let Range { mut at, left } = connection.range;
            let bytes = usize_of(left.min(SENDFILE_BYTES_MAX));
            match rustix::fs::sendfile(&connection.socket, &self.file, Some(&mut at), bytes) {
                Ok(count) => connection.range.advance(u64_of(count)),
                Err(rustix::io::Errno::AGAIN) => return self.wait_for_room(index, None),
                Err(_) => return self.fail(index, None),
            }
        }
        self.go_on(index)
    }

    fn copy(&mut self, index: usize) -> Result<(), ExperimentError> {
        let Range { at, left } = self.connections[index].range;
        let len = usize_of(left.min(COPY_BYTES_MAX));
        self.connections[index].phase = Phase::Copying;
        // A read of a cached range completes inline on the ring too, so it is a system call here.
        let mut buffer = self.spare.pop().unwrap_or_else(|| vec![0; usize_of(COPY_BYTES_MAX)]);
        let count = rustix::io::pread(&self.file, &mut buffer[..len], at).doing("read")?;
        assert_eq!(count, len, "the file ended early");
        let socket = self.socket(index);
        let send = match self.mode {
            Mode::ReadSendZeroCopy => Op::SendZeroCopy { socket, buffer, len },
            _ => Op::Send { socket, buffer, len },
        };
        self.start(index, vec![send])
    }

    fn send_mapped(&mut self, index: usize) -> Result<(), ExperimentError> {
        let Range { at, left } = self.connections[index].range;
        self.connections[index].phase = Phase::Copying;
        let len = u32::try_from(left.min(SENDFILE_BYTES_MAX)).expect("1 MiB at most");
        let file = self.mapped.clone().expect("the file is mapped in this mode");
        let socket = self.socket(index);
        self.start(index, vec![Op::SendMapped { socket, file, at, len }])
    }

    fn wait_for_room(&mut self, index: usize, pipe: Option<Pipe>) -> Result<(), ExperimentError> {
        if pipe.is_some() {
            self.holders.push_back(index);
        }
        self.connections[index].phase = Phase::Full { pipe };
        let socket = self.socket(index);
        self.start(index, vec![Op::PollWritable { socket }])
    }

    /// Ends a connection after an error in the middle of a response.
    fn fail(&mut self, index: usize, pipe: Option<Pipe>) -> Result<(), ExperimentError> {
        if let Some(pipe) = pipe {
            self.pipes.give_back(pipe);
        }
        let connection = &mut self.connections[index];
        connection.phase = Phase::Idle;
        let _already_gone = connection.socket.shutdown(Shutdown::Both);
        Ok(())
    }

    fn transferred(&mut self, index: usize, mut chain: Finished) -> Result<(), ExperimentError> {
        let phase = std::mem::replace(&mut self.connections[index].phase, Phase::Idle);
        if matches!(phase, Phase::Copying)
            && let Some(Op::Send { buffer, .. } | Op::SendZeroCopy { buffer, .. }) = chain.ops.pop()
        {
            self.spare.push(buffer);
        }
        match phase {
            Phase::Idle | Phase::Waiting => unreachable!("nothing was in flight"),
            Phase::Header if chain.results[0] == 8 => self.go_on(index),
            Phase::Header => self.fail(index, None),
            Phase::BothHops { pipe, bytes } => self.after_both_hops(index, pipe, bytes, &chain),
            Phase::SecondHop { pipe } => self.after_second_hop(index, pipe, chain.results[0]),
            Phase::Full { pipe: Some(pipe) } => self.second_hop(index, pipe),
            Phase::Full { pipe: None } => self.go_on(index),
            Phase::Copying => self.after_copy(index, chain.results[0]),
        }
    }

    fn after_both_hops(
        &mut self,
        index: usize,
        mut pipe: Pipe,
        bytes: u64,
        chain: &Finished,
    ) -> Result<(), ExperimentError> {
        let Ok(loaded) = u64::try_from(chain.results[0]) else {
            return self.fail(index, Some(pipe));
        };
        pipe.holds = loaded;
        if loaded < bytes {
            // A short hop ends the chain; what it moved is in the pipe.
            return self.second_hop(index, pipe);
        }
        self.after_second_hop(index, pipe, chain.results[1])
    }

    fn second_hop(&mut self, index: usize, pipe: Pipe) -> Result<(), ExperimentError> {
        let len = u32::try_from(pipe.holds).expect("a pipe holds 1 MiB at most");
        assert!(len > 0);
        let from = pipe.out();
        let to = self.socket(index);
        self.connections[index].phase = Phase::SecondHop { pipe };
        self.start(index, vec![Op::Splice { from, at: None, to, len }])
    }

    fn after_second_hop(
        &mut self,
        index: usize,
        mut pipe: Pipe,
        result: i32,
    ) -> Result<(), ExperimentError> {
        if result == -libc::EAGAIN {
            return self.wait_for_room(index, Some(pipe));
        }
        let moved = match u64::try_from(result) {
            Ok(moved) if moved > 0 => moved,
            _ => return self.fail(index, Some(pipe)),
        };
        pipe.holds -= moved;
        self.connections[index].range.advance(moved);
        if pipe.holds > 0 {
            return self.wait_for_room(index, Some(pipe));
        }
        self.pipes.give_back(pipe);
        self.go_on(index)
    }

    fn after_copy(&mut self, index: usize, result: i32) -> Result<(), ExperimentError> {
        match u64::try_from(result) {
            Ok(count) if count > 0 => {
                self.connections[index].range.advance(count);
                self.go_on(index)
            }
            _ => self.fail(index, None),
        }
    }
}

impl Range {
    fn advance(&mut self, bytes: u64) {
        assert!(bytes <= self.left);
        self.at += bytes;
        self.left -= bytes;
    }
}

impl Connection {
    fn new(socket: TcpStream) -> Connection {
        let requests = VecDeque::new();
        let range = Range { at: 0, left: 0 };
        Connection { socket, requests, received: Vec::new(), range, phase: Phase::Idle }
    }

    fn next_request(&mut self) -> Option<Range> {
        let (at, rest) = self.received.split_first_chunk::<{ size_of::<u64>() }>()?;
        let left = rest.first_chunk::<{ size_of::<u64>() }>()?;
        let range = Range { at: u64::from_le_bytes(*at), left: u64::from_le_bytes(*left) };
        self.received.drain(..REQUEST_BYTES);
        Some(range)
    }
}
