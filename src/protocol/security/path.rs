//! Verifies the certification path from a peer's certificate to a trusted authority. webpki finds
//! the path and checks its dates, lengths, purposes and name constraints.
//!
//! webpki refuses some certificates that Java accepts, and has no options to allow them: version 1,
//! `CA:TRUE` on the peer, critical policies, anyExtendedKeyUsage, RSA-PSS with any salt length. So
//! webpki gets a *copy* of each certificate, which has only the parts that webpki should check. In
//! place of a signature, the copy holds the whole original certificate, and [`OriginalSignature`]
//! verifies the original's signature.

use std::collections::HashSet;
use std::fmt::Display;
use std::net::IpAddr;
use std::sync::OnceLock;

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
    TrustAnchor, UnixTime, alg_id,
};
use rustls::{CertificateError, Error};
use webpki::{EndEntityCert, KeyUsage};

use super::der::{self, BITS, Der, EXPLICIT, INTEGER, OCTETS, OID, SEQUENCE};
use super::quoted;
use super::signature::{Key, Method};
use super::trust::Unfit;
use super::x509::{
    ALTERNATIVE_NAMES, BASIC_CONSTRAINTS, Certificate, DNS_NAME, Extension, IP_ADDRESS, KEY_USAGE,
    NAME_CONSTRAINTS,
};

// Object identifiers.
const EXTENDED_KEY_USAGE: &str = "2.5.29.37";
const ANY_USAGE: &str = "2.5.29.37.0";
const POLICIES: &str = "2.5.29.32";
const ANY_POLICY: &str = "2.5.29.32.0";
const POLICY_CONSTRAINTS: &str = "2.5.29.36";
/// This extension has an effect only together with requireExplicitPolicy.
const INHIBIT_ANY_POLICY: &str = "2.5.29.54";

// The encoded object identifiers of the extensions that a copy can have.
const ALTERNATIVE_NAMES_DER: [u8; 3] = [0x55, 0x1d, 17];
const BASIC_CONSTRAINTS_DER: [u8; 3] = [0x55, 0x1d, 19];
const NAME_CONSTRAINTS_DER: [u8; 3] = [0x55, 0x1d, 30];
const EXTENDED_KEY_USAGE_DER: [u8; 3] = [0x55, 0x1d, 37];

// The tags of two kinds of GeneralName.
const EMAIL: u8 = 0x81;
const DIRECTORY_NAME: u8 = 0xa4;

/// A made-up algorithm. In a copy, it marks a signature that holds the whole original certificate,
/// or a key that holds the whole original SubjectPublicKeyInfo.
const ORIGINAL: AlgorithmIdentifier = AlgorithmIdentifier::from_slice(b"original");

/// The types of key in a copy. RSA, P-256 and P-384 keys are copied unchanged, so that webpki
/// recognizes the keys that it distrusts. Any other key gets the type `ORIGINAL`.
const KEY_TYPES: [AlgorithmIdentifier; 4] =
    [alg_id::RSA_ENCRYPTION, alg_id::ECDSA_P256, alg_id::ECDSA_P384, ORIGINAL];

/// The certificates that a peer has sent.
pub struct Path<'a> {
    pub peer: &'a Certificate<'a>,
    pub intermediates: Vec<Certificate<'a>>,
    /// Whether the peer's CN will be used as a host name, so that name constraints must cover it.
    pub uses_common_name: bool,
}

/// The place of a certificate in a path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Peer,
    Intermediate,
}

/// The names that a copy has in its subjectAltName.
#[derive(Clone, Copy)]
pub enum Names {
    /// Only the names in the original's subjectAltName.
    Original,
    /// Also the names that Java derives from the subject.
    WithSubject,
}

