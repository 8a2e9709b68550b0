//! Limits the number and the rate of connections: for the broker, for a listener and for an
//! address, whichever shards serve them. Time is an argument.

use std::collections::HashMap;
use std::net::{IpAddr, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::net::spare_connections::SpareConnections;

/// The connections that a rate allows in this time may come at once.
const BURST: Duration = Duration::from_secs(1);

/// The interval at which listeners check whether [`ConnectionLimits::suspend`] has ended.
const SUSPENDED_PAUSE: Duration = Duration::from_millis(5);

/// The descriptors for connections are divided by this to get the inter-broker listener's share.
const INTER_BROKER_FRACTION: u32 = 4;

/// A set of connections that are counted together.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Scope {
    /// All connections except those of [`LimitRules::inter_broker`].
    Broker,
    /// The connections of the inter-broker listener.
    InterBroker,
    /// The connections of the listener with this number.
    Listener(usize),
    /// The connections from an address, in its canonical form. `None` stands for each address
    /// without a limit of its own.
    Address(Option<IpAddr>),
}

/// The limits that are set.
#[derive(Default)]
pub struct LimitRules {
    /// The most connections that may be open at a time.
    pub open_max: HashMap<Scope, u32>,
    /// The most new connections in a second.
    pub rates: HashMap<Scope, u32>,
    /// The listener of other brokers. It is counted apart, so that clients of the other listeners
    /// can't keep followers out.
    pub inter_broker: Option<usize>,
    /// The number of connections that the process has descriptors for. It caps `max.connections`.
    pub descriptors: Option<u32>,
}

impl LimitRules {
    /// The part of the descriptors that a scope may take, if that is below its own limit.
    fn descriptor_cap(&self, scope: Scope) -> Option<u32> {
        let all = self.descriptors?;
        let of_brokers = if self.inter_broker.is_some() { all / INTER_BROKER_FRACTION } else { 0 };
        let cap = match scope {
            Scope::Broker => all - of_brokers,
            Scope::InterBroker => of_brokers,
            Scope::Listener(_) | Scope::Address(_) => return None,
        };
        rule(&self.open_max, scope).is_none_or(|own| cap < own).then_some(cap)
    }
}

/// The rules and the counts. This is cheap to clone, and is locked only when a connection begins or
/// ends.
#[derive(Clone, Default)]
pub struct ConnectionLimits(Arc<Mutex<Ledger>>);

#[derive(Default)]
struct Ledger {
    rules: LimitRules,
    open: HashMap<Scope, u32>,
    /// The rate limit, as a virtual clock: each connection moves its scopes' times ahead by one
    /// over the rate. A scope may run at most [`BURST`] ahead of the real time.
    paid_at: HashMap<Scope, Instant>,
    swept: Option<Instant>,
    is_suspended: bool,
    is_memory_full: Option<Box<dyn Fn() -> bool + Send>>,
    /// Clients on other hosts cannot take the spare connections of this host's operator.
    spare_for_loopback: SpareConnections,
    spare_for_others: SpareConnections,
}

/// Counts one connection in its scopes until it is dropped.
pub(super) struct Permit {
    limits: ConnectionLimits,
    scopes: [Scope; 3],
    /// The peer, if this is a spare connection.
    spare_of: Option<IpAddr>,
    /// A second descriptor of a spare connection, through which a later one can end it.
    socket: Option<Arc<TcpStream>>,
}

/// The limit that a new connection would exceed.
#[derive(PartialEq, Eq, Debug, thiserror::Error)]
pub enum Excess {
    /// The setting of this name allows only so many connections.
    #[error("{0} is reached ({1})")]
    Count(&'static str, u32),
    /// The limit on open files allows only so many connections.
    #[error(
        "the limit on open files allows only {0} connections; raise LimitNOFILE= or ulimit -Hn"
    )]
    Descriptors(u32),
    /// The server has no memory for further connections.
    #[error("the server has nearly used up its memory budget; give it more memory")]
    Memory,
    /// The address connects too often. Its next connection may come after so long.
    #[error("its address is beyond the quota connection_creation_rate")]
    Rate(Duration),
}

impl ConnectionLimits {
    /// Replaces the rules for new connections. Open connections stay.
    pub fn enforce(&self, rules: LimitRules) {
        self.ledger().rules = rules;
    }

