//! Password-based encryption of keys and stores: PBES2 (RFC 8018), the older schemes and the MAC of
//! PKCS12 (RFC 7292), and the schemes of JKS and JCEKS.
//!
//! A result of `None` means a wrong password, damaged input or an unknown scheme.

use std::num::NonZeroU32;

use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, InnerIvInit, KeyInit};
use md5::{Digest, Md5};
use ring::{digest, hmac, pbkdf2};

use super::ber;
use super::der::{Der, OCTETS, SEQUENCE};

/// The limit on the iterations of a key derivation. Without it, a damaged count could make the
/// program take hours to start.
const ITERATIONS_MAX: u32 = 5_000_000;

const SHA1_BYTES: usize = digest::SHA1_OUTPUT_LEN;

/// PKCS12 ends every password with a zero. This is Java's notation for the empty password without
/// that zero.
const UNTERMINATED_EMPTY_PASSWORD: &str = "\0";

// The object identifiers of encryption schemes.
const PBES2: &str = "1.2.840.113549.1.5.13";
const JKS_KEY_PROTECTOR: &str = "1.3.6.1.4.1.42.2.17.1.1";
const JCEKS_KEY_PROTECTOR: &str = "1.3.6.1.4.1.42.2.19.1";
const PKCS12_3DES: &str = "1.2.840.113549.1.12.1.3";
const PKCS12_RC2_128: &str = "1.2.840.113549.1.12.1.5";
const PKCS12_RC2_40: &str = "1.2.840.113549.1.12.1.6";

/// The object identifier of the key derivation in PBES2.
const PBKDF2: &str = "1.2.840.113549.1.5.12";

/// Decrypts an EncryptedPrivateKeyInfo, and returns the key in PKCS #8.
pub fn decrypt_key(encrypted: &[u8], password: &str) -> Option<Vec<u8>> {
    let mut fields = Der(encrypted).inside(SEQUENCE)?;
    let scheme = fields.inside(SEQUENCE)?;
    let ciphertext = fields.take(OCTETS)?;
    decrypt(scheme, ciphertext, password)
}

/// Decrypts a key or a part of a store, and returns it in DER. `scheme` is the content of an
/// AlgorithmIdentifier.
pub fn decrypt(scheme: Der<'_>, ciphertext: &[u8], password: &str) -> Option<Vec<u8>> {
    spellings(password).iter().find_map(|spelling| {
        let plaintext = decrypt_bytes(scheme, ciphertext, spelling)?;
        // One wrong password in 256 leaves valid padding. So the plaintext is checked too: it is
        // always a single sequence.
        let (der, rest) = ber::to_der(&plaintext)?;
        let is_single_sequence = der.starts_with(&[SEQUENCE]) && rest.is_empty();
        is_single_sequence.then_some(der)
    })
}

/// Whether the MacData of a PKCS12 file matches the file's content and this password. Returns
/// `None` if the MacData is malformed or not supported.
pub fn is_authentic(mut mac_data: Der<'_>, content: &[u8], password: &str) -> Option<bool> {
    let mut digest_info = mac_data.inside(SEQUENCE)?;
    let hash_oid = digest_info.inside(SEQUENCE)?.oid()?;
    let algorithm = match hash_oid.as_str() {
        "1.3.14.3.2.26" => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
        "2.16.840.1.101.3.4.2.1" => hmac::HMAC_SHA256,
        "2.16.840.1.101.3.4.2.2" => hmac::HMAC_SHA384,
        "2.16.840.1.101.3.4.2.3" => hmac::HMAC_SHA512,
        _ => return None,
    };
    let salt = mac_data.take(OCTETS)?;
    let iterations = checked_iterations(mac_data.number().unwrap_or(1))?;
    let mac = digest_info.take(OCTETS)?;

    let hash = algorithm.digest_algorithm();
    let is_right = |spelling: &String| {
        let derivation = Pkcs12Derivation { hash, password: spelling, salt, iterations };
        let key = derivation.derive(Purpose::MacKey, hash.output_len());
        hmac::verify(&hmac::Key::new(algorithm, &key), content, mac).is_ok()
    };
    Some(spellings(password).iter().any(is_right))
}

/// Whether the digest at the end of a JKS or JCEKS file matches its content and this password.
pub fn is_authentic_jks(digest: &[u8; SHA1_BYTES], content: &[u8], password: &str) -> bool {
    /// The format puts this fixed text between the password and the content.
    const SEPARATOR: &[u8] = b"Mighty Aphrodite";
    spellings(password)
        .iter()
        .any(|spelling| sha1(&[&utf16(spelling), SEPARATOR, content]) == *digest)
}

