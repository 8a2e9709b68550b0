//! The settings of the REST port, and which listener's locks it takes.

use std::time::Duration;

use super::access::is_loopback;
use super::server_settings::of;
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
pub(super) const COPIES_OF_A_BODY: usize = 3;

pub(super) const REST: &[Setting] = &[
    of(ADDRESS, Kind::Address, None, "Address of the REST port. The host defaults to 127.0.0.1."),
    of(
        LISTENER,
        Kind::Text,
        None,
        "Listener whose security settings and limits apply to the REST port. By default, the \
         broker prefers a listener that requires authentication, then one with TLS.",
    ),
    of(
        HOSTS,
        Kind::List,
        None,
        "Additional names that the REST port accepts in the `Host` header. `*` allows all names.",
    ),
    of(
        ORIGINS,
        Kind::List,
        None,
        "Origins allowed to make cross-origin (CORS) requests, such as `https://app.example.org`. \
         `*` allows all origins.",
    ),
    of(
        BODY,
        Kind::INT_POSITIVE,
        Some("16777216"),
        "Maximum size of a request body before decompression. A memory budget can lower the \
         default.",
    ),
    of(
        DECODED,
        Kind::INT_POSITIVE,
        Some("67108864"),
        "Maximum size of a request body after decompression. A memory budget can lower the \
         default.",
    ),
    of(
        IN_FLIGHT,
        Kind::Long(1, 1 << 40),
        Some("201326592"),
        "Total memory for REST requests. The default depends on the memory budget, and is at least \
         three times `uringlog.rest.decoded.bytes.max`.",
    ),
    of(
        CONNECTIONS,
        Kind::INT_POSITIVE,
        Some("1024"),
        "Maximum number of REST connections. A memory budget can lower the default.",
    ),
    of(
        FOLLOWERS,
        Kind::INT_NOT_NEGATIVE,
        Some("512"),
        "Maximum number of REST requests that stream new records with `follow=true`. A memory \
         budget can lower the default.",
    ),
    of(
        RECEIVE,
        Kind::INT_POSITIVE,
        Some("30000"),
        "Timeout for a client that sends its request body too slowly.",
    ),
    of(
        SEND,
        Kind::INT_POSITIVE,
        Some("30000"),
        "Timeout for a client that stops reading its response.",
    ),
    of(
        IDLE,
        Kind::INT_POSITIVE,
        Some("120000"),
        "Time after which an idle REST connection is closed.",
    ),
];

/// `uringlog.rest` and `uringlog.rest.*`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RestConfig {
    /// `None`: there is no such port.
    pub address: Option<HostPort>,
    /// `uringlog.rest.hosts`.
    pub hosts: Vec<String>,
    /// `uringlog.rest.origins`, as browsers write them.
    pub origins: Vec<String>,
    /// The others.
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

impl RestConfig {
    pub(super) fn from_values(values: &Values<'_>) -> RestConfig {
        let count = |name: &str| usize_of(values.bytes(name).0);
        let span = |name: &str| Duration::from_millis(values.bytes(name).0);
        let list = |name: &str| items(values.optional(name).unwrap_or_default());
        RestConfig {
            address: values.parsed(ADDRESS),
            hosts: list(HOSTS).map(str::to_owned).collect(),
            origins: list(ORIGINS).filter_map(origin).collect(),
            limits: RestLimits {
                body_bytes_max: count(BODY),
                decoded_bytes_max: count(DECODED),
                in_flight_bytes_max: count(IN_FLIGHT),
                connections_max: count(CONNECTIONS),
                followers_max: count(FOLLOWERS),
                receive_timeout: span(RECEIVE),
                send_timeout: span(SEND),
                idle_timeout: span(IDLE),
            },
        }
    }
}

impl ServerConfig {
    /// The numbers of the listeners whose logins, and whose TLS, the REST port has.
    ///
    /// Unless one is named, the first is the strictest: one that demands a name, then one that
    /// encrypts, then one for other hosts, whose users are the clients and not the operators. If
    /// any listener has TLS, so has the port.
    pub fn rest_listeners(&self) -> (usize, Option<usize>) {
        let encrypting =
            |number: usize| self.listeners.get(number).filter(|listener| listener.protocol.has_tls);
        if let Some(named) = self.named_rest_listener() {
            return (named, encrypting(named).map(|_| named));
        }
        let mut numbers: Vec<_> = (0..self.listeners.len()).collect();
        numbers
            .dyn_sort_by_key(|number| std::cmp::Reverse(self.strictness(&self.listeners[*number])));
        let first = numbers.first().copied().unwrap_or_default();
        (first, numbers.into_iter().find(|number| encrypting(*number).is_some()))
    }

