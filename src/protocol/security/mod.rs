//! Certificates, passwords and tokens, as broker and client both need them. The cryptography is
//! that of rustls, ring and RustCrypto; here are the formats around it. An error is a sentence for
//! an operator and never holds a secret.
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

pub use keystore::{PEM_AS_PATH, read_file};

/// The start of a stranger's text, quoted and escaped, for a log line.
pub fn quoted(text: &str) -> String {
    const CHARACTERS_MAX: usize = 200;
    format!("{:?}", text.chars().take(CHARACTERS_MAX).collect::<String>())
}

/// Seconds since the epoch.
pub fn unix_seconds() -> i64 {
    i64::try_from(rustls::pki_types::UnixTime::now().as_secs()).unwrap_or(i64::MAX)
}
