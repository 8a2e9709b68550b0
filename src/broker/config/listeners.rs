//! Kafka's `listeners` and `advertised.listeners`. The first listener is translated to
//! `uringlog.listen` and `uringlog.advertise`.

use std::net::IpAddr;

use super::address::{self, HostPort};
use super::host_name::canonical_host_name;
use super::source::{Given, Origin};
use super::value::items;
use super::{ADVERTISE, ConfigFault, HTTP_LISTENER, LISTEN, ServerConfig};
use crate::security::protocol::SecurityProtocol;

/// The settings that are read here.
pub(super) const NAMES: &[&str] = &[LISTENERS, ADVERTISED, PROTOCOLS, CONTROLLERS];
/// The settings that Kafka had before there were listeners. Kafka ignored them if `listeners` was
/// set.
pub(super) const OLD_NAMES: &[&str] =
    &["port", "host.name", "advertised.port", "advertised.host.name"];

const LISTENERS: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";
const PROTOCOLS: &str = "listener.security.protocol.map";
const CONTROLLERS: &str = "controller.listener.names";
const DEFAULT_NAME: &str = "PLAINTEXT";
const EVERY_INTERFACE: &str = "0.0.0.0";

/// A listener for clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListenerConfig {
    /// The name, in upper case.
    pub name: String,
    /// Whether the listener uses TLS and SASL.
    pub protocol: SecurityProtocol,
    /// The address to bind.
    pub address: HostPort,
    /// The address that clients are told, if that differs.
    pub advertised: Option<HostPort>,
}

/// An entry of either list.
#[derive(Clone, Debug)]
struct Listener {
    name: String,
    protocol: SecurityProtocol,
    /// The host may be empty.
    address: HostPort,
    origin: Origin,
}

/// A listener's entries in `listeners` and in `advertised.listeners`. Either list may be unset.
#[derive(Default)]
struct Pair {
    listened: Option<Listener>,
    advertised: Option<Listener>,
}

impl Pair {
    /// An entry that has the listener's name and protocol.
    fn either(self) -> Option<Listener> {
        self.listened.or(self.advertised)
    }
}

/// Translates Kafka's first listener to our settings. Options may override its addresses, but never
/// its protocol.
pub(super) fn translate(given: &[Given]) -> Result<Vec<Given>, Vec<ConfigFault>> {
    let Pair { listened, advertised } = pairs(given)?.into_iter().next().unwrap_or_default();
    let listen = match listened {
        Some(listener) => {
            Some(Given::new(LISTEN, listener.listened().to_string(), listener.origin))
        }
        None => old(given, LISTEN, ["host.name", "port"]),
    };
    let advertise = match advertised {
        Some(listener) => {
            Some(Given::new(ADVERTISE, listener.advertised().to_string(), listener.origin))
        }
        None if find(given, LISTENERS).is_some() => None,
        None => old(given, ADVERTISE, ["advertised.host.name", "advertised.port"]),
    };
    Ok(listen.into_iter().chain(advertise).collect())
}

/// All listeners. The first gets its addresses from `config`, where options have been applied.
pub(super) fn all(given: &[Given], config: &ServerConfig) -> Vec<ListenerConfig> {
    let mut pairs = pairs(given).unwrap_or_default().into_iter();
    let first = pairs.next().and_then(Pair::either);
    let first = ListenerConfig {
        protocol: first.as_ref().map(|listener| listener.protocol).unwrap_or_default(),
        name: first.map_or(DEFAULT_NAME.to_owned(), |listener| listener.name),
        address: config.listen.clone(),
        advertised: config.advertise.clone(),
    };
    let further = pairs.filter_map(|pair| {
        let own = pair.listened?;
        let advertised = pair.advertised.map(|listener| listener.advertised());
        Some(ListenerConfig {
            address: own.listened(),
            advertised,
            protocol: own.protocol,
            name: own.name,
        })
    });
    [first].into_iter().chain(further).collect()
}

