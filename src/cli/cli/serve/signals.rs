//! Turns signals and faults into requests to stop the server.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::logger;

/// By the convention of shells, a process that a signal ends exits with this plus the signal's
/// number.
const ENDED_BY_SIGNAL: i32 = 128;

/// Why the server stops.
#[derive(Clone, Copy)]
pub enum StopReason {
    /// The process has received this signal.
    Signal(i32),
    /// The server has hit a fatal fault. `Server::stop` returns the cause.
    Fault,
}

/// Receives the requests to stop. Until a graceful stop is enabled there is nothing to shut down,
/// so a signal ends the process at once, as shells expect.
pub struct StopRequests {
    is_graceful: Arc<AtomicBool>,
    pub stops_on_hangup: Arc<AtomicBool>,
    sender: mpsc::Sender<StopReason>,
    stop_requests: mpsc::Receiver<StopReason>,
    pending: Cell<Option<StopReason>>,
}

impl StopRequests {
    pub fn install() -> std::io::Result<StopRequests> {
        let mut signals = Signals::new([SIGTERM, SIGINT, SIGHUP])?;
        let is_graceful = Arc::new(AtomicBool::new(false));
        let stops_on_hangup = Arc::new(AtomicBool::new(false));
        let (sender, stop_requests) = mpsc::channel();
        let thread_is_graceful = is_graceful.clone();
        let thread_stops_on_hangup = stops_on_hangup.clone();
        let thread_sender = sender.clone();
        crate::threads::spawn("signals", move || {
            for signal in signals.forever() {
                if signal == SIGHUP && !thread_stops_on_hangup.load(Ordering::Acquire) {
                    continue;
                }
                if !thread_is_graceful.load(Ordering::Acquire) {
                    logger::warn!(signal, "ended before it was ready");
                    crate::cli::logging::flush();
                    std::process::exit(ENDED_BY_SIGNAL + signal);
                }
                if thread_sender.send(StopReason::Signal(signal)).is_err() {
                    return;
                }
            }
        })?;
        Ok(StopRequests {
            is_graceful,
            stops_on_hangup,
            sender,
            stop_requests,
            pending: Cell::new(None),
        })
    }

    /// Makes later signals request a graceful stop instead of ending the process.
    pub fn enable_graceful_stop(&self) {
        self.is_graceful.store(true, Ordering::Release);
    }

    /// Returns a callback that requests a stop with [`StopReason::Fault`].
    pub fn fault(&self) -> impl FnOnce() + Send + use<> {
        let sender = self.sender.clone();
        // Nobody listens once the stop has begun.
        move || sender.send(StopReason::Fault).unwrap_or_default()
    }

    /// Whether a stop has been requested. A caller that polls this can stop gracefully, so the call
    /// also enables graceful stops.
    pub fn is_requested(&self) -> bool {
        self.enable_graceful_stop();
        if self.pending.get().is_none() {
            self.pending.set(self.stop_requests.try_recv().ok());
        }
        self.pending.get().is_some()
    }

    pub fn next(&self) -> StopReason {
        let reason = self.pending.take().or_else(|| self.stop_requests.recv().ok());
        reason.expect("it has a sender itself")
    }
}
