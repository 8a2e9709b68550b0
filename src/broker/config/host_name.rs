//! This host's name, as the kernel has it and as clients are told it for a listener without a host.

use std::net::{IpAddr, ToSocketAddrs};
use std::sync::OnceLock;

/// This host's name as the kernel has it, which takes no name lookup.
pub(super) fn node_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// This host's name as Java's `getCanonicalHostName` finds it, which Kafka uses.
///
/// That is the name of the host's first address, or the address itself if no name leads back to it.
/// A host name without an address stays as it is.
pub fn canonical_host_name() -> &'static str {
    static NAME: OnceLock<String> = OnceLock::new();
    NAME.get_or_init(|| {
        let node_name = node_name();
        // The first IPv4 address is preferred.
        let Some(address) = resolve(&node_name).into_iter().min_by_key(IpAddr::is_ipv6) else {
            return node_name;
        };
        match dns_lookup::lookup_addr(&address) {
            Ok(name) if resolve(&name).contains(&address) => name,
            _ => address.to_string(),
        }
    })
}

fn resolve(host: &str) -> Vec<IpAddr> {
    match (host, 0).to_socket_addrs() {
        Ok(addresses) => addresses.map(|address| address.ip()).collect(),
        Err(_) => Vec::new(),
    }
}
