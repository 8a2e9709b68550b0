//! Closes the connections whose credential has been deleted.
//!
//! A connection keeps the [`Revocation`] of the credential with which it has logged in. No request
//! looks at it. The shard searches its connections when the service reports a deletion.

use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use crate::logger;
use crate::net::LOGGER;
use crate::net::connection::Course;
use crate::net::server::{Server, Service};
use crate::security::quoted;

/// A flag that is set when a credential is deleted. Clones share it, on any thread.
#[derive(Clone, Default, Debug)]
pub struct Revocation(Arc<OnceLock<Instant>>);

impl Revocation {
    /// Sets the flag for good.
    pub fn revoke(&self) {
        self.0.get_or_init(Instant::now);
    }

    /// Whether the credential has been deleted.
    pub fn is_revoked(&self) -> bool {
        self.0.get().is_some()
    }

    /// The time since the credential was deleted, or `None` while it exists.
    pub fn age(&self) -> Option<Duration> {
        self.0.get().map(Instant::elapsed)
    }

    /// Whether both values are clones of one flag.
    pub fn is_same(&self, other: &Revocation) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// Closes the revoked connections after each report of the service, until the server is gone.
pub(super) async fn watch<S: Service>(server: Weak<Server<S>>, service: Rc<S>) {
    loop {
        service.await_revocation().await;
        let Some(server) = server.upgrade() else { return };
        close_revoked(&server);
    }
}

fn close_revoked<S>(server: &Server<S>) {
    let mut counts: BTreeMap<Arc<str>, usize> = BTreeMap::new();
    server.for_each_open(|connection| {
        if !connection.info.is_revoked() {
            return;
        }
        if connection.course == Course::Open {
            *counts.entry(connection.info.principal()).or_default() += 1;
        }
        // A long poll would deliver records that are written after the deletion. Any other request
        // gets its response, because it may have changed something.
        if connection.is_working() && connection.info.state.is_long_poll.get() {
            connection.give_up();
        } else {
            connection.stop_reading();
        }
    });
    for (principal, connections) in counts {
        let user = quoted(&principal);
        logger::warn!(
            target: LOGGER,
            shard = server.shard, connections, "closed the connections of deleted {user}"
        );
    }
}
