//! Signs a request, judges its answer, and applies the store's corrections: of the region, the
//! clock and the URL.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Mutex, PoisonError};

use jiff::Timestamp;
use md5::{Digest, Md5};
use rusty_s3::{Credentials, Method};
use url::Url;

use super::credentials::Provider;
use super::endpoint::{Endpoint, may_follow, origin, url_setting};
use super::environment::Environment;
use super::refusal::{Context, Refusal};
use super::retry::{Failure, FailureKind, Retries};
use super::transport::{Answer, Outgoing, Payload, Transport};
use crate::security::unix_seconds;
use crate::units::usize_of;

const SIGNATURE_LIFETIME_SECONDS: u64 = 900;
/// A smaller difference between the clocks cannot be the cause of a refusal.
const SKEW_SECONDS_MIN: u64 = 30;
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

/// The state that all requests to one bucket share.
pub struct Client {
    pub transport: Transport,
    environment: Environment,
    provider: Provider,
    retries: Retries,
    endpoint: Mutex<Endpoint>,
    /// The store's clock minus ours.
    skew_seconds: AtomicI64,
}

/// The values that one attempt is signed with. Other threads may correct the client's meanwhile.
struct Attempt<'a> {
    action: Action<'a>,
    url: Url,
    endpoint: Endpoint,
    keys: Credentials,
    skew_seconds: i64,
}

impl Client {
    pub fn new(bucket: &str, environment: Environment) -> Result<Client, String> {
        let settings = environment.settings()?;
        let endpoint = Endpoint::read(&settings, bucket)?;
        Ok(Client {
            provider: Provider::find(&settings)?,
            transport: Transport::new(&settings, &endpoint.url(""), url_setting(&settings))?,
            retries: Retries::read(&settings)?,
            endpoint: Mutex::new(endpoint),
            skew_seconds: 0.into(),
            environment,
        })
    }

    pub fn endpoint(&self) -> Endpoint {
        self.endpoint.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn credentials_source(&self) -> &str {
        &self.provider.name
    }

    /// Repeats the request until `parse` accepts its body, which is `None` for an absent key.
    pub fn send<T>(
        &self,
        key: &str,
        action: Action<'_>,
        parse: &dyn Fn(Option<Vec<u8>>) -> Result<T, Failure>,
    ) -> Result<T, String> {
        let mut redirect = None;
        self.retries.run(&mut |is_timeout_final| {
            let endpoint = self.endpoint();
            let attempt = Attempt {
                action,
                url: redirect.clone().unwrap_or_else(|| endpoint.url(key)),
                endpoint,
                keys: self.provider.keys(&self.environment, None).map_err(Failure::permanent)?,
                skew_seconds: self.skew_seconds.load(Ordering::Relaxed),
            };
            let answer = attempt.send(&self.transport, is_timeout_final)?;
            let refusal = Refusal::read(&answer);
            match action {
                _ if is_success(action, &answer, &refusal) => parse(Some(body(action, answer)?)),
                Action::Range { .. } if answer.status == 416 => parse(Some(Vec::new())),
                Action::Get { .. } | Action::Range { .. } | Action::Delete
                    if refusal.code == "NoSuchKey" =>
                {
                    parse(None)
                }
                _ => Err(self.failure(&attempt, &answer, &refusal, &mut redirect)),
            }
        })
    }

    /// Explains a refusal, and corrects its cause for the next attempt if that is possible.
    fn failure(
        &self,
        attempt: &Attempt<'_>,
        answer: &Answer,
        refusal: &Refusal,
        redirect: &mut Option<Url>,
    ) -> Failure {
        let Attempt { keys, url, .. } = attempt;
        let (from, variable) = (origin(url), self.transport.variable);
        let mut why = refusal.explain(&Context {
            origin: &from,
            variable,
            permission: attempt.action.permission(),
            source: &self.provider.name,
            secrets: &[keys.key(), keys.secret(), keys.token().unwrap_or_default()],
        });
        let mut is_corrected =
            matches!(answer.status, 300..=403) && self.correct_signing(attempt, answer, refusal);
        let target = answer.header("location").and_then(|it| url.join(it).ok());
        if let (false, 300..400, Some(to)) = (is_corrected, answer.status, target) {
            why = format!(
                "{from} redirects to {}; set {variable} to the address that serves the bucket",
                origin(&to)
            );
            // With another path, an upload or a deletion could reach another object.
            is_corrected = may_follow(url, &to) && to.path().ends_with(url.path());
            *redirect = is_corrected.then_some(to);
        } else if refusal.is_about_credentials() {
            match self.provider.keys(&self.environment, Some(keys)) {
                Ok(current) => is_corrected |= current != *keys,
                Err(why) => return Failure::permanent(why),
            }
        }
        Failure { kind: if is_corrected { FailureKind::Corrected } else { refusal.kind() }, why }
    }

    /// Adopts the store's region and clock, and says whether the attempt had others. A signed URL
    /// from a wrong clock gets a plain `AccessDenied`, so the code does not reveal a skew.
    fn correct_signing(&self, attempt: &Attempt<'_>, answer: &Answer, refusal: &Refusal) -> bool {
        let moved = refusal.region.as_ref().and_then(|it| attempt.endpoint.in_region(it));
        if let Some(moved) = &moved {
            *self.endpoint.lock().unwrap_or_else(PoisonError::into_inner) = moved.clone();
        }
        let skew = answer.date().map(|it| it.as_second() - unix_seconds());
        let skew = skew.filter(|it| SKEW_SECONDS_MIN <= it.abs_diff(attempt.skew_seconds));
        if let Some(seconds) = skew {
            self.skew_seconds.store(seconds, Ordering::Relaxed);
        }
        moved.is_some() || skew.is_some()
    }
}

impl Attempt<'_> {
    fn send(&self, transport: &Transport, is_timeout_final: bool) -> Result<Answer, Failure> {
        let (mut query, mut header, mut body) = (Vec::new(), None, None);
        let range;
        let (method, answer_bytes_max) = match self.action {
            Action::Put { body: payload, md5 } => {
                (header, body) = (Some(("content-md5", md5)), Some(payload));
                (Method::Put, 0)
            }
            Action::Get { bytes_max } => (Method::Get, bytes_max),
            Action::Range { at, bytes } => {
                range = format!("bytes={at}-{}", at + bytes - 1);
                header = Some(("range", range.as_str()));
                (Method::Get, bytes)
            }
            Action::List { prefix, after, token } => {
                // The signature needs the parameters sorted by name.
                query.extend(token.map(|it| ("continuation-token", it)));
                query.extend([("encoding-type", "url"), ("list-type", "2"), ("prefix", prefix)]);
                query.extend(after.map(|key| ("start-after", key)));
                (Method::Get, PAGE_BYTES_MAX)
            }
            Action::Delete => (Method::Delete, 0),
        };
        let url = &rusty_s3::signing::sign(
            &Timestamp::from_second(unix_seconds() + self.skew_seconds).unwrap_or_default(),
            method,
            self.url.clone(),
            self.keys.key(),
            self.keys.secret(),
            self.keys.token(),
            self.endpoint.region(),
            SIGNATURE_LIFETIME_SECONDS,
            query.into_iter(),
            header.into_iter(),
        );
        let method = method.to_str().parse().expect("S3's methods are those of HTTP");
        let request = Outgoing { method, url, header, body, answer_bytes_max, is_timeout_final };
        transport.exchange(&request)
    }
}

