//! The path from a peer's certificate to a trusted authority. webpki finds it and checks dates,
//! lengths, purposes and name constraints.
//!
//! webpki has no options for what it refuses and Java takes: version 1, `CA:TRUE` on the peer,
//! critical policies, anyExtendedKeyUsage, RSA-PSS with any salt length. So it gets a copy of each
//! certificate that has only what it is to check. In place of a signature the copy holds the whole
//! original, and [`OriginalSignature`] verifies the signature of that.

use std::collections::HashSet;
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
    ALTERNATIVE_NAMES, BASIC_CONSTRAINTS, Certificate, DNS_NAME, IP_ADDRESS, KEY_USAGE,
    NAME_CONSTRAINTS,
};

const EXTENDED_KEY_USAGE: &str = "2.5.29.37";
const ANY_USAGE: &str = "2.5.29.37.0";
const POLICIES: &str = "2.5.29.32";
const ANY_POLICY: &str = "2.5.29.32.0";
const POLICY_CONSTRAINTS: &str = "2.5.29.36";
/// It has an effect only together with requireExplicitPolicy.
const INHIBIT_ANY_POLICY: &str = "2.5.29.54";

/// Tags of a GeneralName.
const EMAIL: u8 = 0x81;
const DIRECTORY_NAME: u8 = 0xa4;

/// In a copy, the algorithm of a signature or key whose bits hold the whole original.
const ORIGINAL: AlgorithmIdentifier = AlgorithmIdentifier::from_slice(b"original");

/// Keys of these types are copied as they are, so that webpki knows those that it distrusts.
const KEY_TYPES: [AlgorithmIdentifier; 4] =
    [alg_id::RSA_ENCRYPTION, alg_id::ECDSA_P256, alg_id::ECDSA_P384, ORIGINAL];

/// What a peer has sent.
pub struct Path<'a> {
    pub peer: &'a Certificate<'a>,
    pub intermediates: Vec<Certificate<'a>>,
    /// Whether the peer's CN will be taken for a host, so that name constraints must cover it.
    pub uses_common_name: bool,
}

