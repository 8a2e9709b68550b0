//! Ranges of addresses in CIDR notation, which ACLs have as hosts since Kafka 4.4 (KIP-1276).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The addresses of one family that begin with the same bits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Network {
    /// The lowest address in the network.
    first: IpAddr,
    /// The length of the common prefix, in bits.
    pub length: u8,
}

impl Network {
    /// Parses every spelling that Kafka accepts, because a DENY that is not understood would be a
    /// security hole. Leading zeros are decimal, and bits after the prefix may be set.
    pub fn parse(text: &str) -> Option<Network> {
        let (address, length) = text.split_once('/')?;
        let address = if address.contains(':') {
            IpAddr::V6(parse_v6(address)?)
        } else {
            IpAddr::V4(parse_v4(address)?)
        };
        // Java parses the length as an `int`, which may have a sign.
        let length: i32 = length.parse().ok()?;
        Network::around(address, u8::try_from(length).ok()?)
    }

    /// The network with this prefix length that contains the address. Returns `None` if the address
    /// has fewer bits than that.
    pub fn around(address: IpAddr, length: u8) -> Option<Network> {
        let first = match address {
            IpAddr::V4(address) => {
                let host_bits = u32::BITS.checked_sub(length.into())?;
                let mask = u32::MAX.checked_shl(host_bits).unwrap_or(0);
                IpAddr::V4(Ipv4Addr::from_bits(address.to_bits() & mask))
            }
            IpAddr::V6(address) => {
                let host_bits = u128::BITS.checked_sub(length.into())?;
                let mask = u128::MAX.checked_shl(host_bits).unwrap_or(0);
                IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() & mask))
            }
        };
        Some(Network { first, length })
    }
}

/// Parses an IPv4 address. Unlike the standard library, this accepts leading zeros.
fn parse_v4(text: &str) -> Option<Ipv4Addr> {
    let mut octets: Vec<u8> = Vec::new();
    for octet in text.split('.') {
        octets.push(octet.parse().ok()?);
    }
    let octets: [u8; 4] = octets.try_into().ok()?;
    Some(Ipv4Addr::from(octets))
}

/// Parses an IPv6 address. Like Java, this also accepts brackets, a zone, and any number of leading
/// zeros in a group.
fn parse_v6(text: &str) -> Option<Ipv6Addr> {
    let text = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    let text = text.split_once('%').map_or(text, |(address, _zone)| address);
    let groups: Vec<String> = text.split(':').map(without_leading_zeros).collect();
    groups.join(":").parse().ok()
}

/// Normalizes one group of an IPv6 address, which may be an embedded IPv4 address.
fn without_leading_zeros(group: &str) -> String {
    if let Ok(number) = u16::from_str_radix(group, 16) {
        format!("{number:x}")
    } else if let Some(address) = parse_v4(group) {
        address.to_string()
    } else {
        group.to_owned()
    }
}
