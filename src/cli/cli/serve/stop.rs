//! Stops the server: first the threads that need the broker, and then the broker.

use super::http_port::HttpPort;
use super::signals::StopReason;
use super::{ServeError, systemd};
use crate::cli::logging::say;
use crate::cli::output::plural;
use crate::forwarder::Forwarder;
use crate::logger;
use crate::rest::RestPort;
use crate::server::{Server, StopError};

/// The log target of these lines, which operators know under the name of the `serve` command.
const LOGGER: &str = "uringlog::cli::serve";

/// The threads beside the broker that use it.
pub struct Attached {
    pub http: Option<HttpPort>,
    pub rest: Option<RestPort>,
    pub forwarder: Option<Forwarder>,
}

impl Attached {
    /// Tells them that the broker has started.
    pub fn say_ready(&self) {
        if let Some(http) = &self.http {
            http.say_ready();
        }
        if let Some(rest) = &self.rest {
            rest.say_ready();
        }
        if let Some(forwarder) = &self.forwarder {
            forwarder.say_ready();
        }
    }
}

/// Stops everything, and says how that went.
pub fn stop(server: Server, attached: Attached, reason: StopReason) -> Result<(), ServeError> {
    let Attached { http, rest, forwarder } = attached;
    server.begin_stop();
    systemd::notify("STOPPING=1\nSTATUS=closing partitions");
    match reason {
        StopReason::Signal(signal) => logger::info!(target: LOGGER, signal, "stopping"),
        StopReason::Fault => logger::info!(target: LOGGER, "stopping after a fault"),
    }
    if let Some(http) = http {
        http.stop();
    }
    if let Some(forwarder) = forwarder {
        forwarder.stop();
    }
    if let Some(rest) = &rest {
        rest.drain();
    }
    let backlog = backlog_clause(&server).unwrap_or_default();
    let stopped = server.stop();
    if let Some(rest) = rest {
        rest.stop();
    }
    match stopped {
        Ok(()) => say(&format!("stopped: all data is safe on disk{backlog}")),
        Err(left @ StopError::Unrecovered(_)) => {
            say(&format!("stopped: {left}; the next start goes on{backlog}"))
        }
        Err(left @ StopError::SlowDisk) => say(&format!("stopped: {left}{backlog}")),
        Err(StopError::Cluster(fault)) => return Err(ServeError::Left(fault)),
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

/// The end of the last line, which says how many records wait for the hub, if any may.
fn backlog_clause(server: &Server) -> Option<String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().ok()?;
    let status = runtime.block_on(server.monitor().forward_status())?;
    let known = status.known_offsets();
    let records = plural(known, "record");
    let verb = if known == 1 { "waits" } else { "wait" };
    Some(match status.backlog_offsets {
        Some(0) => return None,
        Some(_) => format!("; {records} still {verb} for the hub"),
        None if known == 0 => "; records may still wait for the hub".to_owned(),
        None => format!("; at least {records} still {verb} for the hub"),
    })
}