/// A reason to refuse a certificate that webpki cannot see in the copy. The message completes a
/// sentence that begins with "the certificate".
#[derive(Debug, thiserror::Error)]
enum ExtensionError {
    #[error("is no authority: it lacks CA:TRUE, or keyCertSign in its keyUsage")]
    NoAuthority,
    #[error("has an extension that is damaged or repeated")]
    DamagedOrRepeated,
    #[error("has requireExplicitPolicy, which is not evaluated; issue it anew")]
    ExplicitPolicy,
    #[error(
        "has critical certificatePolicies with qualifiers, which Java refuses too; issue it anew"
    )]
    PolicyQualifiers,
    #[error("has the critical extension {oid:.40}, which is not evaluated; issue it anew")]
    UnknownCritical { oid: String },
}

impl Path<'_> {
    /// Succeeds if there is a valid path from the peer to one of the `anchors`.
    pub fn verify(
        &self,
        anchors: &[TrustAnchor<'_>],
        usage: KeyUsage,
        now: UnixTime,
    ) -> Result<(), Error> {
        check_extensions(self.peer).map_err(|error| Unfit::of(self.peer, error))?;

        // Java applies the name constraints of an intermediate to the subjects below it.
        let has_name_constraints = self
            .intermediates
            .iter()
            .any(|intermediate| intermediate.extension(NAME_CONSTRAINTS).is_some());
        let intermediate_names =
            if has_name_constraints { Names::WithSubject } else { Names::Original };
        let peer_names = if has_name_constraints || self.uses_common_name {
            Names::WithSubject
        } else {
            Names::Original
        };

        // An unfit intermediate is only left out, since the path may not need it.
        let mut first_left_out = None;
        let mut intermediates = Vec::new();
        for intermediate in &self.intermediates {
            if let Err(error) = check_intermediate(intermediate) {
                first_left_out.get_or_insert_with(|| Unfit::of(intermediate, error));
            } else {
                intermediates.push(copy(intermediate, Role::Intermediate, intermediate_names));
            }
        }
        let peer_copy = copy(self.peer, Role::Peer, peer_names);
        let peer = EndEntityCert::try_from(&peer_copy).map_err(|error| self.explain(error))?;

        let refusal = OnceLock::new();
        let verifiers = KEY_TYPES.map(|key_type| OriginalSignature { key_type, refusal: &refusal });
        let algorithms =
            verifiers.each_ref().map(|verifier| verifier as &dyn SignatureVerificationAlgorithm);
        let result =
            peer.verify_for_usage(&algorithms, anchors, &intermediates, now, usage, None, None);
        let Err(error) = result else { return Ok(()) };

        // In two cases, a more precise reason than webpki's may be known.
        let precise_reason = match error {
            webpki::Error::InvalidSignatureForPublicKey => refusal.get().cloned(),
            webpki::Error::UnknownIssuer => first_left_out,
            _ => None,
        };
        match precise_reason {
            Some(unfit) => Err(unfit.into()),
            None => Err(self.explain(error)),
        }
    }

    /// Converts an error of webpki to an error of rustls that an operator can understand.
    fn explain(&self, error: webpki::Error) -> Error {
        let why = match error {
            webpki::Error::UnknownIssuer => return CertificateError::UnknownIssuer.into(),
            webpki::Error::InvalidSignatureForPublicKey => {
                return CertificateError::BadSignature.into();
            }
            // The peer's own dates have been checked before, so these are an intermediate's.
            webpki::Error::CertExpired { .. } | webpki::Error::InvalidCertValidity => {
                "has an intermediate authority that has expired"
            }
            webpki::Error::CertNotValidYet { .. } => {
                "has an intermediate authority that is not valid yet"
            }
            webpki::Error::RequiredEkuNotFoundContext(_) => {
                "or an intermediate authority has an extendedKeyUsage without clientAuth (for a \
                 server: serverAuth); issue it anew"
            }
            webpki::Error::NameConstraintViolation => {
                "is outside the nameConstraints of an authority, or they are of a kind that is not \
                 evaluated: only DNS names and IP addresses are"
            }
            webpki::Error::PathLenConstraintViolated => {
                "has more intermediate authorities than the pathlen of one of them allows"
            }
            other => &format!("is refused: {other}"),
        };
        Unfit::of(self.peer, why).into()
    }
}

