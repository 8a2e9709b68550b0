//! Kafka's `listeners` and `advertised.listeners`. The addresses of the first listener become the
//! settings `uringlog.listen` and `uringlog.advertise`, so that options can override them.

use std::net::IpAddr;

use super::address::{self, HostPort};
use super::host_name::canonical_host_name;
use super::source::{Given, Origin};
use super::value::items;
use super::{ADVERTISE, ConfigFault, HTTP_LISTENER, LISTEN, ServerConfig};
use crate::security::protocol::SecurityProtocol;

/// The settings that are read here.
pub(super) const NAMES: &[&str] = &[LISTENERS, ADVERTISED, PROTOCOLS, CONTROLLERS];
/// The settings that Kafka had before there were listeners. It ignored them beside `listeners`.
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
    /// The listener's name, in upper case.
    pub name: String,
    /// The security protocol.
    pub protocol: SecurityProtocol,
    /// The address that the server listens on.
    pub address: HostPort,
    /// The address that clients are told, if it is given separately.
    pub advertised: Option<HostPort>,
}

/// An entry of `listeners` or of `advertised.listeners`.
#[derive(Clone, Debug)]
struct Listener {
    name: String,
    protocol: SecurityProtocol,
    /// The host may be empty.
    address: HostPort,
    origin: Origin,
}

/// The entries of one listener in the two lists. An entry is missing if its list is not given.
#[derive(Default)]
struct Entries {
    listening: Option<Listener>,
    advertised: Option<Listener>,
}

impl Entries {
    /// An entry from which the listener's name and protocol can be taken.
    fn into_either(self) -> Option<Listener> {
        self.listening.or(self.advertised)
    }
}

/// The name and the protocol of a listener that the server opens.
pub(super) struct ListenerProtocol {
    pub name: String,
    pub protocol: SecurityProtocol,
}

/// The use that the server makes of a listener's name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ListenerState {
    InUse,
    /// Only the protocol map or the controllers have the name, so no port is opened for it.
    Unused,
    /// No setting has the name, which is most likely misspelt.
    Unknown,
}

/// The protocol map gives a listener no valid protocol.
#[derive(Debug, thiserror::Error)]
#[error("{listener} has no known protocol; give it one in {PROTOCOLS}")]
pub(super) struct UnknownProtocol {
    listener: String,
}

/// Translates Kafka's first listener into `uringlog.listen` and `uringlog.advertise`. Options may
/// override these addresses, but never the listener's protocol.
pub(super) fn translate(given: &[Given]) -> Result<Vec<Given>, Vec<ConfigFault>> {
    let first = match_lists(given)?.into_iter().next().unwrap_or_default();
    let listen = match first.listening {
        Some(entry) => Some(Given::new(LISTEN, entry.listen_address().to_string(), entry.origin)),
        None => from_old_names(given, LISTEN, "host.name", "port"),
    };
    let advertise = match first.advertised {
        Some(entry) => {
            Some(Given::new(ADVERTISE, entry.advertised_address().to_string(), entry.origin))
        }
        None if find(given, LISTENERS).is_some() => None,
        None => from_old_names(given, ADVERTISE, "advertised.host.name", "advertised.port"),
    };
    Ok(listen.into_iter().chain(advertise).collect())
}

/// All listeners. The first has the addresses of `config`, which options may have overridden.
pub(super) fn configs(given: &[Given], config: &ServerConfig) -> Vec<ListenerConfig> {
    let mut listeners = match_lists(given).unwrap_or_default().into_iter();
    let (name, protocol) = match listeners.next().and_then(Entries::into_either) {
        Some(first) => (first.name, first.protocol),
        None => (DEFAULT_NAME.to_owned(), SecurityProtocol::default()),
    };
    let mut configs = vec![ListenerConfig {
        name,
        protocol,
        address: config.listen.clone(),
        advertised: config.advertise.clone(),
    }];

    for Entries { listening, advertised } in listeners {
        let Some(listening) = listening else { continue };
        configs.push(ListenerConfig {
            address: listening.listen_address(),
            advertised: advertised.map(|entry| entry.advertised_address()),
            protocol: listening.protocol,
            name: listening.name,
        });
    }
    configs
}

