//! The errors of the client. No message holds a key, a token or a signed URL.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use super::configured::{KEYS, KEYS_FILE};
use super::environment::INSTANCE_ROLE_VARIABLE;
use crate::security::FileError;

/// One line with the location, the cause and the remedy. It holds no key, token or signed URL.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}")]
pub struct BucketError {
    message: String,
    cause: Cause,
}

/// The causes of a failure that callers tell apart.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    Full,
    Archived,
    NoBucket,
    /// Some stores also deny the access to a key that does not exist.
    Denied,
    Other,
}

/// The failure of one attempt, or of the last attempt at a request.
#[derive(Debug)]
pub struct AttemptError {
    pub kind: FailureKind,
    pub cause: Cause,
    /// The cause and the remedy, in words.
    pub why: String,
}

/// Decides whether and when a request is repeated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FailureKind {
    Permanent,
    /// The next attempt may succeed, and should wait at least this long.
    Transient(Duration),
    Unreachable,
    Timeout,
    /// The cause is removed. The request is repeated at once, which does not count as an attempt.
    Corrected,
}

/// A fault of a setting, a variable or a file. A `name` is the one under which the user set it.
#[derive(Debug, thiserror::Error)]
pub enum SettingError {
    #[error("{0}")]
    UnreadableFile(FileError),
    #[error("line {line} of {} is not NAME = VALUE in a [section]; correct it", path.display())]
    Syntax { path: PathBuf, line: usize },
    #[error(
        "the profile {profile:?} is neither in {} nor in {}; add it, or change AWS_PROFILE",
        credentials_file.display(), config_file.display()
    )]
    UnknownProfile { profile: String, credentials_file: PathBuf, config_file: PathBuf },
    #[error("{} has no section [services {section}]; add it", config_file.display())]
    UnknownServices { section: String, config_file: PathBuf },
    #[error("{name} is unknown; write {choices}")]
    UnknownValue { name: String, choices: &'static str },
    #[error("{name} must be {expected}")]
    Malformed { name: String, expected: &'static str },
    #[error("{name} is no valid URL; write {form}")]
    InvalidUrl { name: String, form: &'static str },
    #[error(
        "{name} takes no keys or options; remove them, and set AWS_ACCESS_KEY_ID and \
         AWS_SECRET_ACCESS_KEY"
    )]
    UrlWithKeys { name: String },
    #[error("{name} is not supported; set {variable} to that endpoint")]
    UnsupportedEndpoint { name: String, variable: String },
    #[error("the bucket and the endpoint make no host name; set addressing_style = path")]
    NoHostName,
    #[error("{name} is no region; write one such as eu-west-1")]
    InvalidRegion { name: String },
    #[error("AWS has no region {0}; change AWS_REGION")]
    UnknownRegion(String),
    #[error("{name}: {why}; name a PEM file of certificates")]
    Bundle { name: String, why: String },
    #[error("{0}")]
    SystemCertificates(String),
    #[error("{} and {} are both set; keep one", KEYS[0], KEYS_FILE)]
    TwoSourcesOfKeys,
    #[error("{file}: {0}", file = KEYS_FILE)]
    KeysFile(Box<SettingError>),
    #[error("{} has several sets of keys; keep one", .0.display())]
    SeveralKeys(PathBuf),
    #[error(
        "{} lacks a key; write the lines AWS_ACCESS_KEY_ID=ID and AWS_SECRET_ACCESS_KEY=SECRET",
        .0.display()
    )]
    IncompleteKeys(PathBuf),
    #[error("{name} is set without {missing}; set both")]
    Unpaired { name: String, missing: &'static str },
    #[error("{name} holds a token; name the token's file")]
    TokenForFile { name: String },
    #[error("the web identity has no role; set AWS_ROLE_ARN")]
    NoRole,
    #[error(
        "{name}: {method} is not supported; set the variables that 'aws configure \
         export-credentials --format env' prints"
    )]
    UnsupportedLogin { name: String, method: &'static str },
    #[error("{name} contradicts {other}; remove one of them")]
    Contradiction { name: String, other: String },
    #[error("cannot read {profile}: {error}; set HOME to this user's directory")]
    UnreadableProfile { profile: String, error: io::Error },
    #[error(
        "no credentials were found, and the metadata service of an instance or container is not \
         asked; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or add keys to {profile}, or on \
         EC2 set {variable}=true", variable = INSTANCE_ROLE_VARIABLE
    )]
    NoCredentials { profile: String },
}

impl BucketError {
    /// Whether the store refuses uploads for lack of space. It may still accept deletions.
    pub fn is_full(&self) -> bool {
        self.cause == Cause::Full
    }

    /// Whether the object exists, but is in an archive from which the store does not serve it.
    pub fn is_archived(&self) -> bool {
        self.cause == Cause::Archived
    }

    /// Whether the store says that the bucket does not exist.
    pub fn is_bucket_missing(&self) -> bool {
        self.cause == Cause::NoBucket
    }

    pub(super) fn new(cause: Cause, message: &str) -> BucketError {
        BucketError { message: message.replace(char::is_control, "\u{fffd}"), cause }
    }
}

impl AttemptError {
    pub fn new(kind: FailureKind, why: String) -> AttemptError {
        AttemptError { kind, cause: Cause::Other, why }
    }

    pub fn permanent(why: String) -> AttemptError {
        AttemptError::new(FailureKind::Permanent, why)
    }

    pub fn transient(why: String) -> AttemptError {
        AttemptError::new(FailureKind::Transient(Duration::ZERO), why)
    }
}
