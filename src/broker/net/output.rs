//! The small responses of all connections in a pass. They are encrypted where they are encoded, and
//! leave together: with io_uring as one batch on the shard's ring.

use std::ops::Range;
use std::os::fd::AsFd;
use std::time::Instant;

use slab::Slab;
use smallvec::SmallVec;

use crate::internals::{EngineInternals, Outgoing};
use crate::net::connection::Connection;
use crate::net::passes::GROUP_CONNECTIONS_MAX;
use crate::net::server::Server;

/// Once a pass has encoded so many bytes, it sends them before it encodes more.
const OUTPUT_BYTES_MAX: usize = 48 << 10;

#[derive(Default)]
pub(super) struct Output {
    pub buffer: Vec<u8>,
    /// The index of each connection that has responses in `buffer`, and their unsent bytes.
    parts: Vec<(usize, Range<usize>)>,
    first_copy: Option<Instant>,
}

impl Output {
    pub fn is_full(&self) -> bool {
        OUTPUT_BYTES_MAX < self.buffer.len()
    }

    /// Notes that the buffer has a connection's responses from `start` on.
    pub fn add(&mut self, index: usize, connection: &mut Connection, start: usize) {
        // The sweep for idle connections may run before the send.
        connection.transport.last_progress.set(*self.first_copy.get_or_insert_with(Instant::now));
        if connection.transport.encrypt_end(&mut self.buffer, start).is_err() {
            self.buffer.truncate(start);
            connection.give_up();
        }
        self.parts.push((index, start..self.buffer.len()));
    }

    /// Gives each socket as much as it has room for, and each connection the rest of its bytes.
    pub fn send<S>(&mut self, server: &Server<S>, connections: &mut Slab<Connection>) {
        if self.parts.is_empty() {
            return;
        }
        let began = Instant::now();
        let mut sends = SmallVec::<_, GROUP_CONNECTIONS_MAX>::new();
        for (index, range) in &self.parts {
            let socket = connections[*index].transport.socket.as_fd();
            sends.push(Outgoing { socket, unsent: &self.buffer[range.clone()] });
        }
        let core = server.engine.core();
        core.send_without_waiting(&mut sends);

        let mut finished_count = 0;
        for ((_, range), send) in self.parts.iter_mut().zip(sends) {
            finished_count += u32::from(send.unsent.is_empty() && range.start < range.end);
            range.start = range.end - send.unsent.len();
        }
        if let Some(mean) = began.elapsed().checked_div(finished_count) {
            core.stats.answer.record_many(mean, finished_count.into());
        }
        for (index, range) in self.parts.drain(..) {
            connections[index].note_output_sent(&self.buffer[range]);
        }
        self.buffer.clear();
        self.first_copy = None;
    }
}
