//! The thread of the HTTP port.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;

use tokio::sync::oneshot;

use super::{ServeError, resolve};
use crate::broker::listeners::certificates;
use crate::cli::Version;
use crate::cli::logging::say;
use crate::config::{ConfigError, HTTP_LISTENER, ServerConfig};
use crate::logger;
use crate::monitor::http::{self, Sources};
use crate::monitor::lock::{Lock, Token};
use crate::server::Server;

/// The port while it is served. Dropping it ends the thread, too.
pub struct HttpPort {
    sources: Sources,
    stop: oneshot::Sender<()>,
    thread: JoinHandle<std::io::Result<()>>,
}

impl HttpPort {
    /// Starts the HTTP port, if one is configured. The port reports "not ready" until
    /// [`HttpPort::say_ready`] is called.
    pub fn start(config: &ServerConfig, version: Version) -> Result<Option<HttpPort>, ServeError> {
        let Some(address) = &config.http else { return Ok(None) };
        let lock = match Token::find(config.http_token_file.as_deref())? {
            Some(token) => Lock::Token(token),
            None if config.is_http_public => Lock::Public,
            None => Lock::Loopback,
        };
        let tls = certificates::of_http(config).map_err(|fault| ConfigError(vec![fault]))?;
        if let Some(tls) = &tls {
            certificates::watch(HTTP_LISTENER, tls)
                .map_err(|error| ServeError::Process(std::io::Error::other(error)))?;
        }
        let scheme = if tls.is_some() { "https" } else { "http" };
        let listen = resolve(address)?;
        let bound = listen.bind(listen.port);
        let bound = bound.map_err(|(address, error)| ServeError::Http { address, error })?;
        say(&format!("status page, metrics and health checks at {scheme}://{}/", bound[0].0));
        let exposed =
            bound.iter().map(|(address, _)| *address).find(|address| !address.ip().is_loopback());
        match (exposed, &lock) {
            (Some(address), Lock::Loopback) => logger::warn!(
                "whoever reaches {address} can read the broker's totals; names of topics and \
                 groups are shown to this host only. --http-token-file locks the port and shows all"
            ),
            (Some(address), Lock::Public) => logger::warn!(
                "whoever reaches {address} can read names and figures of all topics and groups; \
                 --http-token-file locks the port"
            ),
            (None, _) | (_, Lock::Token(_)) => {}
        }
        let version = version.to_string();
        let joins = config.cluster.is_some();
        let sources =
            Sources { monitor: Arc::default(), ready: Arc::default(), joins, version, lock, tls };
        let (stop, stopped) = oneshot::channel();
        let thread_sources = sources.clone();
        let thread =
            crate::threads::spawn("http", move || http::serve(bound, thread_sources, stopped))
                .map_err(ServeError::Process)?;
        Ok(Some(HttpPort { sources, stop, thread }))
    }

    /// Lets the port report on the server, which may still be recovering.
    pub fn show(&self, server: &Server) {
        self.sources.monitor.get_or_init(|| server.monitor());
    }

    pub fn say_ready(&self) {
        self.sources.ready.store(true, Ordering::Release);
    }

    pub fn stop(self) {
        self.sources.ready.store(false, Ordering::Release);
        // Sending fails only if the thread has already ended.
        let _ = self.stop.send(());
        match self.thread.join() {
            Ok(Ok(())) => {}
            Ok(Err(error)) => logger::warn!(%error, "the HTTP port had failed"),
            Err(_) => logger::warn!("the thread of the HTTP port had panicked"),
        }
    }
}
