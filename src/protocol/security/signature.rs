//! The public keys and signatures of certificates and handshakes.
//!
//! ring verifies the signatures that it supports, and the RustCrypto crates verify the others. The
//! message of an error completes a sentence that begins with "the certificate".

use p256::ecdsa::signature::hazmat::PrehashVerifier;
use ring::digest;
use ring::signature::{self as ring_signature, UnparsedPublicKey, VerificationAlgorithm};
use rsa::{BoxedUint, Pss};
use rustls::SignatureScheme;
use rustls::pki_types::alg_id;

use super::der::{Der, EXPLICIT, INTEGER, SEQUENCE};
use crate::units::usize_of;

// Object identifiers.
const EC_PUBLIC_KEY: &str = "1.2.840.10045.2.1";
const DSA: &str = "1.2.840.10040.4.1";
const ED25519: &str = "1.3.101.112";
const ED448: &str = "1.3.101.113";
const RSA: &str = "1.2.840.113549.1.1.1";
const RSA_PSS: &str = "1.2.840.113549.1.1.10";
/// The mask generation function of RSA-PSS.
const MGF1: &str = "1.2.840.113549.1.1.8";

const RSA_BITS_MIN: usize = 2048;
const RSA_BITS_MAX: usize = 8192;

/// The signature schemes of a handshake, in the order of preference. rustls has no names for the
/// schemes of RSA-PSS keys, and offers them only in TLS 1.3.
pub const SCHEMES: [Scheme; 13] = {
    use Hash::{Sha256, Sha384, Sha512};
    use Method::{Ecdsa, Ed25519, Pkcs1};
    [
        Scheme::new(SignatureScheme::ECDSA_NISTP384_SHA384, Ecdsa(Sha384), Some(KeyKind::P384)),
        Scheme::new(SignatureScheme::ECDSA_NISTP256_SHA256, Ecdsa(Sha256), Some(KeyKind::P256)),
        Scheme::new(SignatureScheme::ECDSA_NISTP521_SHA512, Ecdsa(Sha512), Some(KeyKind::P521)),
        Scheme::new(SignatureScheme::ED25519, Ed25519, Some(KeyKind::Ed25519)),
        Scheme::new(SignatureScheme::RSA_PSS_SHA512, pss(Sha512, 64), Some(KeyKind::Rsa)),
        Scheme::new(SignatureScheme::RSA_PSS_SHA384, pss(Sha384, 48), Some(KeyKind::Rsa)),
        Scheme::new(SignatureScheme::RSA_PSS_SHA256, pss(Sha256, 32), Some(KeyKind::Rsa)),
        Scheme::new(SignatureScheme::Unknown(0x080b), pss(Sha512, 64), Some(KeyKind::RsaPss)),
        Scheme::new(SignatureScheme::Unknown(0x080a), pss(Sha384, 48), Some(KeyKind::RsaPss)),
        Scheme::new(SignatureScheme::Unknown(0x0809), pss(Sha256, 32), Some(KeyKind::RsaPss)),
        Scheme::new(SignatureScheme::RSA_PKCS1_SHA512, Pkcs1(Sha512), None),
        Scheme::new(SignatureScheme::RSA_PKCS1_SHA384, Pkcs1(Sha384), None),
        Scheme::new(SignatureScheme::RSA_PKCS1_SHA256, Pkcs1(Sha256), None),
    ]
};

/// A signature scheme of TLS.
pub struct Scheme {
    pub id: SignatureScheme,
    pub method: Method,
    /// The kind of key that TLS 1.3 requires for the scheme. It is `None` if only TLS 1.2 allows
    /// the scheme in a handshake.
    pub tls13_key: Option<KeyKind>,
}

impl Scheme {
    const fn new(id: SignatureScheme, method: Method, tls13_key: Option<KeyKind>) -> Scheme {
        Scheme { id, method, tls13_key }
    }
}