/// Converts a trusted authority for webpki. Returns `None` if its name constraints are damaged.
pub fn anchor(authority: &Certificate<'_>) -> Option<TrustAnchor<'static>> {
    let name_constraints = match authority.extension(NAME_CONSTRAINTS) {
        Some(mut value) => Some(value.take(SEQUENCE)?.to_vec().into()),
        None => None,
    };
    Some(TrustAnchor {
        subject: comparable_name(&authority.subject).into(),
        subject_public_key_info: copy_key_info(authority).into(),
        name_constraints,
    })
}

/// Whether the authority has a name constraint on directory names, that is, on subjects. webpki
/// refuses every certificate below such an authority.
pub fn constrains_subjects(authority: &Certificate<'_>) -> bool {
    let value = authority.extension(NAME_CONSTRAINTS);
    let Some(lists) = value.and_then(|mut value| value.inside(SEQUENCE)) else { return false };

    // One list has the permitted subtrees, and another one has the excluded subtrees.
    lists.elements().any(|list| {
        let subtrees = Der(list.content).inside_each(SEQUENCE).unwrap_or_default();
        subtrees.iter().any(|subtree| subtree.remaining().starts_with(&[DIRECTORY_NAME]))
    })
}

/// Makes the copy that webpki gets in place of the certificate.
pub fn copy(certificate: &Certificate<'_>, role: Role, names: Names) -> CertificateDer<'static> {
    // Version 3 is encoded as the number 2.
    let version = element(EXPLICIT, &[INTEGER, 1, 2]);
    let serial_number = element(INTEGER, &[1]);
    let signature_algorithm = element(SEQUENCE, &ORIGINAL);
    let extensions = element(SEQUENCE, &copy_extensions(certificate, role, names));
    let fields = [
        version,
        serial_number,
        signature_algorithm,
        element(SEQUENCE, &comparable_name(&certificate.issuer)),
        element(SEQUENCE, certificate.validity),
        element(SEQUENCE, &comparable_name(&certificate.subject)),
        element(SEQUENCE, &copy_key_info(certificate)),
        element(EXPLICIT + 3, &extensions),
    ];

    let signed = element(SEQUENCE, &fields.concat());
    let signature = wrap_original(certificate.der);
    element(SEQUENCE, &[signed, signature].concat()).into()
}

/// Encodes the extensions that webpki should check.
fn copy_extensions(certificate: &Certificate<'_>, role: Role, names: Names) -> Vec<u8> {
    let original_value = |oid| certificate.extension(oid).map(|value| value.remaining().to_vec());
    let mut extensions = Vec::new();
    let mut add_if_present = |oid: [u8; 3], value: Option<Vec<u8>>| {
        if let Some(value) = value {
            let fields = [element(OID, &oid), element(OCTETS, &value)];
            extensions.extend(element(SEQUENCE, &fields.concat()));
        }
    };

    let alternative_names = match names {
        Names::Original => original_value(ALTERNATIVE_NAMES),
        Names::WithSubject => names_with_subject(certificate),
    };
    add_if_present(ALTERNATIVE_NAMES_DER, alternative_names);
    if role == Role::Intermediate {
        add_if_present(BASIC_CONSTRAINTS_DER, original_value(BASIC_CONSTRAINTS));
    }
    add_if_present(NAME_CONSTRAINTS_DER, original_value(NAME_CONSTRAINTS));
    if !lists_any_usage(certificate) {
        add_if_present(EXTENDED_KEY_USAGE_DER, original_value(EXTENDED_KEY_USAGE));
    }
    extensions
}

/// Whether the certificate's extendedKeyUsage lists anyExtendedKeyUsage.
fn lists_any_usage(certificate: &Certificate<'_>) -> bool {
    let value = certificate.extension(EXTENDED_KEY_USAGE);
    let Some(mut usages) = value.and_then(|mut value| value.inside(SEQUENCE)) else { return false };
    while let Some(usage) = usages.oid() {
        if usage == ANY_USAGE {
            return true;
        }
    }
    false
}

/// The signature algorithm of copies. It verifies the original certificate that a copy holds in
/// place of a signature. That covers the copy too, because all of it was made from the original.
#[derive(Debug)]
struct OriginalSignature<'a> {
    /// The type of the issuer's key.
    key_type: AlgorithmIdentifier,
    /// Receives the reason for the first refusal of an algorithm or a key, which webpki has no way
    /// to pass on.
    refusal: &'a OnceLock<Unfit>,
}

impl OriginalSignature<'_> {
    fn refuse(&self, certificate: &Certificate<'_>, why: impl Display) -> InvalidSignature {
        self.refusal.get_or_init(|| Unfit::of(certificate, why));
        InvalidSignature
    }
}

