//! Host names that rustls refuses and Java takes, such as a container's of twelve digits.
//!
//! A listener has no use for the name that a client asks for (SNI), but rustls 0.23 ends the
//! handshake over an invalid one and has no option against that. So the extension that holds such a
//! name gets a type that rustls ignores. Both sides must hash the same handshake, so this
//! connection's hashes get the hello as it was sent. Other connections use rustls as it is.

use std::borrow::Cow;
use std::io;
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

/// Type, version and length.
const HEADER_BYTES: u16 = 5;
/// RFC 5246, 6.2.3.
const RECORD_BYTES_MAX: u16 = (1 << 14) + 2048;
const CLIENT_HELLO: u8 = 1;

/// This holds a hello and a certificate.
const USUAL_HANDSHAKE_BYTES_MAX: usize = 4 << 10;

/// Types of extensions. The second is from the range for private use.
const SERVER_NAME: [u8; 2] = [0, 0];
const IGNORED: [u8; 2] = [0xff, 0x9d];

/// Makes a host's name valid on its way through rustls to the verifier. RFC 2606 reserves it.
const SUFFIX: &str = "-host.invalid";

/// A listener's settings, twice.
#[derive(Clone)]
pub struct Configs {
    pub usual: Arc<ServerConfig>,
    /// The settings for a hello with an invalid server name. They use [`hashing_as_sent`].
    pub for_invalid_names: Arc<ServerConfig>,
}

/// Does a listener's handshake. It reads whole records, and none after the handshake's last. A
/// client that sends more than usual waits for one of the `large_handshakes`.
pub async fn shake_hands(
    stream: &mut TcpStream,
    configs: Configs,
    large_handshakes: Option<&Semaphore>,
) -> io::Result<ServerConnection> {
    let mut allowance = Allowance { large_handshakes, received: 0, permit: None };
    let mut record = read_record(stream, &mut allowance).await?;
    let is_invalid = ignore_invalid_name(&mut record);
    let config = if is_invalid { configs.for_invalid_names } else { configs.usual };
    let mut session = ServerConnection::new(config).map_err(io::Error::other)?;
    respond(stream, &mut session, record).await?;
    while session.is_handshaking() {
        let mut record = read_record(stream, &mut allowance).await?;
        // A second hello may follow.
        if is_invalid {
            ignore_invalid_name(&mut record);
        }
        respond(stream, &mut session, record).await?;
    }
    Ok(session)
}

/// Counts the bytes of a client's handshake.
struct Allowance<'a> {
    large_handshakes: Option<&'a Semaphore>,
    received: usize,
    permit: Option<SemaphorePermit<'a>>,
}

impl Allowance<'_> {
    async fn admit(&mut self, bytes: u16) {
        self.received += usize::from(bytes);
        if let Some(permits) = self.large_handshakes
            && USUAL_HANDSHAKE_BYTES_MAX < self.received
            && self.permit.is_none()
        {
            self.permit = permits.acquire().await.ok();
        }
    }
}

/// Handshake messages, with the change to a hello at their start undone.
pub fn as_sent(messages: &[u8]) -> Cow<'_, [u8]> {
    let mut messages = Cow::Borrowed(messages);
    if let Some(at) = extension(&messages, IGNORED).map(|it| it.0) {
        messages.to_mut()[at..at + 2].copy_from_slice(&SERVER_NAME);
    }
    messages
}

/// Copies a provider, with cipher suites that hash the handshake [`as_sent`].
pub fn hashing_as_sent(provider: &CryptoProvider) -> Arc<CryptoProvider> {
    // rustls wants suites that live for ever, so each is made once.
    static MADE: Mutex<Vec<SupportedCipherSuite>> = Mutex::new(Vec::new());
    let mut made = MADE.lock().unwrap_or_else(PoisonError::into_inner);
    let mut provider = provider.clone();
    for suite in &mut provider.cipher_suites {
        let known = made.iter().copied().find(|it| it.suite() == suite.suite());
        *suite = known.unwrap_or_else(|| with_hash_as_sent(*suite));
        made.extend(known.is_none().then_some(*suite));
    }
    Arc::new(provider)
}

/// What a client gives rustls to reach this host. An invalid name is not sent.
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