const fn pss(hash: Hash, salt_bytes: usize) -> Method {
    Method::Pss(PssParameters { hash, salt_bytes })
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

/// The algorithm that makes a signature.
#[derive(Clone, Copy)]
pub enum Method {
    Ecdsa(Hash),
    Ed25519,
    Pkcs1(Hash),
    Pss(PssParameters),
}

/// The parameters of an RSA-PSS signature or key.
#[derive(Clone, Copy)]
pub struct PssParameters {
    hash: Hash,
    salt_bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum KeyKind {
    P256,
    P384,
    P521,
    Ed25519,
    Rsa,
    /// An RSA key that makes only PSS signatures.
    RsaPss,
}

/// A public key of an accepted kind and size.
pub struct Key<'a> {
    pub kind: KeyKind,
    bytes: &'a [u8],
    /// The only hash and the shortest salt that an RSA-PSS key allows, if the key names them.
    restriction: Option<PssParameters>,
}

/// The algorithm of a certificate's signature is not accepted.
#[derive(Debug, thiserror::Error)]
#[error("is signed with {0}, which is refused; issue it anew with SHA-256")]
pub struct MethodError(RefusedMethod);

#[derive(Debug, thiserror::Error)]
enum RefusedMethod {
    #[error("RSA-PSS over SHA-1, SHA-224 or two different hashes")]
    WeakPss,
    #[error("SHA-1")]
    Sha1,
    #[error("SHA-224")]
    Sha224,
    #[error("MD5")]
    Md5,
    #[error("the algorithm {oid:.40}")]
    Unknown { oid: String },
}

/// The reason why a certificate's key cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error("has a damaged key")]
    Damaged,
    #[error(
        "has {0}, which is refused; use RSA with {RSA_BITS_MIN} to {RSA_BITS_MAX} bits, ECDSA \
         P-256, P-384 or P-521, or Ed25519"
    )]
    Refused(#[from] RefusedKey),
}

/// A well-formed key of a kind or size that is not accepted.
#[derive(Debug, thiserror::Error)]
pub enum RefusedKey {
    #[error("an RSA-PSS key for SHA-1, SHA-224 or two different hashes")]
    WeakPss,
    #[error("a key on another or an unnamed curve")]
    OtherCurve,
    #[error("a DSA key")]
    Dsa,
    #[error("an Ed448 key")]
    Ed448,
    #[error("a key of the type {oid:.40}")]
    UnknownType { oid: String },
    #[error("an RSA key of {bits} bits")]
    RsaSize { bits: usize },
}

impl Method {
    /// Parses the content of the AlgorithmIdentifier of a certificate's signature.
    pub fn parse(algorithm: &[u8]) -> Result<Method, MethodError> {
        let mut fields = Der(algorithm);
        let oid = fields.oid().unwrap_or_default();
        let method = match oid.as_str() {
            "1.2.840.10045.4.3.2" => Ok(Method::Ecdsa(Hash::Sha256)),
            "1.2.840.10045.4.3.3" => Ok(Method::Ecdsa(Hash::Sha384)),
            "1.2.840.10045.4.3.4" => Ok(Method::Ecdsa(Hash::Sha512)),
            ED25519 => Ok(Method::Ed25519),
            "1.2.840.113549.1.1.11" => Ok(Method::Pkcs1(Hash::Sha256)),
            "1.2.840.113549.1.1.12" => Ok(Method::Pkcs1(Hash::Sha384)),
            "1.2.840.113549.1.1.13" => Ok(Method::Pkcs1(Hash::Sha512)),
            RSA_PSS => PssParameters::parse(fields).map(Method::Pss).ok_or(RefusedMethod::WeakPss),
            "1.2.840.10045.4.1" | "1.2.840.113549.1.1.5" | "1.3.14.3.2.29" => {
                Err(RefusedMethod::Sha1)
            }
            "1.2.840.10045.4.3.1" | "1.2.840.113549.1.1.14" => Err(RefusedMethod::Sha224),
            "1.2.840.113549.1.1.4" => Err(RefusedMethod::Md5),
            _ => Err(RefusedMethod::Unknown { oid }),
        };
        method.map_err(MethodError)
    }
}