    /// Accepts only a few further connections while `is_full` returns true.
    pub(crate) fn watch_memory(&self, is_full: impl Fn() -> bool + Send + 'static) {
        self.ledger().is_memory_full = Some(Box::new(is_full));
    }

    /// New connections wait in the kernel's queue until [`ConnectionLimits::resume`].
    pub fn suspend(&self) {
        self.ledger().is_suspended = true;
    }

    /// Lets new connections be accepted again.
    pub fn resume(&self) {
        self.ledger().is_suspended = false;
    }

    /// Returns `(scope, open connections, limit)` for each scope that has a limit.
    pub fn usage(&self) -> Vec<(Scope, u32, u32)> {
        let Ledger { rules, open, .. } = &*self.ledger();
        let idle_scopes = rules.open_max.keys().filter(|scope| !open.contains_key(scope));
        let mut usage = Vec::new();
        for &scope in open.keys().chain(idle_scopes) {
            let limit = rules.descriptor_cap(scope).or(rule(&rules.open_max, scope));
            if let Some(limit) = limit {
                let count = open.get(&scope).copied().unwrap_or(0);
                usage.push((scope, count, limit));
            }
        }
        usage
    }

    /// The number of open connections.
    pub(crate) fn open_count(&self) -> u32 {
        let open = &self.ledger().open;
        [Scope::Broker, Scope::InterBroker].iter().filter_map(|scope| open.get(scope)).sum()
    }

    /// The time for which this listener must not accept.
    pub(super) fn pause(&self, listener: usize, now: Instant) -> Duration {
        let ledger = self.ledger();
        if ledger.is_suspended {
            return SUSPENDED_PAUSE;
        }
        let for_broker = ledger.wait(ledger.widest(listener), now);
        let for_listener = ledger.wait(Scope::Listener(listener), now);
        for_broker.max(for_listener)
    }