/// Whether a listener of this name is opened. Returns `None` if no setting mentions the name, which
/// is then probably misspelled.
pub(super) fn is_opened(given: &[Given], name: &str) -> Option<bool> {
    let is_in = |setting, default| {
        let entries = items(find(given, setting).map_or(default, |list| &list.value));
        entries
            .filter_map(|entry| entry.split(':').next())
            .any(|entry_name| entry_name.trim().eq_ignore_ascii_case(name))
    };
    if is_in(CONTROLLERS, "CONTROLLER") {
        Some(false)
    } else if is_in(LISTENERS, DEFAULT_NAME)
        || is_in(ADVERTISED, "")
        || name.eq_ignore_ascii_case(HTTP_LISTENER)
    {
        Some(true)
    } else {
        is_in(PROTOCOLS, "").then_some(false)
    }
}

/// The name of the listener at which controllers are reached, in upper case.
pub(super) fn of_controllers(given: &[Given]) -> String {
    let first = find(given, CONTROLLERS).and_then(|list| items(&list.value).next());
    first.unwrap_or("CONTROLLER").to_uppercase()
}

/// Whether the protocol map has an entry for the controllers' listener, or should have one because
/// both the map and `controller.listener.names` are set.
pub(super) fn has_entry_for_controllers(given: &[Given]) -> bool {
    let Some(map) = find(given, PROTOCOLS) else { return false };
    find(given, CONTROLLERS).is_some() || map.value.to_uppercase().contains("CONTROLLER")
}

/// Whether a prefixed setting is meant for a listener whose name has several words, but joins those
/// words with dots.
pub(super) fn is_cut_short(given: &[Given], setting: &str) -> bool {
    let listeners =
        opened(given).into_iter().filter(|listener| listener.name.contains(['_', '-', '.']));
    let mut dotted =
        listeners.map(|listener| listener.name.to_lowercase().replace(['_', '-'], "."));
    dotted.any(|name| setting.to_lowercase().starts_with(&format!("listener.name.{name}.")))
}

/// The name and protocol of each listener.
pub(super) fn protocols(given: &[Given]) -> Vec<(String, SecurityProtocol)> {
    opened(given).into_iter().map(|listener| (listener.name, listener.protocol)).collect()
}

/// Whether any listener has TLS or SASL.
pub(super) fn have_security(given: &[Given]) -> bool {
    opened(given).iter().any(|listener| listener.protocol != SecurityProtocol::default())
}

/// Whether `value` would close one of the listeners (as the setting `listeners`), or add TLS or
/// SASL to one (as the protocol map).
pub(super) fn is_stricter(name: &str, value: &str, listeners: &[ListenerConfig]) -> bool {
    let entry = |listener: &ListenerConfig| {
        let mut entries = items(value).filter_map(|item| item.split_once(':'));
        let (_, rest) = entries.find(|(key, _)| key.trim().eq_ignore_ascii_case(&listener.name))?;
        Some(rest.trim())
    };
    let has_more = |listener: &ListenerConfig| {
        let own = listener.protocol;
        let wanted = entry(listener).and_then(SecurityProtocol::named);
        wanted.is_some_and(|new_protocol| {
            (new_protocol.has_tls && !own.has_tls) || (new_protocol.has_sasl && !own.has_sasl)
        })
    };
    match name {
        LISTENERS => listeners.iter().any(|listener| entry(listener).is_none()),
        PROTOCOLS => listeners.iter().any(has_more),
        _ => false,
    }
}

/// The origin of `listeners`, if its first entry omits the host. The host's name is advertised in
/// that case.
pub(super) fn without_host(given: &[Given]) -> Option<Origin> {
    let listener = list(given, LISTENERS).ok()?.into_iter().next()?;
    listener.address.host.is_empty().then_some(listener.origin)
}

/// Whether one of [`OLD_NAMES`] gives way to listeners.
pub(super) fn is_superseded(given: &[Given], name: &str) -> bool {
    let is_told = name.starts_with("advertised.") && find(given, ADVERTISED).is_some();
    is_told || find(given, LISTENERS).is_some()
}

