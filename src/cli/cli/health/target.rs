//! Determines which port a health check asks, and which credentials that port demands. A container
//! runs the check with the server's environment, so the server's settings tell both.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::cli::args;
use crate::config::{HostPort, ListenerConfig, ServerConfig};

/// The barrier that a client without credentials meets. The variants go from the weakest to the
/// strongest, and a check can verify more behind a weaker one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Lock {
    /// The settings show no barrier.
    Unknown,
    /// A login in plain text.
    Sasl,
    /// TLS, with or without a login.
    Tls,
    /// TLS that requires a client certificate.
    Certificate,
}

pub(super) struct Target {
    pub server: args::Bootstrap,
    pub lock: Lock,
}

impl Target {
    pub fn of(options: &args::Health) -> Target {
        let mut server = options.server.server.clone();
        if server.has_settings() {
            return Target { server, lock: Lock::Unknown };
        }
        // Invalid settings are ignored: the server reports them, and this process may not even be
        // able to read the server's secrets.
        let config = ServerConfig::review(&args::serve::sources_of_environment()).config;
        let lock = |listener: &ListenerConfig| lock_of(&config, listener);
        let listener = if options.has_address {
            let address = server.bootstrap.parse::<HostPort>().ok();
            address.and_then(|address| listener_at(&config, &address))
        } else {
            let known = config.listeners.iter().filter(|listener| listener.address.port != 0);
            let least_locked = known.min_by_key(|listener| lock(listener));
            if let Some(listener) = least_locked {
                server.bootstrap = reachable(&listener.address).to_string();
            }
            least_locked
        };
        Target { server, lock: listener.map_or(Lock::Unknown, lock) }
    }
}

/// Whether the environment configures a server, which is then checked instead of the default
/// profile's.
pub(in crate::cli) fn has_own_server() -> bool {
    let sources = args::serve::sources_of_environment();
    let addresses = |config: ServerConfig| -> Vec<HostPort> {
        config.listeners.into_iter().map(|listener| listener.address).collect()
    };
    sources.file.is_some()
        || addresses(ServerConfig::review(&sources).config) != addresses(ServerConfig::defaults())
}

fn lock_of(config: &ServerConfig, listener: &ListenerConfig) -> Lock {
    let has_sasl = listener.protocol.has_sasl;
    if !listener.protocol.has_tls {
        if has_sasl { Lock::Sasl } else { Lock::Unknown }
    } else if config.of_listener(&listener.name).tls(has_sasl).requires_certificate() {
        Lock::Certificate
    } else {
        Lock::Tls
    }
}

/// Finds the listener at an address. A lone listener on port 0 may have been given any port.
fn listener_at<'a>(config: &'a ServerConfig, address: &HostPort) -> Option<&'a ListenerConfig> {
    let is_loopback = address.host == "localhost"
        || address.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    config.listeners.iter().find(|listener| {
        let is_any_port = listener.address.port == 0 && config.listeners.len() == 1;
        (is_loopback || listener.address.host == address.host)
            && (is_any_port || listener.address.port == address.port)
    })
}

fn reachable(address: &HostPort) -> HostPort {
    let host = match address.host.parse() {
        Ok(IpAddr::V4(Ipv4Addr::UNSPECIFIED)) => Ipv4Addr::LOCALHOST.to_string(),
        Ok(IpAddr::V6(Ipv6Addr::UNSPECIFIED)) => Ipv6Addr::LOCALHOST.to_string(),
        _ => address.host.clone(),
    };
    HostPort { host, port: address.port }
}
