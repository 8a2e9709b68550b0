//! The floor's connections: frames come in, and responses wait for the journal.

use std::io::{self, Write};
use std::mem;
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd;

use super::protocol::{self, Due, SIZE_BYTES};
use super::store::Store;
use crate::failure::{Doing, ExperimentError};
use crate::measure::{u64_of, usize_of};
use crate::sys::{Finished, Op, Ring};

/// A producer's requests in flight fit, so that a frame is rarely split and copied.
const RECEIVE_BYTES: usize = 512 << 10;

#[derive(Default)]
pub struct Connections {
    /// A closed connection leaves `None`, because the two lists may still have its number.
    all: Vec<Option<Connection>>,
    open: usize,
    /// The connections with responses that wait for the next commit.
    waiting: Vec<usize>,
    /// The connections with responses that wait for the commit in flight.
    committing: Vec<usize>,
}

struct Connection {
    socket: TcpStream,
    /// The beginning of a frame whose end has not arrived.
    partial: Vec<u8>,
    responses: Vec<u8>,
    /// How much of `responses` the commit in flight covers.
    committing_bytes: usize,
}

impl Connections {
    pub fn is_empty(&self) -> bool {
        self.open == 0
    }

    pub fn accept(&mut self, listener: &TcpListener, ring: &mut Ring) -> io::Result<()> {
        let (socket, _) = listener.accept()?;
        socket.set_nodelay(true)?;
        let receive = Op::Receive { socket: socket.as_raw_fd(), buffer: vec![0; RECEIVE_BYTES] };
        ring.push(u64_of(self.all.len()), vec![receive])?;
        let partial = Vec::new();
        let responses = Vec::new();
        self.all.push(Some(Connection { socket, partial, responses, committing_bytes: 0 }));
        self.open += 1;
        Ok(())
    }

    /// Handles what a receive has brought, and begins the next receive.
    pub fn receive(
        &mut self,
        chain: Finished,
        store: &mut Store,
        ring: &mut Ring,
    ) -> Result<(), ExperimentError> {
        let at = usize_of(chain.tag);
        let (Op::Receive { buffer, .. }, Ok(length @ 1..)) =
            (&chain.ops[0], usize::try_from(chain.results[0]))
        else {
            self.all[at] = None;
            self.open -= 1;
            return Ok(());
        };
        let connection = self.all[at].as_mut().expect("only an open connection receives");
        let was_waiting = connection.is_waiting();
        connection.receive(&buffer[..length], store)?;
        if connection.is_waiting() && !was_waiting {
            self.waiting.push(at);
        }
        ring.push(chain.tag, chain.ops).doing("receive")
    }

    /// Notes that the commit which begins now covers all responses so far.
    pub fn begin_commit(&mut self) {
        assert!(self.committing.is_empty());
        mem::swap(&mut self.waiting, &mut self.committing);
        for at in &self.committing {
            if let Some(connection) = &mut self.all[*at] {
                connection.committing_bytes = connection.responses.len();
            }
        }
    }

    /// Sends the responses of the finished commit, with one call for each connection.
    pub fn acknowledge(&mut self) {
        for at in self.committing.drain(..) {
            if let Some(connection) = &mut self.all[at] {
                let bytes = mem::take(&mut connection.committing_bytes);
                connection.send(bytes);
            }
        }
    }
}

impl Connection {
    fn is_waiting(&self) -> bool {
        self.committing_bytes < self.responses.len()
    }

    fn receive(&mut self, bytes: &[u8], store: &mut Store) -> Result<(), ExperimentError> {
        let mut partial = mem::take(&mut self.partial);
        if partial.is_empty() {
            let used = self.handle_frames(bytes, store)?;
            partial.extend_from_slice(&bytes[used..]);
        } else {
            partial.extend_from_slice(bytes);
            let used = self.handle_frames(&partial, store)?;
            partial.drain(..used);
        }
        self.partial = partial;
        Ok(())
    }

    /// Returns how many bytes the complete frames had.
    fn handle_frames(&mut self, bytes: &[u8], store: &mut Store) -> Result<usize, ExperimentError> {
        let mut used = 0;
        while let Some((size, rest)) = bytes[used..].split_first_chunk::<SIZE_BYTES>()
            && let Some(request) = rest.get(..usize_of(u64::from(u32::from_be_bytes(*size))))
        {
            let is_first = self.responses.is_empty();
            let due = protocol::respond(request, &mut self.responses, |partition, batch| {
                store.append(partition, batch)
            });
            let due =
                due.ok_or_else(|| ExperimentError::Wrong("a request is invalid".to_owned()))?;
            if due == Due::Now && is_first {
                self.send(self.responses.len());
            }
            used += SIZE_BYTES + request.len();
        }
        Ok(used)
    }

    /// The load generator always reads, so this call does not block.
    fn send(&mut self, bytes: usize) {
        // A broken connection is closed when its receive fails.
        drop(self.socket.write_all(&self.responses[..bytes]));
        self.responses.drain(..bytes);
    }
}
