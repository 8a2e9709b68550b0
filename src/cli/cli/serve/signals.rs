//! The signals that order a stop.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::logger;

/// What shells add to a signal's number.
const ENDED_BY_SIGNAL: i32 = 128;

/// Why the server stops.
#[derive(Clone, Copy)]
pub enum Order {
    /// This signal has come.
    Signal(i32),
    /// The server can't go on, and its stop says why.
    Fault,
}

/// Until a stop is expected there is nothing to stop in order: the process ends at once then, as
/// shells expect it.
pub struct Orders {
    is_expected: Arc<AtomicBool>,
    pub stops_on_hangup: Arc<AtomicBool>,
    sender: mpsc::Sender<Order>,
    orders: mpsc::Receiver<Order>,
    given: Cell<Option<Order>>,
}

impl Orders {
    pub fn take_over() -> std::io::Result<Orders> {
        let mut signals = Signals::new([SIGTERM, SIGINT, SIGHUP])?;
        let (is_expected, stops_on_hangup) = <(Arc<AtomicBool>, Arc<AtomicBool>)>::default();
        let (sender, orders) = mpsc::channel();
        let is_awaited = is_expected.clone();
        let is_hangup_an_order = stops_on_hangup.clone();
        let tell = sender.clone();
        std::thread::Builder::new().name("signals".to_owned()).spawn(move || {
            for signal in signals.forever() {
                if signal == SIGHUP && !is_hangup_an_order.load(Ordering::Acquire) {
                    continue;
                }
                if !is_awaited.load(Ordering::Acquire) {
                    logger::warn!(signal, "ended before it was ready");
                    crate::cli::logging::flush();
                    std::process::exit(ENDED_BY_SIGNAL + signal);
                }
                if tell.send(Order::Signal(signal)).is_err() {
                    return;
                }
            }
        })?;
        Ok(Orders { is_expected, stops_on_hangup, sender, orders, given: Cell::new(None) })
    }

    /// From here on the server is stopped in order.
    pub fn expect(&self) {
        self.is_expected.store(true, Ordering::Release);
    }

    /// What gives [`Order::Fault`].
    pub fn fault(&self) -> impl FnOnce() + Send + use<> {
        let sender = self.sender.clone();
        // Nobody listens once the stop has begun.
        move || sender.send(Order::Fault).unwrap_or_default()
    }

    /// Whoever asks can stop in order.
    pub fn is_given(&self) -> bool {
        self.expect();
        self.given.set(self.given.get().or_else(|| self.orders.try_recv().ok()));
        self.given.get().is_some()
    }

    pub fn next(&self) -> Order {
        let order = self.given.take().or_else(|| self.orders.recv().ok());
        order.expect("it has a sender itself")
    }
}
