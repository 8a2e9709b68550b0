//! Settings that are not read: unknown names, variables without `--kafka-env`, options of a JVM.
//! One that asks for a protection stops the start if the server would be more open without it.

use super::source::Origin;
use super::value::items;
use super::{ConfigFault, ListenerSettings, Notes, ServerConfig};
use crate::security::protocol::{Mechanism, SecurityProtocol};

/// The protection that a setting asks for. It decides on which servers the setting matters.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Protection {
    /// The setting matters on every server.
    Any,
    Tls,
    Sasl,
    Tokens,
    /// The options of OAUTHBEARER's login module, in a JAAS file.
    TokenModule,
    /// The JVM's authorities, which vouch for the provider of the JWKS.
    ProviderTrust,
    Authorizer,
    DenyByDefault,
}

/// Parts of names, without their separators.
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

/// Beginnings of the JVM's system properties, with the remedy.
const JVM_PROPERTIES: &[(&str, Protection, &str)] = &[
    ("com.sun.net.ssl.checkRevocation=", Protection::Tls, REVOCATION),
    ("jdk.tls.server.protocols=", Protection::Tls, "use ssl.enabled.protocols"),
    ("jdk.tls.server.cipherSuites=", Protection::Tls, "use ssl.cipher.suites"),
    ("jdk.tls.server.SignatureSchemes=", Protection::Tls, JAVAS_TLS),
    ("jdk.tls.namedGroups=", Protection::Tls, JAVAS_TLS),
    ("java.security.properties=", Protection::Tls, JAVAS_TLS),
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
const JAVAS_TLS: &str =
    "remove it, and restrict TLS by ssl.enabled.protocols and ssl.cipher.suites";

/// A setting that is not read and asks for a protection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Unread {
    protection: Protection,
    fault: ConfigFault,
    /// The warning for a server on which the setting doesn't matter.
    warning: Option<String>,
}

impl Notes {
    /// Takes note of a setting that is not read. `fault` counts if the server lacks `protection`.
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
        for option in options.split_whitespace().map(|option| option.trim_matches(['"', '\''])) {
            let Some(property) = option.strip_prefix("-D") else { continue };
            if option.ends_with("=false") {
                continue;
            }
            let known = JVM_PROPERTIES.iter().find(|(start, ..)| property.starts_with(start));
            if let Some((start, protection, remedy)) = known {
                let name = format!("-D{}", start.trim_end_matches('='));
                let why = format!("there is no JVM to obey it; {remedy}");
                let fault = ConfigFault::Refused { origin: origin.clone(), name, why };
                self.not_read(Some(*protection), fault, None);
            }
        }
    }

    /// Returns the faults of the unread settings that matter on this server. The other unread
    /// settings become warnings.
    pub(super) fn unread_faults(&mut self, config: &ServerConfig) -> Vec<ConfigFault> {
        let (faults, harmless): (Vec<_>, Vec<_>) =
            self.unread.drain(..).partition(|unread| unread.protection.matters(config));
        self.warnings.extend(harmless.into_iter().filter_map(|unread| unread.warning));
        faults.into_iter().map(|unread| unread.fault).collect()
    }
}

impl Protection {
    /// Guesses the protection that a setting asks for from the words in its name, even if the rest
    /// of the name is misspelled.
    pub fn of(name: &str, value: &str) -> Option<Protection> {
        let name = name.to_lowercase().replace(|letter: char| !letter.is_ascii_alphanumeric(), "");
        let value = value.to_lowercase();
        if name.contains("alloweveryone") {
            return (value != "true").then_some(Protection::DenyByDefault);
        }
        if ["", "none", "false", "no", "0"].contains(&value.as_str()) {
            return None;
        }
        let is_of_listener = name.contains("listener") || name.contains("protocolmap");
        if is_of_listener && items(&value).any(names_a_secure_protocol) {
            return Some(Protection::Any);
        }
        let listener_words = if is_of_listener { LISTENER_WORDS } else { &[] };
        for (protection, words) in WORDS.iter().chain(listener_words) {
            if words.iter().any(|word| name.contains(word)) {
                return Some(*protection);
            }
        }
        None
    }

    fn matters(self, config: &ServerConfig) -> bool {
        let mut protocols = config.listeners.iter().map(|listener| listener.protocol);
        let module =
            |settings: ListenerSettings<'_>| settings.own("sasl.jaas.config").map(str::to_owned);
        match self {
            Protection::Any => true,
            Protection::Tls => config.has_https() || protocols.any(|protocol| protocol.has_tls),
            Protection::Sasl => protocols.any(|protocol| protocol.has_sasl),
            Protection::Tokens => with_tokens(config).next().is_some(),
            Protection::TokenModule => {
                with_tokens(config).any(|settings| module(settings).is_none())
            }
            Protection::ProviderTrust => with_tokens(config).any(|settings| {
                let url = settings.text("sasl.oauthbearer.jwks.endpoint.url").unwrap_or_default();
                url.starts_with("https:")
                    && !module(settings)
                        .is_some_and(|jaas_config| jaas_config.contains("ssl.truststore."))
            }),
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
    let protocol = if rest.starts_with("//") { name } else { rest };
    name != rest
        && name != "controller"
        && SecurityProtocol::named(protocol)
            .is_some_and(|protocol| protocol.has_tls || protocol.has_sasl)
}

/// The listeners that offer OAUTHBEARER, as that mechanism sees the settings.
fn with_tokens(config: &ServerConfig) -> impl Iterator<Item = ListenerSettings<'_>> {
    let offers = |settings: &ListenerSettings<'_>| {
        let mut names = items(settings.text("sasl.enabled.mechanisms").unwrap_or_default());
        names.any(|name| Mechanism::named(name) == Some(Mechanism::OAuthBearer))
    };
    let with_sasl = config.listeners.iter().filter(|listener| listener.protocol.has_sasl);
    let settings = with_sasl.map(|listener| config.of_listener(&listener.name));
    settings.filter(offers).map(|settings| settings.of_mechanism(Mechanism::OAuthBearer))
}