/// The host that [`for_client`] has made this name for.
pub fn invalid_host(name: &str) -> Option<&str> {
    name.strip_suffix(SUFFIX).filter(|host| ServerName::try_from(*host).is_err())
}

/// One record, or only its header if rustls will refuse that.
async fn read_record(stream: &mut TcpStream, allowance: &mut Allowance<'_>) -> io::Result<Vec<u8>> {
    let mut record = Vec::new();
    read_more(stream, &mut record, HEADER_BYTES).await?;
    let length = u16::from_be_bytes([record[3], record[4]]);
    if record[1] == 3 && length <= RECORD_BYTES_MAX {
        allowance.admit(length).await;
        read_more(stream, &mut record, length).await?;
    }
    Ok(record)
}

/// The buffer grows with what arrives, not with what is announced.
async fn read_more(stream: &mut TcpStream, buffer: &mut Vec<u8>, count: u16) -> io::Result<()> {
    match stream.take(count.into()).read_to_end(buffer).await? == usize::from(count) {
        true => Ok(()),
        false => Err(io::Error::new(io::ErrorKind::UnexpectedEof, "tls handshake eof")),
    }
}

async fn respond(
    stream: &mut TcpStream,
    session: &mut ServerConnection,
    record: Vec<u8>,
) -> io::Result<()> {
    let mut unread = &record[..];
    while !unread.is_empty() && session.read_tls(&mut unread)? != 0 {}
    let outcome = session.process_new_packets().map(drop);
    let mut reply = Vec::new();
    while session.wants_write() {
        session.write_tls(&mut reply)?;
    }
    // After an error the reply is an alert.
    let sent = stream.write_all(&reply).await;
    outcome.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error)).and(sent)
}

/// Whether the record had a hello with an invalid name.
fn ignore_invalid_name(record: &mut [u8]) -> bool {
    let (header, hello) = record.split_at_mut(HEADER_BYTES.into());
    let invalid_at = || {
        let (at, mut content) = extension(hello, SERVER_NAME)?;
        let mut first = field(&mut content, 2)?.strip_prefix(&[0])?;
        ServerName::try_from(field(&mut first, 2)?).is_err().then_some(at)
    };
    let Some(at) = invalid_at().filter(|_| header[0] == HANDSHAKE_RECORD) else { return false };
    hello[at..at + 2].copy_from_slice(&IGNORED);
    true
}

/// The position and content of an extension, if the messages begin with a whole ClientHello.
fn extension(messages: &[u8], kind: [u8; 2]) -> Option<(usize, &[u8])> {
    const VERSION_AND_RANDOM_BYTES: usize = 34;
    let mut rest = messages.strip_prefix(&[CLIENT_HELLO])?;
    let mut hello = field(&mut rest, 3)?.get(VERSION_AND_RANDOM_BYTES..)?;
    // The session's id, the cipher suites and the methods of compression.
    for length_bytes in [1, 2, 1] {
        field(&mut hello, length_bytes)?;
    }
    let mut extensions = field(&mut hello, 2)?;
    loop {
        let at = messages.len() - rest.len() - hello.len() - extensions.len();
        let found = extensions.split_off(..2)?;
        let content = field(&mut extensions, 2)?;
        if found == kind {
            return Some((at, content));
        }
    }
}

/// Takes a length and as many bytes from the front.
fn field<'a>(rest: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    let length =
        rest.split_off(..length_bytes)?.iter().fold(0_usize, |n, it| n << 8 | usize::from(*it));
    rest.split_off(..length)
}

fn with_hash_as_sent(suite: SupportedCipherSuite) -> SupportedCipherSuite {
    let common = |it: &CipherSuiteCommon| CipherSuiteCommon {
        hash_provider: Box::leak(Box::new(AsSent(it.hash_provider))),
        ..*it
    };
    match suite {
        SupportedCipherSuite::Tls12(it) => {
            let suite = Tls12CipherSuite { common: common(&it.common), ..*it };
            SupportedCipherSuite::Tls12(Box::leak(Box::new(suite)))
        }
        SupportedCipherSuite::Tls13(it) => {
            let suite = Tls13CipherSuite { common: common(&it.common), ..*it };
            SupportedCipherSuite::Tls13(Box::leak(Box::new(suite)))
        }
    }
}

/// A hash, or its running state. rustls hands it one whole message at a time.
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
