//! The name that clients are told for a listener without a host.

use std::net::{IpAddr, ToSocketAddrs};
use std::sync::OnceLock;

/// The name of the host's first address, or the address itself if no name leads back to it. A host
/// name without an address stays as it is. This imitates Java's `getCanonicalHostName`, which Kafka
/// uses.
pub fn canonical_host_name() -> &'static str {
    static NAME: OnceLock<String> = OnceLock::new();
    NAME.get_or_init(|| {
        let own = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let Some(address) = addresses(&own).into_iter().min_by_key(IpAddr::is_ipv6) else {
            return own;
        };
        let name = dns_lookup::lookup_addr(&address).ok();
        name.filter(|host_name| addresses(host_name).contains(&address))
            .unwrap_or_else(|| address.to_string())
    })
}

fn addresses(host: &str) -> Vec<IpAddr> {
    (host, 0)
        .to_socket_addrs()
        .into_iter()
        .flatten()
        .map(|socket_address| socket_address.ip())
        .collect()
}
