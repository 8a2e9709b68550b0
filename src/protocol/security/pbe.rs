//! Password-based encryption of keys and stores: PBES2 (RFC 8018), the older schemes and the MAC of
//! PKCS12 (RFC 7292), and those of JKS and JCEKS. `None` is a wrong password, damage, or an unknown
//! scheme.

use std::num::NonZeroU32;

use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipher, BlockDecryptMut, InnerIvInit, KeyInit};
use md5::{Digest, Md5};
use ring::{digest, hmac, pbkdf2};

use super::ber;
use super::der::{Der, OCTETS, SEQUENCE};

/// A damaged count must not make a start take hours.
const ITERATIONS_MAX: u32 = 5_000_000;

/// What the derivation of PKCS12 is asked for.
const KEY: u8 = 1;
const IV: u8 = 2;
const MAC_KEY: u8 = 3;

const SHA1_BYTES: usize = digest::SHA1_OUTPUT_LEN;

/// The empty password without the zero that ends a password in PKCS12, in Java's notation.
const UNTERMINATED: &str = "\0";

/// The PKCS#8 key in an EncryptedPrivateKeyInfo.
pub fn decrypt_key(encrypted: &[u8], password: &str) -> Option<Vec<u8>> {
    let mut info = Der(encrypted).inside(SEQUENCE)?;
    decrypt(info.inside(SEQUENCE)?, info.take(OCTETS)?, password)
}

/// What is encrypted is always one SEQUENCE. It comes back in DER.
pub fn decrypt(scheme: Der<'_>, data: &[u8], password: &str) -> Option<Vec<u8>> {
    spellings(password).iter().find_map(|password| {
        let plain = decrypt_bytes(scheme, data, password)?;
        let (der, rest) = ber::to_der(&plain)?;
        // One wrong password in 256 leaves valid padding.
        (der.starts_with(&[SEQUENCE]) && rest.is_empty()).then_some(der)
    })
}

/// Whether the MacData of a store fits its content and this password.
pub fn is_authentic(mut mac: Der<'_>, content: &[u8], password: &str) -> Option<bool> {
    let mut info = mac.inside(SEQUENCE)?;
    let algorithm = match info.inside(SEQUENCE)?.oid()?.as_str() {
        "1.3.14.3.2.26" => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
        "2.16.840.1.101.3.4.2.1" => hmac::HMAC_SHA256,
        "2.16.840.1.101.3.4.2.2" => hmac::HMAC_SHA384,
        "2.16.840.1.101.3.4.2.3" => hmac::HMAC_SHA512,
        _ => return None,
    };
    let salt = mac.take(OCTETS)?;
    let count = iterations(mac.number().unwrap_or(1))?;
    let hash = algorithm.digest_algorithm();
    let tag = info.take(OCTETS)?;
    Some(spellings(password).iter().any(|password| {
        let key = derive(hash, password.as_str(), salt, count, MAC_KEY, hash.output_len());
        hmac::verify(&hmac::Key::new(algorithm, &key), content, tag).is_ok()
    }))
}

/// Whether the digest at the end of a JKS or JCEKS file fits its content and this password.
pub fn is_authentic_jks(digest: &[u8; SHA1_BYTES], content: &[u8], password: &str) -> bool {
    let of = |password: &str| sha1(&[&utf16(password), b"Mighty Aphrodite", content]);
    spellings(password).iter().any(|it| of(it) == *digest)
}

/// The password, and what other tools make of it. Kafka reads the UTF-8 of a properties file as
/// Latin-1, as OpenSSL before 1.1 read its arguments. Bouncy Castle doesn't terminate an empty one.
fn spellings(password: &str) -> Vec<String> {
    let mut all = vec![password.to_owned()];
    if password.is_empty() {
        all.push(UNTERMINATED.to_owned());
    } else if !password.is_ascii() {
        all.push(password.bytes().map(char::from).collect());
    }
    all
}

fn decrypt_bytes(mut scheme: Der<'_>, data: &[u8], password: &str) -> Option<Vec<u8>> {
    match scheme.oid()?.as_str() {
        "1.2.840.113549.1.5.13" => pbes2(scheme.inside(SEQUENCE)?, data, password),
        "1.3.6.1.4.1.42.2.17.1.1" => jks_key(data, &utf16(password)),
        "1.3.6.1.4.1.42.2.19.1" => jceks_key(scheme.inside(SEQUENCE)?, data, password),
        other => {
            let mut parameters = scheme.inside(SEQUENCE)?;
            let salt = parameters.take(OCTETS)?;
            let count = iterations(parameters.number()?)?;
            let hash = &digest::SHA1_FOR_LEGACY_USE_ONLY;
            let derive = |id, bytes| derive(hash, password, salt, count, id, bytes);
            match other.strip_prefix("1.2.840.113549.1.12.1.")? {
                "3" => cbc::<des::TdesEde3>(&derive(KEY, 24), &derive(IV, 8), data),
                "5" => cbc::<rc2::Rc2>(&derive(KEY, 16), &derive(IV, 8), data),
                "6" => cbc::<rc2::Rc2>(&derive(KEY, 5), &derive(IV, 8), data),
                _ => None,
            }
        }
    }
}

