//! Writes to a stream on a thread of its own, so that a stream which nobody reads stops nothing.
//!
//! While the stream keeps up, a caller waits until its text is written, so that a crash loses no
//! line. Once a write is late, texts are queued without a wait, and dropped when the queue is full.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const LOG_QUEUE_BYTES_MAX: usize = 256 << 10;
/// The longest time that a caller waits for its text to be written. If the stream stalls, only one
/// caller waits this long; later ones just queue their texts.
const WRITE_WAIT_MAX: Duration = Duration::from_millis(20);
/// A process that ends waits this long for the queue.
const FLUSH_WAIT_MAX: Duration = Duration::from_secs(1);

/// A handle on the writing thread.
pub struct Writer(Arc<Shared>);

/// The callbacks for the texts that a writer drops.
pub struct Losses {
    /// Is called for each text that is dropped or can't be written.
    pub count: fn(),
    /// Builds the notice that reports a number of dropped texts.
    pub describe: fn(u64) -> String,
}

struct Shared {
    state: Mutex<State>,
    has_text: Condvar,
    is_idle: Condvar,
    losses: Losses,
}

#[derive(Default)]
struct State {
    queue: VecDeque<String>,
    /// The bytes of the queue and of the text that is being written.
    bytes: usize,
    /// The number of texts that were dropped since the last notice.
    dropped: u64,
}

impl Writer {
    /// Starts the thread, which lives as long as the process.
    pub fn start(stream: impl Write + Send + 'static, losses: Losses) -> io::Result<Writer> {
        let shared = Arc::new(Shared {
            state: Mutex::default(),
            has_text: Condvar::new(),
            is_idle: Condvar::new(),
            losses,
        });
        let of_thread = shared.clone();
        let builder = std::thread::Builder::new().name("log".to_owned());
        let started = builder.spawn(move || of_thread.run(stream));
        started.map_err(|error| crate::threads::refusal("log", &error))?;
        Ok(Writer(shared))
    }

    /// Writes a text in one piece, or drops it.
    pub fn write(&self, text: String) {
        let mut state = self.0.state();
        let keeps_up = state.bytes == 0;
        if !keeps_up && LOG_QUEUE_BYTES_MAX < state.bytes + text.len() {
            state.dropped += 1;
            (self.0.losses.count)();
            return;
        }
        state.push(text);
        self.0.has_text.notify_one();
        if keeps_up {
            self.0.wait_until_idle(state, WRITE_WAIT_MAX);
        }
    }

    /// Waits until the queue is written, for at most `FLUSH_WAIT_MAX`.
    pub fn flush(&self) {
        self.0.wait_until_idle(self.0.state(), FLUSH_WAIT_MAX);
    }
}

impl Shared {
    fn run(&self, mut stream: impl Write) {
        loop {
            let text = self.next_text();
            let is_written = stream.write_all(text.as_bytes()).is_ok();
            if !is_written {
                (self.losses.count)();
            }
            let mut state = self.state();
            state.bytes -= text.len();
            if state.queue.is_empty() && state.dropped != 0 {
                let dropped = std::mem::take(&mut state.dropped);
                state.push((self.losses.describe)(dropped));
            }
            if state.bytes == 0 {
                self.is_idle.notify_all();
            }
        }
    }

    fn next_text(&self) -> String {
        let waited = self.has_text.wait_while(self.state(), |state| state.queue.is_empty());
        let mut state = waited.unwrap_or_else(PoisonError::into_inner);
        state.queue.pop_front().expect("the wait ends when there is a text")
    }

    fn wait_until_idle(&self, state: MutexGuard<'_, State>, limit: Duration) {
        drop(self.is_idle.wait_timeout_while(state, limit, |state| state.bytes != 0));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn push(&mut self, text: String) {
        self.bytes += text.len();
        self.queue.push_back(text);
    }
}
