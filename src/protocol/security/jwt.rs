//! Verifies signed tokens (JWT, RFC 7519) with the key set of their issuer (JWKS, RFC 7517).
//!
//! Only public-key signatures are accepted. The algorithm `none` proves nothing, and with `HS256` a
//! public key would serve as the secret.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use serde_json::Value;

use super::quoted;

/// The limit on a token's encoded header, which is parsed before the signature is verified.
const HEADER_BYTES_MAX: usize = 16 << 10;

/// The signing keys of a JWKS.
#[derive(Default)]
pub struct KeySet {
    keys: Vec<Value>,
}

/// The requirements on a token's claims.
pub struct Expected {
    /// The required value of `iss`. With `None`, the issuer is not checked.
    pub issuer: Option<String>,
    /// `aud` must contain one of these audiences. If the list is empty, there must be no `aud`.
    pub audiences: Vec<String>,
    /// The tolerated difference between the issuer's clock and this host's.
    pub skew_seconds: i64,
    /// The claim that names the user.
    pub subject_claim: String,
}

/// The claims of a valid token.
pub struct Claims {
    /// The user's name.
    pub subject: String,
    /// The token's expiry, in seconds since the epoch.
    pub expires: i64,
}

/// The reason why a token is refused. It is meant for the log, not for the client.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// The token cannot be parsed.
    #[error("the token is no signed JWT")]
    Malformed,
    /// The token names an unknown key. Fetching the key set again may help.
    #[error("the JWKS has no key with the token's kid {0}")]
    UnknownKey(String),
    /// The token is forged, or its algorithm is not a supported public-key algorithm.
    #[error("the token's signature (alg {0}) fits no key of the JWKS")]
    Signature(String),
    /// The token is authentic, but a claim is not acceptable. The fields are the claim's name and
    /// its fault.
    #[error("the token's claim {0} {1}")]
    Claim(String, &'static str),
}

/// The reason why a text cannot be used as a key set.
#[derive(Debug, thiserror::Error)]
pub enum KeySetError {
    /// The text is not JSON.
    #[error("it is no JWKS: {0}")]
    Malformed(serde_json::Error),
    /// No key has a supported type and may be used for signatures.
    #[error("the JWKS has no RSA, EC or OKP key for signatures in \"keys\"")]
    NoSigningKey,
}

impl KeySet {
    /// Parses a JWKS, and keeps the keys that can verify signatures.
    ///
    /// # Errors
    /// [`KeySetError`].
    pub fn parse(text: &str) -> Result<KeySet, KeySetError> {
        let jwks: Value = serde_json::from_str(text).map_err(KeySetError::Malformed)?;
        let mut keys = jwks["keys"].as_array().cloned().unwrap_or_default();
        keys.retain(|key| {
            let has_supported_type = matches!(key["kty"].as_str(), Some("RSA" | "EC" | "OKP"));
            let is_for_signatures = matches!(key["use"].as_str(), None | Some("sig"));
            has_supported_type && is_for_signatures
        });
        if keys.is_empty() {
            return Err(KeySetError::NoSigningKey);
        }
        Ok(KeySet { keys })
    }

    /// Checks the token's signature, and then its claims. `now` is in seconds since the epoch.
    ///
    /// # Errors
    /// [`TokenError`].
    pub fn verify(&self, token: &str, expected: &Expected, now: i64) -> Result<Claims, TokenError> {
        // A token is `HEADER.CLAIMS.SIGNATURE`, and the signature covers the first two parts.
        let (signed, encoded_signature) = token.rsplit_once('.').ok_or(TokenError::Malformed)?;
        let (encoded_header, encoded_claims) =
            signed.split_once('.').ok_or(TokenError::Malformed)?;
        if HEADER_BYTES_MAX < encoded_header.len() {
            return Err(TokenError::Malformed);
        }
        let header = decode_json(encoded_header).ok_or(TokenError::Malformed)?;
        let signature = decode_base64(encoded_signature).ok_or(TokenError::Malformed)?;
        let algorithm = header["alg"].as_str().ok_or(TokenError::Malformed)?;
        // `crit` lists extensions that a verifier must understand, and none is supported here.
        if !header["crit"].is_null() {
            return Err(TokenError::Malformed);
        }

        // A token that names no key may be signed with any of them.
        let key_id = header["kid"].as_str();
        let matches_id = |key: &Value| key_id.is_none_or(|key_id| key["kid"] == key_id);
        if !self.keys.iter().any(matches_id) {
            return Err(TokenError::UnknownKey(quoted(key_id.unwrap_or_default())));
        }
        let allows_algorithm = |key: &Value| key["alg"].is_null() || key["alg"] == algorithm;
        let is_authentic =
            self.keys.iter().filter(|key| matches_id(key) && allows_algorithm(key)).any(|key| {
                check_signature(key, algorithm, signed.as_bytes(), &signature).is_some()
            });
        if !is_authentic {
            return Err(TokenError::Signature(quoted(algorithm)));
        }

        let claims = decode_json(encoded_claims).ok_or(TokenError::Malformed)?;
        expected.check(&claims, now)
    }
}

