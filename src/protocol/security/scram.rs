//! Both sides of a SCRAM login (RFC 5802 and 7677).
//!
//! A login has four messages:
//!
//! ```text
//! client first:  n,[a=USER],n=USER,r=CLIENT_NONCE
//! server first:  r=NONCE,s=SALT,i=ITERATIONS         NONCE is CLIENT_NONCE plus the server's part
//! client final:  c=BINDING,r=NONCE,p=PROOF
//! server final:  v=SERVER_SIGNATURE
//! ```
//!
//! As in Kafka, there is no SASLprep and no channel binding. Only the client hashes the password,
//! so a login costs the server two HMACs.

use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use base64::prelude::{BASE64_STANDARD as BASE64, Engine};
use ring::{digest, hmac, pbkdf2};
use subtle::ConstantTimeEq;

use crate::format::kraft_users::ScramRecord;

/// The iterations that a credential may have, as in Kafka's `ScramMechanism` and
/// `ScramControlManager`.
pub const ITERATIONS: RangeInclusive<i32> = 4_096..=16_384;

/// The limit on the length of a user's name.
pub const USER_BYTES_MAX: usize = 1024;

/// The most iterations that a client accepts. Some other brokers allow more than Kafka does.
const CLIENT_ITERATIONS_MAX: i32 = 1_000_000;

/// The limit on a client's message. The server keeps the first message until the second arrives,
/// and the client has not authenticated by then.
const MESSAGE_BYTES_MAX: usize = 8 << 10;

const MALFORMED: &str = "the SCRAM message is malformed";

/// A SCRAM mechanism, named after its hash function.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scram {
    /// SCRAM-SHA-256.
    Sha256,
    /// SCRAM-SHA-512.
    Sha512,
}

impl Scram {
    /// All mechanisms.
    pub const ALL: [Scram; 2] = [Scram::Sha256, Scram::Sha512];

    /// The mechanism's number in requests and in the metadata log.
    pub fn code(self) -> i8 {
        match self {
            Scram::Sha256 => 1,
            Scram::Sha512 => 2,
        }
    }

    /// Returns the mechanism with this number.
    pub fn of_code(code: i8) -> Option<Scram> {
        Scram::ALL.into_iter().find(|scram| scram.code() == code)
    }

    /// Computes the salted password, which takes milliseconds.
    pub fn salted(self, password: &str, salt: &[u8], iterations: i32) -> Vec<u8> {
        let algorithm = match self {
            Scram::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Scram::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let iterations = NonZeroU32::new(iterations.unsigned_abs()).unwrap_or(NonZeroU32::MIN);
        let mut salted_password = vec![0; self.hmac().digest_algorithm().output_len()];
        pbkdf2::derive(algorithm, iterations, salt, password.as_bytes(), &mut salted_password);
        salted_password
    }

    /// Returns the stored key and the server key of a salted password, in that order.
    pub fn keys(self, salted_password: &[u8]) -> (Vec<u8>, Vec<u8>) {
        let stored_key = self.hash(&self.client_key(salted_password));
        let server_key = self.sign(salted_password, "Server Key");
        (stored_key, server_key)
    }

    /// Makes the credential that a server keeps in place of a password.
    pub fn credential(self, user: &str, password: &str, salt: Vec<u8>) -> ScramRecord {
        let user = user.to_owned();
        let iterations = *ITERATIONS.start();
        let salted_password = self.salted(password, &salt, iterations);
        let (stored_key, server_key) = self.keys(&salted_password);
        ScramRecord { user, mechanism: self.code(), salt, stored_key, server_key, iterations }
    }

    /// Makes a credential for a user who does not exist. No proof matches it.
    ///
    /// It is derived from `model`, which is a real credential. So the challenge looks like a real
    /// user's, nobody can predict it, and it is the same at each attempt.
    pub fn decoy(self, user: &str, model: Option<&ScramRecord>) -> ScramRecord {
        let secret: &[u8] = match model {
            Some(model) => &model.server_key,
            None => &[],
        };
        let salt = to_word(&self.sign(secret, &format!("decoy {user}")));
        ScramRecord {
            user: user.to_owned(),
            mechanism: self.code(),
            salt: salt.into_bytes(),
            stored_key: Vec::new(),
            server_key: Vec::new(),
            iterations: model.map_or(*ITERATIONS.start(), |model| model.iterations),
        }
    }

    fn client_key(self, salted_password: &[u8]) -> Vec<u8> {
        self.sign(salted_password, "Client Key")
    }

    fn hmac(self) -> hmac::Algorithm {
        match self {
            Scram::Sha256 => hmac::HMAC_SHA256,
            Scram::Sha512 => hmac::HMAC_SHA512,
        }
    }

    fn sign(self, key: &[u8], text: &str) -> Vec<u8> {
        let key = hmac::Key::new(self.hmac(), key);
        hmac::sign(&key, text.as_bytes()).as_ref().to_vec()
    }

    fn hash(self, bytes: &[u8]) -> Vec<u8> {
        digest::digest(self.hmac().digest_algorithm(), bytes).as_ref().to_vec()
    }
}

/// Returns random letters and digits, for use as a nonce or a salt.
pub fn random_word() -> String {
    let random = ring::rand::generate::<[u8; 32]>(&ring::rand::SystemRandom::new());
    to_word(&random.expect("Linux has getrandom").expose())
}

/// Maps bytes to 25 letters and digits, which is the form of the salts that Kafka's tools make.
fn to_word(bytes: &[u8]) -> String {
    const LENGTH: usize = 25;
    const RADIX: u32 = 36;
    let digits = bytes.iter().take(LENGTH).map(|&byte| u32::from(byte) % RADIX);
    digits.filter_map(|digit| char::from_digit(digit, RADIX)).collect()
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(left_byte, right_byte)| left_byte ^ right_byte).collect()
}