    pub(super) fn admit(
        &self,
        listener: usize,
        peer: IpAddr,
        now: Instant,
    ) -> Result<Permit, Excess> {
        let mut ledger = self.ledger();
        let address = Scope::Address(Some(peer.to_canonical()));
        let scopes = [ledger.widest(listener), Scope::Listener(listener), address];
        let names = ["max.connections", "the listener's max.connections", "max.connections.per.ip"];
        for (scope, name) in scopes.into_iter().zip(names) {
            let open = ledger.open.get(&scope).copied().unwrap_or(0);
            if let Some(most) = ledger.rules.descriptor_cap(scope).filter(|most| *most <= open) {
                return Err(Excess::Descriptors(most));
            }
            if let Some(most) = rule(&ledger.rules.open_max, scope).filter(|most| *most <= open) {
                return Err(Excess::Count(name, most));
            }
        }
        let wait = ledger.wait(address, now);
        if !wait.is_zero() {
            return Err(Excess::Rate(wait));
        }
        let is_client = ledger.widest(listener) == Scope::Broker;
        let is_spare = is_client && ledger.is_memory_full.as_ref().is_some_and(|is_full| is_full());
        if is_spare && !ledger.spare_for(peer).take(now) {
            return Err(Excess::Memory);
        }

        ledger.sweep(now);
        for scope in scopes {
            ledger.enter(scope, now);
        }
        Ok(Permit {
            limits: self.clone(),
            scopes,
            spare_of: is_spare.then_some(peer),
            socket: None,
        })
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The limit of a scope, or else that of the scope from which it takes its default.
fn rule(rules: &HashMap<Scope, u32>, scope: Scope) -> Option<u32> {
    let default = match scope {
        Scope::Address(_) => Scope::Address(None),
        Scope::InterBroker => Scope::Broker,
        Scope::Broker | Scope::Listener(_) => scope,
    };
    rules.get(&scope).or(rules.get(&default)).copied()
}

impl Ledger {
    /// The scope in which the broker-wide limits count a connection of this listener.
    fn widest(&self, listener: usize) -> Scope {
        if self.rules.inter_broker == Some(listener) { Scope::InterBroker } else { Scope::Broker }
    }

    fn spare_for(&mut self, peer: IpAddr) -> &mut SpareConnections {
        if peer.to_canonical().is_loopback() {
            &mut self.spare_for_loopback
        } else {
            &mut self.spare_for_others
        }
    }

    /// The scope's virtual time after one more connection, or `None` if it has no rate.
    fn next(&self, scope: Scope, now: Instant) -> Option<Instant> {
        let cost = Duration::from_secs(1) / rule(&self.rules.rates, scope)?.max(1);
        Some(self.paid_at.get(&scope).map_or(now, |at| now.max(*at)) + cost)
    }

    /// The time until the scope's rate allows another connection.
    fn wait(&self, scope: Scope, now: Instant) -> Duration {
        self.next(scope, now).unwrap_or(now).saturating_duration_since(now + BURST)
    }

    fn enter(&mut self, scope: Scope, now: Instant) {
        *self.open.entry(scope).or_default() += 1;
        if let Some(time) = self.next(scope, now) {
            self.paid_at.insert(scope, time);
        }
    }

    /// Forgets the virtual times that have passed, at most once a second.
    fn sweep(&mut self, now: Instant) {
        if self.swept.is_none_or(|at| at + BURST < now) {
            self.swept = Some(now);
            self.paid_at.retain(|_, at| now < *at);
        }
    }
}

impl Permit {
    /// Lets a later spare connection replace this one, if this is one.
    pub fn attach(&mut self, stream: &TcpStream) {
        let Some(peer) = self.spare_of else { return };
        let Ok(socket) = stream.try_clone() else { return };
        let socket = self.socket.insert(Arc::new(socket));
        self.limits.ledger().spare_for(peer).add(socket);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut ledger = self.limits.ledger();
        if let Some(peer) = self.spare_of {
            ledger.spare_for(peer).give_back();
        }
        let open = &mut ledger.open;
        for scope in self.scopes {
            let others = open.remove(&scope).expect("it was counted") - 1;
            if others != 0 {
                open.insert(scope, others);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_lets_a_second_come_at_once_and_leaves_nothing_behind() {
        let limits = ConnectionLimits::default();
        let now = Instant::now();
        let rates = [(Scope::Address(None), 2), (Scope::Listener(0), 4)].into();
        limits.enforce(LimitRules { rates, ..LimitRules::default() });
        let refusal = |peer: &str, at| limits.admit(0, peer.parse().expect("legal"), at).err();
        assert_eq!(["127.0.0.1"; 2].map(|peer| refusal(peer, now)), [None, None]);
        assert_eq!(refusal("::ffff:127.0.0.1", now), Some(Excess::Rate(BURST / 2)));
        assert_eq!(["::1"; 2].map(|peer| refusal(peer, now)), [None, None]);
        assert_eq!([0, 1].map(|listener| limits.pause(listener, now)), [BURST / 4, Duration::ZERO]);
        assert_eq!(refusal("::1", now + BURST * 2), None);
        let ledger = limits.ledger();
        assert_eq!((ledger.open.len(), ledger.paid_at.len()), (0, 2));
    }

    #[test]
    fn clients_do_not_use_up_the_descriptors_of_other_brokers() {
        let limits = ConnectionLimits::default();
        let rules = LimitRules::default();
        limits.enforce(LimitRules { inter_broker: Some(1), descriptors: Some(4), ..rules });
        let admit = |listener| limits.admit(listener, IpAddr::from([127, 0, 0, 1]), Instant::now());
        let _open = [0, 0, 2, 1].map(|listener| admit(listener).expect("it has a descriptor"));
        assert_eq!(admit(0).err(), Some(Excess::Descriptors(3)));
        assert_eq!(admit(1).err(), Some(Excess::Descriptors(1)));
    }

    #[test]
    fn clients_do_not_use_up_the_limits_of_other_brokers() {
        let limits = ConnectionLimits::default();
        let now = Instant::now();
        let one = || HashMap::from([(Scope::Broker, 1)]);
        limits.enforce(LimitRules {
            open_max: one(),
            rates: one(),
            inter_broker: Some(1),
            descriptors: None,
        });
        let admit = |listener| limits.admit(listener, IpAddr::from([127, 0, 0, 1]), now);
        let _client = admit(0).expect("it is the first");
        assert_eq!([0, 1].map(|listener| limits.pause(listener, now)), [BURST, Duration::ZERO]);
        let _follower = admit(1).expect("it is counted apart");
        for listener in 0..3 {
            assert_eq!(admit(listener).err(), Some(Excess::Count("max.connections", 1)));
        }
    }
}
