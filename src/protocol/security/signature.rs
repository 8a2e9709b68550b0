//! The keys and signatures of certificates and handshakes. ring verifies what it can, and the
//! RustCrypto crates the rest. An error completes a sentence about a certificate.

use p256::ecdsa::signature::hazmat::PrehashVerifier;
use ring::digest;
use ring::signature::{self as ring_signature, UnparsedPublicKey, VerificationAlgorithm};
use rsa::{BoxedUint, Pss};
use rustls::SignatureScheme;
use rustls::pki_types::alg_id;

use super::der::{Der, EXPLICIT, INTEGER, SEQUENCE};

const RSA_PSS: &str = "1.2.840.113549.1.1.10";
const MGF1: &str = "1.2.840.113549.1.1.8";
const RSA_BITS_MIN: usize = 2048;
const RSA_BITS_MAX: usize = 8192;

/// The signatures of a handshake, the preferred first, each with the key that TLS 1.3 ties it to.
/// rustls has no names for those of RSA-PSS keys, and offers them only in TLS 1.3.
pub const SCHEMES: [(SignatureScheme, Method, Option<Kind>); 13] = {
    use Hash::{Sha256, Sha384, Sha512};
    [
        (SignatureScheme::ECDSA_NISTP384_SHA384, Method::Ecdsa(Sha384), Some(Kind::P384)),
        (SignatureScheme::ECDSA_NISTP256_SHA256, Method::Ecdsa(Sha256), Some(Kind::P256)),
        (SignatureScheme::ECDSA_NISTP521_SHA512, Method::Ecdsa(Sha512), Some(Kind::P521)),
        (SignatureScheme::ED25519, Method::Ed25519, Some(Kind::Ed25519)),
        (SignatureScheme::RSA_PSS_SHA512, Method::Pss(Sha512, 64), Some(Kind::Rsa)),
        (SignatureScheme::RSA_PSS_SHA384, Method::Pss(Sha384, 48), Some(Kind::Rsa)),
        (SignatureScheme::RSA_PSS_SHA256, Method::Pss(Sha256, 32), Some(Kind::Rsa)),
        (SignatureScheme::Unknown(0x080b), Method::Pss(Sha512, 64), Some(Kind::RsaPss)),
        (SignatureScheme::Unknown(0x080a), Method::Pss(Sha384, 48), Some(Kind::RsaPss)),
        (SignatureScheme::Unknown(0x0809), Method::Pss(Sha256, 32), Some(Kind::RsaPss)),
        (SignatureScheme::RSA_PKCS1_SHA512, Method::Pkcs1(Sha512), None),
        (SignatureScheme::RSA_PKCS1_SHA384, Method::Pkcs1(Sha384), None),
        (SignatureScheme::RSA_PKCS1_SHA256, Method::Pkcs1(Sha256), None),
    ]
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

/// How a signature is made.
#[derive(Clone, Copy)]
pub enum Method {
    Ecdsa(Hash),
    Ed25519,
    Pkcs1(Hash),
    /// With the bytes of its salt.
    Pss(Hash, usize),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    P256,
    P384,
    P521,
    Ed25519,
    Rsa,
    /// An RSA key that makes only PSS signatures.
    RsaPss,
}

/// A public key of a kind and size that is accepted.
pub struct Key<'a> {
    pub kind: Kind,
    bytes: &'a [u8],
    /// The one hash and the shortest salt that an RSA-PSS key allows.
    restriction: Option<(Hash, usize)>,
}

impl Method {
    /// From the content of a certificate's AlgorithmIdentifier.
    pub fn parse(algorithm: &[u8]) -> Result<Method, String> {
        let mut algorithm = Der(algorithm);
        let oid = algorithm.oid().unwrap_or_default();
        let refused = match oid.as_str() {
            "1.2.840.10045.4.3.2" => return Ok(Method::Ecdsa(Hash::Sha256)),
            "1.2.840.10045.4.3.3" => return Ok(Method::Ecdsa(Hash::Sha384)),
            "1.2.840.10045.4.3.4" => return Ok(Method::Ecdsa(Hash::Sha512)),
            "1.3.101.112" => return Ok(Method::Ed25519),
            "1.2.840.113549.1.1.11" => return Ok(Method::Pkcs1(Hash::Sha256)),
            "1.2.840.113549.1.1.12" => return Ok(Method::Pkcs1(Hash::Sha384)),
            "1.2.840.113549.1.1.13" => return Ok(Method::Pkcs1(Hash::Sha512)),
            RSA_PSS => match pss_parameters(algorithm) {
                Some((hash, salt)) => return Ok(Method::Pss(hash, salt)),
                None => "RSA-PSS over SHA-1, SHA-224 or two different hashes",
            },
            "1.2.840.10045.4.1" | "1.2.840.113549.1.1.5" | "1.3.14.3.2.29" => "SHA-1",
            "1.2.840.10045.4.3.1" | "1.2.840.113549.1.1.14" => "SHA-224",
            "1.2.840.113549.1.1.4" => "MD5",
            other => &format!("the algorithm {other:.40}"),
        };
        Err(format!("is signed with {refused}, which is refused; issue it anew with SHA-256"))
    }
}