/// Returns the values of a message's first attributes, which must begin with these prefixes, in
/// this order. Further attributes are ignored.
fn attributes<'a, const N: usize>(message: &'a str, prefixes: [&str; N]) -> Option<[&'a str; N]> {
    let mut attributes = message.split(',');
    let mut values = [""; N];
    for (value, prefix) in values.iter_mut().zip(prefixes) {
        *value = attributes.next()?.strip_prefix(prefix)?;
    }
    Some(values)
}

fn escaped(user: &str) -> String {
    user.replace('=', "=3D").replace(',', "=2C")
}

/// Decodes a user's name from a SASL message, which escapes `,` and `=`. Returns `None` if the name
/// is empty or wrongly escaped, so that each user has exactly one spelling.
pub fn unescaped(name: &str) -> Option<String> {
    let user = name.replace("=2C", ",").replace("=3D", "=");
    let is_valid = escaped(&user) == name && !name.is_empty();
    is_valid.then_some(user)
}

/// The server's state between the client's first message and its final one.
pub struct Challenge {
    scram: Scram,
    /// The credential of the user that the client claims to be.
    pub credential: ScramRecord,
    /// The server's first message.
    pub message: String,
    /// The header of the client's first message, in Base64. The final message must repeat it.
    binding: String,
    /// The client's first message without its header.
    client_first_bare: String,
    client_nonce: String,
    /// The client's nonce, followed by the server's.
    nonce: String,
}

impl Challenge {
    /// Responds to the client's first message. `find_credential` is called with the user's name.
    ///
    /// # Errors
    /// The reason why the message is refused.
    pub fn new(
        scram: Scram,
        client_first: &str,
        server_nonce: &str,
        find_credential: impl FnOnce(&str) -> ScramRecord,
    ) -> Result<Challenge, &'static str> {
        if MESSAGE_BYTES_MAX < client_first.len() {
            return Err(MALFORMED);
        }
        // The header is `n` for "no channel binding", and an optional authorization id.
        let rest = client_first.strip_prefix("n,").ok_or(MALFORMED)?;
        let (authorization, bare) = rest.split_once(',').ok_or(MALFORMED)?;
        let [escaped_user, client_nonce] = attributes(bare, ["n=", "r="]).ok_or(MALFORMED)?;
        let user = unescaped(escaped_user).ok_or(MALFORMED)?;
        if client_nonce.is_empty() {
            return Err(MALFORMED);
        }
        if !authorization.is_empty() && authorization.strip_prefix("a=") != Some(escaped_user) {
            return Err("the authorization id is not the user");
        }
        if bare.split(',').any(|attribute| attribute.eq_ignore_ascii_case("tokenauth=true")) {
            return Err("there are no delegation tokens");
        }

