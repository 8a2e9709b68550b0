//! Binds the listeners' ports, and decides which addresses are advertised to clients.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, ToSocketAddrs};
use std::thread;
use std::time::Duration;

use rustix::io::Errno;

use crate::broker::listeners::{Bound, Listeners};
use crate::config::{ListenerConfig, canonical_host_name};
use crate::logger;
use crate::net::ListenSocket;
use crate::server::lifecycle::{ServerOptions, StartError};
use crate::sorting::DynSort;
use crate::units::BrokerId;
use crate::wire::topics::NodeEndpoint;

/// The name under which operators filter these lines.
const LOGGER: &str = "uringlog::broker::start::ports";

/// The number of retries for a port that is in use. A server that was killed may still be ending,
/// and without the retries its restart would fail.
const BIND_RETRIES_MAX: u32 = 50;
const BIND_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The number of connections that may wait to be accepted, if `net.core.somaxconn` allows it. After
/// a restart, all clients come at once.
const BACKLOG: i32 = 4096;

/// The number of times that the system is asked for a port that is free on all addresses.
const PORT_TRIES_MAX: u32 = 8;

/// The addresses and the port on which a broker listens.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listen {
    /// All addresses of one host name. There is at least one.
    pub addresses: Vec<IpAddr>,
    /// The port on each address. With 0, the system chooses one.
    pub port: u16,
}

impl From<SocketAddr> for Listen {
    fn from(address: SocketAddr) -> Listen {
        Listen { addresses: vec![address.ip()], port: address.port() }
    }
}

impl Listen {
    /// Resolves a name to all its addresses. IPv4 comes first, because Java's clients try no other.
    ///
    /// # Errors
    /// The name has no address.
    pub fn resolve(host: &str, port: u16) -> io::Result<Listen> {
        let mut addresses: Vec<_> =
            (host, port).to_socket_addrs()?.map(|address| address.ip()).collect();
        addresses.dyn_sort();
        addresses.dedup();
        if addresses.is_empty() {
            return Err(io::Error::other("the host has no address"));
        }
        Ok(Listen { addresses, port })
    }

    /// Listens on the same port of all the addresses. An address that this host lacks is skipped,
    /// but at least one must remain.
    ///
    /// # Errors
    /// The address that can't be bound, and the system's error.
    pub fn bind(&self, port: u16) -> Result<Bound, (SocketAddr, io::Error)> {
        // The port that the system chooses for the first address may be in use on another.
        let tries = if port == 0 { PORT_TRIES_MAX } else { 1 };
        for _ in 1..tries {
            if let Ok(bound) = self.bind_once(port) {
                return Ok(bound);
            }
        }
        self.bind_once(port)
    }

    fn bind_once(&self, mut port: u16) -> Result<Bound, (SocketAddr, io::Error)> {
        let mut bound = Vec::new();
        let mut first_absent = None;
        for &ip in &self.addresses {
            let address = SocketAddr::new(ip, port);
            match listen_on(address) {
                Ok((local_address, listener)) => {
                    // If the system has chosen the port, the other addresses get the same one.
                    port = local_address.port();
                    bound.push((local_address, listener));
                }
                // `localhost` names ::1 also where IPv6 is switched off.
                Err(error) if is_absent(&error) => {
                    first_absent.get_or_insert((address, error));
                }
                Err(error) => return Err((address, error)),
            }
        }
        match first_absent {
            Some(failure) if bound.is_empty() => Err(failure),
            _ => Ok(bound),
        }
    }
}

/// Returns the listening socket with the address that it has got.
fn listen_on(address: SocketAddr) -> io::Result<(SocketAddr, TcpListener)> {
    let listener = TcpListener::bind(address)?;
    rustix::net::listen(&listener, BACKLOG)?;
    Ok((listener.local_addr()?, listener))
}

/// Whether the error says that this host lacks the address or its family.
fn is_absent(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::ADDRNOTAVAIL | Errno::AFNOSUPPORT))
}

/// The broker's listeners and their advertised addresses. The default value has no sockets, so
/// nobody can reach a broker that starts with it.
#[derive(Default)]
pub(super) struct Ports {
    pub sockets: Vec<ListenSocket>,
    /// The listener number and address of each socket. The first address is the announced one.
    pub addresses: Vec<(usize, SocketAddr)>,
    /// The endpoint that each listener advertises.
    pub endpoints: Vec<NodeEndpoint>,
    pub listeners: Listeners,
}