impl<'a> Key<'a> {
    /// From a whole SubjectPublicKeyInfo.
    pub fn parse(key_info: &'a [u8]) -> Result<Key<'a>, String> {
        let parts = || {
            let mut info = Der(key_info).inside(SEQUENCE)?;
            Some((info.take(SEQUENCE)?, info.bits()?))
        };
        let (algorithm, bytes) = parts().ok_or("has a damaged key")?;
        Key::new(algorithm, bytes)
    }

    /// From the content of its AlgorithmIdentifier, and its bits.
    pub fn new(algorithm: &[u8], bytes: &'a [u8]) -> Result<Key<'a>, String> {
        let refused = |what: &str| {
            format!(
                "has {what}, which is refused; use RSA with {RSA_BITS_MIN} to {RSA_BITS_MAX} \
                 bits, ECDSA P-256, P-384 or P-521, or Ed25519"
            )
        };
        let mut parameters = Der(algorithm);
        let mut restriction = None;
        let kind = match parameters.oid().unwrap_or_default().as_str() {
            _ if *algorithm == *alg_id::ECDSA_P256 => Kind::P256,
            _ if *algorithm == *alg_id::ECDSA_P384 => Kind::P384,
            _ if *algorithm == *alg_id::ECDSA_P521 => Kind::P521,
            "1.3.101.112" => Kind::Ed25519,
            "1.2.840.113549.1.1.1" => Kind::Rsa,
            RSA_PSS if parameters.0.is_empty() => Kind::RsaPss,
            RSA_PSS => {
                let weak = || refused("an RSA-PSS key for SHA-1, SHA-224 or two different hashes");
                restriction = Some(pss_parameters(parameters).ok_or_else(weak)?);
                Kind::RsaPss
            }
            "1.2.840.10045.2.1" => return Err(refused("a key on another or an unnamed curve")),
            "1.2.840.10040.4.1" => return Err(refused("a DSA key")),
            "1.3.101.113" => return Err(refused("an Ed448 key")),
            other => return Err(refused(&format!("a key of the type {other:.40}"))),
        };
        if matches!(kind, Kind::Rsa | Kind::RsaPss) {
            let bits = rsa_numbers(bytes).map_or(0, |(modulus, _)| bit_count(modulus));
            if !(RSA_BITS_MIN..=RSA_BITS_MAX).contains(&bits) {
                return Err(refused(&format!("an RSA key of {bits} bits")));
            }
        }
        Ok(Key { kind, bytes, restriction })
    }

    pub fn has_signed(&self, method: Method, message: &[u8], signature: &[u8]) -> bool {
        use Hash::{Sha256, Sha384, Sha512};
        macro_rules! by_curve {
            ($curve:ident, $hash:expr) => {{
                let key = $curve::ecdsa::VerifyingKey::from_sec1_bytes(self.bytes).ok();
                let signature = $curve::ecdsa::Signature::from_der(signature).ok();
                key.zip(signature).is_some_and(|(key, signature)| {
                    key.verify_prehash($hash.of(message).as_ref(), &signature).is_ok()
                })
            }};
        }
        let by_ring: &'static dyn VerificationAlgorithm = match (self.kind, method) {
            (Kind::P256, Method::Ecdsa(Sha256)) => &ring_signature::ECDSA_P256_SHA256_ASN1,
            (Kind::P256, Method::Ecdsa(Sha384)) => &ring_signature::ECDSA_P256_SHA384_ASN1,
            (Kind::P256, Method::Ecdsa(Sha512)) => return by_curve!(p256, Sha512),
            (Kind::P384, Method::Ecdsa(Sha256)) => &ring_signature::ECDSA_P384_SHA256_ASN1,
            (Kind::P384, Method::Ecdsa(Sha384)) => &ring_signature::ECDSA_P384_SHA384_ASN1,
            (Kind::P384, Method::Ecdsa(Sha512)) => return by_curve!(p384, Sha512),
            (Kind::P521, Method::Ecdsa(hash)) => return by_curve!(p521, hash),
            (Kind::Ed25519, Method::Ed25519) => &ring_signature::ED25519,
            (Kind::Rsa, Method::Pkcs1(Sha256)) => &ring_signature::RSA_PKCS1_2048_8192_SHA256,
            (Kind::Rsa, Method::Pkcs1(Sha384)) => &ring_signature::RSA_PKCS1_2048_8192_SHA384,
            (Kind::Rsa, Method::Pkcs1(Sha512)) => &ring_signature::RSA_PKCS1_2048_8192_SHA512,
            (Kind::Rsa | Kind::RsaPss, Method::Pss(hash, salt)) => match (hash, salt) {
                _ if self.restriction.is_some_and(|it| it.0 != hash || salt < it.1) => {
                    return false;
                }
                (Sha256, 32) => &ring_signature::RSA_PSS_2048_8192_SHA256,
                (Sha384, 48) => &ring_signature::RSA_PSS_2048_8192_SHA384,
                (Sha512, 64) => &ring_signature::RSA_PSS_2048_8192_SHA512,
                _ => return self.verify_pss(hash, salt, message, signature).is_some(),
            },
            _ => return false,
        };
        UnparsedPublicKey::new(by_ring, self.bytes).verify(message, signature).is_ok()
    }

    fn verify_pss(&self, hash: Hash, salt: usize, message: &[u8], signature: &[u8]) -> Option<()> {
        let (modulus, exponent) = rsa_numbers(self.bytes)?;
        let [modulus, exponent] = [modulus, exponent].map(BoxedUint::from_be_slice_vartime);
        let sizes = RSA_BITS_MIN..=RSA_BITS_MAX;
        let key = rsa::PublicKey::new_with_size_limits(modulus, exponent, sizes).ok()?;
        let hashed = hash.of(message);
        let hashed = hashed.as_ref();
        match hash {
            Hash::Sha256 => key.verify(Pss::<sha2::Sha256>::new_with_salt(salt), hashed, signature),
            Hash::Sha384 => key.verify(Pss::<sha2::Sha384>::new_with_salt(salt), hashed, signature),
            Hash::Sha512 => key.verify(Pss::<sha2::Sha512>::new_with_salt(salt), hashed, signature),
        }
        .ok()
    }
}

impl Hash {
    fn parse(mut algorithm: Der<'_>) -> Option<Hash> {
        match algorithm.inside(SEQUENCE)?.oid()?.as_str() {
            "2.16.840.1.101.3.4.2.1" => Some(Hash::Sha256),
            "2.16.840.1.101.3.4.2.2" => Some(Hash::Sha384),
            "2.16.840.1.101.3.4.2.3" => Some(Hash::Sha512),
            _ => None,
        }
    }

