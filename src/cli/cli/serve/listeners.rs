//! Tells the operator where the listeners are, and which of them are unprotected.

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

/// Formats the listeners' addresses as one line.
pub fn summary(config: &ServerConfig) -> String {
    let entry = |listener: &ListenerConfig| {
        if is_simple(config) {
            listener.address.to_string()
        } else {
            format!("{} ({})", listener.address, listener.protocol.name())
        }
    };
    let entries: Vec<String> = config.listeners.iter().map(entry).collect();
    entries.join(", ")
}

/// Logs each listener's address and risks. `bound` pairs the index of a listener with each address
/// that it has bound.
pub fn announce(config: &ServerConfig, bound: &[(usize, SocketAddr)]) {
    for (number, listener) in config.listeners.iter().enumerate() {
        let addresses =
            || bound.iter().filter(|(index, _)| *index == number).map(|(_, address)| *address);
        let first = addresses().next().expect("a server that was started listens");
        if !is_simple(config) {
            say(&format!(
                "listener {} speaks {} on {first}",
                listener.name,
                listener.protocol.name()
            ));
        }
        let exposed = addresses().find(|address| !address.ip().to_canonical().is_loopback());
        if let Some((address, risk)) = exposed.zip(risk(config, listener)) {
            logger::warn!("{}", warning(&address, risk));
        }
        if let Some(mut advertised) = listener.advertised.clone() {
            if advertised.port == 0 {
                advertised.port = first.port();
            }
            say(&format!("clients are told to connect to {advertised}"));
        }
    }
}

/// The warnings that a start would give, as far as they can be told without resolving a name.
pub fn warnings(config: &ServerConfig) -> impl Iterator<Item = String> {
    let is_local = |host: &str| {
        host.eq_ignore_ascii_case("localhost")
            || host.parse().is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback())
    };
    let exposed = config.listeners.iter().filter(move |listener| !is_local(&listener.address.host));
    exposed.filter_map(|listener| Some(warning(&listener.address, risk(config, listener)?)))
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
