//! SCRAM (RFC 5802 and 7677), both sides. As in Kafka there is no SASLprep and no channel binding.
//! Only a client hashes the password; a login costs the server two HMACs.

use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use base64::prelude::{BASE64_STANDARD as BASE64, Engine};
use ring::{digest, hmac, pbkdf2};
use subtle::ConstantTimeEq;

use crate::format::kraft_users::ScramRecord;

/// Fewest and most iterations of a credential (`ScramMechanism`, `ScramControlManager`).
pub const ITERATIONS: RangeInclusive<i32> = 4_096..=16_384;

/// Longest name of a user.
pub const USER_BYTES_MAX: usize = 1024;

/// What a client puts up with; other brokers than Kafka allow more than it does.
const CLIENT_ITERATIONS_MAX: i32 = 1_000_000;

/// The first message is kept until the second comes, and is a stranger's.
const MESSAGE_BYTES_MAX: usize = 8 << 10;

const MALFORMED: &str = "the SCRAM message is malformed";

/// The hash of a mechanism.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scram {
    /// SCRAM-SHA-256.
    Sha256,
    /// SCRAM-SHA-512.
    Sha512,
}

impl Scram {
    /// Both.
    pub const ALL: [Scram; 2] = [Scram::Sha256, Scram::Sha512];

    /// Its number in requests and in the metadata log.
    pub fn code(self) -> i8 {
        match self {
            Scram::Sha256 => 1,
            Scram::Sha512 => 2,
        }
    }

    /// The one with this number.
    pub fn of_code(code: i8) -> Option<Scram> {
        Scram::ALL.into_iter().find(|it| it.code() == code)
    }

    /// The salted password. Takes milliseconds.
    pub fn salted(self, password: &str, salt: &[u8], iterations: i32) -> Vec<u8> {
        let algorithm = match self {
            Scram::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Scram::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let iterations = NonZeroU32::new(iterations.unsigned_abs()).unwrap_or(NonZeroU32::MIN);
        let mut salted = vec![0; self.hmac().digest_algorithm().output_len()];
        pbkdf2::derive(algorithm, iterations, salt, password.as_bytes(), &mut salted);
        salted
    }

    /// The stored key and the server key of a salted password.
    pub fn keys(self, salted: &[u8]) -> (Vec<u8>, Vec<u8>) {
        (self.hash(&self.sign(salted, "Client Key")), self.sign(salted, "Server Key"))
    }

    /// What a server keeps of a password.
    pub fn credential(self, user: &str, password: &str, salt: Vec<u8>) -> ScramRecord {
        let user = user.to_owned();
        let iterations = *ITERATIONS.start();
        let (stored_key, server_key) = self.keys(&self.salted(password, &salt, iterations));
        ScramRecord { user, mechanism: self.code(), salt, stored_key, server_key, iterations }
    }

    /// A credential that no proof fits, for a user who doesn't exist. It follows from a real one,
    /// so it looks alike, nobody can foresee it, and it is the same at each try.
    pub fn decoy(self, user: &str, model: Option<&ScramRecord>) -> ScramRecord {
        let secret = model.map_or(&[][..], |it| &it.server_key);
        ScramRecord {
            user: user.to_owned(),
            mechanism: self.code(),
            salt: word(&self.sign(secret, &format!("decoy {user}"))).into_bytes(),
            stored_key: Vec::new(),
            server_key: Vec::new(),
            iterations: model.map_or(*ITERATIONS.start(), |it| it.iterations),
        }
    }

    fn hmac(self) -> hmac::Algorithm {
        match self {
            Scram::Sha256 => hmac::HMAC_SHA256,
            Scram::Sha512 => hmac::HMAC_SHA512,
        }
    }

    fn sign(self, key: &[u8], text: &str) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.hmac(), key), text.as_bytes()).as_ref().to_vec()
    }

    fn hash(self, bytes: &[u8]) -> Vec<u8> {
        digest::digest(self.hmac().digest_algorithm(), bytes).as_ref().to_vec()
    }
}

/// A nonce or a salt.
pub fn random_word() -> String {
    let random = ring::rand::generate::<[u8; 32]>(&ring::rand::SystemRandom::new());
    word(&random.expect("Linux has getrandom").expose())
}

/// 25 letters and digits, as the salts of Kafka's tools are.
fn word(bytes: &[u8]) -> String {
    bytes.iter().take(25).filter_map(|it| char::from_digit(u32::from(it % 36), 36)).collect()
}

fn xor(one: &[u8], other: &[u8]) -> Vec<u8> {
    one.iter().zip(other).map(|(a, b)| a ^ b).collect()
}

/// The values of a message's first attributes, which must be these.
fn attributes<'a, const N: usize>(text: &'a str, names: [&str; N]) -> Option<[&'a str; N]> {
    let values = text.split(',').zip(names).map(|(part, name)| part.strip_prefix(name));
    values.collect::<Option<Vec<_>>>()?.try_into().ok()
}

fn escaped(user: &str) -> String {
    user.replace('=', "=3D").replace(',', "=2C")
}

