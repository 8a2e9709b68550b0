//! Settings that are not read: unknown names, variables without `--kafka-env`, options of a JVM.
//!
//! Such a setting may ask for a protection, such as client certificates. It then stops the start
//! if the server would be more open without it.

use super::source::Origin;
use super::value::items;
use super::{ConfigFault, ListenerSettings, Notes, ServerConfig};
use crate::security::protocol::{Mechanism, SecurityProtocol};

/// The part of security that a setting tightens. It decides on which servers the setting matters.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Protection {
    /// The setting matters on every server.
    Any,
    Tls,
    Sasl,
    /// The validation of OAUTHBEARER's tokens.
    Tokens,
    /// The options of OAUTHBEARER's login module, in a JAAS file.
    TokenModule,
    /// The JVM's authorities, which vouch for the provider of the JWKS.
    ProviderTrust,
    /// The enforcement of ACLs.
    Authorizer,
    /// The denial of access to resources that have no ACL.
    DenyByDefault,
}

/// The parts of names that ask for each protection, without their separators.
const WORDS: &[(Protection, &[&str])] = &[
    (Protection::Any, &["metricstls", "metricstoken"]),
    (Protection::Tls, &["clientauth", "clientcert", "mappingrule", "ciphersuite"]),
    (Protection::Tls, &["enabledprotocol", "crl", "ocsp", "revocation", "fips"]),
    (Protection::Sasl, &["reauth"]),
    (Protection::Tokens, &["issuer", "audience", "subclaim", "clockskew", "validation"]),
    (Protection::Authorizer, &["authorizerclass", "authorizername", "authorizerenable"]),
    (Protection::Authorizer, &["authorizationenable", "enableauthoriz", "aclenable", "enableacl"]),
];

/// Parts of names that ask for a protection only in a listener's setting. A server doesn't start
/// without these settings, so only an override of the common value can go unnoticed.
const LISTENER_WORDS: &[(Protection, &[&str])] =
    &[(Protection::Tls, &["truststore"]), (Protection::Sasl, &["mechanisms", "jaas", "jwks"])];

/// The beginnings of the JVM's system properties, each with its protection and the remedy.
const JVM_PROPERTIES: &[(&str, Protection, &str)] = &[
    ("com.sun.net.ssl.checkRevocation=", Protection::Tls, REVOCATION),
    ("jdk.tls.server.protocols=", Protection::Tls, "use ssl.enabled.protocols"),
    ("jdk.tls.server.cipherSuites=", Protection::Tls, "use ssl.cipher.suites"),
    ("jdk.tls.server.SignatureSchemes=", Protection::Tls, JAVA_TLS_REMEDY),
    ("jdk.tls.namedGroups=", Protection::Tls, JAVA_TLS_REMEDY),
    ("java.security.properties=", Protection::Tls, JAVA_TLS_REMEDY),
    (
        "java.security.auth.login.config=",
        Protection::TokenModule,
        "with --kafka-env the file is read, and needs OAUTHBEARER's module in KafkaServer",
    ),
    (
        "javax.net.ssl.trustStore=",
        Protection::ProviderTrust,
        "put ssl.truststore.location among the options of OAUTHBEARER's sasl.jaas.config",
    ),
];
pub(super) const REVOCATION: &str = "revocation lists are not read; deny the principal by an ACL";
const JAVA_TLS_REMEDY: &str =
    "remove it, and restrict TLS by ssl.enabled.protocols and ssl.cipher.suites";

/// A setting that is not read and asks for a protection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Unread {
    protection: Protection,
    fault: ConfigFault,
    /// The warning for a server on which the protection doesn't matter.
    warning: Option<String>,
}

impl Notes {
    /// Takes note of a setting that is not read. If the setting asks for a `protection` that
    /// matters on this server, `fault` stops the start. Otherwise the operator gets `warning`.
    pub(super) fn not_read(
        &mut self,
        protection: Option<Protection>,
        fault: ConfigFault,
        warning: Option<String>,
    ) {
        match protection {
            Some(protection) => self.unread.push(Unread { protection, fault, warning }),
            None => self.warnings.extend(warning),
        }
    }

    /// Takes note of a variable that stops the start on any server.
    pub(super) fn refuse(&mut self, origin: &Origin, text: String) {
        let fault = ConfigFault::Contradiction { origin: origin.clone(), text };
        if self.unread.iter().all(|unread| unread.fault != fault) {
            self.not_read(Some(Protection::Any), fault, None);
        }
    }

