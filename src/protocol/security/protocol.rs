//! The names of Kafka's security protocols and of the supported SASL mechanisms.

use super::scram::Scram;

/// A value of `security.protocol`.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct SecurityProtocol {
    /// The connection is encrypted.
    pub has_tls: bool,
    /// The client logs in.
    pub has_sasl: bool,
}

impl SecurityProtocol {
    const ALL: [SecurityProtocol; 4] = [
        SecurityProtocol { has_tls: false, has_sasl: false },
        SecurityProtocol { has_tls: false, has_sasl: true },
        SecurityProtocol { has_tls: true, has_sasl: false },
        SecurityProtocol { has_tls: true, has_sasl: true },
    ];

    /// Returns the protocol with this name, ignoring case.
    pub fn named(name: &str) -> Option<SecurityProtocol> {
        Self::ALL.into_iter().find(|protocol| protocol.name().eq_ignore_ascii_case(name))
    }

    /// The protocol's name in settings.
    pub fn name(self) -> &'static str {
        match (self.has_sasl, self.has_tls) {
            (false, false) => "PLAINTEXT",
            (false, true) => "SSL",
            (true, false) => "SASL_PLAINTEXT",
            (true, true) => "SASL_SSL",
        }
    }
}

/// A value of `sasl.mechanism`.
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
    /// The names of all mechanisms, for use in an error message.
    pub const NAMES: &str = "SCRAM-SHA-512, SCRAM-SHA-256, PLAIN, OAUTHBEARER";

    /// Returns the mechanism with this name, ignoring case.
    pub fn named(name: &str) -> Option<Mechanism> {
        let scram_mechanisms = Scram::ALL.map(Mechanism::Scram);
        scram_mechanisms
            .into_iter()
            .chain([Mechanism::Plain, Mechanism::OAuthBearer])
            .find(|mechanism| mechanism.name().eq_ignore_ascii_case(name))
    }

    /// The mechanism's name in settings and in a SaslHandshake request.
    pub fn name(self) -> &'static str {
        match self {
            Mechanism::Plain => "PLAIN",
            Mechanism::Scram(Scram::Sha256) => "SCRAM-SHA-256",
            Mechanism::Scram(Scram::Sha512) => "SCRAM-SHA-512",
            Mechanism::OAuthBearer => "OAUTHBEARER",
        }
    }

    /// The Java class that stands for the mechanism in `sasl.jaas.config`.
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