/// A name as SASL's headers spell it.
pub fn unescaped(name: &str) -> Option<String> {
    let user = name.replace("=2C", ",").replace("=3D", "=");
    (escaped(&user) == name && !name.is_empty()).then_some(user)
}

/// The server between its two steps.
pub struct Challenge {
    scram: Scram,
    /// The credential of the user that the client claims to be.
    pub credential: ScramRecord,
    /// The server's first message.
    pub message: String,
    binding: String,
    client_first: String,
    client_nonce: String,
    nonce: String,
}

impl Challenge {
    /// Answers the client's first message.
    ///
    /// # Errors
    /// Why it is refused.
    pub fn new(
        scram: Scram,
        first: &str,
        own_nonce: &str,
        credential: impl FnOnce(&str) -> ScramRecord,
    ) -> Result<Challenge, &'static str> {
        let rest = first.strip_prefix("n,").filter(|_| first.len() <= MESSAGE_BYTES_MAX);
        let (acts_as, bare) = rest.and_then(|it| it.split_once(',')).ok_or(MALFORMED)?;
        let [name, client_nonce] = attributes(bare, ["n=", "r="]).ok_or(MALFORMED)?;
        let user = unescaped(name).filter(|_| !client_nonce.is_empty()).ok_or(MALFORMED)?;
        if !acts_as.is_empty() && acts_as.strip_prefix("a=") != Some(name) {
            return Err("the authorization id is not the user");
        }
        if bare.split(',').any(|it| it.eq_ignore_ascii_case("tokenauth=true")) {
            return Err("there are no delegation tokens");
        }
        let credential = credential(&user);
        let nonce = format!("{client_nonce}{own_nonce}");
        let salt = BASE64.encode(&credential.salt);
        Ok(Challenge {
            scram,
            message: format!("r={nonce},s={salt},i={}", credential.iterations),
            credential,
            binding: BASE64.encode(format!("n,{acts_as},")),
            client_first: bare.to_owned(),
            client_nonce: client_nonce.to_owned(),
            nonce,
        })
    }

    /// Checks the client's last message, and gives the server's.
    ///
    /// # Errors
    /// Why it is refused; not for the client.
    pub fn verify(&self, last: &str) -> Result<String, &'static str> {
        let parts = last.rsplit_once(",p=").filter(|_| last.len() <= MESSAGE_BYTES_MAX);
        let (signed, proof) = parts.ok_or(MALFORMED)?;
        let [binding, nonce] = attributes(signed, ["c=", "r="]).ok_or(MALFORMED)?;
        // librdkafka before 2.6.1 puts its own part in front once more. Ours is still signed whole.
        let fits =
            nonce == self.nonce || nonce.strip_prefix(&self.client_nonce) == Some(&self.nonce);
        if !fits || binding != self.binding {
            return Err("nonce or channel binding differ from the first message");
        }
        let proof = BASE64.decode(proof).map_err(|_| MALFORMED)?;
        let ScramRecord { stored_key, server_key, .. } = &self.credential;
        let all = format!("{},{},{signed}", self.client_first, self.message);
        let found = self.scram.hash(&xor(&proof, &self.scram.sign(stored_key, &all)));
        if bool::from(found.ct_eq(stored_key)) && proof.len() == found.len() {
            return Ok(format!("v={}", BASE64.encode(self.scram.sign(server_key, &all))));
        }
        Err(if stored_key.is_empty() {
            "no such user for this mechanism"
        } else {
            "wrong password"
        })
    }
}

/// A client's first message.
pub fn client_first(user: &str, nonce: &str) -> String {
    format!("n,,n={},r={nonce}", escaped(user))
}

/// A client's last message, and what a server that knows the password says to it; `None` when the
/// challenge is malformed, too weak, or not for this client.
pub fn client_final(
    scram: Scram,
    password: &str,
    first: &str,
    challenge: &str,
) -> Option<(String, String)> {
    let bare = first.strip_prefix("n,,")?;
    let [_, own_nonce] = attributes(bare, ["n=", "r="])?;
    let [nonce, salt, iterations] = attributes(challenge, ["r=", "s=", "i="])?;
    nonce.strip_prefix(own_nonce)?;
    let allowed = *ITERATIONS.start()..=CLIENT_ITERATIONS_MAX;
    let iterations = iterations.parse().ok().filter(|it| allowed.contains(it))?;
    let salted = scram.salted(password, &BASE64.decode(salt).ok()?, iterations);
    let (stored_key, server_key) = scram.keys(&salted);
    let all = format!("{bare},{challenge},c=biws,r={nonce}");
    let proof = xor(&scram.sign(&salted, "Client Key"), &scram.sign(&stored_key, &all));
    let expected = format!("v={}", BASE64.encode(scram.sign(&server_key, &all)));
    Some((format!("c=biws,r={nonce},p={}", BASE64.encode(proof)), expected))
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
            Challenge::new(scram, &first, nonce, |it| scram.credential(it, "pencil", salt));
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