impl SignatureVerificationAlgorithm for OriginalSignature<'_> {
    fn verify_signature(
        &self,
        issuer_key: &[u8],
        _copy: &[u8],
        original_der: &[u8],
    ) -> Result<(), InvalidSignature> {
        let original = Certificate::parse(original_der).ok_or(InvalidSignature)?;
        let key = if self.key_type == ORIGINAL {
            Key::parse(issuer_key)
        } else {
            Key::new(&self.key_type, issuer_key)
        };
        let key = key.map_err(|error| {
            let issuer = quoted(&original.issuer);
            self.refuse(&original, format!("is issued by {issuer}, who {error}"))
        })?;
        let method = Method::parse(original.signature_algorithm)
            .map_err(|error| self.refuse(&original, error))?;

        if !key.has_signed(method, original.signed, original.signature) {
            return Err(InvalidSignature);
        }
        Ok(())
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.key_type
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        ORIGINAL
    }
}

fn check_intermediate(certificate: &Certificate<'_>) -> Result<(), ExtensionError> {
    if certificate.is_version_1 || !certificate.is_authority() {
        return Err(ExtensionError::NoAuthority);
    }
    check_extensions(certificate)
}

/// Applies Java's rules to the extensions, most of which webpki does not get in the copy.
fn check_extensions(certificate: &Certificate<'_>) -> Result<(), ExtensionError> {
    let mut oids = HashSet::new();
    for extension in certificate.extensions() {
        let extension = extension.ok_or(ExtensionError::DamagedOrRepeated)?;
        let is_new = oids.insert(extension.oid.clone());
        if !is_new {
            return Err(ExtensionError::DamagedOrRepeated);
        }
        check_extension(extension)?;
    }
    Ok(())
}

fn check_extension(extension: Extension<'_>) -> Result<(), ExtensionError> {
    match extension.oid.as_str() {
        POLICY_CONSTRAINTS if requires_no_policy(extension.value) => Ok(()),
        POLICY_CONSTRAINTS => Err(ExtensionError::ExplicitPolicy),
        // Every other extension is a reason for a refusal only if it is critical.
        _ if !extension.is_critical => Ok(()),
        POLICIES if lacks_qualifiers(extension.value) => Ok(()),
        POLICIES => Err(ExtensionError::PolicyQualifiers),
        ALTERNATIVE_NAMES | BASIC_CONSTRAINTS | EXTENDED_KEY_USAGE | INHIBIT_ANY_POLICY
        | KEY_USAGE | NAME_CONSTRAINTS => Ok(()),
        _ => Err(ExtensionError::UnknownCritical { oid: extension.oid }),
    }
}

/// Whether policyConstraints has inhibitPolicyMapping as its only field. Without the other field,
/// requireExplicitPolicy, a path is valid whatever its policies are.
fn requires_no_policy(mut value: Der<'_>) -> bool {
    const INHIBIT_POLICY_MAPPING: u8 = 0x81;
    let Some(mut fields) = value.inside(SEQUENCE) else { return false };
    let inhibit_policy_mapping = fields.take(INHIBIT_POLICY_MAPPING);
    inhibit_policy_mapping.is_some() && fields.is_empty()
}

