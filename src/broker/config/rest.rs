//! The settings of the REST port, and the choice of the listener whose security it adopts.

use std::cmp::Reverse;
use std::time::Duration;

use super::access::is_loopback;
use super::server_settings::setting;
use super::table::Setting;
use super::value::{Kind, items};
use super::{ConfigFault, HostPort, ListenerConfig, ServerConfig, Values};
use crate::sorting::DynSort;
use crate::units::usize_of;

pub(super) const ADDRESS: &str = "uringlog.rest";
const LISTENER: &str = "uringlog.rest.listener";
const HOSTS: &str = "uringlog.rest.hosts";
const ORIGINS: &str = "uringlog.rest.origins";
pub(super) const BODY: &str = "uringlog.rest.body.bytes.max";
pub(super) const DECODED: &str = "uringlog.rest.decoded.bytes.max";
pub(super) const IN_FLIGHT: &str = "uringlog.rest.in.flight.bytes.max";
pub(super) const CONNECTIONS: &str = "uringlog.rest.connections.max";
pub(super) const FOLLOWERS: &str = "uringlog.rest.followers.max";
const RECEIVE: &str = "uringlog.rest.receive.timeout.ms";
const SEND: &str = "uringlog.rest.send.timeout.ms";
const IDLE: &str = "uringlog.rest.idle.timeout.ms";

/// A request is in memory as it was sent, decompressed, and as batches.
pub const COPIES_OF_A_BODY: usize = 3;

pub(super) const REST: &[Setting] = &[
    setting(
        ADDRESS,
        Kind::Address,
        None,
        "Address of the REST port. The host defaults to 127.0.0.1.",
    ),
    setting(
        LISTENER,
        Kind::Text,
        None,
        "Listener whose security settings and limits apply to the REST port. By default, the \
         broker prefers a listener that requires authentication, then one with TLS.",
    ),
    setting(
        HOSTS,
        Kind::List,
        None,
        "Additional names that the REST port accepts in the `Host` header. `*` allows all names.",
    ),
    setting(
        ORIGINS,
        Kind::List,
        None,
        "Origins allowed to make cross-origin (CORS) requests, such as `https://app.example.org`. \
         `*` allows all origins.",
    ),
    setting(
        BODY,
        Kind::INT_POSITIVE,
        Some("16777216"),
        "Maximum size of a request body before decompression. A memory budget can lower the \
         default.",
    ),
    setting(
        DECODED,
        Kind::INT_POSITIVE,
        Some("67108864"),
        "Maximum size of a request body after decompression. A memory budget can lower the \
         default.",
    ),
    setting(
        IN_FLIGHT,
        Kind::Long(1, 1 << 40),
        Some("201326592"),
        "Total memory for REST requests. The default depends on the memory budget, and is at least \
         three times `uringlog.rest.decoded.bytes.max`.",
    ),
    setting(
        CONNECTIONS,
        Kind::INT_POSITIVE,
        Some("1024"),
        "Maximum number of REST connections. A memory budget can lower the default.",
    ),
    setting(
        FOLLOWERS,
        Kind::INT_NOT_NEGATIVE,
        Some("512"),
        "Maximum number of REST requests that stream new records with `follow=true`. A memory \
         budget can lower the default.",
    ),
    setting(
        RECEIVE,
        Kind::INT_POSITIVE,
        Some("30000"),
        "Timeout for a client that sends its request body too slowly.",
    ),
    setting(
        SEND,
        Kind::INT_POSITIVE,
        Some("30000"),
        "Timeout for a client that stops reading its response.",
    ),
    setting(
        IDLE,
        Kind::INT_POSITIVE,
        Some("120000"),
        "Time after which an idle REST connection is closed.",
    ),
];

/// `uringlog.rest` and `uringlog.rest.*`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RestConfig {
    /// `uringlog.rest`; `None` if the server has no REST port.
    pub address: Option<HostPort>,
    /// `uringlog.rest.hosts`.
    pub hosts: Vec<String>,
    /// `uringlog.rest.origins`, as browsers write them.
    pub origins: Vec<String>,
    /// The limits on sizes, connections and times.
    pub limits: RestLimits,
}

/// The limits of the REST port.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RestLimits {
    /// `uringlog.rest.body.bytes.max`.
    pub body_bytes_max: usize,
    /// `uringlog.rest.decoded.bytes.max`.
    pub decoded_bytes_max: usize,
    /// `uringlog.rest.in.flight.bytes.max`.
    pub in_flight_bytes_max: usize,
    /// `uringlog.rest.connections.max`.
    pub connections_max: usize,
    /// `uringlog.rest.followers.max`.
    pub followers_max: usize,
    /// `uringlog.rest.receive.timeout.ms`.
    pub receive_timeout: Duration,
    /// `uringlog.rest.send.timeout.ms`.
    pub send_timeout: Duration,
    /// `uringlog.rest.idle.timeout.ms`.
    pub idle_timeout: Duration,
}

/// The rank of a listener in the choice for the REST port. Earlier fields weigh more.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Strictness {
    authenticates: bool,
    has_tls: bool,
    serves_other_hosts: bool,
    has_sasl: bool,
    requires_certificate: bool,
}

