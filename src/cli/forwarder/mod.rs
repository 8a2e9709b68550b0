//! The forwarder, which copies topics to another cluster: the *hub*.
//!
//! It is a client of both sides, on a thread of its own. The layer `forward` makes its decisions.
//!
//! ```text
//! local <- reading <- pump -> hub (routes, attempts) -> link -> socket -> a broker of the hub
//!             `-> batch  |-> verification -> read_back ---^
//!                        `-> report
//! ```
//!
//! `sides` has the requests to both, so that the simulation can answer them.
//!
//! This module is not a stable interface.

mod trouble;

mod batch;

mod sides;

mod local;

mod reading;

mod link;

mod socket;

mod hub;

mod read_back;

mod verification;

mod report;

mod pump;

pub mod trial;

#[cfg(test)]
mod simulation;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;

use tokio::sync::watch;
use tokio::task::LocalSet;

use self::local::OwnBroker;
use self::pump::{Pump, Setup};
use self::socket::Socket;
use crate::config::{ForwardConfig, TopicConfigs};
use crate::logger;
use crate::server::in_process::InProcess;

/// The running forwarder. Dropping it ends the thread, too.
pub struct Forwarder {
    is_ready: watch::Sender<bool>,
    thread: JoinHandle<()>,
}

impl Forwarder {
    /// Starts the thread if the server's settings name a hub. It does nothing before
    /// [`Forwarder::say_ready`].
    ///
    /// # Errors
    /// The process is out of threads or file descriptors.
    pub fn start(broker: InProcess) -> io::Result<Option<Forwarder>> {
        let Some(config) = broker.config().forward.clone() else { return Ok(None) };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (is_ready, mut readiness) = watch::channel(false);
        let work = move || {
            LocalSet::new().block_on(&runtime, async {
                if readiness.changed().await.is_ok() {
                    tokio::select! {
                        _ = readiness.changed() => {}
                        never = pump(broker, config).run() => match never {},
                    }
                }
            });
            // A request for a token may still block one of the runtime's threads.
            runtime.shutdown_background();
        };
        let thread = crate::threads::spawn("forward", work)?;
        Ok(Some(Forwarder { is_ready, thread }))
    }

    /// Tells the forwarder that the broker has started.
    pub fn say_ready(&self) {
        self.is_ready.send_replace(true);
    }

    /// Stops at once. The next start sends the batches in flight again, under the same numbers.
    pub fn stop(self) {
        drop(self.is_ready);
        if self.thread.join().is_err() {
            logger::warn!("the thread of the forwarder had panicked");
        }
    }
}

fn pump(broker: InProcess, config: ForwardConfig) -> Pump<OwnBroker, Socket> {
    let defaults = TopicConfigs::new(broker.config()).resolve(&BTreeMap::new());
    let config = Arc::new(config);
    let setup = Setup {
        config: config.clone(),
        holds: broker.config().holds.clone(),
        unpacked_bytes_max: defaults.decompressed_bytes_max,
        status: broker.forwarding(),
        circles: broker.circles(),
    };
    Pump::new(setup, broker, config)
}