/// Returns the password, followed by the form that other tools may have turned it into.
fn spellings(password: &str) -> Vec<String> {
    let mut spellings = vec![password.to_owned()];
    if password.is_empty() {
        // Bouncy Castle does not terminate an empty password.
        spellings.push(UNTERMINATED_EMPTY_PASSWORD.to_owned());
    } else if !password.is_ascii() {
        // Kafka reads the UTF-8 of a properties file as Latin-1. OpenSSL before 1.1 did the same
        // with its arguments.
        spellings.push(password.bytes().map(char::from).collect());
    }
    spellings
}

fn decrypt_bytes(mut scheme: Der<'_>, ciphertext: &[u8], password: &str) -> Option<Vec<u8>> {
    let oid = scheme.oid()?;
    let parameters = scheme.inside(SEQUENCE);
    match oid.as_str() {
        PBES2 => decrypt_pbes2(parameters?, ciphertext, password),
        JKS_KEY_PROTECTOR => decrypt_jks_key(ciphertext, &utf16(password)),
        JCEKS_KEY_PROTECTOR => decrypt_jceks_key(parameters?, ciphertext, password),
        _ => decrypt_pkcs12(&oid, parameters?, ciphertext, password),
    }
}

/// Decrypts with one of the older schemes that PKCS12 defines itself.
fn decrypt_pkcs12(
    scheme_oid: &str,
    mut parameters: Der<'_>,
    ciphertext: &[u8],
    password: &str,
) -> Option<Vec<u8>> {
    let salt = parameters.take(OCTETS)?;
    let iterations = checked_iterations(parameters.number()?)?;
    let hash = &digest::SHA1_FOR_LEGACY_USE_ONLY;
    let derivation = Pkcs12Derivation { hash, password, salt, iterations };

    let key = |bytes| derivation.derive(Purpose::Key, bytes);
    let iv = || derivation.derive(Purpose::Iv, 8);
    match scheme_oid {
        PKCS12_3DES => decrypt_cbc::<des::TdesEde3>(&key(24), &iv(), ciphertext),
        PKCS12_RC2_128 => decrypt_cbc::<rc2::Rc2>(&key(16), &iv(), ciphertext),
        PKCS12_RC2_40 => decrypt_cbc::<rc2::Rc2>(&key(5), &iv(), ciphertext),
        _ => None,
    }
}

/// Decrypts a key of JKS. `data` consists of a salt, the key XORed with a keystream, and a digest
/// of the password and the key.
fn decrypt_jks_key(data: &[u8], password: &[u8]) -> Option<Vec<u8>> {
    let (salt, rest) = data.split_first_chunk::<SHA1_BYTES>()?;
    let (ciphertext, digest) = rest.split_last_chunk::<SHA1_BYTES>()?;

    // Each block of the keystream is the digest of the password and the previous block. The salt
    // takes the place of the block before the first.
    let mut keystream_block = *salt;
    let mut plaintext = Vec::new();
    for chunk in ciphertext.chunks(SHA1_BYTES) {
        keystream_block = sha1(&[password, &keystream_block]);
        plaintext.extend(chunk.iter().zip(keystream_block).map(|(byte, mask)| byte ^ mask));
    }

    let is_intact = sha1(&[password, &plaintext]) == *digest;
    is_intact.then_some(plaintext)
}

/// Decrypts a key of JCEKS, which uses Java's PBEWithMD5AndTripleDES.
fn decrypt_jceks_key(
    mut parameters: Der<'_>,
    ciphertext: &[u8],
    password: &str,
) -> Option<Vec<u8>> {
    const SALT_BYTES: usize = 8;
    let salt = parameters.take(OCTETS)?;
    if salt.len() != SALT_BYTES {
        return None;
    }
    let iterations = checked_iterations(parameters.number()?)?;

    // Each half of the salt yields 16 bytes. Together they make up the key and the IV.
    let hash_with_password =
        |input: &[u8]| Md5::new().chain_update(input).chain_update(password).finalize();
    let mut derived = Vec::new();
    for salt_half in salt.chunks(SALT_BYTES / 2) {
        let mut digest = hash_with_password(salt_half);
        for _ in 1..iterations.get() {
            digest = hash_with_password(&digest);
        }
        derived.extend_from_slice(&digest);
    }
    let (key, iv) = derived.split_at(24);
    decrypt_cbc::<des::TdesEde3>(key, iv, ciphertext)
}

