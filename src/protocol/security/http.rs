//! Asking an OAuth provider: one blocking request at a time, rarely. ureq speaks HTTP; here are the
//! limits, and the rules for redirects. The client for buckets shares the connector.

mod connector;
mod early_response;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine};
use rustls::ClientConfig;
use ureq::config::ConfigBuilder;
use ureq::http::{Response, Uri, header};
use ureq::typestate::AgentScope;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{Connector, TcpConnector};
use ureq::{Agent, Body};

use super::tls::{TlsSettings, explain};
use super::{quoted, read_file};
use connector::TlsConnector;

/// For a request with all its redirects.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// After decompression.
const RESPONSE_BYTES_MAX: u64 = 1 << 20;
const REDIRECTS_MAX: usize = 5;

const TLS_OPTIONS: &str = "for a provider, ssl.* counts only as an option in sasl.jaas.config";

/// Where keys or tokens come from.
pub enum Endpoint {
    /// `file:`.
    File(PathBuf),
    /// `http:`, or with TLS `https:`.
    Http(Uri, Option<Arc<ClientConfig>>),
}

/// What makes a request a POST.
pub struct Post {
    /// `USER:PASSWORD`.
    pub login: String,
    /// The body, URL-encoded.
    pub form: String,
}

/// Why nothing was fetched.
#[derive(Debug)]
pub struct HttpFailure {
    /// The place, and what went wrong.
    pub why: String,
    /// Whether asking again may help.
    pub is_transient: bool,
    /// What came with an HTTP error status; a stranger's text.
    pub body: String,
}

impl Endpoint {
    /// Nothing is asked yet.
    ///
    /// # Errors
    /// It is no such URL, or the trust store can't be read.
    pub fn new(url: &str, tls: &TlsSettings) -> Result<Endpoint, String> {
        if let Some(path) = url.strip_prefix("file:") {
            return Ok(Endpoint::File(path.strip_prefix("//").unwrap_or(path).into()));
        }
        let uri: Uri = url.parse().unwrap_or_default();
        match uri.scheme_str() {
            _ if has_login(&uri) => Err("a user and password in the URL are not sent".to_owned()),
            Some("http") => Ok(Endpoint::Http(uri, None)),
            Some("https") => {
                let tls = tls.client().map_err(|error| format!("{error}; {TLS_OPTIONS}"))?;
                Ok(Endpoint::Http(uri, Some(tls)))
            }
            _ => Err("write an https://, http:// or file: URL".to_owned()),
        }
    }

    /// What stands there, without a byte order mark.
    ///
    /// # Errors
    /// [`HttpFailure`].
    pub fn fetch(&self, post: Option<&Post>) -> Result<String, HttpFailure> {
        match self {
            Endpoint::File(path) => Ok(text(&read_file(path).map_err(HttpFailure::lasting)?)),
            Endpoint::Http(uri, tls) => ask(uri.clone(), tls.as_ref(), post).map_err(|failure| {
                HttpFailure { why: format!("{uri}: {}", failure.why), ..failure }
            }),
        }
    }
}

impl HttpFailure {
    fn lasting(why: String) -> HttpFailure {
        HttpFailure { why, is_transient: false, body: String::new() }
    }
}

impl From<ureq::Error> for HttpFailure {
    fn from(error: ureq::Error) -> HttpFailure {
        let transient = |why| HttpFailure { is_transient: true, ..HttpFailure::lasting(why) };
        match error {
            ureq::Error::Timeout(_) => transient(format!("no answer within {WAIT_MAX:?}")),
            ureq::Error::BodyExceedsLimit(_) => {
                HttpFailure::lasting(format!("the answer has more than {RESPONSE_BYTES_MAX} bytes"))
            }
            ureq::Error::Io(error) => match error.get_ref().and_then(|it| it.downcast_ref()) {
                Some(rustls::Error::InvalidCertificate(_) | rustls::Error::AlertReceived(_)) => {
                    HttpFailure::lasting(format!("{}; {TLS_OPTIONS}", explain(&error)))
                }
                Some(_) => HttpFailure::lasting(explain(&error)),
                None if error.kind() == io::ErrorKind::UnexpectedEof => {
                    transient("the answer is cut off".to_owned())
                }
                None => transient(error.to_string()),
            },
            ureq::Error::HostNotFound | ureq::Error::ConnectionFailed => {
                transient(error.to_string())
            }
            other => HttpFailure::lasting(other.to_string()),
        }
    }
}

