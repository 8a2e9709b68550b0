//! The operations of S3's API: how each is signed, and which responses count as its success.

use jiff::Timestamp;
use md5::{Digest, Md5};
use rusty_s3::{Credentials, Method};
use url::Url;

use super::encryption;
use super::endpoint::Endpoint;
use super::error::AttemptError;
use super::refusal::Refusal;
use super::transport::{HttpResponse, Outgoing, Payload, Transport};
use crate::security::unix_seconds;
use crate::units::usize_of;

const SIGNATURE_LIFETIME_SECONDS: u64 = 900;
/// A page has 1,000 keys of up to 1,024 bytes, and URL encoding can triple them.
const PAGE_BYTES_MAX: u64 = 8 << 20;

/// An operation of S3's API.
#[derive(Clone, Copy)]
pub enum Action<'a> {
    Put { body: Payload<'a>, md5: &'a str },
    Get { bytes_max: u64 },
    Range { at: u64, bytes: u64 },
    List { prefix: &'a str, after: Option<&'a str>, token: Option<&'a str> },
    Delete,
}

/// The values that one attempt is signed with. Other threads may correct the client's own values
/// meanwhile.
pub struct Attempt<'a> {
    pub action: Action<'a>,
    pub url: Url,
    pub endpoint: Endpoint,
    pub keys: Credentials,
    pub skew_seconds: i64,
    /// The algorithm with which the store is to encrypt an upload.
    pub encryption: Option<&'static str>,
}

impl Attempt<'_> {
    pub fn send(
        &self,
        transport: &Transport,
        is_timeout_final: bool,
    ) -> Result<HttpResponse, AttemptError> {
        // The signature needs both the parameters and the headers sorted by name.
        let mut query = Vec::new();
        let mut headers = Vec::new();
        let mut body = None;
        let range;
        match self.action {
            Action::Put { body: payload, md5 } => {
                body = Some(payload);
                headers.push(("content-md5", md5));
                if let Some(algorithm) = self.encryption {
                    headers.push((encryption::HEADER, algorithm));
                }
            }
            Action::Range { at, bytes } => {
                range = format!("bytes={at}-{}", at + bytes - 1);
                headers.push(("range", range.as_str()));
            }
            Action::List { prefix, after, token } => {
                if let Some(token) = token {
                    query.push(("continuation-token", token));
                }
                query.extend([("encoding-type", "url"), ("list-type", "2"), ("prefix", prefix)]);
                if let Some(key) = after {
                    query.push(("start-after", key));
                }
            }
            Action::Get { .. } | Action::Delete => {}
        }
        let url = self.sign(&query, &headers);
        let method = self.action.method().to_str();
        transport.exchange(&Outgoing {
            method: method.parse().expect("S3's methods are those of HTTP"),
            url: &url,
            headers: &headers,
            body,
            response_bytes_max: self.action.response_bytes_max(),
            is_timeout_final,
        })
    }

    fn sign<'a>(&self, query: &[(&'a str, &'a str)], headers: &[(&'a str, &'a str)]) -> Url {
        let store_time = Timestamp::from_second(unix_seconds() + self.skew_seconds);
        rusty_s3::signing::sign(
            &store_time.unwrap_or_default(),
            self.action.method(),
            self.url.clone(),
            self.keys.key(),
            self.keys.secret(),
            self.keys.token(),
            self.endpoint.region(),
            SIGNATURE_LIFETIME_SECONDS,
            query.iter().copied(),
            headers.iter().copied(),
        )
    }
}

impl Action<'_> {
    pub fn permission(self) -> &'static str {
        match self {
            Action::Put { .. } => "s3:PutObject",
            // Without the right to list, S3 answers for an absent key with a denial.
            Action::Get { .. } | Action::Range { .. } => "s3:GetObject and s3:ListBucket",
            Action::List { .. } => "s3:ListBucket",
            Action::Delete => "s3:DeleteObject",
        }
    }

    /// Whether an absent key is an outcome of this operation, and no error.
    pub fn allows_absence(self) -> bool {
        match self {
            Action::Get { .. } | Action::Range { .. } | Action::Delete => true,
            Action::Put { .. } | Action::List { .. } => false,
        }
    }

    /// The status alone proves nothing: S3 can send an error inside a 200, and a web console
    /// answers every request with its page. An object may hold any text, but comes with an ETag.
    pub fn is_success(self, response: &HttpResponse, refusal: &Refusal) -> bool {
        let content_type = response.header("content-type").unwrap_or_default();
        let is_page = content_type.starts_with("text/html");
        let is_error = !refusal.code.is_empty();
        let has_etag = response.header("etag").is_some();
        let text = response.body.trim_ascii();
        match (self, response.status) {
            (Action::Get { .. }, 200) | (Action::Range { .. }, 200 | 206) => {
                has_etag || !(is_page || is_error)
            }
            (Action::List { .. }, 200) => !is_error && (!is_page || text.starts_with(b"<?xml")),
            (Action::Put { .. } | Action::Delete, 200 | 201 | 204) => {
                text.is_empty() || (has_etag && !is_page && !is_error)
            }
            _ => false,
        }
    }

    /// The body of a successful response, provided that it is complete.
    pub fn body(self, mut response: HttpResponse) -> Result<Vec<u8>, AttemptError> {
        let received = response.body.len();
        let bytes_max = match self {
            Action::Range { bytes, .. } if usize_of(bytes) == received => return Ok(response.body),
            Action::Range { at: 1.., bytes } if usize_of(bytes) < received => {
                let why = "the answer ignores the header Range; make the store's proxy pass it on";
                return Err(AttemptError::permanent(why.to_owned()));
            }
            Action::Range { bytes, .. } => usize_of(bytes - 1),
            Action::Get { bytes_max } => usize_of(bytes_max),
            Action::Put { .. } | Action::List { .. } | Action::Delete => return Ok(response.body),
        };
        if bytes_max < received {
            response.body.truncate(bytes_max + 1);
        } else if !is_complete(&response) {
            let why = "the object came without its length and may be cut; make the store's proxy \
                       pass on Content-Length";
            return Err(AttemptError::transient(why.to_owned()));
        }
        Ok(response.body)
    }

    fn method(self) -> Method {
        match self {
            Action::Put { .. } => Method::Put,
            Action::Get { .. } | Action::Range { .. } | Action::List { .. } => Method::Get,
            Action::Delete => Method::Delete,
        }
    }

    fn response_bytes_max(self) -> u64 {
        match self {
            Action::Get { bytes_max } => bytes_max,
            Action::Range { bytes, .. } => bytes,
            Action::List { .. } => PAGE_BYTES_MAX,
            Action::Put { .. } | Action::Delete => 0,
        }
    }
}

/// Whether the body is known to be complete. If the response has no framing and ends with its
/// connection, only an ETag that equals the body's MD5 proves that.
fn is_complete(response: &HttpResponse) -> bool {
    if response.header("content-length").is_some() || response.header("transfer-encoding").is_some()
    {
        return true;
    }
    let Some(etag) = response.header("etag") else { return false };
    let md5 = u128::from_be_bytes(Md5::digest(&response.body).into());
    u128::from_str_radix(etag.trim_matches('"'), 16) == Ok(md5)
}
