//! Which peers are believed. webpki decides, but for two kinds of certificates that it refuses and
//! Kafka's guides make: one that stands in the trust store itself, and one of X.509 version 1
//! (`openssl x509 -req` before 3.2), which is taken straight from a trusted authority.
//! Java's checks of key usage, which webpki lacks, are added.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
};

use super::x509::{ALTERNATIVE_NAMES, Certificate, NAME_CONSTRAINTS, POLICY_CONSTRAINTS};

/// Why a certificate is refused, with the remedy.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Unfit(&'static str);

impl From<Unfit> for Error {
    fn from(unfit: Unfit) -> Error {
        CertificateError::Other(OtherError(Arc::new(unfit))).into()
    }
}

#[derive(Debug)]
pub struct Trust {
    certificates: Vec<Vec<u8>>,
    /// Those of them that may vouch for others: a client that is trusted itself must not.
    authorities: Arc<RootCertStore>,
    /// `None` without authorities.
    of_clients: Option<Arc<dyn ClientCertVerifier>>,
    subjects: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
    /// Whether a client must show a certificate, or a server's must have the name asked for.
    is_strict: bool,
}

impl Trust {
    pub fn new(
        certificates: Vec<Vec<u8>>,
        provider: Arc<CryptoProvider>,
        is_strict: bool,
    ) -> Trust {
        let store = |wanted: fn(&Certificate<'_>) -> bool| {
            let mut store = RootCertStore::empty();
            let parsed = certificates.iter().filter_map(|der| Certificate::parse(der));
            store.add_parsable_certificates(parsed.filter(wanted).map(|it| it.der.into()));
            store
        };
        let authorities = Arc::new(store(|it| it.is_authority()));
        let subjects = store(|_| true).subjects();
        let algorithms = provider.signature_verification_algorithms;
        let of_clients =
            WebPkiClientVerifier::builder_with_provider(authorities.clone(), provider).build().ok();
        Trust { certificates, authorities, of_clients, subjects, algorithms, is_strict }
    }

    /// Whether it is believed without webpki.
    fn knows(&self, peer: &Certificate<'_>, now: UnixTime) -> Result<bool, Error> {
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        let has_issued = |it: Certificate<'_>| {
            it.is_authority()
                && it.extension(NAME_CONSTRAINTS).is_none()
                && it.has_issued(peer, self.algorithms.all)
        };
        if peer.not_after < now {
            Err(CertificateError::Expired.into())
        } else if now < peer.not_before {
            Err(CertificateError::NotValidYet.into())
        } else if self.certificates.iter().any(|der| der == peer.der) {
            Ok(true)
        } else if !peer.is_version_1 {
            Ok(false)
        } else if self.certificates.iter().filter_map(|it| Certificate::parse(it)).any(has_issued) {
            Ok(true)
        } else {
            Err(CertificateError::UnknownIssuer.into())
        }
    }
}

fn parse<'a>(der: &'a CertificateDer<'_>) -> Result<Certificate<'a>, Error> {
    Certificate::parse(der).ok_or(CertificateError::BadEncoding.into())
}

/// Verifies a chain without the intermediates that Java could refuse and webpki would take.
fn with_fit_intermediates<T>(
    intermediates: &[CertificateDer<'_>],
    verify: impl FnOnce(&[CertificateDer<'_>]) -> Result<T, Error>,
) -> Result<T, Error> {
    let is_unfit = |it: Certificate<'_>| {
        it.claims_authority() && (!it.is_authority() || it.extension(POLICY_CONSTRAINTS).is_some())
    };
    let fit = intermediates.iter().filter(|der| !Certificate::parse(der).is_some_and(is_unfit));
    let fit = Vec::from_iter(fit.map(|der| CertificateDer::from(&der[..])));
    verify(&fit).map_err(|error| match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer)
            if fit.len() < intermediates.len() =>
        {
            Unfit(
                "an intermediate authority lacks keyCertSign in its keyUsage, or has \
                 policyConstraints, which are not evaluated; issue it anew",
            )
            .into()
        }
        other => other,
    })
}

/// The proof that the peer has its certificate's key, which both traits ask for alike.
macro_rules! handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            peer: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let scheme = self.algorithms.mapping.iter().find(|it| it.0 == signed.scheme);
            match parse(peer)?.has_signed(
                message,
                signed.signature(),
                scheme.map_or(&[], |it| it.1),
            ) {
                true => Ok(HandshakeSignatureValid::assertion()),
                false => Err(CertificateError::BadSignature.into()),
            }
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            peer: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let key = parse(peer)?.key_info.into();
            crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

impl ClientCertVerifier for Trust {
    fn client_auth_mandatory(&self) -> bool {
        self.is_strict
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        peer: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let own = parse(peer)?;
        if self.knows(&own, now)? {
            return Ok(ClientCertVerified::assertion());
        }
        own.unfit_for_clients().map_or(Ok(()), |why| Err(Unfit(why)))?;
        let webpki = self.of_clients.as_ref().ok_or(CertificateError::UnknownIssuer)?;
        with_fit_intermediates(intermediates, |fit| webpki.verify_client_cert(peer, fit, now))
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
        let (own, webpkis) = (parse(peer)?, || ParsedCertificate::try_from(peer));
        if !self.knows(&own, now)? {
            let (roots, by) = (&self.authorities, self.algorithms.all);
            verify_server_cert_signed_by_trust_anchor(&webpkis()?, roots, intermediates, now, by)?;
        }
        // Java falls back on the common name. Name constraints would not cover that one.
        let is_free = |der: &[u8]| {
            Certificate::parse(der).is_some_and(|it| it.extension(NAME_CONSTRAINTS).is_none())
        };
        let has_common_name = || {
            own.common_name.as_ref().is_some_and(|it| it.eq_ignore_ascii_case(&name.to_str()))
                && intermediates.iter().all(|it| is_free(it))
                && self.certificates.iter().all(|it| is_free(it))
        };
        match own.extension(ALTERNATIVE_NAMES) {
            _ if !self.is_strict => {}
            Some(_) => verify_server_name(&webpkis()?, name)?,
            None if has_common_name() => {}
            None => return Err(CertificateError::NotValidForName.into()),
        }
        Ok(ServerCertVerified::assertion())
    }

    handshake_signatures!();
}
