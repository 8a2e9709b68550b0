//! `uringlog serve`: starts a broker, announces when it is ready, and stops it gracefully.

mod http_port;
pub(super) mod listeners;
mod rest_port;
mod signals;
mod stop;
mod systemd;

use std::io::{self, IsTerminal};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use self::http_port::HttpPort;
use self::signals::{StopReason, StopRequests};
use self::stop::{Attached, stop};
use super::directory::{WrongDirectory, check_for_server};
use super::logging::{self, say};
use super::{Version, args};
use crate::broker::cluster::fault::ClusterFault;
use crate::broker::files::store;
use crate::broker::metadata::log_levels::LogLevels;
use crate::config::commands::{CommandTarget, first_record};
use crate::config::{ConfigError, HostPort, ServerConfig};
use crate::format::properties;
use crate::forwarder::Forwarder;
use crate::logger;
use crate::monitor::lock::TokenError;
use crate::ring::limits;
use crate::server::lifecycle::{Server, ServerOptions};
use crate::server::memory;
use crate::server::ports::Listen;
use crate::server::{StartError, StopError};

/// Why serving ends with a failure.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// A setting is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// No server may run on the directory.
    #[error(transparent)]
    Directory(#[from] WrongDirectory),
    /// The broker doesn't start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// A host name can't be resolved.
    #[error("{0}: {1}")]
    Resolve(HostPort, io::Error),
    /// The HTTP port can't be bound.
    #[error("cannot listen on {address} (--http): {error}")]
    Http {
        /// The address.
        address: SocketAddr,
        /// The error of the system call.
        error: std::io::Error,
    },
    /// The REST port can't be bound.
    #[error("cannot listen on {address} (--rest): {error}")]
    Rest {
        /// The address.
        address: SocketAddr,
        /// The error of the system call.
        error: std::io::Error,
    },
    /// The HTTP port's token can't be loaded.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The process can't be set up, for example its signal handlers or a helper thread.
    #[error("cannot set the process up: {0}")]
    Process(std::io::Error),
    /// The stop was not clean.
    #[error("stopped, but not cleanly: {0}; the next start recovers")]
    Stop(#[from] StopError),
    /// The node has left its cluster because of a fault.
    #[error("stopped: {0}")]
    Left(ClusterFault),
}

/// Serves until SIGTERM or SIGINT. Clients may change the levels of what is logged.
///
/// # Errors
/// [`ServeError`]: the process exits non-zero with its message.
pub fn run(
    options: &args::Serve,
    version: Version,
    log_levels: LogLevels,
) -> Result<(), ServeError> {
    limits::raise_nofile();
    limits::widen_descriptor_table();
    logging::detach().map_err(ServeError::Process)?;
    // The signal handlers are installed before anything starts, so that no signal is missed.
    let stop_requests = StopRequests::install().map_err(ServeError::Process)?;
    let (mut config, notes) = ServerConfig::review(&options.sources()).accepted()?;
    config.check_hub_security().map_err(|fault| ConfigError(vec![fault]))?;
    let shards = memory::fit(&mut config);
    memory::tune_allocator(&config);
    let directory = directory(options.dir.as_deref(), &config);
    CommandTarget::new(&config, &directory, &[]).use_in_log();
    let lacks_identity = matches!(directory.join(properties::FILE_NAME).try_exists(), Ok(false));
    let is_new = lacks_identity && !store::has_marker(&directory);
    let place = format!("{}{}", directory.display(), if is_new { " (new)" } else { "" });
    say(&format!("uringlog {version}, data in {place}"));
    check_for_server(&directory, config.cluster.is_some())?;
    if let Some(summary) = notes.summary() {
        say(&summary);
    }
    if let Some(budget) = config.memory_summary() {
        say(&format!("memory budget: {budget}"));
    }
    for warning in notes.warnings.iter().chain(&config.memory_warnings()) {
        logger::warn!("{warning}");
    }
    // Certificate renewal hooks and log rotation send SIGHUP, and systemd would not restart a
    // server that stopped for it. So SIGHUP stops only a server that has no certificates and runs
    // in a terminal, where the signal means that the terminal was closed.
    let has_tls =
        config.has_https() || config.listeners.iter().any(|listener| listener.protocol.has_tls);
    stop_requests.stops_on_hangup.store(!has_tls && io::stderr().is_terminal(), Ordering::Release);
    let http = HttpPort::start(&config, version)?;
    let rest = rest_port::bind(&config)?;
    let advertise = config.advertise.clone();
    let listen_address = (!config.listen.is_wildcard()).then(|| config.listen.clone());
    let options = ServerOptions {
        directory,
        listen: resolve(&config.listen)?,
        advertise: advertise.or(listen_address).map(|address| (address.host, address.port)),
        shards,
        engine: args::serve::engine(&config),
        config: config.clone(),
        log_levels: Some(Arc::new(log_levels)),
        faults: None,
    };
    let server = match Server::begin_unless(options, &|| stop_requests.is_requested()) {
        Err(StartError::Cluster(left @ ClusterFault::GivenUp)) => {
            say(&left.to_string());
            return Ok(());
        }
        begun => begun?,
    };
    server.on_fault(stop_requests.fault());
    let rest = rest.map(|bound| rest_port::start(bound, &server)).transpose()?;
    stop_requests.enable_graceful_stop();
    if let Some(http) = &http {
        http.show(&server);
    }
    let forwarder = Forwarder::start(server.in_process()).map_err(ServeError::Process)?;
    if let Some(forward) = &config.forward {
        let topics = &forward.topics;
        say(&format!("forwarding the topics {topics} to {}", forward.bootstrap.join(",")));
    }
    let attached = Attached { http, rest, forwarder };
    match server.wait_until_complete(|| stop_requests.is_requested()) {
        Ok(true) => {
            attached.say_ready();
            announce(&server, &config, is_new);
        }
        Ok(false) => {}
        Err(error) => {
            if let Err(unclean) = stop(server, attached, StopReason::Fault) {
                logger::error!("{unclean}");
            }
            return Err(error.into());
        }
    }
    stop(server, attached, stop_requests.next())
}

/// The absolute path of the data directory: `--dir`, or the configuration's, or `data`.
pub(super) fn directory(option: Option<&Path>, config: &ServerConfig) -> PathBuf {
    let path = option.or(config.directory.as_deref()).unwrap_or(Path::new(args::DIRECTORY_DEFAULT));
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

/// Announces that the server is ready. Standard output gets the lines that scripts wait for, and
/// standard error gets those for people.
fn announce(server: &Server, config: &ServerConfig, is_new: bool) {
    let address = server.addresses().next().expect("a server that was started listens");
    listeners::announce(config, server.listening());
    if let Some(advice) = server.login_advice() {
        say(&advice);
    }
    logging::announce(server.ready_lines());
    systemd::notify(&format!("READY=1\nSTATUS=serving on {address}"));
    if is_new && config.cluster.is_none() && listeners::is_simple(config) {
        let steps = [first_record(config), &["uringlog consume greetings"]].concat();
        logging::advise(&format!("next, in another terminal:\n  {}", steps.join("\n  ")));
    }
}

fn resolve(address: &HostPort) -> Result<Listen, ServeError> {
    Listen::resolve(&address.host, address.port)
        .map_err(|error| ServeError::Resolve(address.clone(), error))
}
