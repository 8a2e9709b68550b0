//! The sockets of the REST port, and what an operator is told about it.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use super::{ServeError, resolve};
use crate::broker::listeners::Bound;
use crate::cli::logging::say;
use crate::config::{ConfigError, ServerConfig};
use crate::logger;
use crate::rest::RestPort;
use crate::server::Server;

/// The most attempts to bind the port, which a server that was just killed may still hold.
const BIND_TRIES_MAX: u32 = 10;
const BIND_PAUSE: Duration = Duration::from_millis(100);

/// Binds the REST port, if one is configured. This happens before the data directory is touched.
pub fn bind(config: &ServerConfig) -> Result<Option<Bound>, ServeError> {
    let Some(address) = &config.rest.address else { return Ok(None) };
    let listen = resolve(address)?;
    let mut bound = listen.bind(listen.port);
    for _ in 1..BIND_TRIES_MAX {
        if bound.as_ref().is_err_and(|(_, error)| error.kind() == ErrorKind::AddrInUse) {
            std::thread::sleep(BIND_PAUSE);
            bound = listen.bind(listen.port);
        }
    }
    bound.map(Some).map_err(|(address, error)| ServeError::Rest { address, error })
}

/// Serves the REST port with the certificates and users of the server's listeners.
pub fn start(bound: Bound, server: &Server) -> Result<RestPort, ServeError> {
    let broker = server.in_process();
    let scheme = if broker.tls().is_some() { "https" } else { "http" };
    let config = broker.config();
    let rules = if super::listeners::is_simple(config) {
        String::new()
    } else {
        format!(" with the rules of listener {}", broker.listener().name)
    };
    say(&format!("records over HTTP at {scheme}://{}/{rules}", bound[0].0));
    let is_exposed = |address: &SocketAddr| !address.ip().to_canonical().is_loopback();
    let exposed = bound.iter().map(|(address, _)| *address).find(is_exposed);
    if let Some(address) = exposed
        && let Some(risk) = risk(config)
    {
        logger::warn!("whoever reaches {address} {risk} (docs/security.md)");
    }
    let to_brokers = config.cluster.as_ref().map(|_| broker.security_to_brokers());
    let to_brokers = to_brokers.transpose().map_err(|fault| ConfigError(vec![fault]))?;
    RestPort::start(bound, broker, to_brokers).map_err(ServeError::Process)
}

fn risk(config: &ServerConfig) -> Option<&'static str> {
    let (number, encrypts_as) = config.rest_listeners();
    let listener = &config.listeners[number];
    let wants_certificate = listener.protocol.has_tls
        && config.of_listener(&listener.name).tls(false).requires_certificate();
    match (listener.protocol.has_sasl, encrypts_as) {
        (true, Some(_)) => None,
        (true, None) => {
            Some("must log in, but records, tokens and passwords can be read on the way")
        }
        (false, _) if wants_certificate => None,
        (false, _) if config.authorizer.is_some() => Some("has the rights of User:ANONYMOUS"),
        (false, _) => {
            Some("can read and write all topics; a SASL_SSL listener locks this port too")
        }
    }
}