fn decrypt_pbes2(mut parameters: Der<'_>, ciphertext: &[u8], password: &str) -> Option<Vec<u8>> {
    let mut derivation = parameters.inside(SEQUENCE)?;
    let mut cipher = parameters.inside(SEQUENCE)?;
    if derivation.oid()? != PBKDF2 {
        return None;
    }

    let mut pbkdf2_fields = derivation.inside(SEQUENCE)?;
    let salt = pbkdf2_fields.take(OCTETS)?;
    let iterations = checked_iterations(pbkdf2_fields.number()?)?;
    let _key_bytes = pbkdf2_fields.number();
    let hmac_oid = pbkdf2_fields.inside(SEQUENCE).and_then(|mut algorithm| algorithm.oid());
    let algorithm = match hmac_oid.as_deref() {
        None | Some("1.2.840.113549.2.7") => pbkdf2::PBKDF2_HMAC_SHA1,
        Some("1.2.840.113549.2.9") => pbkdf2::PBKDF2_HMAC_SHA256,
        Some("1.2.840.113549.2.10") => pbkdf2::PBKDF2_HMAC_SHA384,
        Some("1.2.840.113549.2.11") => pbkdf2::PBKDF2_HMAC_SHA512,
        Some(_) => return None,
    };
    // In PBKDF2, a shorter key is a prefix of the longest.
    let mut key = [0; 32];
    pbkdf2::derive(algorithm, iterations, salt, password.as_bytes(), &mut key);

    let cipher_oid = cipher.oid()?;
    let iv = cipher.take(OCTETS)?;
    match cipher_oid.as_str() {
        "2.16.840.1.101.3.4.1.2" => decrypt_cbc::<aes::Aes128Dec>(&key[..16], iv, ciphertext),
        "2.16.840.1.101.3.4.1.22" => decrypt_cbc::<aes::Aes192Dec>(&key[..24], iv, ciphertext),
        "2.16.840.1.101.3.4.1.42" => decrypt_cbc::<aes::Aes256Dec>(&key, iv, ciphertext),
        "1.2.840.113549.3.7" => decrypt_cbc::<des::TdesEde3>(&key[..24], iv, ciphertext),
        _ => None,
    }
}

fn decrypt_cbc<C>(key: &[u8], iv: &[u8], ciphertext: &[u8]) -> Option<Vec<u8>>
where
    C: BlockCipherDecrypt + KeyInit,
{
    let cipher = C::new_from_slice(key).ok()?;
    let decryptor = cbc::Decryptor::inner_iv_slice_init(cipher, iv).ok()?;
    decryptor.decrypt_padded_vec::<Pkcs7>(ciphertext).ok()
}

fn sha1(parts: &[&[u8]]) -> [u8; SHA1_BYTES] {
    let mut context = digest::Context::new(&digest::SHA1_FOR_LEGACY_USE_ONLY);
    for part in parts {
        context.update(part);
    }
    context.finish().as_ref().try_into().expect("that is the length of SHA-1")
}

fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn checked_iterations(count: u32) -> Option<NonZeroU32> {
    if ITERATIONS_MAX < count {
        return None;
    }
    NonZeroU32::new(count)
}

/// The inputs of the key derivation of PKCS12 (RFC 7292, appendix B.2).
struct Pkcs12Derivation<'a> {
    hash: &'static digest::Algorithm,
    password: &'a str,
    salt: &'a [u8],
    iterations: NonZeroU32,
}

/// The use of derived bytes. Each use gets different bytes from the same password.
#[derive(Clone, Copy)]
enum Purpose {
    Key,
    Iv,
    MacKey,
}

impl Pkcs12Derivation<'_> {
    fn derive(&self, purpose: Purpose, output_bytes: usize) -> Vec<u8> {
        let block_bytes = self.hash.block_len();
        let repeat_to_whole_blocks = |part: &[u8]| -> Vec<u8> {
            let length = part.len().next_multiple_of(block_bytes);
            part.iter().copied().cycle().take(length).collect()
        };
        let purpose_id: u8 = match purpose {
            Purpose::Key => 1,
            Purpose::Iv => 2,
            Purpose::MacKey => 3,
        };
        let password = if self.password == UNTERMINATED_EMPTY_PASSWORD {
            Vec::new()
        } else {
            [utf16(self.password), vec![0, 0]].concat()
        };
        let mut input = vec![purpose_id; block_bytes];
        input.extend(repeat_to_whole_blocks(self.salt));
        input.extend(repeat_to_whole_blocks(&password));

        let mut output = Vec::new();
        while output.len() < output_bytes {
            let mut round_digest = digest::digest(self.hash, &input);
            for _ in 1..self.iterations.get() {
                round_digest = digest::digest(self.hash, round_digest.as_ref());
            }
            output.extend_from_slice(round_digest.as_ref());

            // For the next round, the digest is added to each block of the salt and the password.
            let addend = repeat_to_whole_blocks(round_digest.as_ref());
            for block in input.chunks_mut(block_bytes).skip(1) {
                add_plus_one(block, &addend);
            }
        }
        output.truncate(output_bytes);
        output
    }
}

/// Adds `addend + 1` to `number`. Both are big-endian and equally long, and an overflow wraps.
fn add_plus_one(number: &mut [u8], addend: &[u8]) {
    let mut carry = 1_u8;
    for (digit, addend_digit) in number.iter_mut().zip(addend).rev() {
        let sum = u16::from(*digit) + u16::from(*addend_digit) + u16::from(carry);
        let [high_byte, low_byte] = sum.to_be_bytes();
        *digit = low_byte;
        carry = high_byte;
    }
}
