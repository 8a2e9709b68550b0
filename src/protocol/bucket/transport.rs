//! One HTTP exchange over pooled connections: its deadlines, and its failures in words.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ureq::http::{HeaderMap, Method, Request, Response};
use ureq::{Agent, AsSendBody, Body, SendBody, Timeout};
use url::Url;

use super::endpoint::origin;
use super::environment::Settings;
use super::retry::{Failure, FailureKind};
use crate::security::http::agent_with;
use crate::security::tls::TlsSettings;
use crate::units::{u64_of, usize_of};

/// The size up to which an answer is read as an error document.
pub const ERROR_BYTES_MAX: u64 = 64 << 10;

const CONNECT_WAIT_MAX: Duration = Duration::from_secs(10);
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// Four requests that share 1 Mbit/s get 31 kB/s each.
const BYTES_PER_SECOND_MIN: u64 = 20_000;
/// A larger download gets no more time, and no more memory in advance.
const EXPECTED_BYTES_MAX: u64 = 128 << 20;
/// The buffers between the client and the store are taken to hold no more than this.
const BUFFERED_BYTES_MAX: u64 = 4 << 20;
const IDLE_CONNECTIONS_MAX: usize = 32;

/// The connections to one endpoint.
pub struct Transport {
    agent: Agent,
    /// The variable that sets the endpoint, for remedies.
    pub variable: &'static str,
    /// The longest wait for the next byte.
    pub silence_max: Duration,
    /// Whether an upload has taken longer than `silence_max`.
    is_slow: AtomicBool,
}

/// A request that is ready to be sent.
pub struct Outgoing<'a> {
    pub method: Method,
    pub url: &'a Url,
    pub header: Option<(&'a str, &'a str)>,
    pub body: Option<Payload<'a>>,
    /// One byte more than this is read, so that the caller can recognize a longer answer.
    pub answer_bytes_max: u64,
    pub is_timeout_final: bool,
}

/// The body of a request.
#[derive(Clone, Copy)]
pub enum Payload<'a> {
    Bytes(&'a [u8]),
    File(FileBody<'a>),
}

/// The start of a file, as the content of an object.
#[derive(Clone, Copy)]
pub struct FileBody<'a> {
    /// The file. Its position is not used.
    pub file: &'a File,
    /// How many bytes are sent.
    pub bytes: u64,
    /// Is called with the size of each piece before that is sent, and may sleep.
    pub pace: &'a dyn Fn(usize),
}

struct FileReader<'a> {
    body: FileBody<'a>,
    at: u64,
}

impl Read for FileReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = buffer.len().min(usize_of(self.body.bytes - self.at));
        self.body.file.read_exact_at(&mut buffer[..length], self.at)?;
        self.at += u64_of(length);
        (self.body.pace)(length);
        Ok(length)
    }
}

pub struct Answer {
    pub status: u16,
    pub body: Vec<u8>,
    headers: HeaderMap,
}

impl Answer {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The server's clock.
    pub fn date(&self) -> Option<jiff::Timestamp> {
        jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(self.header("date")?).ok()
    }
}

impl Transport {
    /// `variable` is the one that sets the endpoint of this service alone.
    pub fn new(
        settings: &Settings<'_>,
        url: &Url,
        variable: &'static str,
    ) -> Result<Transport, String> {
        let bundle = settings.first(&["AWS_CA_BUNDLE", "ca_bundle"]);
        let file = bundle.as_ref().map(|it| settings.environment.path(it.value));
        let file = file.as_ref().and_then(|it| it.to_str());
        let tls = TlsSettings::read(|name| file.filter(|_| name == "ssl.ca.location"));
        let tls = (url.scheme() == "https").then(|| tls.client()).transpose();
        let tls = tls.map_err(|error| match bundle {
            Some(it) => format!("{}: {}; name a PEM file of certificates", it.name, error.why),
            None => error.to_string(),
        })?;
        let config = Agent::config_builder()
            .accept_encoding("identity")
            .timeout_resolve(Some(SILENCE_MAX))
            .timeout_connect(Some(CONNECT_WAIT_MAX))
            .max_idle_connections(IDLE_CONNECTIONS_MAX)
            .max_idle_connections_per_host(IDLE_CONNECTIONS_MAX);
        Ok(Transport {
            agent: agent_with(config, tls),
            variable: settings.first(&[variable]).map_or("AWS_ENDPOINT_URL", |_| variable),
            silence_max: SILENCE_MAX,
            is_slow: false.into(),
        })
    }

