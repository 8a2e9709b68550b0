//! The settings that decide who gets in, as a data directory records them, and whether one
//! configuration lets in more than another. Nothing here is a secret or the path of one.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::{HTTP_LISTENER, HostPort, ListenerConfig, ServerConfig};

pub(super) const ALLOW_LESS: &str = "uringlog.allow.less.security";

/// The protection of a server's ports, and its authorizer.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Access {
    /// The listeners, and the REST port if there is one.
    ports: Vec<Port>,
    authorizer: Option<Authorizer>,
    /// The HTTP port of metrics and the status page.
    monitoring: Option<Monitoring>,
}

/// A port at which records are written and read.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
struct Port {
    /// The name that messages use, such as `listener EXTERNAL`.
    name: String,
    is_loopback: bool,
    has_tls: bool,
    has_sasl: bool,
    requires_certificate: bool,
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
struct Authorizer {
    super_users: BTreeSet<String>,
    allows_without_acl: bool,
}

#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
struct Monitoring {
    has_tls: bool,
    has_token: bool,
    is_public: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    requires_certificate: bool,
}

impl ServerConfig {
    /// Whether the operator accepts that this start lets in more clients than was recorded.
    pub fn allows_less_security(&self) -> bool {
        self.value(ALLOW_LESS) == Some("true")
    }
}

impl Access {
    /// Describes a configuration. The HTTP port's token is no setting, so the caller says whether
    /// there is one.
    pub fn of(config: &ServerConfig, has_http_token: bool) -> Access {
        let mut ports: Vec<_> =
            config.listeners.iter().map(|listener| Port::of(config, listener)).collect();
        let (logins, tls) = config.rest_listeners();
        let rest = config.rest.address.as_ref().zip(ports.get(logins)).map(|(address, rules)| {
            let name = "the REST port".to_owned();
            let is_loopback = is_loopback(address);
            Port { name, is_loopback, has_tls: tls.is_some(), ..*rules }
        });
        ports.extend(rest);
        let authorizer = config.authorizer.as_ref().map(|authorizer| Authorizer {
            super_users: authorizer.super_users.clone(),
            allows_without_acl: authorizer.allows_without_acl,
        });
        let monitoring = config.http.as_ref().map(|_| Monitoring {
            has_tls: config.has_https(),
            has_token: has_http_token,
            is_public: config.is_http_public,
            requires_certificate: config.has_https()
                && config.of_listener(HTTP_LISTENER).tls(true).requires_certificate(),
        });
        Access { ports, authorizer, monitoring }
    }

    /// The ways in which this lets in more clients than `earlier` did, a phrase each.
    pub fn weaker_than(&self, earlier: &Access) -> Vec<String> {
        let mut found = self.weaker_ports(earlier);
        match (&earlier.authorizer, &self.authorizer) {
            (Some(_), None) => {
                found.push("ACLs were enforced, and authorizer.class.name is not set".to_owned());
            }
            (Some(before), Some(now)) => {
                if now.allows_without_acl && !before.allows_without_acl {
                    found.push("allow.everyone.if.no.acl.found was false".to_owned());
                }
                let added = now.super_users.difference(&before.super_users);
                found.extend(added.map(|user| format!("{user} was not among the super.users")));
            }
            (None, _) => {}
        }
        if let Some((before, now)) = earlier.monitoring.zip(self.monitoring) {
            let changes = [
                (before.has_tls && !now.has_tls, "had TLS"),
                (before.has_token && !now.has_token, "had a token"),
                (
                    before.requires_certificate && !now.requires_certificate,
                    "required client certificates",
                ),
                (!before.is_public && now.is_public && !now.has_token, "was not public"),
            ];
            let changes = changes.into_iter().filter(|(is_weaker, _)| *is_weaker);
            found.extend(changes.map(|(_, what)| format!("the HTTP port {what}")));
        }
        found
    }

    /// Whether it has any protection that a start with the defaults would lack.
    pub fn is_protected(&self) -> bool {
        !Access::of(&ServerConfig::defaults(), false).weaker_than(self).is_empty()
    }

    fn weaker_ports(&self, earlier: &Access) -> Vec<String> {
        let weakened = self.ports.iter().filter_map(|port| {
            let before = earlier.counterparts(port);
            if before.iter().any(|old_port| port.is_as_safe(old_port)) {
                return None;
            }
            Some(port.contrast(before.first()?))
        });
        let found: Vec<_> = weakened.collect();
        // An open port beside a protected one does not excuse dropping the protected one.
        let is_dropped = |old_port: &&Port| {
            (old_port.has_tls && !self.ports.iter().any(|port| port.has_tls))
                || (0 < old_port.proofs() && self.ports.iter().all(|port| port.proofs() == 0))
        };
        match (earlier.ports.iter().find(is_dropped), self.ports.first()) {
            (Some(before), Some(port)) if found.is_empty() => vec![port.contrast(before)],
            _ => found,
        }
    }

    /// The ports that `port` has to match one of: its namesake, or else those that the same hosts
    /// could reach.
    fn counterparts(&self, port: &Port) -> Vec<&Port> {
        let narrow = |ports: &mut Vec<&Port>, is_closer: &dyn Fn(&Port) -> bool| {
            if ports.iter().any(|candidate| is_closer(candidate)) {
                ports.retain(|candidate| is_closer(candidate));
            }
        };
        let mut ports: Vec<_> = self.ports.iter().collect();
        narrow(&mut ports, &|candidate| port.is_loopback || !candidate.is_loopback);
        narrow(&mut ports, &|candidate| candidate.name == port.name);
        ports
    }
}

impl Port {
    fn of(config: &ServerConfig, listener: &ListenerConfig) -> Port {
        let has_tls = listener.protocol.has_tls;
        let has_sasl = listener.protocol.has_sasl;
        Port {
            name: format!("listener {}", listener.name),
            is_loopback: is_loopback(&listener.address),
            has_tls,
            has_sasl,
            requires_certificate: has_tls
                && config.of_listener(&listener.name).tls(has_sasl).requires_certificate(),
        }
    }

    /// In how many ways a client has to prove who it is.
    fn proofs(&self) -> u8 {
        u8::from(self.has_sasl) + u8::from(self.requires_certificate)
    }

    fn is_as_safe(&self, other: &Port) -> bool {
        (self.has_tls || !other.has_tls) && other.proofs() <= self.proofs()
    }

    fn contrast(&self, before: &Port) -> String {
        let had = before.protection();
        let has = self.protection();
        format!("{} had {had}, and {} has {has}", before.name, self.name)
    }

    fn protection(&self) -> &'static str {
        match (self.has_tls, self.has_sasl, self.requires_certificate) {
            (false, false, _) => "neither TLS nor logins",
            (false, true, _) => "SASL without TLS",
            (true, false, false) => "TLS without logins",
            (true, false, true) => "TLS with client certificates",
            (true, true, false) => "TLS and SASL",
            (true, true, true) => "TLS, client certificates and SASL",
        }
    }
}

/// Whether only this host can reach the address, as far as that shows without resolving a name.
pub(super) fn is_loopback(HostPort { host, .. }: &HostPort) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host.parse().is_ok_and(|address: IpAddr| address.to_canonical().is_loopback())
}
