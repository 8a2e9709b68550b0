//! The one task that serves all connections of a shard.
//!
//! The task takes a group of ready connections through four *passes*: it receives from all of them,
//! starts their requests, encodes the responses that are due, and sends those. The kernel's code
//! and ours thus take turns in the processor's caches once for a group, and not for each request.
//! The buffers and the readings of the clock are shared too.
//!
//! A connection that is idle, or waits for a small response, is plain data. It has a future only
//! while it waits for something else, such as the rest of a large frame or room in its socket.

use std::future::poll_fn;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use slab::Slab;
use tokio::sync::mpsc::UnboundedReceiver;

use crate::net::accept::Arrival;
use crate::net::connection::{Connection, RequestKind};
use crate::net::ready::{Readiness, ReadyList};
use crate::net::receiving::{Input, Receiver};
use crate::net::sending::{Output, Sender};
use crate::net::server::{Server, Service};
use crate::shard::runtime;

/// The most connections in a group. After so many, the other tasks and new events get their turn.
const GROUP_CONNECTIONS_MAX: usize = 64;
/// The most responses to other requests than Produce that are built before they are sent.
const BARRIERS_MAX: usize = 16;

struct Passes<S> {
    server: Rc<Server<S>>,
    arrivals: UnboundedReceiver<Arrival>,
    entries: Slab<Entry>,
    ready: ReadyList,
    /// The indexes of the connections that are being served. No index occurs twice.
    group: Vec<usize>,
    input: Input,
    output: Output,
}

/// A connection and its futures. They refer to the connection, which therefore cannot own them.
struct Entry {
    connection: Rc<Connection>,
    readiness: Arc<Readiness>,
    receiver: Receiver,
    sender: Sender,
}

/// Serves the connections that arrive, for as long as the runtime lasts.
pub(super) async fn run<S: Service>(server: Rc<Server<S>>, arrivals: UnboundedReceiver<Arrival>) {
    let mut passes = Passes {
        server,
        arrivals,
        entries: Slab::new(),
        ready: ReadyList::default(),
        group: Vec::new(),
        input: Input::default(),
        output: Output::default(),
    };
    let mut served = 0;
    loop {
        poll_fn(|context| {
            passes.take_group(context);
            if passes.group.is_empty() {
                served = 0;
                return Poll::Pending;
            }
            Poll::Ready(())
        })
        .await;

        passes.receive().await;
        passes.input.start_requests(&passes.server);
        passes.respond().await;

        served += passes.group.len();
        if GROUP_CONNECTIONS_MAX <= served {
            served = 0;
            tokio::task::yield_now().await;
        }
    }
}

impl<S: Service> Passes<S> {
    fn take_group(&mut self, context: &mut Context<'_>) {
        while let Poll::Ready(Some(arrival)) = self.arrivals.poll_recv(context) {
            self.admit(arrival);
        }
        self.group.clear();
        self.ready.take(GROUP_CONNECTIONS_MAX, &mut self.group, context);
    }

    fn admit(&mut self, arrival: Arrival) {
        let readiness = self.ready.readiness(self.entries.vacant_key());
        let waker = Waker::from(readiness.clone());
        let Some(connection) = self.server.admit(arrival, waker) else { return };
        connection.wake();
        let receiver = Receiver::default();
        let sender = Sender::default();
        self.entries.insert(Entry { connection, readiness, receiver, sender });
    }

    async fn receive(&mut self) {
        for &index in &self.group {
            renew_budget().await;
            let Entry { connection, readiness, receiver, .. } = &mut self.entries[index];
            readiness.reset();
            if receiver.poll_readable(&self.server, connection).is_ready() {
                self.input.receive(&self.server, connection);
            }
        }
    }

    /// Sends the acknowledgements first, because other responses take much longer to build.
    async fn respond(&mut self) {
        let mut producers = 0;
        for place in 0..self.group.len() {
            let connection = &self.entries[self.group[place]].connection;
            if connection.last_request.get() != RequestKind::Barrier {
                self.group[producers..=place].rotate_right(1);
                producers += 1;
            }
        }
        let mut places = 0..producers;
        while places.start < self.group.len() {
            self.encode(places.clone()).await;
            self.send(places.clone());
            places = places.end..self.group.len().min(places.end + BARRIERS_MAX);
        }
    }

    async fn encode(&mut self, places: Range<usize>) {
        for &index in &self.group[places] {
            renew_budget().await;
            let Entry { connection, receiver, sender, .. } = &mut self.entries[index];
            receiver.wait_again(&self.server, connection);
            sender.encode(&self.server, connection, &mut self.output);
        }
    }

    fn send(&mut self, places: Range<usize>) {
        for &index in &self.group[places] {
            let Entry { connection, readiness, receiver, sender } = &mut self.entries[index];
            sender.send(&self.server, connection, &mut self.output);
            if sender.is_done() && receiver.is_done() && readiness.retire() {
                self.entries.remove(index);
            }
        }
        self.output.end_pass(&self.server);
    }
}

/// tokio lets a task make only so many operations at a time. Without a new budget, a connection
/// that has used them up would leave none to the connections after it.
async fn renew_budget() {
    if !tokio::task::coop::has_budget_remaining() {
        runtime::yield_to_tasks().await;
    }
}
