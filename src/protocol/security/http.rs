//! Fetches keys and tokens from an OAuth provider.
//!
//! Such requests are rare, so they block and are sent one at a time. ureq speaks HTTP; this module
//! adds the limits and the rules for redirects. The client for buckets uses the same connector.

mod connector;
mod early_response;
mod resolver;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine};
use rustls::ClientConfig;
use ureq::config::ConfigBuilder;
use ureq::http::{Response, Uri, header};
use ureq::typestate::AgentScope;
use ureq::unversioned::transport::{Connector, TcpConnector};
use ureq::{Agent, Body};

use super::tls::{SettingError, TlsSettings, explain};
use super::{quoted, read_file};
use connector::TlsConnector;

/// The time limit for a request, including all its redirects.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// The limit on the body of a response, after decompression.
const RESPONSE_BYTES_MAX: u64 = 1 << 20;
const REDIRECTS_MAX: usize = 5;

const TLS_ADVICE: &str = "for a provider, ssl.* counts only as an option in sasl.jaas.config";

/// The place from which keys or tokens are fetched.
pub enum Endpoint {
    /// A `file:` URL.
    File(PathBuf),
    /// An `http:` URL, or an `https:` URL with its TLS configuration.
    Http(Uri, Option<Arc<ClientConfig>>),
}

/// The credentials and the body of a POST request.
pub struct Post {
    /// `USER:PASSWORD`, for basic authentication.
    pub login: String,
    /// The body, URL-encoded.
    pub form: String,
}

/// The reason why a URL cannot be used as an endpoint.
#[derive(Debug, thiserror::Error)]
pub enum EndpointError {
    /// The URL contains credentials.
    #[error("a user and password in the URL are not sent")]
    LoginInUrl,
    /// The URL is malformed, or has an unsupported scheme.
    #[error("write an https://, http:// or file: URL")]
    UnsupportedUrl,
    /// The TLS settings for an `https:` URL cannot be applied.
    #[error("{0}; {TLS_ADVICE}")]
    Tls(SettingError),
}

/// The reason why a fetch has failed.
#[derive(Debug)]
pub struct HttpFailure {
    /// The URL or path, and the cause.
    pub why: String,
    /// Whether another attempt may succeed.
    pub is_transient: bool,
    /// The body of a response with an error status. It is untrusted text.
    pub body: String,
}

/// The reason why a redirect is not followed. A `target` has no query, which may hold a signature.
#[derive(Debug, thiserror::Error)]
enum RedirectError {
    #[error("it redirects to a malformed URL, or to one with a password")]
    InvalidTarget,
    #[error("it redirects to another scheme; if {} is right, set that URL", quoted(.target))]
    OtherScheme { target: String },
    #[error(
        "it redirects to another server, which gets no credentials; if {} is right, set that URL",
        quoted(.target)
    )]
    OtherServer { target: String },
}

impl Endpoint {
    /// Parses the URL and, for `https:`, reads the stores. No request is sent yet.
    ///
    /// # Errors
    /// [`EndpointError`].
    pub fn new(url: &str, tls: &TlsSettings) -> Result<Endpoint, EndpointError> {
        if let Some(path) = url.strip_prefix("file:") {
            let path = path.strip_prefix("//").unwrap_or(path);
            return Ok(Endpoint::File(path.into()));
        }

        let uri: Uri = url.parse().map_err(|_| EndpointError::UnsupportedUrl)?;
        if has_login(&uri) {
            return Err(EndpointError::LoginInUrl);
        }
        match uri.scheme_str() {
            Some("http") => Ok(Endpoint::Http(uri, None)),
            Some("https") => {
                let config = tls.client().map_err(EndpointError::Tls)?;
                Ok(Endpoint::Http(uri, Some(config)))
            }
            _ => Err(EndpointError::UnsupportedUrl),
        }
    }

    /// Returns the text of the file or of the response, without a byte order mark. The request is a
    /// GET unless `post` is given.
    ///
    /// # Errors
    /// [`HttpFailure`].
    pub fn fetch(&self, post: Option<&Post>) -> Result<String, HttpFailure> {
        match self {
            Endpoint::File(path) => match read_file(path) {
                Ok(bytes) => Ok(decode_text(&bytes)),
                Err(error) => Err(HttpFailure::permanent(error.to_string())),
            },
            Endpoint::Http(uri, tls) => {
                let result = fetch_following_redirects(uri.clone(), tls.as_ref(), post);
                result.map_err(|failure| {
                    let why = format!("{uri}: {}", failure.why);
                    HttpFailure { why, ..failure }
                })
            }
        }
    }
}

impl HttpFailure {
    fn permanent(why: String) -> HttpFailure {
        HttpFailure { why, is_transient: false, body: String::new() }
    }

    fn transient(why: String) -> HttpFailure {
        HttpFailure { why, is_transient: true, body: String::new() }
    }

    /// An error of TLS is permanent, and any other I/O error is transient.
    fn of_io_error(error: &io::Error) -> HttpFailure {
        let tls_error = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
        match tls_error {
            Some(rustls::Error::InvalidCertificate(_) | rustls::Error::AlertReceived(_)) => {
                HttpFailure::permanent(format!("{}; {TLS_ADVICE}", explain(error)))
            }
            Some(_) => HttpFailure::permanent(explain(error)),
            None if error.kind() == io::ErrorKind::UnexpectedEof => {
                HttpFailure::transient("the answer is cut off".to_owned())
            }
            None => HttpFailure::transient(error.to_string()),
        }
    }
}

