//! Addresses as they are written in settings and options.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;

/// The address of a server if none is given.
pub const ADDRESS_DEFAULT: &str = "127.0.0.1:9092";

/// The reason why a text is not an address.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AddressError {
    /// This text has no colon, or no valid host before it.
    #[error("{0:?} is not HOST:PORT")]
    Malformed(String),
    /// The text has the form `:PORT`.
    #[error(
        "{text:?} is not HOST:PORT; write {port} for this host only, or put a host before the \
         colon (0.0.0.0 listens on every interface)"
    )]
    EmptyHost {
        /// The whole text.
        text: String,
        /// The part after the colon.
        port: String,
    },
    /// This part after the colon is not a port.
    #[error("{0:?} is no port from 0 to 65535")]
    Port(String),
}

/// A host, by name or number, and a port.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HostPort {
    /// Name or number; an IPv6 number without its brackets.
    pub host: String,
    /// Port.
    pub port: u16,
}

impl HostPort {
    /// Parses `HOST:PORT`, or a port alone, which means that port on 127.0.0.1.
    ///
    /// # Errors
    /// If the text is neither.
    pub fn or_port(text: &str) -> Result<HostPort, AddressError> {
        let is_number = |text: &str| text.parse::<u64>().is_ok();
        match text.strip_prefix(':') {
            // Programs disagree about this form, and a wrong guess would expose the port.
            Some(port) if is_number(port) => {
                Err(AddressError::EmptyHost { text: text.to_owned(), port: port.to_owned() })
            }
            _ if is_number(text) => format!("127.0.0.1:{text}").parse(),
            _ => text.parse(),
        }
    }

    /// Whether it means every address of this host.
    pub fn is_wildcard(&self) -> bool {
        let address: IpAddr = self.host.parse().unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
        address.is_unspecified()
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
        let wrong = || AddressError::Malformed(text.to_owned());
        let (host, port) = text.rsplit_once(':').ok_or_else(wrong)?;
        let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let host = bracketed.unwrap_or(host);
        let is_host = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        let is_valid = match bracketed {
            Some(host) => host.parse::<std::net::Ipv6Addr>().is_ok(),
            None => !host.is_empty() && host.bytes().all(is_host),
        };
        if !is_valid {
            return Err(wrong());
        }
        let port = port.parse().map_err(|_| AddressError::Port(port.to_owned()))?;
        Ok(HostPort { host: host.to_owned(), port })
    }
}

/// The reason why no client can connect to `host`, if there is one. The name is not resolved,
/// because clients may know names that this machine doesn't.
pub(super) fn unusable(host: &str) -> Option<&'static str> {
    let number = host.split_once('%').map_or(host, |(number, _zone)| number);
    let is_label = |label: &str| {
        let is_legal = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
        (1..=63).contains(&label.len()) && label.chars().all(is_legal)
    };
    let labels = || host.strip_suffix('.').unwrap_or(host).split('.');
    // A container's name may be all digits; with dots, or as zero, it is meant as an address.
    let is_number = labels().all(|label| label.bytes().all(|byte| byte.is_ascii_digit()))
        && (host.contains('.') || host.bytes().all(|byte| byte == b'0'));
    match number.parse::<IpAddr>().map(|address| address.to_canonical()) {
        Ok(address) if address.is_unspecified() => Some("every interface"),
        Ok(address) if address.is_multicast() => Some("a multicast address"),
        Ok(IpAddr::V4(address)) if address.is_broadcast() => Some("the broadcast address"),
        Ok(_) => None,
        Err(_) if host.len() <= 254 && labels().all(is_label) && !is_number => None,
        Err(_) => Some("neither a host's name nor an address"),
    }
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
