//! Decides which peers are trusted.
//!
//! A peer is trusted if its own certificate is in the trust store, or if there is a certification
//! path from that certificate to an authority in the trust store. Java's checks of key usage, which
//! webpki lacks, are added here.

use std::collections::{BTreeSet, HashSet};
use std::fmt::Display;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, TrustAnchor, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, PeerMisbehaved,
    SignatureScheme,
};
use webpki::KeyUsage;

use super::path::{self, Names, Path, Role};
use super::signature::{Key, KeyKind, SCHEMES, Scheme};
use super::x509::{Certificate, DNS_NAME};
use super::{quoted, server_name};

/// The limit on the size of [`Trust::hints`]. In TLS the list's length has 16 bits, and a Java
/// client refuses a handshake message of more than 32 KiB.
const HINT_BYTES_MAX: usize = 32_000;

/// The most certificates that a client may send, as in Java's `jdk.tls.maxCertificateChainLength`.
const CERTIFICATES_MAX: usize = 10;

/// The reason why a certificate is refused, with the remedy.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Unfit(String);

impl Unfit {
    /// `why` completes the sentence "the certificate of SUBJECT ...".
    pub(super) fn of(certificate: &Certificate<'_>, why: impl Display) -> Unfit {
        Unfit(format!("the certificate of {} {why}", quoted(&certificate.subject)))
    }
}

impl From<Unfit> for Error {
    fn from(unfit: Unfit) -> Error {
        CertificateError::Other(OtherError(Arc::new(unfit))).into()
    }
}

/// Verifies the certificates of clients or of servers against a trust store.
#[derive(Debug)]
pub struct Trust {
    /// All trusted certificates, in DER.
    certificates: HashSet<Vec<u8>>,
    /// The trusted certificates that may sign others. A client's certificate that is in the trust
    /// store must not make other certificates trusted.
    authorities: Vec<TrustAnchor<'static>>,
    /// The trusted subjects, which a client is told so that it can choose its certificate. If they
    /// exceed `HINT_BYTES_MAX`, the list is empty, which lets a client send any certificate.
    hints: Vec<DistinguishedName>,
    /// For a listener, whether a client must present a certificate. For a client, whether the
    /// server's certificate must be for the host that the client connects to.
    is_strict: bool,
}

/// Returns a warning for each trusted certificate through which no peer can be verified.
pub fn warnings(certificates: &[Vec<u8>]) -> impl Iterator<Item = String> {
    certificates.iter().filter_map(|der| {
        let certificate = Certificate::parse(der)?;
        let why = if let Err(error) = Key::parse(certificate.key_info) {
            error.to_string()
        } else if certificate.is_authority() && path::constrains_subjects(&certificate) {
            "has nameConstraints on directory names, which are not evaluated".to_owned()
        } else {
            return None;
        };
        let subject = quoted(&certificate.subject);
        Some(format!("{subject} in the trust store vouches for nobody: it {why}"))
    })
}

impl Trust {
    /// Trusts these certificates. With `is_strict`, a client must present a certificate, and a
    /// server's certificate must be for the host that the client connects to.
    pub fn new(certificates: Vec<Vec<u8>>, is_strict: bool) -> Trust {
        let mut authorities = Vec::new();
        let mut subjects = BTreeSet::new();
        for certificate in certificates.iter().filter_map(|der| Certificate::parse(der)) {
            if certificate.is_authority()
                && let Some(anchor) = path::anchor(&certificate)
            {
                authorities.push(anchor);
            }
            subjects.insert(certificate.subject_der);
        }

        let mut hints: Vec<_> = subjects.into_iter().map(DistinguishedName::in_sequence).collect();
        // In the handshake, each hint follows its length.
        let hint_bytes: usize =
            hints.iter().map(|hint| size_of::<u16>() + hint.as_ref().len()).sum();
        if HINT_BYTES_MAX < hint_bytes {
            hints.clear();
        }
        Trust { certificates: certificates.into_iter().collect(), authorities, hints, is_strict }
    }

    /// Whether the certificate itself is in the trust store, so that it needs no path.
    fn contains(&self, certificate: &Certificate<'_>) -> bool {
        self.certificates.contains(certificate.der)
    }

    /// Parses the further certificates that a peer has sent. Malformed ones are left out. So are
    /// trusted ones, because a path ends at a trusted certificate.
    fn intermediates<'a>(&self, sent: &'a [CertificateDer<'_>]) -> Vec<Certificate<'a>> {
        let certificates = sent.iter().filter_map(|der| Certificate::parse(der));
        certificates.filter(|certificate| !self.contains(certificate)).collect()
    }
}

fn parse<'a>(der: &'a CertificateDer<'_>) -> Result<Certificate<'a>, Error> {
    Certificate::parse(der).ok_or(CertificateError::BadEncoding.into())
}

fn check_dates(peer: &Certificate<'_>, now: UnixTime) -> Result<(), Error> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if peer.not_after < now {
        return Err(CertificateError::Expired.into());
    }
    if now < peer.not_before {
        return Err(CertificateError::NotValidYet.into());
    }
    Ok(())
}

