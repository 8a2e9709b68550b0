//! One HTTP exchange over pooled connections: its deadlines, and its failures in words.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ureq::http::{HeaderMap, Method, Request, Response};
use ureq::{Agent, AsSendBody, Body, SendBody, Timeout};
use url::Url;

use super::endpoint::origin;
use super::environment::Settings;
use super::error::{AttemptError, FailureKind, SettingError};
use crate::security::http::agent_with;
use crate::security::tls::TlsSettings;
use crate::security::unix_seconds;
use crate::units::{u64_of, usize_of};

/// The size up to which a response is read as an error document.
pub const ERROR_BYTES_MAX: u64 = 64 << 10;

const CONNECT_WAIT_MAX: Duration = Duration::from_secs(10);
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// The slowest transfer rate that the deadlines allow for. Four requests that share 1 Mbit/s get 31
/// kB/s each.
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
    pub headers: &'a [(&'a str, &'a str)],
    pub body: Option<Payload<'a>>,
    /// One byte more than this is read, so that the caller can recognize a longer response.
    pub response_bytes_max: u64,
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
    /// This gets the position and size of each piece before that is read. It may sleep.
    pub pace: &'a dyn Fn(u64, usize),
}

struct FileReader<'a> {
    body: FileBody<'a>,
    at: u64,
}

impl Payload<'_> {
    fn bytes(self) -> u64 {
        match self {
            Payload::Bytes(bytes) => u64_of(bytes.len()),
            Payload::File(file) => file.bytes,
        }
    }

    /// The bytes that may still be on their way after the last write has returned.
    fn buffered_bytes(self) -> u64 {
        match self {
            Payload::Bytes(_) => self.bytes(),
            Payload::File(file) => file.bytes.min(BUFFERED_BYTES_MAX),
        }
    }
}

impl Read for FileReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = buffer.len().min(usize_of(self.body.bytes - self.at));
        (self.body.pace)(self.at, length);
        self.body.file.read_exact_at(&mut buffer[..length], self.at)?;
        self.at += u64_of(length);
        Ok(length)
    }
}

pub struct HttpResponse {
    pub status: u16,
    pub body: Vec<u8>,
    headers: HeaderMap,
}

impl HttpResponse {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The server's clock.
    pub fn date(&self) -> Option<jiff::Timestamp> {
        let parser = jiff::fmt::rfc2822::DateTimeParser::new();
        parser.parse_timestamp(self.header("date")?).ok()
    }

    /// The server's clock minus ours.
    pub fn skew_seconds(&self) -> Option<i64> {
        Some(self.date()?.as_second() - unix_seconds())
    }
}

impl Transport {
    /// `variable` is the one that sets the endpoint of this service alone.
    pub fn new(
        settings: &Settings<'_>,
        url: &Url,
        variable: &'static str,
    ) -> Result<Transport, SettingError> {
        let mut tls = None;
        if url.scheme() == "https" {
            let bundle = settings.first(&["AWS_CA_BUNDLE", "ca_bundle"]);
            let path = bundle.as_ref().map(|bundle| settings.environment.path(bundle.value));
            let file = path.as_deref().and_then(Path::to_str);
            let tls_settings =
                TlsSettings::read(|name| if name == "ssl.ca.location" { file } else { None });
            let client = tls_settings.client().map_err(|error| match bundle {
                Some(bundle) => SettingError::Bundle { name: bundle.name, why: error.why },
                None => SettingError::SystemCertificates(error.to_string()),
            })?;
            tls = Some(client);
        }
        let is_set = settings.first(&[variable]).is_some();
        let config = Agent::config_builder()
            .accept_encoding("identity")
            .timeout_resolve(Some(SILENCE_MAX))
            .timeout_connect(Some(CONNECT_WAIT_MAX))
            .max_idle_connections(IDLE_CONNECTIONS_MAX)
            .max_idle_connections_per_host(IDLE_CONNECTIONS_MAX);
        Ok(Transport {
            agent: agent_with(config, tls),
            variable: if is_set { variable } else { "AWS_ENDPOINT_URL" },
            silence_max: SILENCE_MAX,
            is_slow: AtomicBool::new(false),
        })
    }

    /// Sends a request once, and reads its response whatever the status is.
    pub fn exchange(&self, request: &Outgoing<'_>) -> Result<HttpResponse, AttemptError> {
        let started = Instant::now();
        let raw_response = match request.body {
            Some(Payload::Bytes(bytes)) => self.send(request, bytes),
            Some(Payload::File(body)) => {
                self.send(request, SendBody::from_reader(&mut FileReader { body, at: 0 }))
            }
            None => self.send(request, ()),
        };
        let response =
            raw_response.and_then(|raw_response| read(raw_response, request.response_bytes_max));
        // A file may take long on any link.
        let is_small = matches!(request.body, Some(Payload::Bytes(_)));
        if response.is_ok() && is_small && self.silence_max < started.elapsed() {
            self.is_slow.store(true, Ordering::Relaxed);
        }
        response.map_err(|error| self.failure(&error, &origin(request.url)))
    }

