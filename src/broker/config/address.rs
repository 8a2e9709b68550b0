//! Addresses as they are written in settings and options.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::str::FromStr;

/// The address of a server for which none is given.
pub const ADDRESS_DEFAULT: &str = "127.0.0.1:9092";

/// A host name or an IP address, and a port.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HostPort {
    /// The name or the IP address. An IPv6 address has no brackets here.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

/// A text that is no address.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AddressError {
    /// This text has no colon, or no valid host before the colon.
    #[error("{0:?} is not HOST:PORT")]
    Malformed(String),
    /// This text after the colon is no port.
    #[error("{0:?} is no port from 0 to 65535")]
    InvalidPort(String),
    /// The text is `:PORT`. Programs disagree about which host that means.
    #[error(
        "{text:?} is not HOST:PORT; write {port} for this host only, or put a host before the \
         colon (0.0.0.0 listens on every interface)"
    )]
    MissingHost {
        /// The whole text.
        text: String,
        /// The part after the colon.
        port: String,
    },
}

impl HostPort {
    /// Parses `HOST:PORT`, or a port alone, which means that port on 127.0.0.1.
    ///
    /// # Errors
    /// If the text is neither.
    pub fn or_port(text: &str) -> Result<HostPort, AddressError> {
        let is_number = |text: &str| text.parse::<u64>().is_ok();
        // A wrong guess at the meaning of `:PORT` would expose the port.
        if let Some(port) = text.strip_prefix(':')
            && is_number(port)
        {
            return Err(AddressError::MissingHost { text: text.to_owned(), port: port.to_owned() });
        }
        if is_number(text) { format!("127.0.0.1:{text}").parse() } else { text.parse() }
    }

    /// Whether the address stands for every interface of this host.
    pub fn is_wildcard(&self) -> bool {
        self.host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified())
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl FromStr for HostPort {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<HostPort, AddressError> {
        let malformed = || AddressError::Malformed(text.to_owned());
        let (host, port) = text.rsplit_once(':').ok_or_else(malformed)?;

        let in_brackets = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        let is_valid_host = match in_brackets {
            Some(ipv6) => ipv6.parse::<Ipv6Addr>().is_ok(),
            None => !host.is_empty() && host.bytes().all(is_name_byte),
        };
        if !is_valid_host {
            return Err(malformed());
        }

        let port = port.parse().map_err(|_| AddressError::InvalidPort(port.to_owned()))?;
        Ok(HostPort { host: in_brackets.unwrap_or(host).to_owned(), port })
    }
}

/// The reason why no client can connect to this host, if there is one. A name is not resolved,
/// because clients may know names that this host doesn't.
pub(super) fn unusable(host: &str) -> Option<&'static str> {
    let without_zone = host.split_once('%').map_or(host, |(address, _zone)| address);
    match without_zone.parse::<IpAddr>().map(|address| address.to_canonical()) {
        Ok(address) if address.is_unspecified() => Some("every interface"),
        Ok(address) if address.is_multicast() => Some("a multicast address"),
        Ok(IpAddr::V4(address)) if address.is_broadcast() => Some("the broadcast address"),
        Ok(_) => None,
        Err(_) if is_host_name(host) => None,
        Err(_) => Some("neither a host's name nor an address"),
    }
}

fn is_host_name(host: &str) -> bool {
    let labels = || host.strip_suffix('.').unwrap_or(host).split('.');
    let is_valid_label = |label: &str| {
        let is_legal = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
        (1..=63).contains(&label.len()) && label.chars().all(is_legal)
    };
    // A container's name may be all digits. Digits with dots, or only zeros, are a faulty address.
    let is_numeric = labels().all(|label| label.bytes().all(|byte| byte.is_ascii_digit()));
    let is_zero = host.bytes().all(|byte| byte == b'0');
    let is_meant_as_address = is_numeric && (host.contains('.') || is_zero);
    host.len() <= 254 && labels().all(is_valid_label) && !is_meant_as_address
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_a_client_can_connect_to_is_advertised() {
        for host in
            ["localhost", "kafka_1.example.", "10.0.0.1", "::1", "fe80::1%2", "123456789012"]
        {
            assert_eq!(unusable(host), None, "{host}");
        }
        let wildcards = ["0.0.0.0", "::", "::ffff:0.0.0.0", "0", "0.0", "*", ""];
        let others =
            ["224.0.0.1", "ff02::1", "255.255.255.255", "1.2.3.400", "a b", "a..b", "$HOST"];
        for host in wildcards.into_iter().chain(others) {
            assert!(unusable(host).is_some(), "{host}");
        }
    }

    #[test]
    fn addresses() {
        let check = |text: &str, host: &str, port| {
            let address: HostPort = text.parse().expect("valid");
            assert_eq!((address.host.as_str(), address.port), (host, port));
            assert_eq!(address.to_string(), text);
        };
        check("localhost:9092", "localhost", 9092);
        check("[::1]:1", "::1", 1);
        for bad in ["localhost", ":9092", "a b:1", "a:65536", "a:-1", "::1:9092", "[x]:1", "[]:1"] {
            assert!(bad.parse::<HostPort>().is_err(), "{bad}");
        }
    }
}