impl Listener {
    fn listened(&self) -> HostPort {
        self.address_or(|| EVERY_INTERFACE)
    }

    fn advertised(&self) -> HostPort {
        self.address_or(canonical_host_name)
    }

    fn address_or(&self, empty_host: fn() -> &'static str) -> HostPort {
        let host = if self.address.host.is_empty() { empty_host() } else { &self.address.host };
        HostPort { host: host.to_owned(), port: self.address.port }
    }

    /// Whether two listeners conflict over a port. As in Kafka, only an IPv4 and an IPv6 address
    /// can share one.
    fn collides(&self, other: &Listener) -> bool {
        let is_v4 =
            |listener: &Listener| listener.address.host.parse().ok().map(|ip: IpAddr| ip.is_ipv4());
        let are_apart = is_v4(self).zip(is_v4(other)).is_some_and(|(one, other)| one != other);
        self.address.port != 0 && self.address.port == other.address.port && !are_apart
    }

    fn fault(&self, text: String) -> Vec<ConfigFault> {
        vec![ConfigFault::Contradiction { origin: self.origin.clone(), text }]
    }
}

fn opened(given: &[Given]) -> Vec<Listener> {
    pairs(given).unwrap_or_default().into_iter().filter_map(Pair::either).collect()
}

/// Matches the entries of the two lists by name. The controllers' listener is skipped, because
/// nothing would connect to it.
fn pairs(given: &[Given]) -> Result<Vec<Pair>, Vec<ConfigFault>> {
    let (mut listened, advertised) = match (list(given, LISTENERS), list(given, ADVERTISED)) {
        (Ok(listened), Ok(advertised)) => (listened, advertised),
        (one, other) => return Err(one.err().into_iter().chain(other.err()).collect()),
    };
    match (&listened[..], &advertised[..]) {
        // Like Kafka's container images, open the advertised ports on every interface. In a
        // container, a port on the loopback address is of no use.
        ([], [first, ..]) if first.origin.is_kafka_variable() => {
            listened.clone_from(&advertised);
            for listener in &mut listened {
                listener.address.host.clear();
            }
        }
        ([], [only]) => return Ok(vec![Pair { listened: None, advertised: Some(only.clone()) }]),
        ([], []) => return default_listener(given),
        _ => {}
    }
    if let Some(told) =
        advertised.iter().find(|entry| listened.iter().all(|own| own.name != entry.name))
    {
        return Err(
            told.fault(format!("{ADVERTISED} names {}, which {LISTENERS} lacks", told.name))
        );
    }
    let pair = |(at, own): (usize, &Listener)| {
        let name = &own.name;
        let told = advertised.iter().find(|entry| entry.name == own.name);
        if let (None, Some(other)) = (told, advertised.first()) {
            return Err(other.fault(format!("{ADVERTISED} lacks {name}; add what its clients use")));
        }
        if let Some(Listener { name: other, .. }) =
            listened[..at].iter().find(|earlier| earlier.collides(own))
        {
            let port = own.address.port;
            return Err(own.fault(format!("{LISTENERS}: {other} and {name} both have port {port}")));
        }
        // The first listener is checked later, because options may still override its address.
        let shown = told.unwrap_or(own);
        let host = &shown.address.host;
        if at != 0
            && !host.is_empty()
            && let Some(why) = address::unusable(host)
        {
            let text = format!(
                "{name}://{} is {why}; give clients an address in {ADVERTISED}",
                shown.address
            );
            return Err(shown.fault(text));
        }
        Ok(Pair { listened: Some(own.clone()), advertised: told.cloned() })
    };
    listened.iter().enumerate().map(pair).collect()
}

/// Without either list there is one listener in plain text, whatever the map says of its name.
fn default_listener(given: &[Given]) -> Result<Vec<Pair>, Vec<ConfigFault>> {
    let is_protected =
        protocol(given, DEFAULT_NAME).is_ok_and(|protocol| protocol != SecurityProtocol::default());
    if !is_protected {
        return Ok(Vec::new());
    }
    let Some(map) = find(given, PROTOCOLS) else { return Ok(Vec::new()) };
    let text = format!("{PROTOCOLS} has no effect without {LISTENERS}; set that too");
    Err(vec![ConfigFault::Contradiction { origin: map.origin.clone(), text }])
}

