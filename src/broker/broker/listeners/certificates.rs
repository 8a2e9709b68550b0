//! Reloads certificates when their files are replaced, and warns before they expire.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use crate::config::{ConfigFault, HTTP_LISTENER, ServerConfig};
use crate::logger;
use crate::security::tls::{ClientTls, ServerTls, SettingError};
use crate::security::unix_seconds;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const DAY_SECONDS: i64 = 86_400;
const WARNING_DAYS: i64 = 30;

/// Reloads the stores of the named listener. Returns the Unix time at which its certificate
/// expires, or `None` once the stores are no longer used.
type Reload = Box<dyn Fn(&str) -> Option<i64> + Send>;

/// Loads the TLS of the HTTP port, if that port has any.
///
/// # Errors
/// The first setting that can't be obeyed.
pub fn of_http(config: &ServerConfig) -> Result<Option<Arc<ServerTls>>, ConfigFault> {
    let settings = config.of_listener(HTTP_LISTENER);
    if !config.has_https() {
        return Ok(None);
    }
    let has_login = true;
    let tls = ServerTls::load(settings.tls(has_login)).map_err(|error| settings.fault(error))?;
    Ok(Some(Arc::new(tls)))
}

/// Starts a thread that reloads changed files, for as long as `tls` has an owner.
///
/// # Errors
/// The thread can't be started.
pub fn watch(listener: &str, tls: &Arc<ServerTls>) -> Result<(), SettingError> {
    for warning in warnings(listener, tls) {
        logger::warn!("{warning}");
    }
    let tls = Arc::downgrade(tls);
    let reload = move |listener: &str| {
        let tls = tls.upgrade()?;
        log_reload(listener, tls.reload(None));
        Some(tls.expires())
    };
    spawn_watcher(listener.to_owned(), Box::new(reload))
}

/// Like [`watch`], for the stores with which this broker connects to other nodes.
pub(super) fn watch_client(listener: String, tls: &Arc<ClientTls>) -> Result<(), SettingError> {
    let tls = Arc::downgrade(tls);
    let reload = move |listener: &str| {
        let tls = tls.upgrade()?;
        log_reload(listener, tls.reload(None));
        Some(tls.expires().unwrap_or(i64::MAX))
    };
    spawn_watcher(listener, Box::new(reload))
}

fn spawn_watcher(listener: String, reload: Reload) -> Result<(), SettingError> {
    match crate::threads::spawn("certificates", move || run_watcher(&listener, &reload)) {
        Ok(_) => Ok(()),
        Err(error) => Err(SettingError::new("ssl.keystore.location", error.to_string())),
    }
}

/// The warnings about a listener's cipher suites and trusted certificates that are ignored.
pub fn warnings(listener: &str, tls: &ServerTls) -> impl Iterator<Item = String> {
    tls.warnings().into_iter().map(move |warning| format!("listener {listener}: {warning}"))
}

/// Reloads periodically. It warns of a near expiry whenever the number of days left changes.
fn run_watcher(listener: &str, reload: &Reload) {
    let mut last_days = None;
    while let Some(expires) = reload(listener) {
        let days = (expires - unix_seconds()).div_euclid(DAY_SECONDS);
        if last_days != Some(days) {
            last_days = Some(days);
            if days < 0 {
                logger::error!("listener {listener}: its certificate has expired");
            } else if days < WARNING_DAYS {
                logger::warn!(days, "listener {listener}: its certificate expires soon");
            }
        }
        thread::sleep(CHECK_INTERVAL);
    }
}

/// Logs the outcome of a reload. `None` means that nothing had changed.
pub(super) fn log_reload(listener: &str, outcome: Option<Result<(), SettingError>>) {
    match outcome {
        Some(Ok(())) => logger::info!("listener {listener} has loaded new certificates"),
        Some(Err(error)) => logger::warn!("listener {listener} keeps its certificates: {error}"),
        None => {}
    }
}
