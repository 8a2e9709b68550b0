//! Keeps the key and trust stores of a member's own connections current. Like those of a listener,
//! they change with their files and with the settings that are made at run time.

use std::sync::{Arc, Mutex, PoisonError};

use super::certificates;
use crate::client::Security;
use crate::config::{ClientSettings, ConfigFault, ServerConfig};
use crate::security::tls::ClientTls;

/// TLS towards the controllers, towards other brokers, and from the REST port to other brokers.
#[derive(Default)]
pub struct Outbound(Mutex<Vec<Stores>>);

#[derive(Clone)]
struct Stores {
    settings: ClientSettings,
    tls: Arc<ClientTls>,
}

impl Outbound {
    /// Reads the stores, and keeps them current from here on.
    ///
    /// # Errors
    /// The setting that can't be obeyed, or there is no thread.
    pub fn load(&self, settings: &ClientSettings) -> Result<Security, ConfigFault> {
        let security = settings.security()?;
        if let Some(tls) = security.tls() {
            // The first reload notes the files' contents, and is no renewal to log.
            drop(tls.reload(None));
            let stores = Stores { settings: settings.clone(), tls };
            let watched = certificates::watch_client(stores.name(), &stores.tls);
            watched.map_err(|it| settings.fault(&it))?;
            self.0.lock().unwrap_or_else(PoisonError::into_inner).push(stores);
        }
        Ok(security)
    }

    /// Returns, by the name of the listener that is connected to, when each certificate expires.
    pub fn expiries(&self) -> Vec<(String, i64)> {
        let expiry = |it: &Stores| Some((it.settings.listener().to_owned(), it.tls.expires()?));
        self.all().iter().filter_map(expiry).collect()
    }

    /// Loads the stores that have changed: in their files, or in `config` if that is given.
    pub fn reload(&self, config: Option<&ServerConfig>) {
        for stores in self.all() {
            let wanted = config.map(|it| stores.settings.tls_in(it));
            certificates::tell(&stores.name(), stores.tls.reload(wanted));
        }
    }

    /// Checks that a change at run time could be followed.
    pub(super) fn check(
        &self,
        before: &ServerConfig,
        after: &ServerConfig,
    ) -> Result<(), ConfigFault> {
        for Stores { settings, .. } in self.all() {
            let wanted = settings.tls_in(after);
            if wanted != settings.tls_in(before) {
                wanted.client().map_err(|it| after.of_listener(settings.listener()).fault(it))?;
            }
        }
        Ok(())
    }

    /// A copy, so that no file is read under the lock.
    fn all(&self) -> Vec<Stores> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Stores {
    fn name(&self) -> String {
        format!("{} (outgoing)", self.settings.listener())
    }
}