/// Finds out whether the server opens a listener of this name.
pub(super) fn state(given: &[Given], name: &str) -> ListenerState {
    let is_listed_in = |setting, default| {
        let entries = items(value_or(given, setting, default));
        let mut names = entries.filter_map(|entry| entry.split(':').next());
        names.any(|listed_name| listed_name.trim().eq_ignore_ascii_case(name))
    };
    if is_listed_in(CONTROLLERS, "CONTROLLER") {
        ListenerState::Unused
    } else if is_listed_in(LISTENERS, DEFAULT_NAME)
        || is_listed_in(ADVERTISED, "")
        || name.eq_ignore_ascii_case(HTTP_LISTENER)
    {
        ListenerState::InUse
    } else if is_listed_in(PROTOCOLS, "") {
        ListenerState::Unused
    } else {
        ListenerState::Unknown
    }
}

/// The name of the listener at which controllers are reached, in upper case.
pub(super) fn controller_listener(given: &[Given]) -> String {
    let first = find(given, CONTROLLERS).and_then(|setting| items(&setting.value).next());
    first.unwrap_or("CONTROLLER").to_uppercase()
}

/// Whether the protocol map has to give the controllers' listener its protocol. That is so if the
/// map mentions controllers, or if both the map and `controller.listener.names` are given.
pub(super) fn must_map_controllers(given: &[Given]) -> bool {
    let Some(map) = find(given, PROTOCOLS) else { return false };
    find(given, CONTROLLERS).is_some() || map.value.to_uppercase().contains("CONTROLLER")
}

/// Whether a prefixed setting has dots in place of the `_` or `-` in its listener's name, as a
/// variable produces them. The listener's name would then end at the first of those dots.
pub(super) fn is_cut_short(given: &[Given], setting: &str) -> bool {
    let setting = setting.to_lowercase();
    protocols(given).iter().any(|listener| {
        let has_several_words = listener.name.contains(['_', '-', '.']);
        let dotted_name = listener.name.to_lowercase().replace(['_', '-'], ".");
        has_several_words && setting.starts_with(&format!("listener.name.{dotted_name}."))
    })
}

/// The listeners that the server opens; none if the lists are faulty or not given.
pub(super) fn protocols(given: &[Given]) -> Vec<ListenerProtocol> {
    let listeners = match_lists(given).unwrap_or_default();
    listeners
        .into_iter()
        .filter_map(Entries::into_either)
        .map(|entry| ListenerProtocol { name: entry.name, protocol: entry.protocol })
        .collect()
}

/// Whether any listener has TLS or SASL.
pub(super) fn have_security(given: &[Given]) -> bool {
    protocols(given).iter().any(|listener| listener.protocol != SecurityProtocol::default())
}

/// Whether `name=value` is stricter than the running `listeners`. A value of `listeners` is
/// stricter if it leaves one of them out, and a protocol map if it adds TLS or SASL to one.
pub(super) fn is_stricter(name: &str, value: &str, listeners: &[ListenerConfig]) -> bool {
    // Finds the listener's entry in `value`, and returns the text after the first colon.
    let entry_of = |listener: &ListenerConfig| {
        let mut entries = items(value).filter_map(|entry| entry.split_once(':'));
        let (_, rest) = entries
            .find(|(entry_name, _)| entry_name.trim().eq_ignore_ascii_case(&listener.name))?;
        Some(rest.trim())
    };
    let gains_protection = |listener: &ListenerConfig| {
        let Some(mapped) = entry_of(listener).and_then(SecurityProtocol::named) else {
            return false;
        };
        let current = listener.protocol;
        (mapped.has_tls && !current.has_tls) || (mapped.has_sasl && !current.has_sasl)
    };
    match name {
        LISTENERS => listeners.iter().any(|listener| entry_of(listener).is_none()),
        PROTOCOLS => listeners.iter().any(gains_protection),
        _ => false,
    }
}

/// The origin of `listeners`, if its first entry has no host. This host's name is advertised then.
pub(super) fn origin_if_first_lacks_host(given: &[Given]) -> Option<Origin> {
    let listener = parse_list(given, LISTENERS).ok()?.into_iter().next()?;
    listener.address.host.is_empty().then_some(listener.origin)
}

