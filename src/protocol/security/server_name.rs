//! Supports host names that Java accepts and rustls refuses, such as the name of a container that
//! consists of twelve digits.
//!
//! A listener has no use for the server name (SNI) in a client's hello. But rustls 0.23 aborts the
//! handshake if the name is invalid, and has no option to prevent that. So before rustls reads such
//! a hello, the type of the name's extension is changed to a type that rustls ignores. Both sides
//! must hash the same handshake, so that connection uses hash functions that undo the change. Other
//! connections use rustls as it is.

use std::borrow::Cow;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use rustls::crypto::hash::{Context, Hash, HashAlgorithm, Output};
use rustls::crypto::{CipherSuiteCommon, CryptoProvider};
use rustls::pki_types::ServerName;
use rustls::{
    ClientConfig, ServerConfig, ServerConnection, SupportedCipherSuite, Tls12CipherSuite,
    Tls13CipherSuite,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::tls::HANDSHAKE_RECORD;

/// The size of a TLS record's header: its type, two bytes of version and two bytes of length.
const HEADER_BYTES: u16 = 5;
/// The first byte of the version, which is the same in all versions of TLS.
const MAJOR_VERSION: u8 = 3;
/// The largest content of a record (RFC 5246, section 6.2.3).
const RECORD_BYTES_MAX: u16 = (1 << 14) + 2048;
/// The type of a client's first handshake message.
const CLIENT_HELLO: u8 = 1;

/// The limit of a usual handshake. It is enough for a hello and a certificate.
const USUAL_HANDSHAKE_BYTES_MAX: usize = 4 << 10;

/// The type of the extension that holds the server name.
const SERVER_NAME: [u8; 2] = [0, 0];
/// A type of extension that rustls ignores. It is from the range for private use.
const IGNORED: [u8; 2] = [0xff, 0x9d];

/// A client appends this suffix to an invalid host name, so that rustls passes the name on to the
/// certificate verifier. RFC 2606 reserves the domain `invalid`.
const SUFFIX: &str = "-host.invalid";

/// A listener's two configurations, which differ only in their hash functions.
#[derive(Clone)]
pub struct Configs {
    pub usual: Arc<ServerConfig>,
    /// The configuration for a hello with an invalid server name. It uses [`hashing_as_sent`].
    pub for_invalid_names: Arc<ServerConfig>,
}

/// Performs a listener's handshake. It reads whole records, and none after the handshake's last.
/// A client that sends more than usual has to wait for a permit of `large_handshakes`.
pub async fn shake_hands(
    stream: &mut TcpStream,
    configs: Configs,
    large_handshakes: Option<&Semaphore>,
) -> io::Result<ServerConnection> {
    let mut allowance = Allowance { large_handshakes, received_bytes: 0, permit: None };
    let mut record = read_record(stream, &mut allowance).await?;
    let has_invalid_name = hide_invalid_name(&mut record);
    let config = if has_invalid_name { configs.for_invalid_names } else { configs.usual };
    let mut session = ServerConnection::new(config).map_err(io::Error::other)?;
    respond(stream, &mut session, record).await?;

    while session.is_handshaking() {
        let mut record = read_record(stream, &mut allowance).await?;
        // The client may send a second hello, with the same name.
        if has_invalid_name {
            hide_invalid_name(&mut record);
        }
        respond(stream, &mut session, record).await?;
    }
    Ok(session)
}

/// Counts the bytes of a client's handshake.
struct Allowance<'a> {
    large_handshakes: Option<&'a Semaphore>,
    received_bytes: usize,
    permit: Option<SemaphorePermit<'a>>,
}

impl Allowance<'_> {
    /// Counts a record, and waits for a permit if the record makes the handshake a large one.
    async fn admit(&mut self, bytes: u16) {
        self.received_bytes += usize::from(bytes);
        if let Some(permits) = self.large_handshakes
            && USUAL_HANDSHAKE_BYTES_MAX < self.received_bytes
            && self.permit.is_none()
        {
            self.permit = permits.acquire().await.ok();
        }
    }
}