impl From<ureq::Error> for HttpFailure {
    fn from(error: ureq::Error) -> HttpFailure {
        match error {
            ureq::Error::Timeout(_) => {
                HttpFailure::transient(format!("no answer within {WAIT_MAX:?}"))
            }
            ureq::Error::BodyExceedsLimit(_) => {
                let why = format!("the answer has more than {RESPONSE_BYTES_MAX} bytes");
                HttpFailure::permanent(why)
            }
            ureq::Error::Io(error) => HttpFailure::of_io_error(&error),
            ureq::Error::HostNotFound | ureq::Error::ConnectionFailed => {
                HttpFailure::transient(error.to_string())
            }
            other => HttpFailure::permanent(other.to_string()),
        }
    }
}

fn fetch_following_redirects(
    mut uri: Uri,
    tls: Option<&Arc<ClientConfig>>,
    post: Option<&Post>,
) -> Result<String, HttpFailure> {
    let started = Instant::now();
    let has_certificate = tls.is_some_and(|config| config.client_auth_cert_resolver.has_certs());
    let has_credentials = has_certificate || post.is_some();

    for _ in 0..=REDIRECTS_MAX {
        let time_left = WAIT_MAX.saturating_sub(started.elapsed());
        let config = Agent::config_builder().timeout_global(Some(time_left));
        let agent = agent_with(config, tls.cloned());
        let response = send(&agent, &uri, post)?;

        let Some(location) = redirect_location(&response) else { return read_body(response) };
        uri = redirect_target(&uri, location, has_credentials)
            .map_err(|error| HttpFailure::permanent(error.to_string()))?;
    }
    Err(HttpFailure::permanent(format!("it redirects more than {REDIRECTS_MAX} times")))
}

/// Makes an agent that uses our TLS, and leaves redirects and error statuses to its caller. Like
/// Java, it ignores the proxy variables of the environment.
pub(crate) fn agent_with(
    config: ConfigBuilder<AgentScope>,
    tls: Option<Arc<ClientConfig>>,
) -> Agent {
    let config = config
        .proxy(None)
        .max_redirects(0)
        .http_status_as_error(false)
        .user_agent("uringlog")
        .build();
    // In ureq, `()` is the empty chain of connectors.
    let connector = ().chain(TcpConnector::default()).chain(TlsConnector { config: tls });
    Agent::with_parts(config, connector, resolver::NameResolver)
}

fn send(agent: &Agent, uri: &Uri, post: Option<&Post>) -> Result<Response<Body>, ureq::Error> {
    let Some(Post { login, form }) = post else { return agent.get(uri).call() };
    agent
        .post(uri)
        .header(header::AUTHORIZATION, format!("Basic {}", BASE64_STANDARD.encode(login)))
        .header(header::ACCEPT, "application/json")
        .content_type("application/x-www-form-urlencoded")
        .send(form.as_str())
}

/// Returns the body of a successful response. Any other status is a failure.
fn read_body(mut response: Response<Body>) -> Result<String, HttpFailure> {
    let body = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec();
    match response.status().as_u16() {
        200 | 201 => Ok(decode_text(&body?)),
        status => Err(HttpFailure {
            why: format!("HTTP status {status}"),
            is_transient: matches!(status, 408 | 425 | 429 | 500 | 502..=504 | 506..),
            body: decode_text(&body.unwrap_or_default()),
        }),
    }
}

/// Returns the `Location` header if the response is a redirect.
fn redirect_location(response: &Response<Body>) -> Option<&str> {
    let is_redirect = matches!(response.status().as_u16(), 301..=303 | 307 | 308);
    if !is_redirect {
        return None;
    }
    response.headers().get(header::LOCATION)?.to_str().ok()
}

/// Returns the URL to which a redirect leads, if it may be followed.
///
/// As in Java, a redirect must keep the scheme. If the request has credentials, which are a secret
/// or a client certificate, the redirect must also keep the host and the port.
fn redirect_target(
    from: &Uri,
    location: &str,
    has_credentials: bool,
) -> Result<Uri, RedirectError> {
    let without_query = location.split(['?', '#']).next().unwrap_or_default();
    let absolute = missing_prefix(from, without_query) + location;
    let to: Uri = absolute.parse().map_err(|_| RedirectError::InvalidTarget)?;
    if has_login(&to) {
        return Err(RedirectError::InvalidTarget);
    }

    if to.scheme() != from.scheme() {
        return Err(RedirectError::OtherScheme { target: without_query.to_owned() });
    }
    if has_credentials && host_and_port(&to) != host_and_port(from) {
        return Err(RedirectError::OtherServer { target: without_query.to_owned() });
    }
    Ok(to)
}

/// Returns the start of `base` that must precede a relative `location` to make it an absolute URL.
/// `location` must have no query or fragment.
fn missing_prefix(base: &Uri, location: &str) -> String {
    let scheme = base.scheme_str().unwrap_or_default();
    let authority = base.authority().map_or("", |authority| authority.as_str());
    let path = base.path();

    if location.contains("://") {
        String::new()
    } else if location.starts_with("//") {
        format!("{scheme}:")
    } else if location.starts_with('/') {
        format!("{scheme}://{authority}")
    } else if location.is_empty() {
        format!("{scheme}://{authority}{path}")
    } else {
        let directory = path.rsplit_once('/').map_or("", |(directory, _)| directory);
        format!("{scheme}://{authority}{directory}/")
    }
}

fn host_and_port(uri: &Uri) -> (Option<String>, u16) {
    let host = uri.host().map(str::to_ascii_lowercase);
    let default_port = if uri.scheme_str() == Some("https") { 443 } else { 80 };
    (host, uri.port_u16().unwrap_or(default_port))
}

fn has_login(uri: &Uri) -> bool {
    uri.authority().is_some_and(|authority| authority.as_str().contains('@'))
}

/// Decodes UTF-8, replacing invalid bytes and dropping a byte order mark.
fn decode_text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim_start_matches('\u{feff}').to_owned()
}
