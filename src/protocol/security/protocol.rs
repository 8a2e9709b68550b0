//! Kafka's security protocols and the SASL mechanisms that exist here, by name.

use super::scram::Scram;

/// `security.protocol`.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct SecurityProtocol {
    /// The connection is encrypted.
    pub has_tls: bool,
    /// The client logs in.
    pub has_sasl: bool,
}

impl SecurityProtocol {
    /// By its name, in any case.
    pub fn named(name: &str) -> Option<SecurityProtocol> {
        let with = |has_tls| [false, true].map(|has_sasl| SecurityProtocol { has_tls, has_sasl });
        [false, true].into_iter().flat_map(with).find(|it| it.name().eq_ignore_ascii_case(name))
    }

    /// As settings have it.
    pub fn name(self) -> &'static str {
        match (self.has_sasl, self.has_tls) {
            (false, false) => "PLAINTEXT",
            (false, true) => "SSL",
            (true, false) => "SASL_PLAINTEXT",
            (true, true) => "SASL_SSL",
        }
    }
}

/// `sasl.mechanism`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mechanism {
    /// RFC 4616.
    Plain,
    /// RFC 5802.
    Scram(Scram),
    /// RFC 7628.
    OAuthBearer,
}

impl Mechanism {
    /// For a message.
    pub const NAMES: &str = "SCRAM-SHA-512, SCRAM-SHA-256, PLAIN, OAUTHBEARER";

    /// By its name, in any case.
    pub fn named(name: &str) -> Option<Mechanism> {
        let scram = Scram::ALL.map(Mechanism::Scram);
        let mut all = scram.into_iter().chain([Mechanism::Plain, Mechanism::OAuthBearer]);
        all.find(|it| it.name().eq_ignore_ascii_case(name))
    }

    /// As settings and SaslHandshake have it.
    pub fn name(self) -> &'static str {
        match self {
            Mechanism::Plain => "PLAIN",
            Mechanism::Scram(Scram::Sha256) => "SCRAM-SHA-256",
            Mechanism::Scram(Scram::Sha512) => "SCRAM-SHA-512",
            Mechanism::OAuthBearer => "OAUTHBEARER",
        }
    }

    /// Kafka's class for it in `sasl.jaas.config`.
    pub fn login_module(self) -> &'static str {
        match self {
            Mechanism::Plain => "org.apache.kafka.common.security.plain.PlainLoginModule",
            Mechanism::Scram(_) => "org.apache.kafka.common.security.scram.ScramLoginModule",
            Mechanism::OAuthBearer => {
                "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule"
            }
        }
    }
}
