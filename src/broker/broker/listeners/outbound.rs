//! Keeps the key and trust stores current with which a cluster's member connects to other nodes.
//! Like those of a listener, they change with their files and with the settings that are made at
//! run time.

use std::sync::{Arc, Mutex, PoisonError};

use super::certificates;
use crate::client::Security;
use crate::config::{ClientSettings, ConfigFault, ServerConfig};
use crate::security::tls::ClientTls;

/// The TLS stores for connections to the controllers, to other brokers, and from the REST port to
/// other brokers.
#[derive(Default)]
pub struct Outbound(Mutex<Vec<Stores>>);

#[derive(Clone)]
struct Stores {
    settings: ClientSettings,
    tls: Arc<ClientTls>,
}

impl Outbound {
    /// Reads the stores, and keeps them current from now on.
    ///
    /// # Errors
    /// A setting can't be obeyed, or the thread can't be started.
    pub fn load(&self, settings: &ClientSettings) -> Result<Security, ConfigFault> {
        let security = settings.security()?;
        if let Some(tls) = security.tls() {
            // The first reload only notes the files' contents, so it is not logged as a renewal.
            drop(tls.reload(None));
            let stores = Stores { settings: settings.clone(), tls };
            certificates::watch_client(stores.name(), &stores.tls)
                .map_err(|error| settings.fault(&error))?;
            self.0.lock().unwrap_or_else(PoisonError::into_inner).push(stores);
        }
        Ok(security)
    }

    /// The Unix time at which each certificate expires, with the name of the listener that it is
    /// used to connect to.
    pub fn expiries(&self) -> Vec<(String, i64)> {
        let mut expiries = Vec::new();
        for Stores { settings, tls } in self.snapshot() {
            if let Some(expires) = tls.expires() {
                expiries.push((settings.listener().to_owned(), expires));
            }
        }
        expiries
    }

    /// Reloads the stores whose files have changed. If `config` is given, it also reloads those
    /// whose settings have changed.
    pub fn reload(&self, config: Option<&ServerConfig>) {
        for stores in self.snapshot() {
            let new_settings = config.map(|config| stores.settings.tls_in(config));
            let outcome = stores.tls.reload(new_settings);
            certificates::log_reload(&stores.name(), outcome);
        }
    }

    /// Checks that a change of the settings at run time could be applied.
    pub(super) fn check(
        &self,
        before: &ServerConfig,
        after: &ServerConfig,
    ) -> Result<(), ConfigFault> {
        for Stores { settings, .. } in self.snapshot() {
            let new_tls = settings.tls_in(after);
            if new_tls != settings.tls_in(before) {
                let listener = after.of_listener(settings.listener());
                new_tls.client().map_err(|error| listener.fault(error))?;
            }
        }
        Ok(())
    }

    /// Copies the list of stores, so that no file is read under the lock.
    fn snapshot(&self) -> Vec<Stores> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Stores {
    fn name(&self) -> String {
        format!("{} (outgoing)", self.settings.listener())
    }
}
