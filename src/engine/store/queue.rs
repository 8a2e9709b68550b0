//! The queue from the callers to one shard, which bounds the bytes of unacknowledged appends.
//!
//! An append beyond the bound waits in line, and the shard admits it when earlier ones are
//! acknowledged. So no append depends on its caller's polling. A caller who gives up takes its
//! append out of the line, which leaves only memory that some caller still waits for.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

use super::Error;
use super::append::Append;
use super::pending::{Pending, answer};
use super::shard::Shard;
use crate::shard::runtime;

/// A larger append is admitted when it is alone.
const ADMITTED_BYTES_MAX: usize = 8 << 20;

pub(super) enum Command {
    Append(Append),
    Call(Box<dyn FnOnce(Rc<Shard>) + Send>),
}

#[derive(Default)]
pub(super) struct Queue {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    ready: Vec<Command>,
    /// The appends that are not admitted yet, by their tickets.
    waiting: BTreeMap<u64, Append>,
    next_ticket: u64,
    admitted_bytes: usize,
    is_closed: bool,
}

/// An append's place in the line, which is given up when this is dropped.
pub(super) struct Ticket {
    queue: Arc<Queue>,
    number: u64,
}

impl Queue {
    /// Returns a ticket if the append has to wait.
    pub fn append(self: &Arc<Self>, append: Append) -> Option<Ticket> {
        let mut state = self.lock();
        if state.is_closed {
            return None;
        }
        if state.waiting.is_empty() && has_room(state.admitted_bytes, &append) {
            state.admitted_bytes += append.bytes_max;
            self.push(state, Command::Append(append));
            return None;
        }
        let number = state.next_ticket;
        state.next_ticket += 1;
        state.waiting.insert(number, append);
        Some(Ticket { queue: self.clone(), number })
    }

    /// Runs `work` as a task of the shard, which ends early if the result is dropped.
    pub fn call<T, F>(&self, work: impl FnOnce(Rc<Shard>) -> F + Send + 'static) -> Pending<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + 'static,
    {
        let (mut reply, pending) = Pending::new();
        let start = move |shard| {
            runtime::spawn(async move {
                tokio::select! {
                    biased;
                    result = work(shard) => answer(reply, result),
                    () = reply.closed() => {}
                }
            });
        };
        let state = self.lock();
        if !state.is_closed {
            self.push(state, Command::Call(Box::new(start)));
        }
        pending
    }

    /// Takes no further commands. Those that it has are still carried out.
    pub fn close(&self) {
        self.lock().is_closed = true;
        self.changed.notify_one();
    }

    /// Closes the queue and fails all its commands, because the shard has ended.
    pub fn abandon(&self) {
        let closed = State { is_closed: true, ..State::default() };
        let abandoned = std::mem::replace(&mut *self.lock(), closed);
        // This wakes callers, whose code must not run under the lock.
        drop(abandoned);
    }

    /// Waits for commands and moves them into the empty `commands`. Returns `false` once the queue
    /// is closed and all appends are answered.
    pub async fn receive(&self, commands: &mut Vec<Command>) -> bool {
        loop {
            let is_finished = {
                let mut state = self.lock();
                state.admit();
                std::mem::swap(&mut state.ready, commands);
                state.is_closed && state.admitted_bytes == 0
            };
            if !commands.is_empty() || is_finished {
                return !commands.is_empty();
            }
            self.changed.notified().await;
        }
    }

    /// Makes room, because appends of so many bytes were answered.
    pub fn release(&self, bytes: usize) {
        let mut state = self.lock();
        state.admitted_bytes -= bytes;
        if state.is_closed || !state.waiting.is_empty() {
            self.changed.notify_one();
        }
    }

    fn push(&self, mut state: MutexGuard<'_, State>, command: Command) {
        let is_first = state.ready.is_empty();
        state.ready.push(command);
        drop(state);
        if is_first {
            self.changed.notify_one();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn admit(&mut self) {
        while let Some(first) = self.waiting.first_entry()
            && has_room(self.admitted_bytes, first.get())
        {
            self.admitted_bytes += first.get().bytes_max;
            self.ready.push(Command::Append(first.remove()));
        }
    }
}

fn has_room(admitted_bytes: usize, append: &Append) -> bool {
    admitted_bytes == 0 || admitted_bytes + append.bytes_max <= ADMITTED_BYTES_MAX
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let withdrawn = self.queue.lock().waiting.remove(&self.number);
        // The next append in line may be small enough for the room that there is.
        if withdrawn.is_some() {
            self.queue.changed.notify_one();
        }
    }
}
