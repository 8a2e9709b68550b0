//! Signed tokens (RFC 7519) and the keys of their issuer (RFC 7517). Only public-key signatures
//! count: `none` proves nothing, and with `HS256` a public key would serve as the secret.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use serde_json::Value;

use super::quoted;

/// The header is parsed before anything is proved.
const HEADER_BYTES_MAX: usize = 16 << 10;

/// The signing keys of a JWKS.
#[derive(Default)]
pub struct KeySet(Vec<Value>);

/// What a token must say.
pub struct Expected {
    /// `iss`, if it matters.
    pub issuer: Option<String>,
    /// One of them is in `aud`; without any there must be no `aud`.
    pub audiences: Vec<String>,
    /// How far the clocks may be apart.
    pub skew_seconds: i64,
    /// The claim that names the user.
    pub subject_claim: String,
}

/// What a good token says.
pub struct Claims {
    /// The user.
    pub subject: String,
    /// Seconds since the epoch.
    pub expires: i64,
}

/// Why a token is refused; for the log, not for the client.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// It can't be taken apart.
    #[error("the token is no signed JWT")]
    Malformed,
    /// Newer keys may help.
    #[error("the JWKS has no key with the token's kid {0}")]
    UnknownKey(String),
    /// It is forged, or not signed with a public key.
    #[error("the token's signature (alg {0}) fits no key of the JWKS")]
    Signature(String),
    /// It is real, and not for here or now.
    #[error("the token's claim {0} {1}")]
    Claim(String, &'static str),
}

impl KeySet {
    /// Reads a JWKS.
    ///
    /// # Errors
    /// It is none, or has no key for signatures.
    pub fn parse(text: &str) -> Result<KeySet, String> {
        let set: Value = serde_json::from_str(text).map_err(|it| format!("it is no JWKS: {it}"))?;
        let mut keys = set["keys"].as_array().cloned().unwrap_or_default();
        keys.retain(|key| {
            matches!(key["kty"].as_str(), Some("RSA" | "EC" | "OKP"))
                && matches!(key["use"].as_str(), None | Some("sig"))
        });
        if keys.is_empty() {
            return Err("the JWKS has no RSA, EC or OKP key for signatures in \"keys\"".to_owned());
        }
        Ok(KeySet(keys))
    }

    /// Checks the signature, then the claims.
    ///
    /// # Errors
    /// [`TokenError`].
    pub fn verify(&self, token: &str, expected: &Expected, now: i64) -> Result<Claims, TokenError> {
        let (signed, signature) = token.rsplit_once('.').ok_or(TokenError::Malformed)?;
        let parts = signed.split_once('.').filter(|it| it.0.len() <= HEADER_BYTES_MAX);
        let (header, claims) = parts.ok_or(TokenError::Malformed)?;
        let header = object(header)?;
        let signature = decode(signature).ok_or(TokenError::Malformed)?;
        let algorithm = header["alg"].as_str().filter(|_| header["crit"].is_null());
        let algorithm = algorithm.ok_or(TokenError::Malformed)?;
        let id = header["kid"].as_str();
        let mut keys = self.0.iter().filter(|key| id.is_none_or(|id| key["kid"] == id)).peekable();
        keys.peek().ok_or_else(|| TokenError::UnknownKey(quoted(id.unwrap_or_default())))?;
        keys.filter(|key| key["alg"].is_null() || key["alg"] == algorithm)
            .find_map(|key| check_signature(key, algorithm, signed.as_bytes(), &signature))
            .ok_or_else(|| TokenError::Signature(quoted(algorithm)))?;
        expected.check(&object(claims)?, now)
    }
}

impl Expected {
    fn check(&self, claims: &Value, now: i64) -> Result<Claims, TokenError> {
        let fault = |name: &str, why| TokenError::Claim(name.to_owned(), why);
        let time = |name| {
            let seconds = claims[name].as_f64().and_then(|it| it.floor().to_string().parse().ok());
            seconds.ok_or_else(|| fault(name, "is missing or no time"))
        };
        let expires: i64 = time("exp")?;
        let _issued: _ = time("iat")?;
        if expires <= now - self.skew_seconds {
            return Err(fault("exp", "says that it has expired"));
        }
        if !claims["nbf"].is_null() && now + self.skew_seconds < time("nbf")? {
            return Err(fault("nbf", "says that it is not valid yet"));
        }
        if self.issuer.as_ref().is_some_and(|issuer| claims["iss"] != *issuer) {
            return Err(fault("iss", "is not sasl.oauthbearer.expected.issuer"));
        }
        let is_ours = |it: &Value| self.audiences.iter().any(|own| it == own);
        let is_for_us = match &claims["aud"] {
            Value::Null => self.audiences.is_empty(),
            Value::Array(several) => several.iter().any(is_ours),
            one => is_ours(one),
        };
        if !is_for_us {
            return Err(fault("aud", "is not in sasl.oauthbearer.expected.audience"));
        }
        let subject = claims[&self.subject_claim].as_str().map(|it| it.trim_matches(' '));
        match subject.filter(|it| !it.is_empty()) {
            Some(subject) => Ok(Claims { subject: subject.to_owned(), expires }),
            None => Err(fault(&self.subject_claim, "is missing or empty")),
        }
    }
}

/// When a token says that it expires, in seconds since the epoch. For its holder, who has no keys.
pub fn unverified_expiry(token: &str) -> Option<i64> {
    object(token.split('.').nth(1)?).ok()?["exp"].as_i64()
}

fn decode(text: &str) -> Option<Vec<u8>> {
    BASE64_URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

fn object(text: &str) -> Result<Value, TokenError> {
    decode(text).and_then(|it| serde_json::from_slice(&it).ok()).ok_or(TokenError::Malformed)
}

fn check_signature(key: &Value, algorithm: &str, signed: &[u8], signature: &[u8]) -> Option<()> {
    let part = |name| decode(&key[name].as_str()?.replace('+', "-").replace('/', "_"));
    // Providers written in Java put a zero in front of a number.
    let number = |name| Some(Vec::from_iter(part(name)?.into_iter().skip_while(|it| *it == 0)));
    let rsa = |scheme| {
        let key = RsaPublicKeyComponents { n: number("n")?, e: number("e")? };
        key.verify(scheme, signed, signature).ok()
    };
    let curve = |scheme: &'static dyn VerificationAlgorithm, point: Vec<u8>| {
        UnparsedPublicKey::new(scheme, point).verify(signed, signature).ok()
    };
    let point = |bytes: usize| {
        let padded = |it: Vec<u8>| Some([vec![0; bytes.checked_sub(it.len())?], it].concat());
        const UNCOMPRESSED: u8 = 4;
        Some([vec![UNCOMPRESSED], padded(number("x")?)?, padded(number("y")?)?].concat())
    };
    match (algorithm, key["crv"].as_str().or(key["kty"].as_str())?) {
        ("RS256", "RSA") => rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
        ("RS384", "RSA") => rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
        ("RS512", "RSA") => rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
        ("PS256", "RSA") => rsa(&signature::RSA_PSS_2048_8192_SHA256),
        ("PS384", "RSA") => rsa(&signature::RSA_PSS_2048_8192_SHA384),
        ("PS512", "RSA") => rsa(&signature::RSA_PSS_2048_8192_SHA512),
        ("ES256", "P-256") => curve(&signature::ECDSA_P256_SHA256_FIXED, point(32)?),
        ("ES384", "P-384") => curve(&signature::ECDSA_P384_SHA384_FIXED, point(48)?),
        ("EdDSA", "Ed25519") => curve(&signature::ED25519, part("x")?),
        _ => None,
    }
}
