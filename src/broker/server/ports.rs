//! Where clients come in, and what they are told about it.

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

/// How long a port that is in use is waited for: a server that was killed may still be ending, and
/// whoever starts it again would fail.
const WAIT_TURNS_MAX: u32 = 50;
const WAIT_TURN: Duration = Duration::from_millis(100);

/// Connections that may wait to be accepted, if `net.core.somaxconn` allows: after a restart all
/// clients come at once.
const BACKLOG: i32 = 4096;

/// How often the system is asked for a port that is free on all addresses.
const PORT_TRIES_MAX: u32 = 8;

/// Where a broker listens.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listen {
    /// All addresses of one name, at least one.
    pub addresses: Vec<IpAddr>,
    /// The port on each of them; 0 lets the system choose.
    pub port: u16,
    /// Whether the same broker also answers on port + i for each shard i. Release 0.1.0 showed a
    /// broker there, and clients may have been given these ports.
    pub has_shard_ports: bool,
}

impl From<SocketAddr> for Listen {
    fn from(address: SocketAddr) -> Listen {
        Listen { addresses: vec![address.ip()], port: address.port(), has_shard_ports: false }
    }
}

impl Listen {
    /// Every address that a name has, IPv4 first: Java's clients try no other.
    ///
    /// # Errors
    /// It has none.
    pub fn resolve(host: &str, port: u16) -> io::Result<Listen> {
        let mut addresses: Vec<_> = (host, port).to_socket_addrs()?.map(|it| it.ip()).collect();
        addresses.dyn_sort();
        addresses.dedup();
        if addresses.is_empty() {
            return Err(io::Error::other("the host has no address"));
        }
        Ok(Listen { addresses, port, has_shard_ports: false })
    }

    /// Listens on a port of every address that this host has; at least one.
    ///
    /// # Errors
    /// The address that can't be had, and why.
    pub fn bind(&self, port: u16) -> Result<Bound, (SocketAddr, io::Error)> {
        let tries = if port == 0 { PORT_TRIES_MAX } else { 1 };
        (1..tries).find_map(|_| self.bind_once(port).ok()).map_or_else(|| self.bind_once(port), Ok)
    }

    fn bind_once(&self, mut port: u16) -> Result<Bound, (SocketAddr, io::Error)> {
        let mut bound = Vec::new();
        let mut absent = None;
        for address in &self.addresses {
            let address = SocketAddr::new(*address, port);
            let listening = TcpListener::bind(address).and_then(|listener| {
                rustix::net::listen(&listener, BACKLOG)?;
                Ok((listener.local_addr()?, listener))
            });
            match listening {
                Ok(listening) => {
                    port = listening.0.port();
                    bound.push(listening);
                }
                // `localhost` names ::1 also where IPv6 is switched off.
                Err(error) if is_absent(&error) => absent = absent.or(Some((address, error))),
                Err(error) => return Err((address, error)),
            }
        }
        absent.filter(|_| bound.is_empty()).map_or(Ok(bound), Err)
    }
}

fn is_absent(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::ADDRNOTAVAIL | Errno::AFNOSUPPORT))
}