impl RestConfig {
    pub(super) fn from_values(values: &Values<'_>) -> RestConfig {
        let count = |name: &str| usize_of(values.unsigned(name));
        let duration = |name: &str| Duration::from_millis(values.unsigned(name));
        let list = |name: &str| items(values.optional(name).unwrap_or_default());
        RestConfig {
            address: values.parsed(ADDRESS),
            hosts: list(HOSTS).map(str::to_owned).collect(),
            origins: list(ORIGINS).filter_map(normalize_origin).collect(),
            limits: RestLimits {
                body_bytes_max: count(BODY),
                decoded_bytes_max: count(DECODED),
                in_flight_bytes_max: count(IN_FLIGHT),
                connections_max: count(CONNECTIONS),
                followers_max: count(FOLLOWERS),
                receive_timeout: duration(RECEIVE),
                send_timeout: duration(SEND),
                idle_timeout: duration(IDLE),
            },
        }
    }
}

impl ServerConfig {
    /// Two indexes into `listeners`: the listener whose logins the REST port uses, and the listener
    /// whose TLS settings it uses, if any.
    ///
    /// `uringlog.rest.listener` may name the listener for both. Otherwise the logins are those of
    /// the strictest listener. A listener that authenticates is preferred, then one that encrypts,
    /// then one for other hosts, whose users are the clients and not the operators. The port then
    /// has TLS if any listener has.
    pub fn rest_listeners(&self) -> (usize, Option<usize>) {
        let has_tls = |index: usize| self.listeners[index].protocol.has_tls;
        if let Some(index) = self.named_rest_listener() {
            return (index, has_tls(index).then_some(index));
        }

        let mut strictest_first: Vec<usize> = (0..self.listeners.len()).collect();
        strictest_first.dyn_sort_by_key(|&index| Reverse(self.strictness(&self.listeners[index])));
        let login_listener = strictest_first.first().copied().unwrap_or_default();
        let tls_listener = strictest_first.into_iter().find(|&index| has_tls(index));
        (login_listener, tls_listener)
    }

    pub(super) fn rest_faults(&self) -> Vec<ConfigFault> {
        let mut faults = Vec::new();
        if self.non_empty(LISTENER).is_some() && self.named_rest_listener().is_none() {
            let names: Vec<&str> =
                self.listeners.iter().map(|listener| listener.name.as_str()).collect();
            let why = format!("there is no such listener; choose of {}", names.join(", "));
            faults.push(self.fault(LISTENER, &why));
        }
        if self.cluster.is_some()
            && self.rest.address.is_some()
            && let Some(why) = self.rest_fault_in_cluster()
        {
            faults.push(self.fault(ADDRESS, &why));
        }

        for origin in items(self.value(ORIGINS).unwrap_or_default()) {
            if normalize_origin(origin).is_none() {
                let why = format!("{origin:?} is no origin; write https://HOST[:PORT], or *");
                faults.push(self.fault(ORIGINS, &why));
            }
        }
        for host in items(self.value(HOSTS).unwrap_or_default()) {
            if host != "*" && !is_authority(host) {
                faults.push(self.fault(HOSTS, &format!("{host:?} is no name of a host, nor *")));
            }
        }
        faults
    }

    /// The reason why the port can't act for its callers at other brokers, if there is one.
    fn rest_fault_in_cluster(&self) -> Option<String> {
        let (login_listener, tls_listener) = self.rest_listeners();
        let ListenerConfig { name, protocol, .. } = self.listeners.get(login_listener)?;

        let identifies_by_certificate = protocol.has_tls
            && !protocol.has_sasl
            && self.of_listener(name).tls(protocol.has_sasl).requires_certificate();
        if identifies_by_certificate {
            return Some(format!(
                "the REST port would know its callers by their certificates, which it can't show \
                 to other brokers in their name; name a listener with SASL in {LISTENER}"
            ));
        }
        if tls_listener.is_some() && !protocol.has_tls {
            return Some(format!(
                "the REST port would take logins over HTTPS and pass them on unencrypted to \
                 listener {name} of other brokers; name a listener with SASL_SSL in {LISTENER}, \
                 or {name} for a port without TLS"
            ));
        }
        None
    }

    fn named_rest_listener(&self) -> Option<usize> {
        let name = self.value(LISTENER)?;
        self.listeners.iter().position(|listener| listener.name.eq_ignore_ascii_case(name))
    }

    fn strictness(&self, listener: &ListenerConfig) -> Strictness {
        let has_tls = listener.protocol.has_tls;
        let has_sasl = listener.protocol.has_sasl;
        let requires_certificate =
            has_tls && self.of_listener(&listener.name).tls(has_sasl).requires_certificate();
        Strictness {
            authenticates: has_sasl || requires_certificate,
            has_tls,
            serves_other_hosts: !is_loopback(&listener.address),
            has_sasl,
            requires_certificate,
        }
    }
}

/// Writes a web origin as a browser sends it: in lower case, without a path and without the
/// scheme's usual port. Returns `None` if the text is no origin.
fn normalize_origin(written: &str) -> Option<String> {
    if written == "*" {
        return Some(written.to_owned());
    }
    let lower = written.trim_end_matches('/').to_ascii_lowercase();
    let (scheme, authority) = lower.split_once("://")?;
    if !is_authority(authority) {
        return None;
    }
    let usual_port = if scheme == "https" { ":443" } else { ":80" };
    Some(format!("{scheme}://{}", authority.strip_suffix(usual_port).unwrap_or(authority)))
}

/// Whether the text is a host, with or without a port.
fn is_authority(text: &str) -> bool {
    text.parse::<HostPort>().is_ok() || format!("{text}:0").parse::<HostPort>().is_ok()
}
