//! Reads a store's error document, and names the cause and the remedy.

use std::time::Duration;

use super::retry::FailureKind;
use super::transport::{Answer, ERROR_BYTES_MAX};
use super::xml;
use crate::security::quoted;
use crate::units::u64_of;

/// A store's text is withheld if it shares this many bytes in a row with a secret.
const SHARED_BYTES_MAX: usize = 10;
/// A longer word of a store's text may be a signature or an encoded secret.
const WORD_BYTES_MAX: usize = 39;
const TEXT_BYTES_MAX: usize = 1000;

/// An answer that is no success. Its texts are the store's, and may repeat our credentials.
pub struct Refusal {
    status: u16,
    /// Empty if the answer is no error document.
    pub code: String,
    message: String,
    /// The bucket's region, if the store names it.
    pub region: Option<String>,
    retry_after: Duration,
}

/// The facts about a request that its refusal is explained with.
pub struct Context<'a> {
    pub origin: &'a str,
    /// The variable that sets the endpoint.
    pub variable: &'a str,
    pub permission: &'a str,
    /// The source of the credentials.
    pub source: &'a str,
    pub secrets: &'a [&'a str],
}

impl Refusal {
    pub fn read(answer: &Answer) -> Refusal {
        let is_small = u64_of(answer.body.len()) <= ERROR_BYTES_MAX;
        let document = is_small.then(|| xml::parse(&answer.body)).flatten();
        let root = document.as_ref().map(|it| it.root_element());
        let root = root.filter(|it| matches!(it.tag_name().name(), "Error" | "ErrorResponse"));
        let field = |name| xml::text(root?, name).map(str::trim);
        let message = field("Message").unwrap_or_default();
        let expected = || message.split_once("expecting '")?.1.split('\'').next();
        let region = answer.header("x-amz-bucket-region").or(field("Region")).or_else(expected);
        let seconds = answer.header("retry-after").and_then(|it| it.parse().ok());
        Refusal {
            status: answer.status,
            code: field("Code").unwrap_or_default().to_owned(),
            message: message.to_owned(),
            region: region.map(str::to_owned),
            retry_after: Duration::from_secs(seconds.unwrap_or(0)),
        }
    }

    pub fn kind(&self) -> FailureKind {
        const TRANSIENT_CODES: [&str; 12] = [
            "BadDigest",
            "IDPCommunicationError",
            "IncompleteBody",
            "InternalError",
            "OperationAborted",
            "RequestLimitExceeded",
            "RequestThrottled",
            "RequestTimeout",
            "ServiceUnavailable",
            "SlowDown",
            "Throttling",
            "ThrottlingException",
        ];
        let is_transient = matches!(self.status, 408 | 429 | 499 | 500 | 502..=504 | 509 | 520..);
        match is_transient || TRANSIENT_CODES.contains(&self.code.as_str()) {
            true => FailureKind::Transient(self.retry_after),
            false => FailureKind::Permanent,
        }
    }

    /// Whether newer credentials could help.
    pub fn is_about_credentials(&self) -> bool {
        self.code.contains("Token")
            || matches!(self.code.as_str(), "InvalidAccessKeyId" | "SignatureDoesNotMatch")
    }

    /// The status, and as much of the store's own words as is safe to show.
    pub fn detail(&self, secrets: &[&str]) -> String {
        let mut detail = format!("HTTP {}", self.status);
        if is_showable(&self.code, secrets) {
            detail = format!("{detail} {}", self.code.escape_debug());
        }
        if is_showable(&self.message, secrets) {
            detail = format!("{detail}: {}", quoted(&self.message));
        }
        detail
    }

    /// The cause and the remedy.
    pub fn explain(&self, context: &Context<'_>) -> String {
        let Context { origin, variable, permission, source, secrets } = *context;
        let say = |cause: &str, remedy: &str| {
            format!("{origin} {cause} ({}); {remedy}", self.detail(secrets))
        };
        let check_keys = format!("check the credentials from {source}");
        let not_s3 = || {
            let remedy = format!(
                "set {variable} to the scheme and port of the S3 API, not of a web console"
            );
            say("does not answer as an S3 store", &remedy)
        };
        match (self.code.as_str(), self.status) {
            ("InvalidAccessKeyId", _) => {
                say("does not know the access key id", &format!("{check_keys}, and {variable}"))
            }
            ("SignatureDoesNotMatch", _) => say("rejects the secret access key", &check_keys),
            ("ExpiredToken" | "InvalidToken" | "InvalidTokenId" | "TokenRefreshRequired", _) => {
                say(
                    "says that the session token has expired or is invalid",
                    &format!("renew the credentials from {source}"),
                )
            }
            ("NoSuchBucket", _) => say(
                "says that the bucket does not exist",
                &format!("create it, or check its name and {variable}"),
            ),
            ("NoSuchKey", _) => say(
                "takes the bucket for an object",
                &format!("remove the bucket's name from {variable}"),
            ),
            ("InvalidBucketName", _) => {
                say("rejects the bucket name", "use 3 to 63 small letters, digits and hyphens")
            }
            ("InvalidObjectState", _) => say(
                "has archived the object",
                "restore it in the store, and exempt the prefix from archiving lifecycle rules",
            ),
            ("RequestTimeTooSkewed", _) => say("has another time", "set this host's clock"),
            (
                "PermanentRedirect"
                | "IllegalLocationConstraintException"
                | "AuthorizationQueryParametersError",
                _,
            )
            | (_, 301) => say(
                "does not serve the bucket in this region",
                &format!("set AWS_REGION, or {variable}, to that of the bucket"),
            ),
            ("EntityTooLarge", _) | (_, 413) => {
                say("refuses an upload of this size", "raise the limit of the store or its proxy")
            }
            (code, status) if status == 507 || code.contains("Quota") => {
                say("is full", "free some space in the store, or raise the bucket's quota")
            }
            ("AccessDenied", _) | (_, 401 | 403) => {
                say("denied access", &format!("{check_keys}, and allow them {permission}"))
            }
            _ if self.kind() != FailureKind::Permanent => {
                say("is overloaded or failing", "try again later, or raise AWS_MAX_ATTEMPTS")
            }
            ("", _) => not_s3(),
            // MinIO's console has no error code of its own.
            _ if self.message.contains("API port") => not_s3(),
            _ => say(&format!("refused {permission}"), "check the bucket's settings in the store"),
        }
    }
}

fn is_showable(text: &str, secrets: &[&str]) -> bool {
    let decoded = percent_encoding::percent_decode_str(text).decode_utf8_lossy();
    let shares = |secret: &&str| {
        let length = secret.len().clamp(1, SHARED_BYTES_MAX);
        let mut parts = [text, &decoded].into_iter().flat_map(|it| it.as_bytes().windows(length));
        parts.any(|part| secret.as_bytes().windows(length).any(|it| it == part))
    };
    (1..=TEXT_BYTES_MAX).contains(&text.len())
        && !decoded.contains('=')
        && text.split([' ', ':', '/']).all(|word| word.len() <= WORD_BYTES_MAX)
        && !secrets.iter().any(shares)
}
