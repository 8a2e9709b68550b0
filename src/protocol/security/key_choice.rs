//! Chooses which of a key store's keys a handshake uses.
//!
//! As in Java, the choice is the first key with the algorithm that the peer prefers. A client
//! prefers the keys whose issuer the server has named. Unlike in Java, a key is skipped if its
//! certificate is not valid at the moment.

use std::ops::RangeInclusive;
use std::sync::Arc;

use rustls::client::ResolvesClientCert;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{SignatureAlgorithm, SignatureScheme};

use super::der::{Der, EXPLICIT, INTEGER, SEQUENCE};
use super::keystore::ContentError;
use super::unix_seconds;
use super::x509::Certificate;

/// The keys of a key store, with their certificates.
#[derive(Debug)]
pub struct Keys {
    /// At least one key, in the order of preference.
    candidates: Vec<Candidate>,
}

#[derive(Debug)]
struct Candidate {
    certified_key: Arc<CertifiedKey>,
    subject: String,
    /// The validity of the key's certificate, in seconds since the epoch.
    validity: RangeInclusive<i64>,
}

impl Keys {
    /// Takes the result of `Store::identities`. Fails if no certificate is valid at the moment.
    pub fn new(identities: Vec<CertifiedKey>) -> Result<Keys, ContentError> {
        let keys = Keys { candidates: identities.into_iter().map(Candidate::new).collect() };
        if keys.valid_candidates().next().is_some() {
            return Ok(keys);
        }

        let last_to_expire = keys.candidates.iter().max_by_key(|candidate| candidate.expires());
        let last_to_expire = last_to_expire.expect("a store has a key");
        let subject = last_to_expire.subject.clone();
        if last_to_expire.expires() < unix_seconds() {
            Err(ContentError::Expired { subject })
        } else {
            Err(ContentError::NotValidYet { subject })
        }
    }

    /// The algorithms of the keys whose certificates are valid at the moment.
    pub fn algorithms(&self) -> Vec<SignatureAlgorithm> {
        self.valid_candidates().map(Candidate::algorithm).collect()
    }

    /// The earliest expiry among the certificates that a server presents, in seconds since the
    /// epoch. For each algorithm, a server presents the first valid certificate.
    pub fn expires(&self) -> i64 {
        let presented_for = |algorithm| {
            self.valid_candidates().find(|candidate| candidate.algorithm() == algorithm)
        };
        let presented = self.algorithms().into_iter().filter_map(presented_for);
        let earliest = presented.map(Candidate::expires).min();
        earliest.unwrap_or(self.candidates[0].expires())
    }

    fn valid_candidates(&self) -> impl Iterator<Item = &Candidate> {
        let now = unix_seconds();
        self.candidates.iter().filter(move |candidate| candidate.validity.contains(&now))
    }

    /// Chooses a key for a peer that accepts these schemes and has named these issuers.
    fn choose(&self, schemes: &[SignatureScheme], issuers: &[&[u8]]) -> Arc<CertifiedKey> {
        let from_named_issuers: Vec<_> = self
            .valid_candidates()
            .filter(|candidate| candidate.has_issuer_among(issuers))
            .collect();
        if let Some(candidate) = first_signer(&from_named_issuers, schemes) {
            return candidate.certified_key.clone();
        }

        let from_any_issuer: Vec<_> = self.valid_candidates().collect();
        if let Some(candidate) = first_signer(&from_any_issuer, schemes) {
            return candidate.certified_key.clone();
        }

        // No key fits. One is presented anyway, so that the handshake's error names the cause.
        self.candidates[0].certified_key.clone()
    }
}

/// Goes through the schemes in order, and returns the first candidate that can sign with one.
fn first_signer<'a>(
    candidates: &[&'a Candidate],
    schemes: &[SignatureScheme],
) -> Option<&'a Candidate> {
    schemes.iter().find_map(|&scheme| {
        candidates.iter().copied().find(|candidate| candidate.can_sign_with(scheme))
    })
}

impl ResolvesServerCert for Keys {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.choose(hello.signature_schemes(), &[]))
    }
}

impl ResolvesClientCert for Keys {
    fn resolve(&self, issuers: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.choose(schemes, issuers))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl Candidate {
    fn new(certified_key: CertifiedKey) -> Candidate {
        let certificate = Certificate::parse(&certified_key.cert[0]).expect("it was parsed before");
        let subject = certificate.subject.clone();
        let validity = certificate.not_before..=certificate.not_after;
        Candidate { certified_key: Arc::new(certified_key), subject, validity }
    }

    fn expires(&self) -> i64 {
        *self.validity.end()
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        self.certified_key.key.algorithm()
    }

    fn can_sign_with(&self, scheme: SignatureScheme) -> bool {
        self.certified_key.key.choose_scheme(&[scheme]).is_some()
    }

    /// Whether some certificate in the key's chain has one of these issuers.
    fn has_issuer_among(&self, issuers: &[&[u8]]) -> bool {
        let chain = &self.certified_key.cert;
        chain.iter().filter_map(|der| issuer_der(der)).any(|issuer| issuers.contains(&issuer))
    }
}

/// Returns a certificate's issuer in DER, which is the form in which a server names issuers.
fn issuer_der(certificate: &[u8]) -> Option<&[u8]> {
    let mut fields = Der(certificate).inside(SEQUENCE)?.inside(SEQUENCE)?;
    let _version = fields.take(EXPLICIT);
    let _serial_number = fields.take(INTEGER)?;
    let _signature_algorithm = fields.take(SEQUENCE)?;
    Some(fields.any()?.whole)
}