impl Expected {
    fn check(&self, claims: &Value, now: i64) -> Result<Claims, TokenError> {
        let expires = time_claim(claims, "exp")?;
        // The time of issue must be present, but its value does not matter.
        time_claim(claims, "iat")?;
        if expires <= now - self.skew_seconds {
            return Err(claim_error("exp", "says that it has expired"));
        }
        if !claims["nbf"].is_null() {
            let not_before = time_claim(claims, "nbf")?;
            if now + self.skew_seconds < not_before {
                return Err(claim_error("nbf", "says that it is not valid yet"));
            }
        }

        if self.issuer.as_ref().is_some_and(|issuer| claims["iss"] != *issuer) {
            return Err(claim_error("iss", "is not sasl.oauthbearer.expected.issuer"));
        }
        if !self.accepts_audience(&claims["aud"]) {
            return Err(claim_error("aud", "is not in sasl.oauthbearer.expected.audience"));
        }

        let subject = claims[&self.subject_claim].as_str().unwrap_or_default().trim_matches(' ');
        if subject.is_empty() {
            return Err(claim_error(&self.subject_claim, "is missing or empty"));
        }
        Ok(Claims { subject: subject.to_owned(), expires })
    }

    /// Checks the claim `aud`, which is absent, one audience, or a list of them.
    fn accepts_audience(&self, claim: &Value) -> bool {
        let is_expected =
            |audience: &Value| self.audiences.iter().any(|expected| audience == expected);
        match claim {
            Value::Null => self.audiences.is_empty(),
            Value::Array(audiences) => audiences.iter().any(is_expected),
            audience => is_expected(audience),
        }
    }
}

fn claim_error(name: &str, why: &'static str) -> TokenError {
    TokenError::Claim(name.to_owned(), why)
}

/// Reads a claim that holds a time, rounded down to whole seconds since the epoch.
fn time_claim(claims: &Value, name: &str) -> Result<i64, TokenError> {
    let invalid = || claim_error(name, "is missing or no time");
    let seconds = claims[name].as_f64().ok_or_else(invalid)?;
    // The conversion goes through text, so that a number outside the range of `i64` is an error.
    seconds.floor().to_string().parse().map_err(|_| invalid())
}

/// Returns the expiry that a token claims, in seconds since the epoch. It is meant for the token's
/// holder, who has no keys to verify the claim.
pub fn unverified_expiry(token: &str) -> Option<i64> {
    let encoded_claims = token.split('.').nth(1)?;
    let claims = decode_json(encoded_claims)?;
    claims["exp"].as_i64()
}

fn decode_base64(text: &str) -> Option<Vec<u8>> {
    BASE64_URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

fn decode_json(base64: &str) -> Option<Value> {
    let json = decode_base64(base64)?;
    serde_json::from_slice(&json).ok()
}

/// Returns `None` if the signature is wrong, or if the key is malformed or not for this algorithm.
fn check_signature(key: &Value, algorithm: &str, signed: &[u8], signature: &[u8]) -> Option<()> {
    let verify_rsa = |scheme| {
        let modulus = key_number(key, "n")?;
        let exponent = key_number(key, "e")?;
        RsaPublicKeyComponents { n: modulus, e: exponent }.verify(scheme, signed, signature).ok()
    };
    let verify_curve = |scheme: &'static dyn VerificationAlgorithm, point: Vec<u8>| {
        UnparsedPublicKey::new(scheme, point).verify(signed, signature).ok()
    };

    let curve_or_type = key["crv"].as_str().or(key["kty"].as_str())?;
    match (algorithm, curve_or_type) {
        ("RS256", "RSA") => verify_rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
        ("RS384", "RSA") => verify_rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
        ("RS512", "RSA") => verify_rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
        ("PS256", "RSA") => verify_rsa(&signature::RSA_PSS_2048_8192_SHA256),
        ("PS384", "RSA") => verify_rsa(&signature::RSA_PSS_2048_8192_SHA384),
        ("PS512", "RSA") => verify_rsa(&signature::RSA_PSS_2048_8192_SHA512),
        ("ES256", "P-256") => verify_curve(&signature::ECDSA_P256_SHA256_FIXED, ec_point(key, 32)?),
        ("ES384", "P-384") => verify_curve(&signature::ECDSA_P384_SHA384_FIXED, ec_point(key, 48)?),
        ("EdDSA", "Ed25519") => verify_curve(&signature::ED25519, key_bytes(key, "x")?),
        _ => None,
    }
}

/// Decodes a field of a key, which may use the standard or the URL-safe alphabet of Base64.
fn key_bytes(key: &Value, field: &str) -> Option<Vec<u8>> {
    let url_safe = key[field].as_str()?.replace('+', "-").replace('/', "_");
    decode_base64(&url_safe)
}

/// Decodes a number of a key, without leading zeros. Providers written in Java add such a zero.
fn key_number(key: &Value, field: &str) -> Option<Vec<u8>> {
    let bytes = key_bytes(key, field)?;
    Some(bytes.into_iter().skip_while(|byte| *byte == 0).collect())
}

/// Encodes the point of an EC key in the uncompressed form, whose coordinates have a fixed size.
fn ec_point(key: &Value, coordinate_bytes: usize) -> Option<Vec<u8>> {
    const UNCOMPRESSED: u8 = 4;
    let mut point = vec![UNCOMPRESSED];
    for field in ["x", "y"] {
        let coordinate = key_number(key, field)?;
        let padding_bytes = coordinate_bytes.checked_sub(coordinate.len())?;
        point.extend(std::iter::repeat_n(0, padding_bytes));
        point.extend(coordinate);
    }
    Some(point)
}
