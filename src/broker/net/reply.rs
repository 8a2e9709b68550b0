//! Replies: the forms in which a request waits for its response, in its connection's queue.

use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use crate::net::response::Response;

/// The service's immediate result for a request: a response, or the means to wait for one.
pub enum Reply {
    /// The response is complete.
    Ready(Response),
    /// The request has taken effect, and waits in a table. Later responses wait for it.
    Waiting(Ticket),
    /// The request has taken effect, and its response comes later. Later responses wait for it.
    Later(Pin<Box<dyn Future<Output = Response>>>),
    /// The request has not taken effect yet. Its connection starts no further request until this
    /// future has returned another reply.
    Blocking(Pin<Box<dyn Future<Output = Reply>>>),
}

/// Requests that wait as plain data, which saves each of them a future.
pub trait Table {
    /// Removes a request and returns its next reply, if the request has waited long enough.
    fn poll(&self, key: usize, context: &mut Context<'_>) -> Poll<Reply>;

    /// Removes a request whose response nobody wants.
    fn forget(&self, key: usize);
}

/// A request's place in a [`Table`].
pub struct Ticket {
    table: Rc<dyn Table>,
    /// This is `None` once the table has removed the request.
    key: Option<usize>,
}

impl Ticket {
    /// Names the request that `table` has under `key`.
    pub fn new(table: Rc<dyn Table>, key: usize) -> Ticket {
        Ticket { table, key: Some(key) }
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Reply> {
        let key = self.key.expect("the next reply replaces the ticket");
        let reply = ready!(self.table.poll(key, context));
        self.key = None;
        Poll::Ready(reply)
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.table.forget(key);
        }
    }
}

impl Reply {
    /// Returns the response if it is complete. Otherwise its completion wakes the context.
    pub(super) fn poll_response(&mut self, context: &mut Context<'_>) -> Option<&mut Response> {
        loop {
            let next = match self {
                Reply::Ready(response) => return Some(response),
                Reply::Waiting(ticket) => ticket.poll(context),
                Reply::Later(response) => response.as_mut().poll(context).map(Reply::Ready),
                Reply::Blocking(reply) => reply.as_mut().poll(context),
            };
            let Poll::Ready(next) = next else { return None };
            *self = next;
        }
    }

    /// Polls until the request has taken effect.
    pub(super) fn poll_unblocked(&mut self, context: &mut Context<'_>) -> Poll<()> {
        while let Reply::Blocking(reply) = self {
            *self = ready!(reply.as_mut().poll(context));
        }
        Poll::Ready(())
    }

    /// Waits for the response.
    pub(crate) async fn response(mut self) -> Response {
        poll_fn(|context| match self.poll_response(context) {
            Some(response) => Poll::Ready(std::mem::replace(response, Response::Nothing)),
            None => Poll::Pending,
        })
        .await
    }
}
