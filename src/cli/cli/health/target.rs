//! Which port a health check asks, and how it is locked. A container runs the check with the
//! server's environment, so the server's settings say both.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::cli::args;
use crate::config::{HostPort, ListenerConfig, ServerConfig};

/// What keeps a client without credentials out; the less, the more a check can see.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Lock {
    /// Nothing, as far as the settings say.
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
        // Faults are the server's to report; its secrets may not even be readable from here.
        let config = ServerConfig::review(&args::serve::sources_of_environment()).config;
        let lock = |it: &ListenerConfig| lock_of(&config, it);
        let listener = if options.has_address {
            let address = server.bootstrap.parse::<HostPort>().ok();
            address.and_then(|address| listener_at(&config, &address))
        } else {
            let known = config.listeners.iter().filter(|it| it.address.port != 0);
            let least = known.min_by_key(|it| lock(it));
            least.inspect(|it| server.bootstrap = reachable(&it.address).to_string())
        };
        Target { server, lock: listener.map_or(Lock::Unknown, lock) }
    }
}

/// Whether the environment configures a server, which is then checked instead of the default
/// profile's.
pub(in crate::cli) fn has_own_server() -> bool {
    let sources = args::serve::sources_of_environment();
    let addresses =
        |it: ServerConfig| Vec::from_iter(it.listeners.into_iter().map(|it| it.address));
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

/// A lone listener on port 0 may have got any port.
fn listener_at<'a>(config: &'a ServerConfig, address: &HostPort) -> Option<&'a ListenerConfig> {
    let is_loopback = address.host == "localhost"
        || address.host.parse().is_ok_and(|it: IpAddr| it.is_loopback());
    config.listeners.iter().find(|it| {
        let is_any_port = it.address.port == 0 && config.listeners.len() == 1;
        (is_loopback || it.address.host == address.host)
            && (is_any_port || it.address.port == address.port)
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