impl Path<'_> {
    pub fn verify(
        &self,
        anchors: &[TrustAnchor<'_>],
        usage: KeyUsage,
        now: UnixTime,
    ) -> Result<(), Error> {
        check_extensions(self.peer).map_err(|why| Unfit::of(self.peer, &why))?;
        // Java applies the name constraints of an intermediate to the subjects below it.
        let with_subject =
            self.intermediates.iter().any(|it| it.extension(NAME_CONSTRAINTS).is_some());
        let mut left_out = None;
        let mut intermediates = Vec::new();
        for it in &self.intermediates {
            match check_intermediate(it) {
                Ok(()) => intermediates.push(copy(it, true, with_subject)),
                Err(why) => left_out = left_out.or(Some(Unfit::of(it, &why))),
            }
        }
        let peer = copy(self.peer, false, with_subject || self.uses_common_name);
        let peer = EndEntityCert::try_from(&peer).map_err(|it| self.explain(it))?;
        let refusal = OnceLock::new();
        let algorithms =
            KEY_TYPES.map(|key_type| OriginalSignature { key_type, refusal: &refusal });
        let algorithms = algorithms.each_ref().map(|it| it as &dyn SignatureVerificationAlgorithm);
        let found =
            peer.verify_for_usage(&algorithms, anchors, &intermediates, now, usage, None, None);
        found.map(drop).map_err(|error| match (error, refusal.get(), left_out) {
            (webpki::Error::InvalidSignatureForPublicKey, Some(why), _) => why.clone().into(),
            (webpki::Error::UnknownIssuer, _, Some(why)) => why.into(),
            (error, ..) => self.explain(error),
        })
    }

    fn explain(&self, error: webpki::Error) -> Error {
        let why = match error {
            webpki::Error::UnknownIssuer => return CertificateError::UnknownIssuer.into(),
            webpki::Error::InvalidSignatureForPublicKey => {
                return CertificateError::BadSignature.into();
            }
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

/// A trusted authority as webpki wants it; `None` if its name constraints are damaged.
pub fn anchor(authority: &Certificate<'_>) -> Option<TrustAnchor<'static>> {
    let name_constraints = match authority.extension(NAME_CONSTRAINTS) {
        Some(mut value) => Some(value.take(SEQUENCE)?.to_vec().into()),
        None => None,
    };
    Some(TrustAnchor {
        subject: name(&authority.subject).into(),
        subject_public_key_info: key_info(authority).into(),
        name_constraints,
    })
}

/// Whether it constrains the subjects below it, for which webpki refuses them all.
pub fn constrains_subjects(authority: &Certificate<'_>) -> bool {
    let constraints = authority.extension(NAME_CONSTRAINTS).and_then(|mut it| it.inside(SEQUENCE));
    let mut constraints = constraints.unwrap_or(Der(&[]));
    let lists = std::iter::from_fn(|| constraints.any());
    let mut subtrees = lists.flat_map(|it| Der(it.content).all(SEQUENCE).unwrap_or_default());
    subtrees.any(|it| it.0.first() == Some(&DIRECTORY_NAME))
}

/// What webpki gets for a certificate. `with_subject` adds names from the subject as Java does.
pub fn copy(it: &Certificate<'_>, is_issuer: bool, with_subject: bool) -> CertificateDer<'static> {
    let value = |oid| it.extension(oid).map(|it| it.0.to_vec());
    let is_for_any_usage = || {
        let mut usages = it.extension(EXTENDED_KEY_USAGE)?.inside(SEQUENCE)?;
        std::iter::from_fn(|| usages.oid()).find(|it| it == ANY_USAGE)
    };
    // By the last number of their identifiers, which all begin with 2.5.29.
    let extensions = [
        (17, if with_subject { names_with_subject(it) } else { value(ALTERNATIVE_NAMES) }),
        (19, value(BASIC_CONSTRAINTS).filter(|_| is_issuer)),
        (30, value(NAME_CONSTRAINTS)),
        (37, value(EXTENDED_KEY_USAGE).filter(|_| is_for_any_usage().is_none())),
    ];
    let extensions = extensions.into_iter().filter_map(|(number, value)| {
        let oid = element(OID, &[0x55, 0x1d, number]);
        Some(element(SEQUENCE, &[oid, element(OCTETS, &value?)].concat()))
    });
    let fields = [
        element(EXPLICIT, &[INTEGER, 1, 2]),
        element(INTEGER, &[1]),
        element(SEQUENCE, &ORIGINAL),
        element(SEQUENCE, &name(&it.issuer)),
        element(SEQUENCE, it.validity),
        element(SEQUENCE, &name(&it.subject)),
        element(SEQUENCE, &key_info(it)),
        element(EXPLICIT + 3, &element(SEQUENCE, &Vec::from_iter(extensions.flatten()))),
    ];
    element(SEQUENCE, &[element(SEQUENCE, &fields.concat()), original(it.der)].concat()).into()
}

/// Verifies the original inside a copy's signature, from which all of the copy was made.
#[derive(Debug)]
struct OriginalSignature<'a> {
    key_type: AlgorithmIdentifier,
    /// The first algorithm or key that was refused; webpki has no way to pass that on.
    refusal: &'a OnceLock<Unfit>,
}

impl SignatureVerificationAlgorithm for OriginalSignature<'_> {
    fn verify_signature(&self, key: &[u8], _: &[u8], der: &[u8]) -> Result<(), InvalidSignature> {
        let it = Certificate::parse(der).ok_or(InvalidSignature)?;
        let refuse = |why: String| {
            self.refusal.get_or_init(|| Unfit::of(&it, &why));
            InvalidSignature
        };
        let key = match self.key_type == ORIGINAL {
            true => Key::parse(key),
            false => Key::new(&self.key_type, key),
        };
        let key =
            key.map_err(|why| refuse(format!("is issued by {}, who {why}", quoted(&it.issuer))))?;
        let method = Method::parse(it.signature_algorithm).map_err(refuse)?;
        key.has_signed(method, it.signed, it.signature).then_some(()).ok_or(InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.key_type
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        ORIGINAL
    }
}

fn check_intermediate(it: &Certificate<'_>) -> Result<(), String> {
    if it.is_version_1 || !it.is_authority() {
        return Err("is no authority: it lacks CA:TRUE, or keyCertSign in its keyUsage".to_owned());
    }
    check_extensions(it)
}

/// Java's rules for the extensions that a copy leaves out.
fn check_extensions(it: &Certificate<'_>) -> Result<(), String> {
    let mut seen = HashSet::new();
    for extension in it.extensions() {
        let extension = extension.filter(|it| seen.insert(it.oid.clone()));
        let extension = extension.ok_or("has an extension that is damaged or repeated")?;
        let why = match extension.oid.as_str() {
            POLICY_CONSTRAINTS if requires_no_policy(extension.value) => continue,
            POLICY_CONSTRAINTS => "has requireExplicitPolicy, which is not evaluated",
            _ if !extension.is_critical => continue,
            POLICIES if lacks_qualifiers(extension.value) => continue,
            POLICIES => "has critical certificatePolicies with qualifiers, which Java refuses too",
            ALTERNATIVE_NAMES | BASIC_CONSTRAINTS | EXTENDED_KEY_USAGE | INHIBIT_ANY_POLICY
            | KEY_USAGE | NAME_CONSTRAINTS => continue,
            other => &format!("has the critical extension {other:.40}, which is not evaluated"),
        };
        return Err(format!("{why}; issue it anew"));
    }
    Ok(())
}

/// Without requireExplicitPolicy a path is valid whatever its policies are.
fn requires_no_policy(mut constraints: Der<'_>) -> bool {
    const INHIBIT_POLICY_MAPPING: u8 = 0x81;
    let only_other = |mut it: Der<'_>| it.take(INHIBIT_POLICY_MAPPING).is_some() && it.0.is_empty();
    constraints.inside(SEQUENCE).is_some_and(only_other)
}

fn lacks_qualifiers(mut policies: Der<'_>) -> bool {
    let is_bare = |mut it: Der<'_>| it.oid().is_some_and(|id| id == ANY_POLICY || it.0.is_empty());
    let policies = policies.inside(SEQUENCE).and_then(|it| it.all(SEQUENCE));
    policies.is_some_and(|all| all.into_iter().all(is_bare))
}

/// The value of subjectAltName, with the CN if no name of its kind is there.
fn names_with_subject(it: &Certificate<'_>) -> Option<Vec<u8>> {
    const EMAIL_ATTRIBUTE: &str = "1.2.840.113549.1.9.1=";
    let mut names = match it.extension(ALTERNATIVE_NAMES) {
        Some(value) => match Der(value.0).take(SEQUENCE) {
            Some(names) => names.to_vec(),
            None => return Some(value.0.to_vec()),
        },
        // Its text doesn't matter: webpki refuses every address under a constraint on addresses.
        None if it.subject.contains(EMAIL_ATTRIBUTE) => element(EMAIL, b"@"),
        None => Vec::new(),
    };
    let common_name = it.common_name.as_deref().unwrap_or_default();
    let is_host = common_name.bytes().all(|it| it.is_ascii_alphanumeric() || b"-._*".contains(&it));
    let (tag, name) = match common_name.parse::<IpAddr>() {
        Ok(IpAddr::V4(address)) => (IP_ADDRESS, address.octets().to_vec()),
        Ok(IpAddr::V6(address)) => (IP_ADDRESS, address.octets().to_vec()),
        Err(_) if is_host => (DNS_NAME, common_name.as_bytes().to_vec()),
        Err(_) => (DNS_NAME, Vec::new()),
    };
    if !name.is_empty() && it.alternative_names(tag).is_empty() {
        names.extend(element(tag, &name));
    }
    (!names.is_empty()).then(|| element(SEQUENCE, &names))
}

/// webpki compares the bytes of names. Java ignores their case and their types of string.
fn name(text: &str) -> Vec<u8> {
    text.to_ascii_lowercase().into_bytes()
}

/// The content of a copy's SubjectPublicKeyInfo.
fn key_info(it: &Certificate<'_>) -> Vec<u8> {
    match KEY_TYPES.iter().any(|known| *known != ORIGINAL && **known == *it.key_algorithm) {
        true => [element(SEQUENCE, it.key_algorithm), bits(it.key)].concat(),
        false => original(it.key_info),
    }
}

/// An algorithm and bits, as both a key and a signature have them.
fn original(whole: &[u8]) -> Vec<u8> {
    [element(SEQUENCE, &ORIGINAL), bits(whole)].concat()
}

fn bits(bytes: &[u8]) -> Vec<u8> {
    element(BITS, &[&[0][..], bytes].concat())
}

fn element(tag: u8, content: &[u8]) -> Vec<u8> {
    der::encode(tag, &[content]).expect("a certificate has far less than 4 GiB")
}
