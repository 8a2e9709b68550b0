//! Ranges of addresses in CIDR notation, which ACLs have as hosts since Kafka 4.4 (KIP-1276).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The addresses of one family that begin with the same bits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Network {
    first: IpAddr,
    /// How many bits.
    pub length: u8,
}

impl Network {
    /// Takes every spelling that Kafka does, since a DENY that is not understood would be a hole:
    /// leading zeros are decimal, and bits after the prefix may be set.
    pub fn parse(text: &str) -> Option<Network> {
        let (address, length) = text.split_once('/')?;
        let address = if address.contains(':') { v6(address)?.into() } else { v4(address)?.into() };
        Network::around(address, length.parse::<i32>().ok()?.try_into().ok()?)
    }

    /// The one of that length that has the address; `None` if the address has fewer bits.
    pub fn around(address: IpAddr, length: u8) -> Option<Network> {
        let first = match address {
            IpAddr::V4(address) => {
                let mask = u32::MAX.checked_shl(u32::BITS.checked_sub(length.into())?);
                IpAddr::V4(Ipv4Addr::from_bits(address.to_bits() & mask.unwrap_or(0)))
            }
            IpAddr::V6(address) => {
                let mask = u128::MAX.checked_shl(u128::BITS.checked_sub(length.into())?);
                IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() & mask.unwrap_or(0)))
            }
        };
        Some(Network { first, length })
    }
}

fn v4(text: &str) -> Option<Ipv4Addr> {
    let octets: Option<Vec<u8>> = text.split('.').map(|it| it.parse().ok()).collect();
    <[u8; 4]>::try_from(octets?).ok().map(Ipv4Addr::from)
}

/// Java also takes brackets, a zone, and any number of leading zeros in a group.
fn v6(text: &str) -> Option<Ipv6Addr> {
    let text = text.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(text);
    let text = text.split_once('%').map_or(text, |(address, _)| address);
    let plain = |group: &str| match (u16::from_str_radix(group, 16), v4(group)) {
        (Ok(number), _) => format!("{number:x}"),
        (_, Some(address)) => address.to_string(),
        _ => group.to_owned(),
    };
    Vec::from_iter(text.split(':').map(plain)).join(":").parse().ok()
}