        let credential = find_credential(&user);
        let nonce = format!("{client_nonce}{server_nonce}");
        let salt = BASE64.encode(&credential.salt);
        Ok(Challenge {
            scram,
            message: format!("r={nonce},s={salt},i={}", credential.iterations),
            credential,
            binding: BASE64.encode(format!("n,{authorization},")),
            client_first_bare: bare.to_owned(),
            client_nonce: client_nonce.to_owned(),
            nonce,
        })
    }

    /// Checks the client's final message, and returns the server's final message.
    ///
    /// # Errors
    /// The reason why the login is refused. It must not be sent to the client.
    pub fn verify(&self, client_final: &str) -> Result<String, &'static str> {
        if MESSAGE_BYTES_MAX < client_final.len() {
            return Err(MALFORMED);
        }
        let (without_proof, proof) = client_final.rsplit_once(",p=").ok_or(MALFORMED)?;
        let [binding, nonce] = attributes(without_proof, ["c=", "r="]).ok_or(MALFORMED)?;
        // librdkafka before 2.6.1 puts the client's nonce in front once more. That is safe, because
        // the proof still covers the server's whole nonce.
        let is_nonce_right =
            nonce == self.nonce || nonce.strip_prefix(&self.client_nonce) == Some(&self.nonce);
        if !is_nonce_right || binding != self.binding {
            return Err("nonce or channel binding differ from the first message");
        }
        let proof = BASE64.decode(proof).map_err(|_| MALFORMED)?;

        // The proof is the client key XORed with the client's signature, and the stored key is the
        // hash of the client key.
        let stored_key = &self.credential.stored_key;
        let auth_message = format!("{},{},{without_proof}", self.client_first_bare, self.message);
        let client_signature = self.scram.sign(stored_key, &auth_message);
        let client_key = xor(&proof, &client_signature);
        let client_key_hash = self.scram.hash(&client_key);
        let is_proof_right =
            bool::from(client_key_hash.ct_eq(stored_key)) && proof.len() == client_key_hash.len();
        if is_proof_right {
            let server_signature = self.scram.sign(&self.credential.server_key, &auth_message);
            return Ok(format!("v={}", BASE64.encode(server_signature)));
        }

        let is_decoy = stored_key.is_empty();
        if is_decoy { Err("no such user for this mechanism") } else { Err("wrong password") }
    }
}

/// Makes a client's first message.
pub fn client_first(user: &str, nonce: &str) -> String {
    format!("n,,n={},r={nonce}", escaped(user))
}

/// Returns a client's final message, and the response to expect from a server that knows the
/// password. Returns `None` if the server's first message is malformed, has too few or too many
/// iterations, or does not continue the client's nonce.
pub fn client_final(
    scram: Scram,
    password: &str,
    client_first: &str,
    server_first: &str,
) -> Option<(String, String)> {
    let bare = client_first.strip_prefix("n,,")?;
    let [_user, client_nonce] = attributes(bare, ["n=", "r="])?;
    let [nonce, salt, iterations] = attributes(server_first, ["r=", "s=", "i="])?;
    if !nonce.starts_with(client_nonce) {
        return None;
    }
    let iterations: i32 = iterations.parse().ok()?;
    if !(*ITERATIONS.start()..=CLIENT_ITERATIONS_MAX).contains(&iterations) {
        return None;
    }
    let salt = BASE64.decode(salt).ok()?;

    let salted_password = scram.salted(password, &salt, iterations);
    let (stored_key, server_key) = scram.keys(&salted_password);
    // `biws` is the header `n,,` in Base64.
    let without_proof = format!("c=biws,r={nonce}");
    let auth_message = format!("{bare},{server_first},{without_proof}");
    let client_key = scram.client_key(&salted_password);
    let client_signature = scram.sign(&stored_key, &auth_message);
    let proof = xor(&client_key, &client_signature);
    let server_signature = scram.sign(&server_key, &auth_message);

    let message = format!("{without_proof},p={}", BASE64.encode(proof));
    let expected_response = format!("v={}", BASE64.encode(server_signature));
    Some((message, expected_response))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exchange_of_rfc_7677() {
        let scram = Scram::Sha256;
        let first = client_first("user", "rOprNGfwEbeRWgbNEkqO");
        let salt = BASE64.decode("W22ZaJ0SNY7soEsUEjb6gQ==").expect("base64");
        let nonce = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let server =
            Challenge::new(scram, &first, nonce, |user| scram.credential(user, "pencil", salt));
        let server = server.expect("valid");
        let response = |challenge: &str| client_final(scram, "pencil", &first, challenge);
        let (last, expected) = response(&server.message).expect("valid");
        assert!(last.ends_with(",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="));
        assert_eq!(expected, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        assert_eq!(server.verify(&last), Ok(expected));
        assert!((0..last.len()).all(|end| server.verify(&last[..end]).is_err()));
        assert_eq!(response(&server.message.replace("4096", "1")), None);
        assert_eq!(response(&server.message.replace("rOpr", "")), None);
    }

    #[test]
    fn names_have_one_spelling() {
        for user in ["a,b=c", "=2C", "=3D2C", "ü"] {
            assert_eq!(unescaped(&escaped(user)).as_deref(), Some(user));
        }
        assert_eq!(["a=b", "=2c", ""].map(unescaped), [None, None, None]);
    }
}