    /// Sends a request once, and reads its answer whatever the status is.
    pub fn exchange(&self, request: &Outgoing<'_>) -> Result<Answer, Failure> {
        let started = Instant::now();
        let response = match request.body {
            Some(Payload::Bytes(bytes)) => self.send(request, bytes),
            Some(Payload::File(body)) => {
                self.send(request, SendBody::from_reader(&mut FileReader { body, at: 0 }))
            }
            None => self.send(request, ()),
        };
        let answer = response.and_then(|it| read(it, request.answer_bytes_max));
        // A file may take long on any link.
        let is_small = matches!(request.body, Some(Payload::Bytes(_)));
        if answer.is_ok() && is_small && self.silence_max < started.elapsed() {
            self.is_slow.store(true, Ordering::Relaxed);
        }
        answer.map_err(|error| self.failure(&error, &origin(request.url)))
    }

    /// An upload that drains from buffers into a slow link looks like a hang. It is first taken for
    /// one and repeated; the repetition gets the time that the slowest supported link needs.
    fn send(
        &self,
        request: &Outgoing<'_>,
        body: impl AsSendBody,
    ) -> Result<Response<Body>, ureq::Error> {
        let mut builder = Request::builder().method(&request.method).uri(request.url.as_str());
        let (bytes, buffered) = match request.body {
            Some(Payload::Bytes(bytes)) => (u64_of(bytes.len()), u64_of(bytes.len())),
            Some(Payload::File(FileBody { bytes, .. })) => {
                builder = builder.header("content-length", bytes);
                (bytes, bytes.min(BUFFERED_BYTES_MAX))
            }
            None => (0, 0),
        };
        let may_be_slow = request.is_timeout_final || self.is_slow.load(Ordering::Relaxed);
        let silence = self.silence_max + transfer_time(if may_be_slow { buffered } else { 0 });
        let upload = Duration::from_secs(bytes / BYTES_PER_SECOND_MIN);
        let total = 2 * (self.silence_max + upload) + transfer_time(request.answer_bytes_max);
        if let Some((name, value)) = request.header {
            builder = builder.header(name, value);
        }
        let config = self.agent.configure_request(builder.body(body)?);
        let config = config.timeout_per_read(Some(silence)).timeout_per_write(Some(silence));
        self.agent.run(config.timeout_global(Some(total)).build())
    }

    /// ureq's own messages may quote the URL or the answer, so only the system's are passed on.
    fn failure(&self, error: &ureq::Error, origin: &str) -> Failure {
        use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
        let variable = self.variable;
        let remedy = format!("check the store, the network and {variable}");
        let unreachable = |cause: &str| Failure {
            kind: FailureKind::Unreachable,
            why: format!("cannot reach {origin}: {cause}; {remedy}"),
        };
        let cut = || Failure::transient(format!("the connection to {origin} was cut; {remedy}"));
        match error {
            ureq::Error::HostNotFound => unreachable("the host is unknown"),
            ureq::Error::ConnectionFailed => unreachable("the connection failed"),
            ureq::Error::Timeout(Timeout::Resolve | Timeout::Connect) => unreachable("timed out"),
            ureq::Error::Timeout(_) => Failure {
                kind: FailureKind::Timeout,
                why: format!("the request to {origin} timed out; {remedy}"),
            },
            ureq::Error::Io(error) => match error.get_ref().and_then(|it| it.downcast_ref()) {
                Some(tls) => tls_failure(tls, origin, variable),
                None => match error.kind() {
                    BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof => cut(),
                    _ => unreachable(&error.to_string()),
                },
            },
            ureq::Error::BodyStalled | ureq::Error::Decompress(..) => cut(),
            _ => unreachable("the port does not answer in HTTP"),
        }
    }
}

fn tls_failure(error: &rustls::Error, origin: &str, variable: &str) -> Failure {
    match error {
        rustls::Error::InvalidCertificate(cause) => {
            let cause = match cause {
                rustls::CertificateError::Other(other) => other.to_string(),
                _ => cause.to_string(),
            };
            Failure::permanent(format!(
                "the certificate of {origin} is not trusted ({cause}); set AWS_CA_BUNDLE to the \
                 PEM file of its issuer, and use one of the certificate's names in {variable}"
            ))
        }
        _ => Failure {
            kind: FailureKind::Unreachable,
            why: format!(
                "TLS with {origin} failed ({error}); if the port has no TLS, write http:// in \
                 {variable}"
            ),
        },
    }
}

fn transfer_time(bytes: u64) -> Duration {
    Duration::from_secs(bytes.min(EXPECTED_BYTES_MAX) / BYTES_PER_SECOND_MIN)
}

fn read(response: Response<Body>, bytes_max: u64) -> Result<Answer, ureq::Error> {
    let (head, source) = response.into_parts();
    let wanted = if head.status.is_success() { bytes_max } else { 0 };
    let limit = wanted.max(ERROR_BYTES_MAX).saturating_add(1);
    let expected = source.content_length().unwrap_or(0).min(limit).min(EXPECTED_BYTES_MAX);
    let mut body = Vec::with_capacity(usize_of(expected));
    source.into_reader().take(limit).read_to_end(&mut body)?;
    Ok(Answer { status: head.status.as_u16(), body, headers: head.headers })
}