/// Whether one of [`OLD_NAMES`] is ignored because a list of listeners is given.
pub(super) fn is_superseded(given: &[Given], name: &str) -> bool {
    let has_advertised_list = name.starts_with("advertised.") && find(given, ADVERTISED).is_some();
    has_advertised_list || find(given, LISTENERS).is_some()
}

impl Listener {
    fn listen_address(&self) -> HostPort {
        self.address_or(|| EVERY_INTERFACE)
    }

    fn advertised_address(&self) -> HostPort {
        self.address_or(canonical_host_name)
    }

    fn address_or(&self, default_host: fn() -> &'static str) -> HostPort {
        let host = if self.address.host.is_empty() { default_host() } else { &self.address.host };
        HostPort { host: host.to_owned(), port: self.address.port }
    }

    /// Whether both entries have the same port. As in Kafka, only an IPv4 and an IPv6 address can
    /// share a port.
    fn collides(&self, other: &Listener) -> bool {
        let is_other_ip_version =
            match (self.address.host.parse::<IpAddr>(), other.address.host.parse::<IpAddr>()) {
                (Ok(ip), Ok(other_ip)) => ip.is_ipv4() != other_ip.is_ipv4(),
                _ => false,
            };
        self.address.port != 0 && self.address.port == other.address.port && !is_other_ip_version
    }

    fn fault(&self, text: String) -> Vec<ConfigFault> {
        vec![ConfigFault::Contradiction { origin: self.origin.clone(), text }]
    }
}

/// Matches the entries of `listeners` with those of `advertised.listeners`, and checks them. The
/// controllers' listener is left out, because nothing would connect to it.
fn match_lists(given: &[Given]) -> Result<Vec<Entries>, Vec<ConfigFault>> {
    let listening = parse_list(given, LISTENERS);
    let advertised = parse_list(given, ADVERTISED);
    let (mut listening, advertised) = match (listening, advertised) {
        (Ok(listening), Ok(advertised)) => (listening, advertised),
        (Err(fault), Ok(_)) | (Ok(_), Err(fault)) => return Err(vec![fault]),
        (Err(first), Err(second)) => return Err(vec![first, second]),
    };

    if listening.is_empty() {
        match advertised.as_slice() {
            [] => {
                check_default_listener(given)?;
                return Ok(Vec::new());
            }
            // Container images listen on every interface, since nobody could reach their loopback.
            [first, ..] if first.origin.is_kafka_variable() => {
                listening.clone_from(&advertised);
                for entry in &mut listening {
                    entry.address.host.clear();
                }
            }
            [only] => return Ok(vec![Entries { listening: None, advertised: Some(only.clone()) }]),
            _ => {}
        }
    }
    for entry in &advertised {
        if listening.iter().all(|other| other.name != entry.name) {
            let text = format!("{ADVERTISED} names {}, which {LISTENERS} lacks", entry.name);
            return Err(entry.fault(text));
        }
    }

    let mut listeners = Vec::new();
    for (index, entry) in listening.iter().enumerate() {
        listeners.push(match_entry(entry, &listening[..index], &advertised)?);
    }
    Ok(listeners)
}

/// Checks an entry of `listeners` against the `earlier` ones, and finds its advertised entry.
fn match_entry(
    entry: &Listener,
    earlier: &[Listener],
    advertised_list: &[Listener],
) -> Result<Entries, Vec<ConfigFault>> {
    let name = &entry.name;
    let advertised = advertised_list.iter().find(|other| other.name == entry.name);
    if advertised.is_none()
        && let Some(other) = advertised_list.first()
    {
        return Err(other.fault(format!("{ADVERTISED} lacks {name}; add what its clients use")));
    }
    if let Some(other) = earlier.iter().find(|other| other.collides(entry)) {
        let port = entry.address.port;
        let text = format!("{LISTENERS}: {} and {name} both have port {port}", other.name);
        return Err(entry.fault(text));
    }

    // Options may override the first listener's address, so that one is checked later.
    let is_first = earlier.is_empty();
    let for_clients = advertised.unwrap_or(entry);
    let address = &for_clients.address;
    if !is_first
        && !address.host.is_empty()
        && let Some(why) = address::unusable(&address.host)
    {
        let text = format!("{name}://{address} is {why}; give clients an address in {ADVERTISED}");
        return Err(for_clients.fault(text));
    }
    Ok(Entries { listening: Some(entry.clone()), advertised: advertised.cloned() })
}

