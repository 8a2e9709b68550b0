//! Reads a store's error document, and names the cause and the remedy.

use std::time::Duration;

use super::configured::ENCRYPTION;
use super::environment::ENCRYPTION_VARIABLE;
use super::error::{AttemptError, Cause, FailureKind};
use super::transport::{ERROR_BYTES_MAX, HttpResponse};
use super::xml;
use crate::security::quoted;
use crate::units::u64_of;

/// A store's text is withheld if it shares this many bytes in a row with a secret.
const SHARED_BYTES_MAX: usize = 10;
/// A longer word of a store's text may be a signature or an encoded secret.
const WORD_BYTES_MAX: usize = 39;
const TEXT_BYTES_MAX: usize = 1000;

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

/// A response that is no success. Its texts are the store's, and may repeat our credentials.
pub struct Refusal {
    status: u16,
    /// Empty if the response is no error document.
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
    /// Whether the request is an upload that does not ask for encryption.
    pub lacks_encryption: bool,
}

/// The meaning of a refusal. Stores differ in the codes and statuses that they use for each.
#[derive(Clone, Copy)]
enum Reason {
    UnknownKeyId,
    WrongSecret,
    InvalidToken,
    NoBucket,
    BucketTakenForObject,
    InvalidBucketName,
    Archived,
    WrongClock,
    WrongRegion,
    TooLarge,
    Full,
    Denied,
    Overloaded,
    NotS3,
    Unknown,
}

impl Refusal {
    pub fn read(response: &HttpResponse) -> Refusal {
        let is_small = u64_of(response.body.len()) <= ERROR_BYTES_MAX;
        let document = if is_small { xml::parse(&response.body) } else { None };
        let root = document.as_ref().map(|document| document.root_element());
        let root = root.filter(|root| matches!(root.tag_name().name(), "Error" | "ErrorResponse"));
        let field = |name| xml::text(root?, name).map(str::trim);
        let message = field("Message").unwrap_or_default();
        let named_region = response.header("x-amz-bucket-region").or(field("Region"));
        let region = named_region.or_else(|| expected_region(message));
        let seconds = response.header("retry-after").and_then(|text| text.parse().ok());
        Refusal {
            status: response.status,
            code: field("Code").unwrap_or_default().to_owned(),
            message: message.to_owned(),
            region: region.map(str::to_owned),
            retry_after: Duration::from_secs(seconds.unwrap_or(0)),
        }
    }

