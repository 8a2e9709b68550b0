//! The settings that decide which clients get in, in the form in which a data directory records
//! them, and the comparison of two such records. The record holds no secret, and no path of one.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::{HTTP_LISTENER, HostPort, ListenerConfig, ServerConfig};

pub(super) const ALLOW_LESS: &str = "uringlog.allow.less.security";
const REST_PORT: &str = "the REST port";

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
    /// The name for messages, such as `listener EXTERNAL`.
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
    /// Whether the operator accepts weaker security than the data directory has recorded.
    pub fn allows_less_security(&self) -> bool {
        self.value(ALLOW_LESS) == Some("true")
    }
}

impl Access {
    /// Describes a configuration. The HTTP port's token is no setting, so the caller says whether
    /// there is one.
    pub fn of(config: &ServerConfig, has_http_token: bool) -> Access {
        let mut ports: Vec<Port> =
            config.listeners.iter().map(|listener| Port::of(config, listener)).collect();
        let (login_listener, tls_listener) = config.rest_listeners();
        if let Some(address) = &config.rest.address
            && let Some(login_port) = ports.get(login_listener)
        {
            let rest_port = Port {
                name: REST_PORT.to_owned(),
                is_loopback: is_loopback(address),
                has_tls: tls_listener.is_some(),
                ..*login_port
            };
            ports.push(rest_port);
        }

        let authorizer = config.authorizer.as_ref().map(|authorizer| Authorizer {
            super_users: authorizer.super_users.clone(),
            allows_without_acl: authorizer.allows_without_acl,
        });
        let monitoring = config.http.is_some().then(|| Monitoring {
            has_tls: config.has_https(),
            has_token: has_http_token,
            is_public: config.is_http_public,
            requires_certificate: config.has_https()
                && config.of_listener(HTTP_LISTENER).tls_with_login().requires_certificate(),
        });
        Access { ports, authorizer, monitoring }
    }

    /// The record of this start. While the HTTP port is off, it remembers that port's protection.
    pub fn after(self, earlier: Option<&Access>) -> Access {
        Access { monitoring: self.monitoring.or_else(|| earlier?.monitoring), ..self }
    }

    /// A phrase for each protection of `earlier` that this configuration has lost.
    pub fn weaker_than(&self, earlier: &Access) -> Vec<String> {
        let mut phrases = self.weaker_ports(earlier);

        match (&earlier.authorizer, &self.authorizer) {
            (Some(_), None) => {
                phrases.push("ACLs were enforced, and authorizer.class.name is not set".to_owned());
            }
            (Some(before), Some(now)) => {
                if now.allows_without_acl && !before.allows_without_acl {
                    phrases.push("allow.everyone.if.no.acl.found was false".to_owned());
                }
            }
            (None, _) => {}
        }

        if let Some(before) = earlier.monitoring
            && let Some(now) = self.monitoring
        {
            if before.has_tls && !now.has_tls {
                phrases.push("the HTTP port had TLS".to_owned());
            }
            if before.has_token && !now.has_token {
                phrases.push("the HTTP port had a token".to_owned());
            }
            if before.requires_certificate && !now.requires_certificate {
                phrases.push("the HTTP port required client certificates".to_owned());
            }
        }
        phrases
    }

    /// A phrase for each addition that lets in more clients than `earlier` did. These are no
    /// losses: an operator has to write them down, and a forgotten configuration cannot cause them.
    pub fn additions_to(&self, earlier: &Access) -> Vec<String> {
        let mut phrases = Vec::new();
        if let Some(before) = &earlier.authorizer
            && let Some(now) = &self.authorizer
        {
            for user in now.super_users.difference(&before.super_users) {
                phrases.push(format!("{user} is now among the super.users"));
            }
        }
        let is_public = |access: &Access| access.monitoring.is_some_and(|port| port.is_public);
        if is_public(self) && !is_public(earlier) {
            phrases.push("the HTTP port is now public (uringlog.metrics.public)".to_owned());
        }
        for port in self.listeners().filter(|port| self.is_further_on_loopback(port, earlier)) {
            phrases.push(format!(
                "{} is new on loopback, and has {}",
                port.name,
                port.protection()
            ));
        }
        phrases
    }

    /// Whether this configuration has any protection that a start with the defaults would lack.
    pub fn is_protected(&self) -> bool {
        let has_http_token = false;
        let default_access = Access::of(&ServerConfig::defaults(), has_http_token);
        !default_access.weaker_than(self).is_empty()
    }

    fn listeners(&self) -> impl Iterator<Item = &Port> {
        self.ports.iter().filter(|port| port.name != REST_PORT)
    }

    /// Whether `port` is a listener on loopback that stands beside the earlier listeners, and
    /// replaces none of them. Those may have been renamed.
    fn is_further_on_loopback(&self, port: &Port, earlier: &Access) -> bool {
        let is_new = port.name != REST_PORT && earlier.listeners().all(|old| old.name != port.name);
        let remains = |old: &Port| {
            let mut others = self.listeners().filter(|other| *other != port);
            others.any(|other| other.is_as_safe(old))
        };
        let has_more = earlier.listeners().count() < self.listeners().count();
        port.is_loopback && is_new && has_more && earlier.listeners().all(remains)
    }

    fn weaker_ports(&self, earlier: &Access) -> Vec<String> {
        let mut phrases = Vec::new();
        for port in self.ports.iter().filter(|port| !self.is_further_on_loopback(port, earlier)) {
            let counterparts = earlier.counterparts(port);
            let is_as_safe = counterparts.iter().any(|counterpart| port.is_as_safe(counterpart));
            if !is_as_safe && let Some(counterpart) = counterparts.first() {
                phrases.push(port.describe_change(counterpart));
            }
        }
        if !phrases.is_empty() {
            return phrases;
        }

        // An open port beside a protected one does not excuse dropping the protected one.
        let has_tls = self.ports.iter().any(|port| port.has_tls);
        let has_authentication = self.ports.iter().any(|port| port.proofs() > 0);
        let dropped_port = earlier
            .ports
            .iter()
            .find(|port| (port.has_tls && !has_tls) || (port.proofs() > 0 && !has_authentication));
        if let Some(dropped_port) = dropped_port
            && let Some(first_port) = self.ports.first()
        {
            phrases.push(first_port.describe_change(dropped_port));
        }
        phrases
    }

    /// The ports that `port` is compared with. It has to be as safe as one of them.
    ///
    /// The choice is narrowed to the ports that the same hosts could reach, and then to the port of
    /// the same name. A step that would leave no port is skipped.
    fn counterparts(&self, port: &Port) -> Vec<&Port> {
        let mut candidates: Vec<&Port> = self.ports.iter().collect();
        if !port.is_loopback && candidates.iter().any(|candidate| !candidate.is_loopback) {
            candidates.retain(|candidate| !candidate.is_loopback);
        }
        if candidates.iter().any(|candidate| candidate.name == port.name) {
            candidates.retain(|candidate| candidate.name == port.name);
        }
        candidates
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

    /// The number of ways in which a client has to prove its identity.
    fn proofs(&self) -> u8 {
        u8::from(self.has_sasl) + u8::from(self.requires_certificate)
    }

    fn is_as_safe(&self, other: &Port) -> bool {
        (self.has_tls || !other.has_tls) && other.proofs() <= self.proofs()
    }

    fn describe_change(&self, before: &Port) -> String {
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
pub(super) fn is_loopback(address: &HostPort) -> bool {
    address.host.eq_ignore_ascii_case("localhost")
        || address.host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
}