    /// An upload that drains from buffers into a slow link looks like a hang. It is first treated
    /// as a hang and retried; the retry gets the time that the slowest supported link needs.
    fn send(
        &self,
        request: &Outgoing<'_>,
        body: impl AsSendBody,
    ) -> Result<Response<Body>, ureq::Error> {
        let mut builder = Request::builder().method(&request.method).uri(request.url.as_str());
        if let Some(Payload::File(file)) = request.body {
            builder = builder.header("content-length", file.bytes);
        }
        for (name, value) in request.headers {
            builder = builder.header(*name, *value);
        }
        let silence_max = Some(self.silence_max_of(request));
        let config = self
            .agent
            .configure_request(builder.body(body)?)
            .timeout_per_read(silence_max)
            .timeout_per_write(silence_max)
            .timeout_global(Some(self.duration_max_of(request)));
        self.agent.run(config.build())
    }

    fn silence_max_of(&self, request: &Outgoing<'_>) -> Duration {
        let may_be_slow = request.is_timeout_final || self.is_slow.load(Ordering::Relaxed);
        if !may_be_slow {
            return self.silence_max;
        }
        let buffered_bytes = request.body.map_or(0, Payload::buffered_bytes);
        self.silence_max + transfer_time(buffered_bytes)
    }

    fn duration_max_of(&self, request: &Outgoing<'_>) -> Duration {
        let sent_bytes = request.body.map_or(0, Payload::bytes);
        let upload = Duration::from_secs(sent_bytes / BYTES_PER_SECOND_MIN);
        2 * (self.silence_max + upload) + transfer_time(request.response_bytes_max)
    }

    /// ureq's own messages may quote the URL or the response, so only the system's are passed on.
    fn failure(&self, error: &ureq::Error, origin: &str) -> AttemptError {
        use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
        let variable = self.variable;
        let remedy = format!("check the store, the network and {variable}");
        let unreachable = |cause: &str| {
            let why = format!("cannot reach {origin}: {cause}; {remedy}");
            AttemptError::new(FailureKind::Unreachable, why)
        };
        let cut =
            || AttemptError::transient(format!("the connection to {origin} was cut; {remedy}"));
        match error {
            ureq::Error::HostNotFound => unreachable("the host is unknown"),
            ureq::Error::ConnectionFailed => unreachable("the connection failed"),
            ureq::Error::Timeout(Timeout::Resolve | Timeout::Connect) => unreachable("timed out"),
            ureq::Error::Timeout(_) => {
                let why = format!("the request to {origin} timed out; {remedy}");
                AttemptError::new(FailureKind::Timeout, why)
            }
            ureq::Error::Io(error) => {
                match error.get_ref().and_then(|inner| inner.downcast_ref()) {
                    Some(tls) => tls_failure(tls, origin, variable),
                    None => match error.kind() {
                        BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof => cut(),
                        _ => unreachable(&error.to_string()),
                    },
                }
            }
            ureq::Error::BodyStalled | ureq::Error::Decompress(..) => cut(),
            _ => unreachable("the port does not answer in HTTP"),
        }
    }
}

fn tls_failure(error: &rustls::Error, origin: &str, variable: &str) -> AttemptError {
    match error {
        rustls::Error::InvalidCertificate(cause) => {
            let cause = match cause {
                rustls::CertificateError::Other(other) => other.to_string(),
                _ => cause.to_string(),
            };
            AttemptError::permanent(format!(
                "the certificate of {origin} is not trusted ({cause}); set AWS_CA_BUNDLE to the \
                 PEM file of its issuer, and use one of the certificate's names in {variable}"
            ))
        }
        _ => {
            let why = format!(
                "TLS with {origin} failed ({error}); if the port has no TLS, write http:// in \
                 {variable}"
            );
            AttemptError::new(FailureKind::Unreachable, why)
        }
    }
}

fn transfer_time(bytes: u64) -> Duration {
    Duration::from_secs(bytes.min(EXPECTED_BYTES_MAX) / BYTES_PER_SECOND_MIN)
}

fn read(response: Response<Body>, bytes_max: u64) -> Result<HttpResponse, ureq::Error> {
    let (head, source) = response.into_parts();
    let wanted = if head.status.is_success() { bytes_max } else { 0 };
    let limit = wanted.max(ERROR_BYTES_MAX).saturating_add(1);
    let expected = source.content_length().unwrap_or(0).min(limit).min(EXPECTED_BYTES_MAX);
    let mut body = Vec::with_capacity(usize_of(expected));
    source.into_reader().take(limit).read_to_end(&mut body)?;
    Ok(HttpResponse { status: head.status.as_u16(), body, headers: head.headers })
}