impl<'a> Key<'a> {
    /// Parses a whole SubjectPublicKeyInfo.
    pub fn parse(key_info: &'a [u8]) -> Result<Key<'a>, KeyError> {
        let mut fields = Der(key_info).inside(SEQUENCE).ok_or(KeyError::Damaged)?;
        let algorithm = fields.take(SEQUENCE).ok_or(KeyError::Damaged)?;
        let bytes = fields.bits().ok_or(KeyError::Damaged)?;
        Key::new(algorithm, bytes)
    }

    /// Makes a key from the contents of its AlgorithmIdentifier and of its bit string.
    pub fn new(algorithm: &[u8], bytes: &'a [u8]) -> Result<Key<'a>, KeyError> {
        let mut fields = Der(algorithm);
        let oid = fields.oid().unwrap_or_default();
        let mut restriction = None;
        let kind = match oid.as_str() {
            // All curves share one object identifier, and differ in the parameter that follows it.
            _ if *algorithm == *alg_id::ECDSA_P256 => KeyKind::P256,
            _ if *algorithm == *alg_id::ECDSA_P384 => KeyKind::P384,
            _ if *algorithm == *alg_id::ECDSA_P521 => KeyKind::P521,
            ED25519 => KeyKind::Ed25519,
            RSA => KeyKind::Rsa,
            RSA_PSS if fields.is_empty() => KeyKind::RsaPss,
            RSA_PSS => {
                let parameters = PssParameters::parse(fields).ok_or(RefusedKey::WeakPss)?;
                restriction = Some(parameters);
                KeyKind::RsaPss
            }
            EC_PUBLIC_KEY => return Err(RefusedKey::OtherCurve.into()),
            DSA => return Err(RefusedKey::Dsa.into()),
            ED448 => return Err(RefusedKey::Ed448.into()),
            _ => return Err(RefusedKey::UnknownType { oid }.into()),
        };

        if matches!(kind, KeyKind::Rsa | KeyKind::RsaPss) {
            let bits = RsaNumbers::parse(bytes).map_or(0, |numbers| bit_count(numbers.modulus));
            if !(RSA_BITS_MIN..=RSA_BITS_MAX).contains(&bits) {
                return Err(RefusedKey::RsaSize { bits }.into());
            }
        }
        Ok(Key { kind, bytes, restriction })
    }

    /// Whether `signature` is this key's signature of `message`.
    pub fn has_signed(&self, method: Method, message: &[u8], signature: &[u8]) -> bool {
        use Hash::{Sha256, Sha384, Sha512};
        use ring_signature::{
            ECDSA_P256_SHA256_ASN1, ECDSA_P256_SHA384_ASN1, ECDSA_P384_SHA256_ASN1,
            ECDSA_P384_SHA384_ASN1, RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384,
            RSA_PKCS1_2048_8192_SHA512, RSA_PSS_2048_8192_SHA256, RSA_PSS_2048_8192_SHA384,
            RSA_PSS_2048_8192_SHA512,
        };

        let by_ring = |algorithm: &'static dyn VerificationAlgorithm| {
            UnparsedPublicKey::new(algorithm, self.bytes).verify(message, signature).is_ok()
        };
        // This is a macro because each curve has its own crate.
        macro_rules! by_rust_crypto {
            ($curve:ident, $hash:expr) => {{
                let key = $curve::ecdsa::VerifyingKey::from_sec1_bytes(self.bytes).ok();
                let signature = $curve::ecdsa::Signature::from_der(signature).ok();
                key.zip(signature).is_some_and(|(key, signature)| {
                    key.verify_prehash($hash.digest(message).as_ref(), &signature).is_ok()
                })
            }};
        }

        match (self.kind, method) {
            (KeyKind::P256, Method::Ecdsa(Sha256)) => by_ring(&ECDSA_P256_SHA256_ASN1),
            (KeyKind::P256, Method::Ecdsa(Sha384)) => by_ring(&ECDSA_P256_SHA384_ASN1),
            (KeyKind::P256, Method::Ecdsa(Sha512)) => by_rust_crypto!(p256, Sha512),
            (KeyKind::P384, Method::Ecdsa(Sha256)) => by_ring(&ECDSA_P384_SHA256_ASN1),
            (KeyKind::P384, Method::Ecdsa(Sha384)) => by_ring(&ECDSA_P384_SHA384_ASN1),
            (KeyKind::P384, Method::Ecdsa(Sha512)) => by_rust_crypto!(p384, Sha512),
            (KeyKind::P521, Method::Ecdsa(hash)) => by_rust_crypto!(p521, hash),
            (KeyKind::Ed25519, Method::Ed25519) => by_ring(&ring_signature::ED25519),
            (KeyKind::Rsa, Method::Pkcs1(Sha256)) => by_ring(&RSA_PKCS1_2048_8192_SHA256),
            (KeyKind::Rsa, Method::Pkcs1(Sha384)) => by_ring(&RSA_PKCS1_2048_8192_SHA384),
            (KeyKind::Rsa, Method::Pkcs1(Sha512)) => by_ring(&RSA_PKCS1_2048_8192_SHA512),
            (KeyKind::Rsa | KeyKind::RsaPss, Method::Pss(parameters)) => {
                if !self.allows_pss(parameters) {
                    return false;
                }
                // ring supports only salts that are as long as the hash.
                match (parameters.hash, parameters.salt_bytes) {
                    (Sha256, 32) => by_ring(&RSA_PSS_2048_8192_SHA256),
                    (Sha384, 48) => by_ring(&RSA_PSS_2048_8192_SHA384),
                    (Sha512, 64) => by_ring(&RSA_PSS_2048_8192_SHA512),
                    _ => self.has_signed_with_pss(parameters, message, signature),
                }
            }
            _ => false,
        }
    }

    fn allows_pss(&self, parameters: PssParameters) -> bool {
        let Some(restriction) = self.restriction else { return true };
        parameters.hash == restriction.hash && restriction.salt_bytes <= parameters.salt_bytes
    }

    /// Verifies an RSA-PSS signature whose salt may have any length.
    fn has_signed_with_pss(
        &self,
        parameters: PssParameters,
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        let Some(numbers) = RsaNumbers::parse(self.bytes) else { return false };
        let modulus = BoxedUint::from_be_slice_vartime(numbers.modulus);
        let exponent = BoxedUint::from_be_slice_vartime(numbers.exponent);
        let sizes = RSA_BITS_MIN..=RSA_BITS_MAX;
        let Ok(key) = rsa::PublicKey::new_with_size_limits(modulus, exponent, sizes) else {
            return false;
        };

        let digest = parameters.hash.digest(message);
        let digest = digest.as_ref();
        let salt = parameters.salt_bytes;
        let result = match parameters.hash {
            Hash::Sha256 => key.verify(Pss::<sha2::Sha256>::new_with_salt(salt), digest, signature),
            Hash::Sha384 => key.verify(Pss::<sha2::Sha384>::new_with_salt(salt), digest, signature),
            Hash::Sha512 => key.verify(Pss::<sha2::Sha512>::new_with_salt(salt), digest, signature),
        };
        result.is_ok()
    }
}

impl Hash {
    /// Parses an AlgorithmIdentifier.
    fn parse(mut algorithm: Der<'_>) -> Option<Hash> {
        match algorithm.inside(SEQUENCE)?.oid()?.as_str() {
            "2.16.840.1.101.3.4.2.1" => Some(Hash::Sha256),
            "2.16.840.1.101.3.4.2.2" => Some(Hash::Sha384),
            "2.16.840.1.101.3.4.2.3" => Some(Hash::Sha512),
            _ => None,
        }
    }