    pub(super) fn rest_faults(&self) -> Vec<ConfigFault> {
        let list = |name: &str| items(self.value(name).unwrap_or_default());
        let mut faults = Vec::new();
        if self.value(LISTENER).is_some_and(|listener_name| !listener_name.is_empty())
            && self.named_rest_listener().is_none()
        {
            let names: Vec<_> =
                self.listeners.iter().map(|listener| listener.name.as_str()).collect();
            let why = format!("there is no such listener; choose of {}", names.join(", "));
            faults.push(self.fault(LISTENER, &why));
        }
        if self.cluster.is_some() && self.rest.address.is_some() {
            faults.extend(self.rest_fault_in_cluster().map(|why| self.fault(ADDRESS, &why)));
        }
        for wrong in list(ORIGINS).filter(|entry| origin(entry).is_none()) {
            let why = format!("{wrong:?} is no origin; write https://HOST[:PORT], or *");
            faults.push(self.fault(ORIGINS, &why));
        }
        for wrong in list(HOSTS).filter(|host| *host != "*" && !is_authority(host)) {
            faults.push(self.fault(HOSTS, &format!("{wrong:?} is no name of a host, nor *")));
        }
        faults
    }

    /// The reason why the REST port can't act for its callers at other brokers, if there is one.
    fn rest_fault_in_cluster(&self) -> Option<String> {
        if self.rest_takes_certificates() {
            return Some(format!(
                "the REST port would know its callers by their certificates, which it can't show \
                 to other brokers in their name; name a listener with SASL in {LISTENER}"
            ));
        }
        let (number, encrypts_as) = self.rest_listeners();
        let ListenerConfig { name, protocol, .. } = self.listeners.get(number)?;
        (encrypts_as.is_some() && !protocol.has_tls).then(|| {
            format!(
                "the REST port would take logins over HTTPS and pass them on unencrypted to \
                 listener {name} of other brokers; name a listener with SASL_SSL in {LISTENER}, \
                 or {name} for a port without TLS"
            )
        })
    }

    /// Whether every caller of the port is the subject of a client certificate.
    fn rest_takes_certificates(&self) -> bool {
        self.listeners.get(self.rest_listeners().0).is_some_and(|listener| {
            listener.protocol.has_tls
                && !listener.protocol.has_sasl
                && self.of_listener(&listener.name).tls(false).requires_certificate()
        })
    }

    fn named_rest_listener(&self) -> Option<usize> {
        let name = self.value(LISTENER)?;
        self.listeners.iter().position(|listener| listener.name.eq_ignore_ascii_case(name))
    }

    fn strictness(&self, listener: &ListenerConfig) -> [bool; 5] {
        let has_tls = listener.protocol.has_tls;
        let has_sasl = listener.protocol.has_sasl;
        let wants_certificate =
            has_tls && self.of_listener(&listener.name).tls(has_sasl).requires_certificate();
        let is_local = is_loopback(&listener.address);
        [has_sasl || wants_certificate, has_tls, !is_local, has_sasl, wants_certificate]
    }
}

/// Normalizes an origin to the form that a browser sends: in lower case, without a path and without
/// the scheme's usual port.
fn origin(written: &str) -> Option<String> {
    if written == "*" {
        return Some(written.to_owned());
    }
    let lower = written.trim_end_matches('/').to_ascii_lowercase();
    let (scheme, authority) = lower.split_once("://").filter(|(_, rest)| is_authority(rest))?;
    let usual_port = if scheme == "https" { ":443" } else { ":80" };
    Some(format!("{scheme}://{}", authority.strip_suffix(usual_port).unwrap_or(authority)))
}

/// Whether it is a host, with or without a port.
fn is_authority(text: &str) -> bool {
    text.parse::<HostPort>().is_ok() || format!("{text}:0").parse::<HostPort>().is_ok()
}