fn ask(
    mut uri: Uri,
    tls: Option<&Arc<ClientConfig>>,
    post: Option<&Post>,
) -> Result<String, HttpFailure> {
    let started = Instant::now();
    let has_certificate = tls.is_some_and(|it| it.client_auth_cert_resolver.has_certs());
    for _ in 0..=REDIRECTS_MAX {
        let wait = WAIT_MAX.saturating_sub(started.elapsed());
        let agent = agent_with(Agent::config_builder().timeout_global(Some(wait)), tls.cloned());
        let response = send(&agent, &uri, post)?;
        let location = response.headers().get(header::LOCATION).and_then(|it| it.to_str().ok());
        let (Some(location), 301..=303 | 307 | 308) = (location, response.status().as_u16()) else {
            return read(response);
        };
        let has_credentials = has_certificate || post.is_some();
        uri = redirected(&uri, location, has_credentials).map_err(HttpFailure::lasting)?;
    }
    Err(HttpFailure::lasting(format!("it redirects more than {REDIRECTS_MAX} times")))
}

/// An agent over our TLS that leaves redirects and error statuses to its caller. Like Java, it
/// takes no proxy from the environment.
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
    let connector = ().chain(TcpConnector::default()).chain(TlsConnector(tls));
    Agent::with_parts(config, connector, DefaultResolver::default())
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

fn read(mut response: Response<Body>) -> Result<String, HttpFailure> {
    let body = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec();
    match response.status().as_u16() {
        200 | 201 => Ok(text(&body?)),
        status => Err(HttpFailure {
            why: format!("HTTP status {status}"),
            is_transient: matches!(status, 408 | 425 | 429 | 500 | 502..=504 | 506..),
            body: text(&body.unwrap_or_default()),
        }),
    }
}

/// Where a redirect leads, if it may be followed: within its scheme, as in Java, and with a secret
/// or a client certificate only within its host and port.
fn redirected(from: &Uri, location: &str, has_credentials: bool) -> Result<Uri, String> {
    // The query may hold a signature.
    let place = location.split(['?', '#']).next().unwrap_or_default();
    let scheme = from.scheme_str().unwrap_or_default();
    let origin = format!("{scheme}://{}", from.authority().map_or("", |it| it.as_str()));
    let base = match place {
        _ if place.contains("://") => String::new(),
        _ if place.starts_with("//") => format!("{scheme}:"),
        _ if place.starts_with('/') => origin,
        "" => origin + from.path(),
        _ => format!("{origin}{}/", from.path().rsplit_once('/').map_or("", |it| it.0)),
    };
    let to = (base + location).parse::<Uri>().ok().filter(|it| !has_login(it));
    let to = to.ok_or("it redirects to a malformed URL, or to one with a password")?;
    let server = |it: &Uri| {
        let port = it.port_u16().unwrap_or(if scheme == "https" { 443 } else { 80 });
        (it.host().map(str::to_ascii_lowercase), port)
    };
    let why = if to.scheme() != from.scheme() {
        "another scheme"
    } else if has_credentials && server(&to) != server(from) {
        "another server, which gets no credentials"
    } else {
        return Ok(to);
    };
    Err(format!("it redirects to {why}; if {} is right, set that URL", quoted(place)))
}

fn has_login(uri: &Uri) -> bool {
    uri.authority().is_some_and(|it| it.as_str().contains('@'))
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim_start_matches('\u{feff}').to_owned()
}