    /// Takes note of the options in a variable for a JVM.
    pub(super) fn jvm_options(&mut self, origin: &Origin, options: &str) {
        for option in options.split_whitespace() {
            let Some(property) = option.trim_matches(['"', '\'']).strip_prefix("-D") else {
                continue;
            };
            if property.ends_with("=false") {
                continue;
            }
            let entry = JVM_PROPERTIES.iter().find(|(start, ..)| property.starts_with(start));
            let Some(&(start, protection, remedy)) = entry else { continue };

            let name = format!("-D{}", start.trim_end_matches('='));
            let why = format!("there is no JVM to obey it; {remedy}");
            let fault = ConfigFault::Refused { origin: origin.clone(), name, why };
            self.not_read(Some(protection), fault, None);
        }
    }

    /// Returns the faults of the unread settings that matter on this server. The other unread
    /// settings become warnings.
    pub(super) fn take_unread_faults(&mut self, config: &ServerConfig) -> Vec<ConfigFault> {
        let mut faults = Vec::new();
        for unread in self.unread.drain(..) {
            if unread.protection.matters(config) {
                faults.push(unread.fault);
            } else if let Some(warning) = unread.warning {
                self.warnings.push(warning);
            }
        }
        faults
    }
}

impl Protection {
    /// The protection that a setting asks for. Single words in the name decide, so that the rest of
    /// the name may be misspelt.
    pub fn of(name: &str, value: &str) -> Option<Protection> {
        let name = name.to_lowercase().replace(|letter: char| !letter.is_ascii_alphanumeric(), "");
        let value = value.to_lowercase();
        if name.contains("alloweveryone") {
            return (value != "true").then_some(Protection::DenyByDefault);
        }
        if ["", "none", "false", "no", "0"].contains(&value.as_str()) {
            return None;
        }

        let is_about_listeners = name.contains("listener") || name.contains("protocolmap");
        if is_about_listeners && items(&value).any(names_a_secure_protocol) {
            return Some(Protection::Any);
        }
        let listener_words = if is_about_listeners { LISTENER_WORDS } else { &[] };
        for (protection, words) in WORDS.iter().chain(listener_words) {
            if words.iter().any(|word| name.contains(word)) {
                return Some(*protection);
            }
        }
        None
    }

    /// Whether this server would be more open without a setting that asks for the protection.
    fn matters(self, config: &ServerConfig) -> bool {
        let mut protocols = config.listeners.iter().map(|listener| listener.protocol);
        match self {
            Protection::Any => true,
            Protection::Tls => config.has_https() || protocols.any(|protocol| protocol.has_tls),
            Protection::Sasl => protocols.any(|protocol| protocol.has_sasl),
            Protection::Tokens => oauth_listeners(config).next().is_some(),
            Protection::TokenModule => {
                oauth_listeners(config).any(|settings| settings.own("sasl.jaas.config").is_none())
            }
            Protection::ProviderTrust => oauth_listeners(config).any(uses_default_trust_for_jwks),
            Protection::Authorizer => config.authorizer.is_none(),
            Protection::DenyByDefault => {
                config.authorizer.as_ref().is_some_and(|authorizer| authorizer.allows_without_acl)
            }
        }
    }
}

/// Whether an entry of `listeners` or of the protocol map asks for TLS or SASL. The default map's
/// entries, such as `SSL:SSL`, ask for nothing.
fn names_a_secure_protocol(entry: &str) -> bool {
    let Some((name, rest)) = entry.split_once(':') else { return false };
    let name = name.trim();
    let rest = rest.trim();
    if name == rest || name == "controller" {
        return false;
    }
    // An entry is `NAME://HOST:PORT` or `NAME:PROTOCOL`.
    let protocol_name = if rest.starts_with("//") { name } else { rest };
    SecurityProtocol::named(protocol_name)
        .is_some_and(|protocol| protocol.has_tls || protocol.has_sasl)
}

/// Whether a listener downloads the JWKS over HTTPS without a trust store of its own.
fn uses_default_trust_for_jwks(settings: ListenerSettings<'_>) -> bool {
    let url = settings.text("sasl.oauthbearer.jwks.endpoint.url").unwrap_or_default();
    let login_module = settings.own("sasl.jaas.config").unwrap_or_default();
    url.starts_with("https:") && !login_module.contains("ssl.truststore.")
}

/// The settings of each listener that offers OAUTHBEARER, as that mechanism sees them.
fn oauth_listeners(config: &ServerConfig) -> impl Iterator<Item = ListenerSettings<'_>> {
    let offers_oauth = |settings: &ListenerSettings<'_>| {
        let mut names = items(settings.text("sasl.enabled.mechanisms").unwrap_or_default());
        names.any(|name| Mechanism::named(name) == Some(Mechanism::OAuthBearer))
    };
    config
        .listeners
        .iter()
        .filter(|listener| listener.protocol.has_sasl)
        .map(|listener| config.of_listener(&listener.name))
        .filter(offers_oauth)
        .map(|settings| settings.of_mechanism(Mechanism::OAuthBearer))
}