/// Without either list there is one listener in plain text, whatever the protocol map says of its
/// name. So a map that asks for TLS or SASL on that listener is refused.
fn check_default_listener(given: &[Given]) -> Result<(), Vec<ConfigFault>> {
    let asks_for_security =
        protocol(given, DEFAULT_NAME).is_ok_and(|mapped| mapped != SecurityProtocol::default());
    if asks_for_security && let Some(map) = find(given, PROTOCOLS) {
        let text = format!("{PROTOCOLS} has no effect without {LISTENERS}; set that too");
        return Err(vec![ConfigFault::Contradiction { origin: map.origin.clone(), text }]);
    }
    Ok(())
}

/// Makes the address setting `name` from two of [`OLD_NAMES`], if at least one of them is given.
fn from_old_names(
    given: &[Given],
    name: &str,
    host_setting: &str,
    port_setting: &str,
) -> Option<Given> {
    let host = find(given, host_setting);
    let port = find(given, port_setting);
    let strongest = host.into_iter().chain(port).max_by_key(|setting| setting.origin.rank())?;

    let host = value_or(given, host_setting, value_or(given, "host.name", "127.0.0.1"));
    let port = value_or(given, port_setting, value_or(given, "port", "9092"));
    Some(Given::new(name, format!("{host}:{port}"), strongest.origin.clone()))
}

/// The last setting of this name, unless its value is empty.
fn find<'a>(given: &'a [Given], name: &str) -> Option<&'a Given> {
    let last = given.iter().rfind(|setting| setting.name == name)?;
    (!last.value.is_empty()).then_some(last)
}

fn value_or<'a>(given: &'a [Given], name: &str, default: &'a str) -> &'a str {
    find(given, name).map_or(default, |setting| &setting.value)
}

/// Parses the list in `setting`, and returns its listeners for clients; none if it is not given.
fn parse_list(given: &[Given], setting: &str) -> Result<Vec<Listener>, ConfigFault> {
    let Some(list) = find(given, setting) else { return Ok(Vec::new()) };
    let fault = |why: String| ConfigFault::Syntax {
        origin: list.origin.clone(),
        text: format!("{setting}: {why}"),
    };
    let controller_names = value_or(given, CONTROLLERS, "CONTROLLER");

    let mut listeners = Vec::<Listener>::new();
    for entry in items(&list.value) {
        let Some((name, address)) = parse_entry(entry) else {
            return Err(fault(format!("{entry:?} is not NAME://HOST:PORT")));
        };
        if listeners.iter().any(|listener| listener.name == name) {
            return Err(fault(format!("{name} stands twice; each needs a name of its own")));
        }
        if items(controller_names).any(|controller| controller.eq_ignore_ascii_case(&name)) {
            continue;
        }
        let protocol = protocol(given, &name).map_err(|error| fault(error.to_string()))?;
        listeners.push(Listener { name, protocol, address, origin: list.origin.clone() });
    }

    if listeners.is_empty() && setting == LISTENERS {
        return Err(fault("none is for clients; add PLAINTEXT://HOST:PORT".to_owned()));
    }
    Ok(listeners)
}

/// Parses `NAME://[HOST]:PORT` into the name, in upper case, and the address.
fn parse_entry(entry: &str) -> Option<(String, HostPort)> {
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

/// The protocol that `listener.security.protocol.map` gives a listener.
pub(super) fn protocol(
    given: &[Given],
    listener: &str,
) -> Result<SecurityProtocol, UnknownProtocol> {
    let protocol_name = match find(given, PROTOCOLS) {
        // A map that is given replaces the default one, and its last entry for a name counts.
        Some(map) => items(&map.value)
            .filter_map(|entry| entry.split_once(':'))
            .filter(|(name, _)| name.trim().eq_ignore_ascii_case(listener))
            .last()
            .map(|(_, protocol_name)| protocol_name.trim()),
        // In the default map each listener is named after its protocol.
        None => Some(listener),
    };
    protocol_name
        .and_then(SecurityProtocol::named)
        .ok_or_else(|| UnknownProtocol { listener: listener.to_owned() })
}