/// Builds our address setting `name` from a host and a port among the [`OLD_NAMES`].
fn old(given: &[Given], name: &str, [host, port]: [&str; 2]) -> Option<Given> {
    let host = find(given, host);
    let port = find(given, port);
    let origin = host
        .into_iter()
        .chain(port)
        .map(|setting| &setting.origin)
        .max_by_key(|origin| origin.rank())?;
    let host = host.or(find(given, "host.name")).map_or("127.0.0.1", |setting| &setting.value);
    let port = port.or(find(given, "port")).map_or("9092", |setting| &setting.value);
    Some(Given::new(name, format!("{host}:{port}"), origin.clone()))
}

fn find<'a>(given: &'a [Given], name: &str) -> Option<&'a Given> {
    given.iter().rfind(|setting| setting.name == name).filter(|setting| !setting.value.is_empty())
}

/// The listeners for clients in a list; none if it is not given.
fn list(given: &[Given], name: &str) -> Result<Vec<Listener>, ConfigFault> {
    let Some(list) = find(given, name) else { return Ok(Vec::new()) };
    let origin = list.origin.clone();
    let wrong =
        |why| ConfigFault::Syntax { origin: origin.clone(), text: format!("{name}: {why}") };
    let controllers = find(given, CONTROLLERS).map_or("CONTROLLER", |setting| &setting.value);
    let mut listeners = Vec::<Listener>::new();
    for entry in items(&list.value) {
        let parsed = parse(entry).ok_or_else(|| format!("{entry:?} is not NAME://HOST:PORT"));
        let (name, address) = parsed.map_err(wrong)?;
        if listeners.iter().any(|listener| listener.name == name) {
            return Err(wrong(format!("{name} stands twice; each needs a name of its own")));
        }
        if !items(controllers).any(|controller| controller.eq_ignore_ascii_case(&name)) {
            let protocol = protocol(given, &name).map_err(|error| wrong(error.to_string()))?;
            listeners.push(Listener { name, protocol, address, origin: origin.clone() });
        }
    }
    if listeners.is_empty() && name == LISTENERS {
        return Err(wrong("none is for clients; add PLAINTEXT://HOST:PORT".to_owned()));
    }
    Ok(listeners)
}

fn parse(entry: &str) -> Option<(String, HostPort)> {
    let (name, address) = entry.split_once("://")?;
    if name.contains(char::is_control) {
        return None;
    }
    let address = match address.strip_prefix(':') {
        Some(port) => HostPort { host: String::new(), port: port.parse().ok()? },
        None => address.parse().ok()?,
    };
    Some((name.to_uppercase(), address))
}

/// Neither the protocol map nor the listener's name gives a valid protocol.
#[derive(Debug, thiserror::Error)]
#[error("{listener} has no known protocol; give it one in {PROTOCOLS}")]
pub(super) struct UnknownProtocol {
    listener: String,
}

/// The protocol of a listener. Without a protocol map, the listener's name is its protocol.
pub(super) fn protocol(
    given: &[Given],
    listener: &str,
) -> Result<SecurityProtocol, UnknownProtocol> {
    let map = find(given, PROTOCOLS).map_or("", |setting| &setting.value);
    let pairs = items(map).filter_map(|pair| pair.split_once(':'));
    let mapped = pairs.filter(|(name, _)| name.trim().eq_ignore_ascii_case(listener)).last();
    // A map that is set replaces the default one.
    let protocol = match mapped {
        Some((_, protocol)) => Some(protocol.trim()),
        None if map.is_empty() => Some(listener),
        None => None,
    };
    let unknown = || UnknownProtocol { listener: listener.to_owned() };
    protocol.and_then(SecurityProtocol::named).ok_or_else(unknown)
}
