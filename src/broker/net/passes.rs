//! The one task that serves all connections of a shard.
//!
//! The task takes a group of ready connections through four *passes*: it receives from all of them,
//! starts their requests, encodes the responses that are due, and sends those. The kernel's code
//! and ours thus take turns in the processor's caches once for a group, and not for each request.
//! The buffers and the readings of the clock are shared too.
//!
//! A connection that is idle, receives a frame or waits for a small response is plain data. It has
//! a future only while it waits for something else, such as the budget or room in its socket.

use std::future::poll_fn;
use std::ops::Range;
use std::rc::Rc;
use std::task::{Context, Poll};

use tokio::sync::mpsc::UnboundedReceiver;

use crate::net::accept::Arrival;
use crate::net::connection::RequestKind;
use crate::net::input::{Input, Intake};
use crate::net::output::Output;
use crate::net::ready::ReadyList;
use crate::net::server::{Server, Service};
use crate::shard::runtime;

/// The most connections in a group.
pub(super) const GROUP_CONNECTIONS_MAX: usize = 64;
/// The other tasks and new events get their turn after a whole group, or after so many bytes or
/// requests.
const BYTES_MAX: usize = 8 << 20;
const REQUESTS_MAX: usize = 2048;
/// The most responses to other requests than Produce that are built before they are sent.
const BARRIERS_MAX: usize = 16;

struct Passes<S> {
    server: Rc<Server<S>>,
    arrivals: UnboundedReceiver<Arrival>,
    ready: ReadyList,
    /// The indexes of the connections that are being served. No index occurs twice.
    group: Vec<usize>,
    input: Input,
    output: Output,
    /// The number of connections that were served since the last turn of the other tasks.
    served: usize,
}

/// Serves the connections that arrive, for as long as the runtime lasts.
pub(super) async fn run<S: Service>(server: Rc<Server<S>>, arrivals: UnboundedReceiver<Arrival>) {
    let mut passes = Passes {
        server,
        arrivals,
        ready: ReadyList::default(),
        group: Vec::new(),
        input: Input::default(),
        output: Output::default(),
        served: 0,
    };
    loop {
        poll_fn(|context| {
            passes.take_group(context);
            if passes.group.is_empty() {
                passes.begin_count();
                return Poll::Pending;
            }
            Poll::Ready(())
        })
        .await;

        passes.receive().await;
        passes.respond().await;

        passes.served += passes.group.len();
        if passes.has_had_its_turn() {
            passes.begin_count();
            tokio::task::yield_now().await;
        }
    }
}

impl<S: Service> Passes<S> {
    fn has_had_its_turn(&self) -> bool {
        let Intake { bytes, requests } = self.input.intake;
        GROUP_CONNECTIONS_MAX <= self.served || BYTES_MAX <= bytes || REQUESTS_MAX <= requests
    }

    fn begin_count(&mut self) {
        self.served = 0;
        self.input.intake = Intake::default();
    }

    fn take_group(&mut self, context: &mut Context<'_>) {
        while let Poll::Ready(Some(arrival)) = self.arrivals.poll_recv(context) {
            self.server.admit(arrival, &self.ready);
        }
        self.group.clear();
        self.ready.take(GROUP_CONNECTIONS_MAX, &mut self.group, context);
    }

    /// Receives once from each connection, and starts the requests.
    async fn receive(&mut self) {
        let server = &*self.server;
        for &index in &self.group {
            renew_budget().await;
            let mut connections = server.connections.borrow_mut();
            if self.input.is_full() {
                self.input.start_requests(server, &mut connections);
            }
            let connection = &mut connections[index];
            connection.readiness.reset();
            if let Poll::Ready(work) = connection.poll_receiving(server) {
                self.input.take_from(server, index, connection, work);
            }
        }
        self.input.start_requests(server, &mut server.connections.borrow_mut());
    }

    /// Sends the acknowledgements first, because other responses take much longer to build.
    async fn respond(&mut self) {
        let mut producers = 0;
        for place in 0..self.group.len() {
            let last_request = self.server.connections.borrow()[self.group[place]].last_request;
            if last_request != RequestKind::Barrier {
                self.group[producers..=place].rotate_right(1);
                producers += 1;
            }
        }
        let mut places = 0..producers;
        while places.start < self.group.len() {
            self.send(places.clone()).await;
            self.settle(places.clone()).await;
            places = places.end..self.group.len().min(places.end + BARRIERS_MAX);
        }
    }

    async fn send(&mut self, places: Range<usize>) {
        let server = &*self.server;
        for &index in &self.group[places] {
            renew_budget().await;
            let mut connections = server.connections.borrow_mut();
            // Either result means that the half has nothing more to do in this pass.
            let _ = connections[index].poll_sending(server, index, &mut self.output);
            if self.output.is_full() {
                self.output.send(server, &mut connections);
            }
        }
        self.output.send(server, &mut server.connections.borrow_mut());
    }

    async fn settle(&mut self, places: Range<usize>) {
        for &index in &self.group[places] {
            renew_budget().await;
            let mut connections = self.server.connections.borrow_mut();
            let connection = &mut connections[index];
            connection.settle(&self.server);
            if connection.is_done() && connection.readiness.retire() {
                connections.remove(index);
            }
        }
    }
}

/// tokio lets a task make only so many operations at a time. Without a new budget, a connection
/// that has used them up would leave none to the connections after it.
async fn renew_budget() {
    if !tokio::task::coop::has_budget_remaining() {
        runtime::yield_to_tasks().await;
    }
}
