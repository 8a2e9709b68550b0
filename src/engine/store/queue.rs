//! The queue from the callers to one shard, which bounds the bytes of unacknowledged appends.
//!
//! An append that is within the bound is *admitted*: the shard will carry it out. Any other append
//! waits in line until earlier ones are acknowledged. The shard itself admits it then, so no append
//! depends on being polled by its caller. Other writes wait in the same line, and reads pass it.

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

use super::Error;
use super::liveness::Liveness;
use super::pending::Pending;
use super::shard::Shard;
use super::waiters::Waiters;
use super::write::Write;
use crate::shard::runtime;

/// The bound on the bytes of admitted appends. A larger append is admitted when it is the only one.
pub(super) const ADMITTED_BYTES_MAX: usize = 8 << 20;

#[expect(clippy::large_enum_variant, reason = "a box would cost each append an allocation")]
pub(super) enum Command {
    Write(Write),
    /// A read that answers without waiting for further records.
    Read(SpawnTask),
    /// Any other work.
    Call(SpawnTask),
}

/// Spawns a command's work as a task on the shard.
pub(super) type SpawnTask = Box<dyn FnOnce(Rc<Shard>) + Send>;

pub(super) struct Queue {
    liveness: Liveness,
    state: Mutex<State>,
    /// Wakes the shard for a new command, for room that a waiting append may use, or for the close.
    changed: Notify,
    /// Whether the shard is [polling](super::polling).
    is_polled: AtomicBool,
    pub waiters: Arc<Waiters>,
}

#[derive(Default)]
struct State {
    /// The commands that the shard receives next.
    ready: Vec<Command>,
    /// The writes that are not admitted yet.
    waiting: VecDeque<Write>,
    /// The size of the appends that are admitted and have no result yet.
    admitted_bytes: usize,
    is_closed: bool,
}

impl Queue {
    pub fn new(liveness: Liveness) -> Queue {
        Queue {
            liveness,
            state: Mutex::default(),
            changed: Notify::new(),
            is_polled: AtomicBool::new(false),
            waiters: Arc::default(),
        }
    }

    /// Queues a write behind all earlier ones.
    pub fn write(&self, write: Write) {
        let mut state = match self.lock_if_open() {
            Ok(state) => state,
            Err(error) => return write.fail(error),
        };
        if state.waiting.is_empty() && has_room(state.admitted_bytes, &write) {
            state.admitted_bytes += write.bytes();
            self.push(state, Command::Write(write));
        } else {
            state.waiting.push_back(write);
        }
    }

    /// Runs `work` as a task on the shard. The task is cancelled if the result is dropped.
    pub fn call<T, F>(&self, work: impl FnOnce(Rc<Shard>) -> F + Send + 'static) -> Pending<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + 'static,
    {
        self.call_as(Command::Call, work)
    }

    /// Like [`Queue::call`], for the kind of command that `command` makes.
    pub fn call_as<T, F>(
        &self,
        command: fn(SpawnTask) -> Command,
        work: impl FnOnce(Rc<Shard>) -> F + Send + 'static,
    ) -> Pending<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + 'static,
    {
        let state = match self.lock_if_open() {
            Ok(state) => state,
            Err(error) => return Pending::failed(error),
        };
        let (mut reply, pending) = Pending::new(&self.liveness);
        let spawn_task = move |shard| {
            runtime::spawn(async move {
                tokio::select! {
                    biased;
                    result = work(shard) => reply.send(result),
                    () = reply.closed() => {}
                }
            });
        };
        self.push(state, command(Box::new(spawn_task)));
        pending
    }

    /// Refuses further commands. The commands that are already queued are still carried out.
    pub fn close(&self) {
        self.lock().is_closed = true;
        self.changed.notify_one();
    }

    pub fn is_closed(&self) -> bool {
        self.lock().is_closed
    }

    /// Closes the queue and fails all its commands, because the shard has ended.
    pub fn abandon(&self) {
        let closed_state = State { is_closed: true, ..State::default() };
        let old_state = std::mem::replace(&mut *self.lock(), closed_state);
        // Dropping the commands wakes their callers, whose code must not run under the lock.
        drop(old_state);
    }

    /// Waits for commands and moves them into the empty `commands`. Returns `false` once the queue
    /// is closed and every append has its result. While `should_poll` says so, it does not sleep.
    pub async fn receive(
        &self,
        commands: &mut Vec<Command>,
        should_poll: impl Fn() -> bool,
    ) -> bool {
        loop {
            let is_finished = {
                let mut state = self.lock();
                state.admit_waiting();
                std::mem::swap(&mut state.ready, commands);
                state.is_closed && state.admitted_bytes == 0
            };
            if !commands.is_empty() {
                self.waiters.begin_group();
                return true;
            }
            if is_finished {
                return false;
            }
            self.is_polled.store(should_poll(), Ordering::Relaxed);
            if self.is_polled() {
                // The kernel's worker that syncs the journal may need this core.
                std::thread::yield_now();
                // This runs the shard's tasks, and looks for completions without sleeping.
                tokio::task::yield_now().await;
            } else {
                self.changed.notified().await;
            }
        }
    }

    pub fn is_polled(&self) -> bool {
        self.is_polled.load(Ordering::Relaxed)
    }

    /// Frees the room of admitted writes that have finished.
    pub fn release(&self, bytes: usize) {
        let mut state = self.lock();
        state.admitted_bytes -= bytes;
        if state.is_closed || !state.waiting.is_empty() {
            self.changed.notify_one();
        }
    }

    /// Whether any admitted write has no result yet.
    pub fn is_writing(&self) -> bool {
        self.lock().admitted_bytes != 0
    }

    /// Adds a command and releases the lock. Only the first ready command needs to wake the shard.
    fn push(&self, mut state: MutexGuard<'_, State>, command: Command) {
        let was_empty = state.ready.is_empty();
        state.ready.push(command);
        drop(state);
        if was_empty {
            self.changed.notify_one();
        }
    }

    fn lock_if_open(&self) -> Result<MutexGuard<'_, State>, Error> {
        self.liveness.check()?;
        let state = self.lock();
        if state.is_closed { Err(self.liveness.cause_of_end()) } else { Ok(state) }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Admits waiting appends, in their order, as long as there is room.
    fn admit_waiting(&mut self) {
        while let Some(write) =
            self.waiting.pop_front_if(|write| has_room(self.admitted_bytes, write))
        {
            self.admitted_bytes += write.bytes();
            self.ready.push(Command::Write(write));
        }
    }
}

fn has_room(admitted_bytes: usize, write: &Write) -> bool {
    admitted_bytes == 0 || admitted_bytes + write.bytes() <= ADMITTED_BYTES_MAX
}
