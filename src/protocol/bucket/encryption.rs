//! The header that asks the store to encrypt an upload. A bucket's policy may demand it.

use super::configured::ENCRYPTION;
use super::environment::{ENCRYPTION_VARIABLE, Settings};
use super::error::SettingError;

pub const HEADER: &str = "x-amz-server-side-encryption";

const ALGORITHMS: [&str; 3] = ["AES256", "aws:kms", "aws:kms:dsse"];

/// The header's value, or `None` if the header is not sent.
pub fn algorithm(settings: &Settings<'_>) -> Result<Option<&'static str>, SettingError> {
    let Some(setting) = settings.first(&[ENCRYPTION, ENCRYPTION_VARIABLE]) else {
        return Ok(None);
    };
    let known = ALGORITHMS.into_iter().find(|name| name.eq_ignore_ascii_case(setting.value));
    if known.is_none() {
        let choices = "AES256, aws:kms or aws:kms:dsse";
        return Err(SettingError::UnknownValue { name: setting.name, choices });
    }
    Ok(known)
}
