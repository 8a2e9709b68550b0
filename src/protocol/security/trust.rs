//! Which peers are believed: one whose certificate stands in the trust store itself, and one with a
//! path to an authority there. Java's checks of key usage, which webpki lacks, are added.

use std::collections::{BTreeSet, HashSet};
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

use super::path::{self, Path};
use super::signature::{Key, Kind, SCHEMES};
use super::x509::{Certificate, DNS_NAME};
use super::{quoted, server_name};

/// The subjects that a client is told to choose its certificate by. Their list has a length of 16
/// bits, and a Java client refuses a handshake message of more than 32 KiB.
const HINT_BYTES_MAX: usize = 32_000;

/// What a client may send, as in Java's `jdk.tls.maxCertificateChainLength`.
const CERTIFICATES_MAX: usize = 10;

/// Why a certificate is refused, with the remedy.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Unfit(String);

impl Unfit {
    pub(super) fn of(certificate: &Certificate<'_>, why: &str) -> Unfit {
        Unfit(format!("the certificate of {} {why}", quoted(&certificate.subject)))
    }
}

impl From<Unfit> for Error {
    fn from(unfit: Unfit) -> Error {
        CertificateError::Other(OtherError(Arc::new(unfit))).into()
    }
}

#[derive(Debug)]
pub struct Trust {
    certificates: HashSet<Vec<u8>>,
    /// Those of them that may vouch for others: a client that is trusted itself must not.
    authorities: Vec<TrustAnchor<'static>>,
    /// Empty beyond `HINT_BYTES_MAX`, which lets a client send any certificate.
    hints: Vec<DistinguishedName>,
    /// Whether a client must show a certificate, or a server's must have the name asked for.
    is_strict: bool,
}

/// A line for each trusted certificate by which nobody can get in.
pub fn warnings(certificates: &[Vec<u8>]) -> impl Iterator<Item = String> {
    certificates.iter().filter_map(|der| {
        let it = Certificate::parse(der)?;
        let why = match Key::parse(it.key_info) {
            Err(why) => why,
            Ok(_) if it.is_authority() && path::constrains_subjects(&it) => {
                "has nameConstraints on directory names, which are not evaluated".to_owned()
            }
            Ok(_) => return None,
        };
        Some(format!("{} in the trust store vouches for nobody: it {why}", quoted(&it.subject)))
    })
}

impl Trust {
    pub fn new(certificates: Vec<Vec<u8>>, is_strict: bool) -> Trust {
        let parsed = Vec::from_iter(certificates.iter().filter_map(|der| Certificate::parse(der)));
        let authorities =
            parsed.iter().filter(|it| it.is_authority()).filter_map(path::anchor).collect();
        let subjects = BTreeSet::from_iter(parsed.iter().map(|it| it.subject_der));
        let mut hints = Vec::from_iter(subjects.into_iter().map(DistinguishedName::in_sequence));
        let bytes: usize = hints.iter().map(|it| size_of::<u16>() + it.as_ref().len()).sum();
        if HINT_BYTES_MAX < bytes {
            hints.clear();
        }
        Trust { certificates: certificates.into_iter().collect(), authorities, hints, is_strict }
    }

    /// Whether it is believed without a path.
    fn knows(&self, peer: &Certificate<'_>, now: UnixTime) -> Result<bool, Error> {
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        if peer.not_after < now {
            Err(CertificateError::Expired.into())
        } else if now < peer.not_before {
            Err(CertificateError::NotValidYet.into())
        } else {
            Ok(self.certificates.contains(peer.der))
        }
    }

    /// A path ends at a trusted certificate, so none of those is an intermediate.
    fn intermediates<'a>(&self, sent: &'a [CertificateDer<'_>]) -> Vec<Certificate<'a>> {
        let parsed = sent.iter().filter_map(|der| Certificate::parse(der));
        parsed.filter(|it| !self.certificates.contains(it.der)).collect()
    }
}

fn parse<'a>(der: &'a CertificateDer<'_>) -> Result<Certificate<'a>, Error> {
    Certificate::parse(der).ok_or(CertificateError::BadEncoding.into())
}

/// The proof that the peer has its certificate's key.
fn verify_handshake(
    message: &[u8],
    peer: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    is_tls13: bool,
) -> Result<HandshakeSignatureValid, Error> {
    let peer = parse(peer)?;
    let key = Key::parse(peer.key_info).map_err(|why| Unfit::of(&peer, &why))?;
    // In TLS 1.2 a scheme names no curve, and RSA may sign by PKCS #1.
    let fits = |kind: Option<Kind>| match is_tls13 {
        true => kind == Some(key.kind),
        false => (kind == Some(Kind::RsaPss)) == (key.kind == Kind::RsaPss),
    };
    let scheme = SCHEMES.into_iter().find(|it| it.0 == signed.scheme && fits(it.2));
    let (_, method, _) = scheme.ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
    match key.has_signed(method, message, signed.signature()) {
        true => Ok(HandshakeSignatureValid::assertion()),
        false => Err(CertificateError::BadSignature.into()),
    }
}

/// What both traits ask for alike.
macro_rules! handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            peer: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_handshake(&server_name::as_sent(message), peer, signed, false)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            peer: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_handshake(message, peer, signed, true)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            SCHEMES.iter().map(|it| it.0).collect()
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
        if CERTIFICATES_MAX <= intermediates.len() {
            let why = format!("is one of more than {CERTIFICATES_MAX}; send only its issuers");
            return Err(Unfit::of(peer, &why).into());
        }
        if !self.knows(peer, now)? {
            peer.unfit_for_clients().map_or(Ok(()), |why| Err(Unfit(why.to_owned())))?;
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
        // Java falls back on the common name, but never for an address.
        let uses_common_name = self.is_strict && matches!(name, ServerName::DnsName(_));
        if !self.knows(peer, now)? {
            let intermediates = self.intermediates(intermediates);
            let path = Path { peer, intermediates, uses_common_name };
            path.verify(&self.authorities, KeyUsage::server_auth(), now)?;
        }
        match server_name::invalid_host(&name.to_str()) {
            _ if !self.is_strict => {}
            Some(host) if has_exact_name(peer, host) => {}
            Some(host) => return Err(Unfit::of(peer, &format!("is not for {host:?}")).into()),
            None => {
                let copy = path::copy(peer, false, uses_common_name);
                verify_server_name(&ParsedCertificate::try_from(&copy)?, name)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    handshake_signatures!();
}

fn has_exact_name(peer: &Certificate<'_>, host: &str) -> bool {
    let mut names = peer.alternative_names(DNS_NAME);
    if names.is_empty() {
        names.extend(peer.common_name.as_deref().map(str::as_bytes));
    }
    names.iter().any(|it| it.eq_ignore_ascii_case(host.as_bytes()))
}