/// A salt, the key XORed with a chain of digests that starts at the salt, and the key's digest.
fn jks_key(data: &[u8], password: &[u8]) -> Option<Vec<u8>> {
    let (salt, rest) = data.split_first_chunk::<SHA1_BYTES>()?;
    let (encrypted, check) = rest.split_last_chunk::<SHA1_BYTES>()?;
    let chain = std::iter::successors(Some(*salt), |last| Some(sha1(&[password, last])));
    let plain = Vec::from_iter(chain.skip(1).flatten().zip(encrypted).map(|(a, b)| a ^ b));
    (sha1(&[password, &plain]) == *check).then_some(plain)
}

/// Java's PBEWithMD5AndTripleDES: each half of the salt gives half of key and IV together.
fn jceks_key(mut parameters: Der<'_>, data: &[u8], password: &str) -> Option<Vec<u8>> {
    let salt = parameters.take(OCTETS).filter(|it| it.len() == 8)?;
    let count = iterations(parameters.number()?)?;
    let hash = |input: &[u8]| Md5::new().chain_update(input).chain_update(password).finalize();
    let half = |salt: &[u8]| (1..count.get()).fold(hash(salt), |last, _| hash(&last));
    let derived = Vec::from_iter(salt.chunks(4).flat_map(half));
    cbc::<des::TdesEde3>(&derived[..24], &derived[24..], data)
}

fn sha1(parts: &[&[u8]]) -> [u8; SHA1_BYTES] {
    let mut context = digest::Context::new(&digest::SHA1_FOR_LEGACY_USE_ONLY);
    parts.iter().for_each(|part| context.update(part));
    context.finish().as_ref().try_into().expect("that is the length of SHA-1")
}

fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn iterations(count: u32) -> Option<NonZeroU32> {
    NonZeroU32::new(count).filter(|_| count <= ITERATIONS_MAX)
}

fn pbes2(mut parameters: Der<'_>, data: &[u8], password: &str) -> Option<Vec<u8>> {
    let mut derivation = parameters.inside(SEQUENCE)?;
    let mut cipher = parameters.inside(SEQUENCE)?;
    derivation.oid().filter(|oid| oid == "1.2.840.113549.1.5.12")?;
    let mut pbkdf2 = derivation.inside(SEQUENCE)?;
    let salt = pbkdf2.take(OCTETS)?;
    let count = iterations(pbkdf2.number()?)?;
    let _key_bytes = pbkdf2.number();
    let hash = match pbkdf2.inside(SEQUENCE).and_then(|mut it| it.oid()).as_deref() {
        None | Some("1.2.840.113549.2.7") => pbkdf2::PBKDF2_HMAC_SHA1,
        Some("1.2.840.113549.2.9") => pbkdf2::PBKDF2_HMAC_SHA256,
        Some("1.2.840.113549.2.10") => pbkdf2::PBKDF2_HMAC_SHA384,
        Some("1.2.840.113549.2.11") => pbkdf2::PBKDF2_HMAC_SHA512,
        Some(_) => return None,
    };
    let mut key = [0; 32];
    pbkdf2::derive(hash, count, salt, password.as_bytes(), &mut key);
    let oid = cipher.oid()?;
    let iv = cipher.take(OCTETS)?;
    match oid.as_str() {
        "2.16.840.1.101.3.4.1.2" => cbc::<aes::Aes128Dec>(&key[..16], iv, data),
        "2.16.840.1.101.3.4.1.22" => cbc::<aes::Aes192Dec>(&key[..24], iv, data),
        "2.16.840.1.101.3.4.1.42" => cbc::<aes::Aes256Dec>(&key, iv, data),
        "1.2.840.113549.3.7" => cbc::<des::TdesEde3>(&key[..24], iv, data),
        _ => None,
    }
}

fn cbc<C>(key: &[u8], iv: &[u8], data: &[u8]) -> Option<Vec<u8>>
where
    C: BlockCipher + BlockDecryptMut + KeyInit,
{
    let mode = cbc::Decryptor::inner_iv_slice_init(C::new_from_slice(key).ok()?, iv).ok()?;
    mode.decrypt_padded_vec_mut::<Pkcs7>(data).ok()
}

/// RFC 7292, appendix B.2.
fn derive(
    hash: &'static digest::Algorithm,
    password: &str,
    salt: &[u8],
    iterations: NonZeroU32,
    id: u8,
    bytes: usize,
) -> Vec<u8> {
    let block = hash.block_len();
    let filled = |part: &[u8]| -> Vec<u8> {
        part.iter().copied().cycle().take(part.len().next_multiple_of(block)).collect()
    };
    let password = match password {
        UNTERMINATED => Vec::new(),
        _ => [utf16(password), vec![0, 0]].concat(),
    };
    let mut input = [filled(&[id]), filled(salt), filled(&password)].concat();
    let mut output = Vec::new();
    while output.len() < bytes {
        let first = digest::digest(hash, &input);
        let last = (1..iterations.get()).fold(first, |sum, _| digest::digest(hash, sum.as_ref()));
        output.extend_from_slice(last.as_ref());
        for number in input.chunks_mut(block).skip(1) {
            let mut carry = 1;
            for (digit, added) in number.iter_mut().zip(filled(last.as_ref())).rev() {
                let sum = u16::from(*digit) + u16::from(added) + u16::from(carry);
                [carry, *digit] = sum.to_be_bytes();
            }
        }
    }
    output.truncate(bytes);
    output
}