impl Ports {
    /// Loads the listeners' certificates and users, and binds their ports. No connection is
    /// accepted yet.
    ///
    /// # Errors
    /// [`StartError::Listener`], [`StartError::Listen`].
    pub fn listen(options: &ServerOptions) -> Result<Ports, StartError> {
        let ServerOptions { config, listen, .. } = options;
        let listeners = Listeners::load(config).map_err(Box::new)?;
        let mut ports = Ports { listeners, ..Ports::default() };
        ports.listeners.watch(config).map_err(Box::new)?;

        ports.open(listen, options.advertise.clone(), config.node_id)?;
        for ListenerConfig { address, advertised, .. } in &config.listeners[1..] {
            let listen = Listen::resolve(&address.host, address.port).map_err(|error| {
                Box::new(config.fault("listeners", &format!("{address}: {error}")))
            })?;
            let advertise = match advertised {
                Some(advertised) => Some((advertised.host.clone(), advertised.port)),
                None if address.is_wildcard() => None,
                None => Some((address.host.clone(), address.port)),
            };
            ports.open(&listen, advertise, config.node_id)?;
        }
        Ok(ports)
    }

    /// Binds the port of the next listener.
    fn open(
        &mut self,
        listen: &Listen,
        advertise: Option<(String, u16)>,
        id: BrokerId,
    ) -> Result<(), StartError> {
        let bound = bind_with_retries(listen, |retry| {
            if retry == 0 {
                logger::warn!(
                    target: LOGGER,
                    "port {} is in use; waiting up to 5 s for it", listen.port
                );
            }
            thread::sleep(BIND_RETRY_PAUSE);
        });
        let bound = bound.map_err(|(address, error)| StartError::Listen { address, error })?;
        let (first, _) = bound[0];
        let listener_number = self.endpoints.len();
        self.add(bound, listener_number);

        let (host, port) = match advertise {
            Some((host, 0)) => (host, first.port()),
            Some(advertised) => advertised,
            None => (default_advertised_host(first), first.port()),
        };
        self.endpoints.push(NodeEndpoint { id, host, port, rack: None });
        Ok(())
    }

    fn add(&mut self, bound: Bound, number: usize) {
        for (address, listener) in bound {
            let policy = self.listeners.all[number].policy.clone();
            self.addresses.push((number, address));
            self.sockets.push(ListenSocket { listener, policy });
        }
    }
}

/// Binds the port, and retries while it is in use. Before each retry, calls `wait` with the retry's
/// number, from 0.
fn bind_with_retries(
    listen: &Listen,
    mut wait: impl FnMut(u32),
) -> Result<Bound, (SocketAddr, io::Error)> {
    for retry in 0..BIND_RETRIES_MAX {
        match listen.bind(listen.port) {
            Err((_, error)) if error.kind() == io::ErrorKind::AddrInUse => wait(retry),
            bound => return bound,
        }
    }
    listen.bind(listen.port)
}

/// The host that is advertised if none is configured: the address that the broker listens on, or
/// the host's name if that address is a wildcard.
fn default_advertised_host(listen: SocketAddr) -> String {
    if listen.ip().is_unspecified() {
        let name = canonical_host_name().to_owned();
        logger::info!(
            target: LOGGER,
            "clients are told to connect to {name}; --advertise names another host"
        );
        return name;
    }
    listen.ip().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_addresses_that_this_host_has_get_the_same_port() {
        let all =
            ["127.0.0.1", "2001:db8::1", "127.0.0.2"].map(|text| text.parse().expect("legal"));
        let listen =
            |addresses: &[IpAddr]| Listen { addresses: addresses.to_vec(), port: 0 }.bind(0);
        let bound: Vec<_> =
            listen(&all).expect("two are here").iter().map(|(address, _)| *address).collect();
        assert_eq!(bound, [all[0], all[2]].map(|ip| SocketAddr::new(ip, bound[0].port())));
        assert!(listen(&all[1..2]).is_err());
    }

    #[test]
    fn a_port_that_comes_free_while_it_is_waited_for_is_taken() {
        let other = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = other.local_addr().expect("bound");
        let mut other = Some(other);
        let mut retries = 0;
        let bound = bind_with_retries(&address.into(), |retry| {
            retries = retry + 1;
            if retry == 2 {
                other = None;
            }
        });
        assert_eq!(bound.expect("free by then")[0].0, address);
        assert_eq!(retries, 3);
    }

    #[test]
    fn a_port_that_stays_in_use_is_given_up() {
        let other = TcpListener::bind("127.0.0.1:0").expect("a port");
        let mut retries = 0;
        let refused =
            bind_with_retries(&other.local_addr().expect("bound").into(), |_| retries += 1);
        assert_eq!(refused.expect_err("in use").1.kind(), io::ErrorKind::AddrInUse);
        assert_eq!(retries, BIND_RETRIES_MAX);
    }
}