/// The broker's listeners, and what clients are told. By the default nobody can reach it.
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
    /// Loads what the listeners need, and takes their ports. Nobody is accepted yet.
    ///
    /// # Errors
    /// [`StartError::Listener`], [`StartError::Listen`].
    pub fn listen(options: &ServerOptions) -> Result<Ports, StartError> {
        let ServerOptions { config, listen, .. } = options;
        let mut ports =
            Ports { listeners: Listeners::load(config).map_err(Box::new)?, ..Ports::default() };
        ports.listeners.watch(config).map_err(Box::new)?;
        let first = ports.open(listen, options.advertise.clone(), config.node_id)?;
        for ListenerConfig { address, advertised, .. } in &config.listeners[1..] {
            let unknown =
                |error| Box::new(config.fault("listeners", &format!("{address}: {error}")));
            let listen = Listen::resolve(&address.host, address.port).map_err(unknown)?;
            let told = advertised.as_ref().or(Some(address).filter(|it| !it.is_wildcard()));
            ports.open(&listen, told.map(|it| (it.host.clone(), it.port)), config.node_id)?;
        }
        let sides = (listen.port..=u16::MAX).zip(0..options.shards).skip(1);
        for (port, shard) in sides.filter(|_| listen.has_shard_ports && config.listeners.len() == 1)
        {
            match listen.bind(if listen.port == 0 { 0 } else { port }) {
                Ok(bound) => ports.add(bound, 0, Some(shard)),
                Err((address, error)) => {
                    logger::warn!(
                        target: LOGGER,
                        "not listening on {address}: {error}; {first} is enough"
                    );
                }
            }
        }
        Ok(ports)
    }

    /// Takes the port of the next listener; its first address.
    fn open(
        &mut self,
        listen: &Listen,
        advertise: Option<(String, u16)>,
        id: BrokerId,
    ) -> Result<SocketAddr, StartError> {
        let bound = bind(listen, |turn| {
            if turn == 0 {
                logger::warn!(
                    target: LOGGER,
                    "port {} is in use; waiting up to 5 s for it", listen.port
                );
            }
            thread::sleep(WAIT_TURN);
        });
        let bound = bound.map_err(|(address, error)| StartError::Listen { address, error })?;
        let first = bound[0].0;
        self.add(bound, self.endpoints.len(), None);
        let (host, port) = match advertise {
            Some((host, 0)) => (host, first.port()),
            Some(told) => told,
            None => (own_host(first), first.port()),
        };
        self.endpoints.push(NodeEndpoint { id, host, port, rack: None });
        Ok(first)
    }

    fn add(&mut self, bound: Bound, number: usize, shard: Option<usize>) {
        for (address, listener) in bound {
            let policy = self.listeners.all[number].policy.clone();
            self.addresses.push((number, address));
            self.sockets.push(ListenSocket { listener, shard, policy });
        }
    }
}

fn bind(listen: &Listen, mut wait: impl FnMut(u32)) -> Result<Bound, (SocketAddr, io::Error)> {
    for turn in 0..WAIT_TURNS_MAX {
        match listen.bind(listen.port) {
            Err((_, error)) if error.kind() == io::ErrorKind::AddrInUse => wait(turn),
            bound => return bound,
        }
    }
    listen.bind(listen.port)
}

/// What clients are told when nothing is advertised: the address that we listen on, or the host's
/// name when that is every address.
fn own_host(listen: SocketAddr) -> String {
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
        let all = ["127.0.0.1", "2001:db8::1", "127.0.0.2"].map(|it| it.parse().expect("legal"));
        let listen = |addresses: &[IpAddr]| {
            Listen { addresses: addresses.to_vec(), port: 0, has_shard_ports: false }.bind(0)
        };
        let bound = Vec::from_iter(listen(&all).expect("two are here").iter().map(|it| it.0));
        assert_eq!(bound, [all[0], all[2]].map(|it| SocketAddr::new(it, bound[0].port())));
        assert!(listen(&all[1..2]).is_err());
    }

    #[test]
    fn a_port_that_comes_free_while_it_is_waited_for_is_taken() {
        let other = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = other.local_addr().expect("bound");
        let mut other = Some(other);
        let mut turns = 0;
        let bound = bind(&address.into(), |turn| {
            turns = turn + 1;
            if turn == 2 {
                other = None;
            }
        });
        assert_eq!(bound.expect("free by then")[0].0, address);
        assert_eq!(turns, 3);
    }

    #[test]
    fn a_port_that_stays_in_use_is_given_up() {
        let other = TcpListener::bind("127.0.0.1:0").expect("a port");
        let mut turns = 0;
        let refused = bind(&other.local_addr().expect("bound").into(), |_| turns += 1);
        assert_eq!(refused.expect_err("in use").1.kind(), io::ErrorKind::AddrInUse);
        assert_eq!(turns, WAIT_TURNS_MAX);
    }
}