/// Returns handshake messages as the client sent them. If they begin with a hello that
/// `hide_invalid_name` has changed, the change is undone.
pub fn as_sent(messages: &[u8]) -> Cow<'_, [u8]> {
    let Some(extension) = find_extension(messages, IGNORED) else {
        return Cow::Borrowed(messages);
    };
    let mut restored = messages.to_vec();
    restored[extension.type_range].copy_from_slice(&SERVER_NAME);
    Cow::Owned(restored)
}

/// Returns a copy of the provider whose cipher suites hash the handshake [`as_sent`].
pub fn hashing_as_sent(provider: &CryptoProvider) -> Arc<CryptoProvider> {
    // rustls requires `'static` suites, so each suite is leaked once and then reused.
    static LEAKED_SUITES: Mutex<Vec<SupportedCipherSuite>> = Mutex::new(Vec::new());
    let mut leaked_suites = LEAKED_SUITES.lock().unwrap_or_else(PoisonError::into_inner);

    let mut provider = provider.clone();
    for suite in &mut provider.cipher_suites {
        if let Some(leaked) = leaked_suites.iter().find(|leaked| leaked.suite() == suite.suite()) {
            *suite = *leaked;
        } else {
            *suite = with_hash_as_sent(*suite);
            leaked_suites.push(*suite);
        }
    }
    Arc::new(provider)
}

/// Returns the name and the configuration with which a client connects to this host. If rustls
/// would refuse the host's name, the name gets a suffix and is not sent to the server.
pub fn for_client(
    host: &str,
    config: Arc<ClientConfig>,
) -> io::Result<(ServerName<'static>, Arc<ClientConfig>)> {
    if let Ok(name) = ServerName::try_from(host.to_owned()) {
        return Ok((name, config));
    }
    let mut config = Arc::unwrap_or_clone(config);
    config.enable_sni = false;
    let name = ServerName::try_from(format!("{host}{SUFFIX}")).map_err(io::Error::other)?;
    Ok((name, Arc::new(config)))
}

/// Returns the original host if [`for_client`] has made `name` by adding its suffix.
pub fn invalid_host(name: &str) -> Option<&str> {
    name.strip_suffix(SUFFIX).filter(|host| ServerName::try_from(*host).is_err())
}

/// Reads one record. If rustls is going to refuse the record's header, only the header is read.
async fn read_record(stream: &mut TcpStream, allowance: &mut Allowance<'_>) -> io::Result<Vec<u8>> {
    let mut record = Vec::new();
    read_more(stream, &mut record, HEADER_BYTES).await?;
    let major_version = record[1];
    let length = u16::from_be_bytes([record[3], record[4]]);
    if major_version == MAJOR_VERSION && length <= RECORD_BYTES_MAX {
        allowance.admit(length).await;
        read_more(stream, &mut record, length).await?;
    }
    Ok(record)
}

/// Appends exactly `count` bytes to the buffer. The buffer grows as the bytes arrive, so a client
/// cannot take up memory by merely announcing a length.
async fn read_more(stream: &mut TcpStream, buffer: &mut Vec<u8>, count: u16) -> io::Result<()> {
    let bytes_read = stream.take(count.into()).read_to_end(buffer).await?;
    if bytes_read != usize::from(count) {
        return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "tls handshake eof"));
    }
    Ok(())
}

/// Passes one record to rustls, and sends the response of rustls to the client.
async fn respond(
    stream: &mut TcpStream,
    session: &mut ServerConnection,
    record: Vec<u8>,
) -> io::Result<()> {
    let mut unread = &record[..];
    while !unread.is_empty() {
        let bytes_read = session.read_tls(&mut unread)?;
        if bytes_read == 0 {
            break;
        }
    }
    let process_result = session.process_new_packets().map(drop);

    // The response is also sent after an error, since it is then an alert.
    let mut response = Vec::new();
    while session.wants_write() {
        session.write_tls(&mut response)?;
    }
    let write_result = stream.write_all(&response).await;

    process_result.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    write_result
}

