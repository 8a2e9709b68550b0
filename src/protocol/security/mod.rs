//! Certificates, passwords and tokens, for both the broker and the client. The cryptography comes
//! from rustls, ring and RustCrypto; this module implements the formats around it. An error message
//! is a sentence for an operator, and never contains a secret.
//!
//! This module is not a stable interface.

#[doc(hidden)]
pub mod der;

#[doc(hidden)]
pub mod x509;

mod ber;

mod pbe;

mod item;

mod pkcs12;

mod jks;

mod key_choice;

#[doc(hidden)]
pub mod keystore;

mod signature;

mod path;

#[doc(hidden)]
pub mod trust;

mod server_name;

pub mod principal;

pub mod tls;

pub mod protocol;

pub mod jaas;

pub mod scram;

pub mod http;

pub mod jwt;

pub use keystore::{FileError, PEM_AS_PATH, read_file};

/// Shortens, quotes and escapes untrusted text, so that it can be part of a log line.
pub fn quoted(text: &str) -> String {
    const CHARACTERS_MAX: usize = 200;
    let start: String = text.chars().take(CHARACTERS_MAX).collect();
    format!("{start:?}")
}

/// The current time in seconds since the epoch.
pub fn unix_seconds() -> i64 {
    i64::try_from(rustls::pki_types::UnixTime::now().as_secs()).unwrap_or(i64::MAX)
}
