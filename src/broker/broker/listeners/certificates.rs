//! Certificates that are replaced in their files take effect by themselves.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use crate::config::{ConfigFault, HTTP_LISTENER, ServerConfig};
use crate::logger;
use crate::security::tls::{ClientTls, ServerTls, SettingError};
use crate::security::unix_seconds;

const LOOK_EVERY: Duration = Duration::from_secs(1);
const DAY_SECONDS: i64 = 86_400;
const WARNING_DAYS: i64 = 30;

/// Reloads a listener's stores, and returns when its certificate expires; `None` once it is unused.
type Look = Box<dyn Fn(&str) -> Option<i64> + Send>;

/// The TLS of the HTTP port, if it has any.
///
/// # Errors
/// The first setting that can't be obeyed.
pub fn of_http(config: &ServerConfig) -> Result<Option<Arc<ServerTls>>, ConfigFault> {
    let settings = config.of_listener(HTTP_LISTENER);
    let tls = config.has_https().then(|| ServerTls::load(settings.tls(true)).map(Arc::new));
    tls.transpose().map_err(|it| settings.fault(it))
}

/// Looks after the files as long as anybody holds `tls`.
///
/// # Errors
/// There is no thread.
pub fn watch(listener: &str, tls: &Arc<ServerTls>) -> Result<(), SettingError> {
    warnings(listener, tls).for_each(|it| logger::warn!("{it}"));
    let tls = Arc::downgrade(tls);
    let look = move |listener: &str| {
        let tls = tls.upgrade()?;
        tell(listener, tls.reload(None));
        Some(tls.expires())
    };
    spawn(listener.to_owned(), Box::new(look))
}

/// Like [`watch`], for the stores with which this broker connects to other nodes.
pub(super) fn watch_client(listener: String, tls: &Arc<ClientTls>) -> Result<(), SettingError> {
    let tls = Arc::downgrade(tls);
    let look = move |listener: &str| {
        let tls = tls.upgrade()?;
        tell(listener, tls.reload(None));
        Some(tls.expires().unwrap_or(i64::MAX))
    };
    spawn(listener, Box::new(look))
}

fn spawn(listener: String, look: Look) -> Result<(), SettingError> {
    let thread = thread::Builder::new().name("certificates".to_owned());
    let started = thread.spawn(move || look_after(&listener, &look)).map(drop);
    started.map_err(|it| SettingError::new("ssl.keystore.location", format!("no thread: {it}")))
}

/// About its cipher suites and trusted certificates that don't count.
pub fn warnings(listener: &str, tls: &ServerTls) -> impl Iterator<Item = String> {
    tls.warnings().into_iter().map(move |it| format!("listener {listener}: {it}"))
}

fn look_after(listener: &str, look: &Look) {
    let mut warned = None;
    while let Some(expires) = look(listener) {
        let days = (expires - unix_seconds()).div_euclid(DAY_SECONDS);
        match days {
            _ if warned.replace(days) == Some(days) => {}
            ..0 => logger::error!("listener {listener}: its certificate has expired"),
            0..WARNING_DAYS => {
                logger::warn!(days, "listener {listener}: its certificate expires soon");
            }
            _ => {}
        }
        thread::sleep(LOOK_EVERY);
    }
}

pub(super) fn tell(listener: &str, outcome: Option<Result<(), SettingError>>) {
    match outcome {
        Some(Ok(())) => logger::info!("listener {listener} has loaded new certificates"),
        Some(Err(error)) => logger::warn!("listener {listener} keeps its certificates: {error}"),
        None => {}
    }
}