/// Whether no policy in certificatePolicies has qualifiers, except for anyPolicy.
fn lacks_qualifiers(mut value: Der<'_>) -> bool {
    let Some(policies) = value.inside(SEQUENCE).and_then(|list| list.inside_each(SEQUENCE)) else {
        return false;
    };
    policies.into_iter().all(|mut fields| {
        let Some(policy) = fields.oid() else { return false };
        policy == ANY_POLICY || fields.is_empty()
    })
}

/// Returns the value of subjectAltName with the names that Java derives from the subject, or `None`
/// if there is no name. The CN is added if subjectAltName has no name of the CN's kind.
fn names_with_subject(certificate: &Certificate<'_>) -> Option<Vec<u8>> {
    const EMAIL_ATTRIBUTE: &str = "1.2.840.113549.1.9.1=";
    let mut names = match certificate.extension(ALTERNATIVE_NAMES) {
        Some(mut value) => {
            let original_value = value.remaining();
            // A damaged value is passed on to webpki unchanged.
            let Some(names) = value.take(SEQUENCE) else { return Some(original_value.to_vec()) };
            names.to_vec()
        }
        // Any text will do: webpki refuses every email address under a constraint on addresses.
        None if certificate.subject.contains(EMAIL_ATTRIBUTE) => element(EMAIL, b"@"),
        None => Vec::new(),
    };

    let common_name = certificate.common_name.as_deref().unwrap_or_default();
    if let Some((tag, name)) = as_alternative_name(common_name)
        && certificate.alternative_names(tag).is_empty()
    {
        names.extend(element(tag, &name));
    }
    if names.is_empty() { None } else { Some(element(SEQUENCE, &names)) }
}

/// Returns the tag and the content of a CN in subjectAltName, if it is an address or a host name.
fn as_alternative_name(common_name: &str) -> Option<(u8, Vec<u8>)> {
    let is_host_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-._*".contains(&byte);
    let is_host_name = !common_name.is_empty() && common_name.bytes().all(is_host_byte);
    match common_name.parse::<IpAddr>() {
        Ok(IpAddr::V4(address)) => Some((IP_ADDRESS, address.octets().to_vec())),
        Ok(IpAddr::V6(address)) => Some((IP_ADDRESS, address.octets().to_vec())),
        Err(_) if is_host_name => Some((DNS_NAME, common_name.as_bytes().to_vec())),
        Err(_) => None,
    }
}

/// Returns a subject or an issuer as a copy holds it. webpki compares the bytes of names, whereas
/// Java ignores their case and their ASN.1 string types.
fn comparable_name(name: &str) -> Vec<u8> {
    name.to_ascii_lowercase().into_bytes()
}

/// Returns the content of a copy's SubjectPublicKeyInfo.
fn copy_key_info(certificate: &Certificate<'_>) -> Vec<u8> {
    let algorithm = certificate.key_algorithm;
    let is_copied_unchanged =
        KEY_TYPES.iter().any(|key_type| *key_type != ORIGINAL && **key_type == *algorithm);
    if is_copied_unchanged {
        [element(SEQUENCE, algorithm), bit_string(certificate.key)].concat()
    } else {
        wrap_original(certificate.key_info)
    }
}

/// Encodes the algorithm `ORIGINAL`, followed by a bit string that holds `original`. Both a key and
/// a signature have this form.
fn wrap_original(original: &[u8]) -> Vec<u8> {
    [element(SEQUENCE, &ORIGINAL), bit_string(original)].concat()
}

fn bit_string(bytes: &[u8]) -> Vec<u8> {
    const NO_UNUSED_BITS: &[u8] = &[0];
    element(BITS, &[NO_UNUSED_BITS, bytes].concat())
}

fn element(tag: u8, content: &[u8]) -> Vec<u8> {
    der::encode(tag, &[content]).expect("a certificate has far less than 4 GiB")
}