#[derive(Clone, Copy)]
enum TlsVersion {
    Tls12,
    Tls13,
}

impl TlsVersion {
    /// Whether this version lets a key of this kind sign a handshake with this scheme.
    fn allows(self, scheme: &Scheme, key_kind: KeyKind) -> bool {
        match self {
            TlsVersion::Tls13 => scheme.tls13_key == Some(key_kind),
            // In TLS 1.2 a scheme names no curve, and an RSA key may sign by PKCS #1. Only RSA-PSS
            // keys and their schemes are tied to each other.
            TlsVersion::Tls12 => {
                let is_pss_scheme = scheme.tls13_key == Some(KeyKind::RsaPss);
                let is_pss_key = key_kind == KeyKind::RsaPss;
                is_pss_scheme == is_pss_key
            }
        }
    }
}

/// Verifies the signature by which the peer proves that it has its certificate's private key.
fn verify_handshake(
    message: &[u8],
    peer: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    version: TlsVersion,
) -> Result<HandshakeSignatureValid, Error> {
    let peer = parse(peer)?;
    let key = Key::parse(peer.key_info).map_err(|error| Unfit::of(&peer, error))?;
    let scheme = SCHEMES
        .into_iter()
        .find(|scheme| scheme.id == signed.scheme && version.allows(scheme, key.kind))
        .ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;

    if !key.has_signed(scheme.method, message, signed.signature()) {
        return Err(CertificateError::BadSignature.into());
    }
    Ok(HandshakeSignatureValid::assertion())
}

/// Defines the methods that `ClientCertVerifier` and `ServerCertVerifier` have in common.
macro_rules! handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            peer: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            // In TLS 1.2 a client signs the handshake messages themselves, including its hello.
            verify_handshake(&server_name::as_sent(message), peer, signed, TlsVersion::Tls12)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            peer: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_handshake(message, peer, signed, TlsVersion::Tls13)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            SCHEMES.iter().map(|scheme| scheme.id).collect()
        }
    };
}

impl ClientCertVerifier for Trust {
    fn client_auth_mandatory(&self) -> bool {
        self.is_strict
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        peer: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let peer = &parse(peer)?;
        let certificate_count = 1 + intermediates.len();
        if CERTIFICATES_MAX < certificate_count {
            let why = format!("is one of more than {CERTIFICATES_MAX}; send only its issuers");
            return Err(Unfit::of(peer, why).into());
        }
        check_dates(peer, now)?;

        if !self.contains(peer) {
            if let Some(why) = peer.unfit_for_clients() {
                return Err(Unfit(why.to_owned()).into());
            }
            let intermediates = self.intermediates(intermediates);
            let path = Path { peer, intermediates, uses_common_name: false };
            path.verify(&self.authorities, KeyUsage::client_auth(), now)?;
        }
        Ok(ClientCertVerified::assertion())
    }

    handshake_signatures!();
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        peer: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let peer = &parse(peer)?;
        check_dates(peer, now)?;

        // Java falls back on the common name for a host name, but never for an IP address.
        let uses_common_name = self.is_strict && matches!(name, ServerName::DnsName(_));
        if !self.contains(peer) {
            let intermediates = self.intermediates(intermediates);
            let path = Path { peer, intermediates, uses_common_name };
            path.verify(&self.authorities, KeyUsage::server_auth(), now)?;
        }
        if self.is_strict {
            let names = if uses_common_name { Names::WithSubject } else { Names::Original };
            check_server_name(peer, names, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    handshake_signatures!();
}

/// Checks that a server's certificate is for the host that the client connects to.
fn check_server_name(
    peer: &Certificate<'_>,
    names: Names,
    name: &ServerName<'_>,
) -> Result<(), Error> {
    // rustls cannot check a host name that it regards as invalid.
    if let Some(host) = server_name::invalid_host(&name.to_str()) {
        if !has_exact_name(peer, host) {
            return Err(Unfit::of(peer, format!("is not for {host:?}")).into());
        }
        return Ok(());
    }
    let copy = path::copy(peer, Role::Peer, names);
    verify_server_name(&ParsedCertificate::try_from(&copy)?, name)
}

/// Whether the host is one of the certificate's DNS names, or its CN if it has no DNS name. Case is
/// ignored, and wildcards do not count.
fn has_exact_name(peer: &Certificate<'_>, host: &str) -> bool {
    let dns_names = peer.alternative_names(DNS_NAME);
    if dns_names.is_empty() {
        return peer.common_name.as_ref().is_some_and(|name| name.eq_ignore_ascii_case(host));
    }
    dns_names.iter().any(|name| name.eq_ignore_ascii_case(host.as_bytes()))
}
