//! Which of a store's keys a handshake uses. As in Java, that is the first whose algorithm the peer
//! prefers and, for a client, whose issuer the server names. Unlike Java, a key whose certificate
//! is not valid now is passed over.

use std::ops::RangeInclusive;
use std::sync::Arc;

use rustls::client::ResolvesClientCert;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{SignatureAlgorithm, SignatureScheme};

use super::der::{Der, EXPLICIT, INTEGER, SEQUENCE};
use super::x509::Certificate;
use super::{quoted, unix_seconds};

/// At least one key, in the order of preference.
#[derive(Debug)]
pub struct Keys(Vec<Candidate>);

#[derive(Debug)]
struct Candidate {
    certified: Arc<CertifiedKey>,
    subject: String,
    /// Seconds since the epoch.
    validity: RangeInclusive<i64>,
}

impl Keys {
    /// Takes what `Store::identities` gives, and fails if no certificate is valid now.
    pub fn new(identities: Vec<CertifiedKey>) -> Result<Keys, String> {
        let keys = Keys(identities.into_iter().map(Candidate::new).collect());
        if keys.valid().next().is_some() {
            return Ok(keys);
        }
        let last = keys.0.iter().max_by_key(|it| *it.validity.end()).expect("a store has a key");
        let state = match *last.validity.end() < unix_seconds() {
            true => "has expired; renew it",
            false => "is not valid yet; is this host's clock right?",
        };
        Err(format!("the certificate of {} {state}", quoted(&last.subject)))
    }

    /// Those of the keys whose certificates are valid now.
    pub fn algorithms(&self) -> Vec<SignatureAlgorithm> {
        self.valid().map(Candidate::algorithm).collect()
    }

    /// When the first of the certificates that a server shows expires, in seconds since the epoch.
    pub fn expires(&self) -> i64 {
        let shown = |algorithm| self.valid().find(|it| it.algorithm() == algorithm);
        let ends = self.algorithms().into_iter().filter_map(shown).map(|it| *it.validity.end());
        ends.min().unwrap_or(*self.0[0].validity.end())
    }

    fn valid(&self) -> impl Iterator<Item = &Candidate> {
        let now = unix_seconds();
        self.0.iter().filter(move |it| it.validity.contains(&now))
    }

    /// If none fits, one is shown all the same, so that the handshake's error names the cause.
    fn choose(&self, schemes: &[SignatureScheme], issuers: &[&[u8]]) -> Arc<CertifiedKey> {
        let first = |keys: Vec<&Candidate>| {
            let signer = |scheme: &SignatureScheme| keys.iter().find(|it| it.signs(*scheme));
            schemes.iter().find_map(signer).map(|it| it.certified.clone())
        };
        first(self.valid().filter(|it| it.has_issuer_among(issuers)).collect())
            .or_else(|| first(self.valid().collect()))
            .unwrap_or_else(|| self.0[0].certified.clone())
    }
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
    fn new(certified: CertifiedKey) -> Candidate {
        let own = Certificate::parse(&certified.cert[0]).expect("it was parsed before");
        let subject = own.subject.clone();
        let validity = own.not_before..=own.not_after;
        Candidate { certified: Arc::new(certified), subject, validity }
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        self.certified.key.algorithm()
    }

    fn signs(&self, scheme: SignatureScheme) -> bool {
        self.certified.key.choose_scheme(&[scheme]).is_some()
    }

    fn has_issuer_among(&self, names: &[&[u8]]) -> bool {
        self.certified.cert.iter().filter_map(|der| issuer(der)).any(|it| names.contains(&it))
    }
}

/// A certificate's issuer in DER, as a server names it.
fn issuer(certificate: &[u8]) -> Option<&[u8]> {
    let mut fields = Der(certificate).inside(SEQUENCE)?.inside(SEQUENCE)?;
    let _version = fields.take(EXPLICIT);
    fields.take(INTEGER)?;
    fields.take(SEQUENCE)?;
    Some(fields.any()?.whole)
}