impl Action<'_> {
    fn permission(self) -> &'static str {
        match self {
            Action::Put { .. } => "s3:PutObject",
            // Without the right to list, S3 answers for an absent key with a denial.
            Action::Get { .. } | Action::Range { .. } => "s3:GetObject and s3:ListBucket",
            Action::List { .. } => "s3:ListBucket",
            Action::Delete => "s3:DeleteObject",
        }
    }
}

/// The status alone proves nothing: S3 can send an error inside a 200, and a web console answers
/// every request with its page. An object may hold any text, but comes with an ETag.
fn is_success(action: Action<'_>, answer: &Answer, refusal: &Refusal) -> bool {
    let is_page = answer.header("content-type").is_some_and(|it| it.starts_with("text/html"));
    let (has_etag, is_error) = (answer.header("etag").is_some(), !refusal.code.is_empty());
    let text = answer.body.trim_ascii();
    match (action, answer.status) {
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

/// If only the end of the connection ends an object, only its MD5 in the ETag proves it complete.
fn body(action: Action<'_>, mut answer: Answer) -> Result<Vec<u8>, Failure> {
    let bytes_max = match action {
        Action::Range { bytes, .. } if usize_of(bytes) == answer.body.len() => {
            return Ok(answer.body);
        }
        Action::Range { at: 1.., bytes } if usize_of(bytes) < answer.body.len() => {
            let why = "the answer ignores the header Range; make the store's proxy pass it on";
            return Err(Failure::permanent(why.to_owned()));
        }
        Action::Range { bytes, .. } => bytes - 1,
        Action::Get { bytes_max } => bytes_max,
        Action::Put { .. } | Action::List { .. } | Action::Delete => return Ok(answer.body),
    };
    let has_length = answer.header("content-length").or(answer.header("transfer-encoding"));
    let is_md5 = |etag: &str| {
        let md5 = u128::from_be_bytes(Md5::digest(&answer.body).into());
        u128::from_str_radix(etag.trim_matches('"'), 16) == Ok(md5)
    };
    if usize_of(bytes_max) < answer.body.len() {
        answer.body.truncate(usize_of(bytes_max) + 1);
    } else if has_length.is_none() && !answer.header("etag").is_some_and(is_md5) {
        let why = "the object came without its length and may be cut; make the store's proxy \
                   pass on Content-Length";
        return Err(Failure::transient(why.to_owned()));
    }
    Ok(answer.body)
}