/// If the record holds a hello with an invalid server name, changes the type of the name's
/// extension to `IGNORED`. Returns whether the record was changed.
fn hide_invalid_name(record: &mut [u8]) -> bool {
    let (header, messages) = record.split_at_mut(HEADER_BYTES.into());
    if header[0] != HANDSHAKE_RECORD {
        return false;
    }
    let Some(extension) = find_extension(messages, SERVER_NAME) else { return false };
    let Some(name) = first_host_name(extension.content) else { return false };
    if ServerName::try_from(name).is_ok() {
        return false;
    }
    let type_range = extension.type_range;
    messages[type_range].copy_from_slice(&IGNORED);
    true
}

/// Returns the first name in the content of a server name extension, if that name is a host's.
fn first_host_name(mut content: &[u8]) -> Option<&[u8]> {
    const HOST_NAME: u8 = 0;
    let names = take_field(&mut content, 2)?;
    let mut first_entry = names.strip_prefix(&[HOST_NAME])?;
    take_field(&mut first_entry, 2)
}

/// An extension of a ClientHello.
struct Extension<'a> {
    /// The place of the extension's type within the handshake messages.
    type_range: Range<usize>,
    content: &'a [u8],
}

/// Finds the first extension of this type. The messages must begin with a whole ClientHello.
fn find_extension(messages: &[u8], wanted_type: [u8; 2]) -> Option<Extension<'_>> {
    const VERSION_AND_RANDOM_BYTES: usize = 34;
    let mut rest = messages.strip_prefix(&[CLIENT_HELLO])?;
    let mut hello = take_field(&mut rest, 3)?.get(VERSION_AND_RANDOM_BYTES..)?;
    let _session_id = take_field(&mut hello, 1)?;
    let _cipher_suites = take_field(&mut hello, 2)?;
    let _compression_methods = take_field(&mut hello, 1)?;
    let mut extensions = take_field(&mut hello, 2)?;
    let extensions_end = messages.len() - rest.len() - hello.len();

    loop {
        let start = extensions_end - extensions.len();
        let extension_type = extensions.split_off(..2)?;
        let content = take_field(&mut extensions, 2)?;
        if extension_type == wanted_type {
            return Some(Extension { type_range: start..start + 2, content });
        }
    }
}

/// Removes a field from the front of `rest`, and returns its content. The field begins with its
/// length, which is a big-endian number of `length_bytes` bytes.
fn take_field<'a>(rest: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    let digits = rest.split_off(..length_bytes)?;
    let length = digits.iter().fold(0_usize, |sum, digit| sum << 8 | usize::from(*digit));
    rest.split_off(..length)
}

/// Leaks a copy of the suite whose hash function is wrapped in [`AsSent`].
fn with_hash_as_sent(suite: SupportedCipherSuite) -> SupportedCipherSuite {
    let wrap_hash = |common: &CipherSuiteCommon| CipherSuiteCommon {
        hash_provider: Box::leak(Box::new(AsSent(common.hash_provider))),
        ..*common
    };
    match suite {
        SupportedCipherSuite::Tls12(original) => {
            let copy = Tls12CipherSuite { common: wrap_hash(&original.common), ..*original };
            SupportedCipherSuite::Tls12(Box::leak(Box::new(copy)))
        }
        SupportedCipherSuite::Tls13(original) => {
            let copy = Tls13CipherSuite { common: wrap_hash(&original.common), ..*original };
            SupportedCipherSuite::Tls13(Box::leak(Box::new(copy)))
        }
    }
}

/// Wraps a hash function, or its running state, and applies [`as_sent`] to the input. That works
/// because rustls hashes one whole message at a time.
struct AsSent<T>(T);

impl Hash for AsSent<&'static dyn Hash> {
    fn start(&self) -> Box<dyn Context> {
        Box::new(AsSent(self.0.start()))
    }

    fn hash(&self, data: &[u8]) -> Output {
        self.0.hash(&as_sent(data))
    }

    fn output_len(&self) -> usize {
        self.0.output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        self.0.algorithm()
    }
}

impl Context for AsSent<Box<dyn Context>> {
    fn fork_finish(&self) -> Output {
        self.0.fork_finish()
    }

    fn fork(&self) -> Box<dyn Context> {
        Box::new(AsSent(self.0.fork()))
    }

    fn finish(self: Box<Self>) -> Output {
        self.0.finish()
    }

    fn update(&mut self, data: &[u8]) {
        self.0.update(&as_sent(data));
    }
}
