//! What an operator is told about the listeners: where they are, and which have no lock.

use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};

use crate::cli::logging::say;
use crate::config::{ListenerConfig, ServerConfig};
use crate::logger;
use crate::security::protocol::SecurityProtocol;

/// Whether there is one listener, in plain text.
pub fn is_simple(config: &ServerConfig) -> bool {
    matches!(&config.listeners[..], [only] if only.protocol == SecurityProtocol::default())
}

/// Their addresses in one line.
pub fn summary(config: &ServerConfig) -> String {
    let entry = |it: &ListenerConfig| match is_simple(config) {
        true => it.address.to_string(),
        false => format!("{} ({})", it.address, it.protocol.name()),
    };
    Vec::from_iter(config.listeners.iter().map(entry)).join(", ")
}

/// Names the further ports that `--shards` opens. A check of the settings does not see that option.
pub fn shard_ports(config: &ServerConfig) -> Option<String> {
    let [only] = &config.listeners[..] else { return None };
    let first = only.address.port.checked_add(1).filter(|port| 1 < *port)?;
    Some(format!("`serve --shards N` also listens on N-1 further ports, from {first} on"))
}

/// `bound` has the addresses behind the numbers of their listeners.
pub fn announce(config: &ServerConfig, bound: &[(usize, SocketAddr)]) {
    for (number, listener) in config.listeners.iter().enumerate() {
        let addresses = || bound.iter().filter(|it| it.0 == number).map(|it| it.1);
        let first = addresses().next().expect("a server that was started listens");
        if !is_simple(config) {
            say(&format!(
                "listener {} speaks {} on {first}",
                listener.name,
                listener.protocol.name()
            ));
        }
        let exposed = addresses().find(|it| !it.ip().to_canonical().is_loopback());
        if let Some((address, risk)) = exposed.zip(risk(config, listener)) {
            logger::warn!("{}", warning(&address, risk));
        }
        if let Some(mut told) = listener.advertised.clone() {
            told.port = if told.port == 0 { first.port() } else { told.port };
            say(&format!("clients are told to connect to {told}"));
        }
    }
}

/// The warnings that a start would give, as far as they can be told without resolving a name.
pub fn warnings(config: &ServerConfig) -> impl Iterator<Item = String> {
    let is_local = |host: &str| {
        host.eq_ignore_ascii_case("localhost")
            || host.parse().is_ok_and(|it: IpAddr| it.to_canonical().is_loopback())
    };
    let exposed = config.listeners.iter().filter(move |it| !is_local(&it.address.host));
    exposed.filter_map(|it| Some(warning(&it.address, risk(config, it)?)))
}

fn warning(address: &impl Display, risk: &str) -> String {
    format!("whoever reaches {address} {risk} (docs/security.md)")
}

fn risk(config: &ServerConfig, listener: &ListenerConfig) -> Option<&'static str> {
    let SecurityProtocol { has_tls, has_sasl } = listener.protocol;
    match (has_sasl, has_tls) {
        (true, true) => None,
        (true, false) => Some(
            "must log in, but records, tokens and passwords of PLAIN can be read on the way; \
             SASL_SSL encrypts them",
        ),
        (false, true) if config.of_listener(&listener.name).tls(false).requires_certificate() => {
            None
        }
        (false, _) if config.authorizer.is_some() => {
            Some("has the rights of User:ANONYMOUS; lock it with listeners=SASL_SSL://HOST:PORT")
        }
        (false, _) => Some(
            "can read, write and delete everything; keep it behind a firewall, or lock it with \
             listeners=SASL_SSL://HOST:PORT",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Sources;

    #[test]
    fn only_a_listener_that_encrypts_and_asks_for_a_name_is_locked() {
        for (protocol, client_auth, words) in [
            ("PLAINTEXT", "required", "delete everything"),
            ("SSL", "requested", "lock it with"),
            ("SASL_PLAINTEXT", "none", "read on the way"),
            ("SSL", "required", "no risk"),
            ("SASL_SSL", "none", "no risk"),
        ] {
            let set = vec![
                format!("listeners={protocol}://:1"),
                format!("ssl.client.auth={client_auth}"),
            ];
            let config = ServerConfig::load(&Sources { set, ..Sources::default() }).expect("valid");
            assert!(risk(&config, &config.listeners[0]).unwrap_or("no risk").contains(words));
        }
    }
}