    fn of(self, message: &[u8]) -> digest::Digest {
        let algorithm = match self {
            Hash::Sha256 => &digest::SHA256,
            Hash::Sha384 => &digest::SHA384,
            Hash::Sha512 => &digest::SHA512,
        };
        digest::digest(algorithm, message)
    }
}

/// The hash and the bytes of salt in RSASSA-PSS-params (RFC 4055). An absent hash means SHA-1.
fn pss_parameters(mut parameters: Der<'_>) -> Option<(Hash, usize)> {
    const SALT_BYTES_DEFAULT: u32 = 20;
    let mut fields = parameters.inside(SEQUENCE)?;
    let hash = Hash::parse(fields.inside(EXPLICIT)?)?;
    let mut mask = fields.inside(EXPLICIT + 1)?.inside(SEQUENCE)?;
    let is_usual = mask.oid()? == MGF1 && Hash::parse(mask)? == hash;
    let salt =
        fields.inside(EXPLICIT + 2).map_or(Some(SALT_BYTES_DEFAULT), |mut it| it.number())?;
    let trailer = fields.inside(EXPLICIT + 3).map_or(Some(1), |mut it| it.number())?;
    (is_usual && trailer == 1).then_some((hash, usize::from(u16::try_from(salt).ok()?)))
}

/// The modulus and the exponent, without the zero that keeps them positive.
fn rsa_numbers(key: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut numbers = Der(key).inside(SEQUENCE)?;
    let mut next = || {
        let digits = numbers.take(INTEGER)?;
        Some(&digits[digits.iter().position(|it| *it != 0)?..])
    };
    Some((next()?, next()?))
}

fn bit_count(number: &[u8]) -> usize {
    let unused =
        number.first().map_or(0, |first| (0..8_u8).filter(|bit| *first >> *bit == 0).count());
    number.len() * 8 - unused
}