    fn digest(self, message: &[u8]) -> digest::Digest {
        let algorithm = match self {
            Hash::Sha256 => &digest::SHA256,
            Hash::Sha384 => &digest::SHA384,
            Hash::Sha512 => &digest::SHA512,
        };
        digest::digest(algorithm, message)
    }
}

impl PssParameters {
    /// Parses RSASSA-PSS-params (RFC 4055). Returns `None` if they are malformed or not accepted.
    fn parse(mut parameters: Der<'_>) -> Option<PssParameters> {
        const SALT_BYTES_DEFAULT: u32 = 20;
        const STANDARD_TRAILER: u32 = 1;

        // An absent hash or mask function means SHA-1, which is not accepted.
        let mut fields = parameters.inside(SEQUENCE)?;
        let hash = Hash::parse(fields.inside(EXPLICIT)?)?;
        let mut mask_function = fields.inside(EXPLICIT + 1)?.inside(SEQUENCE)?;
        if mask_function.oid()? != MGF1 || Hash::parse(mask_function)? != hash {
            return None;
        }

        let salt_bytes = match fields.inside(EXPLICIT + 2) {
            Some(mut field) => field.number()?,
            None => SALT_BYTES_DEFAULT,
        };
        let trailer = match fields.inside(EXPLICIT + 3) {
            Some(mut field) => field.number()?,
            None => STANDARD_TRAILER,
        };
        if trailer != STANDARD_TRAILER {
            return None;
        }
        let salt_bytes = u16::try_from(salt_bytes).ok()?;
        Some(PssParameters { hash, salt_bytes: usize::from(salt_bytes) })
    }
}

/// The two numbers of an RSA public key, big-endian and without leading zeros.
struct RsaNumbers<'a> {
    modulus: &'a [u8],
    exponent: &'a [u8],
}

impl<'a> RsaNumbers<'a> {
    fn parse(key: &'a [u8]) -> Option<RsaNumbers<'a>> {
        let mut fields = Der(key).inside(SEQUENCE)?;
        let modulus = without_leading_zeros(fields.take(INTEGER)?)?;
        let exponent = without_leading_zeros(fields.take(INTEGER)?)?;
        Some(RsaNumbers { modulus, exponent })
    }
}

/// Strips the zeros that keep a DER integer positive. Returns `None` for the number zero.
fn without_leading_zeros(number: &[u8]) -> Option<&[u8]> {
    let start = number.iter().position(|byte| *byte != 0)?;
    Some(&number[start..])
}

/// The size in bits of a big-endian number whose first byte is not zero.
fn bit_count(number: &[u8]) -> usize {
    let leading_zeros = number.first().map_or(0, |first| first.leading_zeros());
    number.len() * 8 - usize_of(u64::from(leading_zeros))
}