    pub fn kind(&self) -> FailureKind {
        let is_transient = matches!(self.status, 408 | 429 | 499 | 500 | 502..=504 | 509 | 520..);
        if is_transient || TRANSIENT_CODES.contains(&self.code.as_str()) {
            FailureKind::Transient(self.retry_after)
        } else {
            FailureKind::Permanent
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

    /// The failure of the request, with the cause and the remedy.
    pub fn explain(&self, context: &Context<'_>) -> AttemptError {
        let reason = self.reason();
        let cause = match reason {
            Reason::Full => Cause::Full,
            Reason::Archived => Cause::Archived,
            Reason::NoBucket => Cause::NoBucket,
            Reason::Denied if self.status == 403 => Cause::Denied,
            _ => Cause::Other,
        };
        let why = format!(
            "{} {} ({}); {}",
            context.origin,
            reason.predicate(context),
            self.detail(context.secrets),
            reason.remedy(context)
        );
        AttemptError { kind: self.kind(), cause, why }
    }

    fn reason(&self) -> Reason {
        match self.code.as_str() {
            "InvalidAccessKeyId" => Reason::UnknownKeyId,
            "SignatureDoesNotMatch" => Reason::WrongSecret,
            "ExpiredToken" | "InvalidToken" | "InvalidTokenId" | "TokenRefreshRequired" => {
                Reason::InvalidToken
            }
            "NoSuchBucket" => Reason::NoBucket,
            "NoSuchKey" => Reason::BucketTakenForObject,
            "InvalidBucketName" => Reason::InvalidBucketName,
            "InvalidObjectState" => Reason::Archived,
            "RequestTimeTooSkewed" => Reason::WrongClock,
            "PermanentRedirect"
            | "IllegalLocationConstraintException"
            | "AuthorizationQueryParametersError" => Reason::WrongRegion,
            _ if self.status == 301 => Reason::WrongRegion,
            code if self.status == 413 || code == "EntityTooLarge" => Reason::TooLarge,
            code if self.status == 507 || code.contains("Quota") => Reason::Full,
            code if matches!(self.status, 401 | 403) || code == "AccessDenied" => Reason::Denied,
            _ if self.kind() != FailureKind::Permanent => Reason::Overloaded,
            "" => Reason::NotS3,
            // MinIO's console has no error code of its own.
            _ if self.message.contains("API port") => Reason::NotS3,
            _ => Reason::Unknown,
        }
    }
}

impl Reason {
    /// The rest of a sentence whose subject is the store.
    fn predicate(self, context: &Context<'_>) -> String {
        let predicate = match self {
            Reason::UnknownKeyId => "does not know the access key id",
            Reason::WrongSecret => "rejects the secret access key",
            Reason::InvalidToken => "says that the session token has expired or is invalid",
            Reason::NoBucket => "says that the bucket does not exist",
            Reason::BucketTakenForObject => "takes the bucket for an object",
            Reason::InvalidBucketName => "rejects the bucket name",
            Reason::Archived => "has archived the object",
            Reason::WrongClock => "has another time",
            Reason::WrongRegion => "does not serve the bucket in this region",
            Reason::TooLarge => "refuses an upload of this size",
            Reason::Full => "is full",
            Reason::Denied => "denied access",
            Reason::Overloaded => "is overloaded or failing",
            Reason::NotS3 => "does not answer as an S3 store",
            Reason::Unknown => return format!("refused {}", context.permission),
        };
        predicate.to_owned()
    }

    fn remedy(self, context: &Context<'_>) -> String {
        let Context { variable, permission, source, .. } = *context;
        let check_keys = format!("check the credentials from {source}");
        match self {
            Reason::UnknownKeyId => format!("{check_keys}, and {variable}"),
            Reason::WrongSecret => check_keys,
            Reason::InvalidToken => format!("renew the credentials from {source}"),
            Reason::NoBucket => format!("create it, or check its name and {variable}"),
            Reason::BucketTakenForObject => format!("remove the bucket's name from {variable}"),
            Reason::InvalidBucketName => "use 3 to 63 small letters, digits and hyphens".into(),
            Reason::Archived => {
                "restore it in the store, and exempt the prefix from archiving lifecycle rules"
                    .into()
            }
            Reason::WrongClock => "set this host's clock".into(),
            Reason::WrongRegion => format!("set AWS_REGION, or {variable}, to that of the bucket"),
            Reason::TooLarge => "raise the limit of the store or its proxy".into(),
            Reason::Full => "free some space in the store, or raise the bucket's quota".into(),
            Reason::Denied if context.lacks_encryption => format!(
                "{check_keys}, and allow them {permission}. If the bucket's policy demands \
                 encryption, set {ENCRYPTION} or {ENCRYPTION_VARIABLE}"
            ),
            Reason::Denied => format!("{check_keys}, and allow them {permission}"),
            Reason::Overloaded => "try again later, or raise AWS_MAX_ATTEMPTS".into(),
            Reason::NotS3 => {
                format!("set {variable} to the scheme and port of the S3 API, not of a web console")
            }
            Reason::Unknown => "check the bucket's settings in the store".into(),
        }
    }
}

/// The region in a message such as "'us-east-1' is wrong; expecting 'eu-west-1'".
fn expected_region(message: &str) -> Option<&str> {
    let (_, rest) = message.split_once("expecting '")?;
    rest.split('\'').next()
}

fn is_showable(text: &str, secrets: &[&str]) -> bool {
    if text.is_empty() || TEXT_BYTES_MAX < text.len() {
        return false;
    }
    let decoded = percent_encoding::percent_decode_str(text).decode_utf8_lossy();
    let has_parameter = decoded.contains('=');
    let has_long_word = text.split([' ', ':', '/']).any(|word| WORD_BYTES_MAX < word.len());
    let has_secret =
        secrets.iter().any(|secret| has_part_of(text, secret) || has_part_of(&decoded, secret));
    !(has_parameter || has_long_word || has_secret)
}

fn has_part_of(text: &str, secret: &str) -> bool {
    let length = secret.len().clamp(1, SHARED_BYTES_MAX);
    let mut secret_parts = secret.as_bytes().windows(length);
    secret_parts.any(|wanted| text.as_bytes().windows(length).any(|part| part == wanted))
}
