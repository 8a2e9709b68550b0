//! The scripted end of a connection, which never waits.

use std::io::{ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, LazyLock};

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection};

use super::Random;
use super::service::{MANNERS, Request};
use crate::net::tls_session::TlsSession;
use crate::units::usize_of;

pub const FRAME_BYTES_MAX: u64 = 80_000;

/// A self-signed certificate for 127.0.0.1, and its key.
const IDENTITY: &[u8] = include_bytes!("identity.pem");

static TLS: LazyLock<(Arc<ClientConfig>, Arc<ServerConfig>)> = LazyLock::new(|| {
    let certificate = CertificateDer::from_pem_slice(IDENTITY).expect("a certificate");
    let key = PrivateKeyDer::from_pem_slice(IDENTITY).expect("a key");
    let mut roots = RootCertStore::empty();
    roots.add(certificate.clone()).expect("a trust anchor");
    #[expect(deprecated, reason = "the server uses this provider too")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let client = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .expect("it has them")
        .with_root_certificates(roots)
        .with_no_client_auth();
    let server = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("it has them")
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key);
    (Arc::new(client), Arc::new(server.expect("the key fits")))
});

pub struct Client {
    /// This is `None` once the client has closed the connection.
    stream: Option<UnixStream>,
    tls: Option<ClientConnection>,
    requests: Vec<Request>,
    /// The bytes for the socket, of which it has taken `written`.
    outgoing: Vec<u8>,
    written: usize,
    /// The plaintext of all responses, of which `received` bytes have come.
    expected: Vec<u8>,
    received: usize,
    /// Whether the client closes its half before it has all responses. The end of the stream wakes
    /// the connection, and would hide a lost wake-up.
    ends_early: bool,
    has_reset: bool,
}

impl Client {
    pub fn new(number: usize, stream: UnixStream, random: &mut Random) -> Client {
        stream.set_nonblocking(true).expect("an option");
        // Some clients have only small pipelined requests, and enough of them for a move.
        let is_busy = random.percent(40);
        let shard = u8::from(random.percent(50));
        let draw = |place| {
            let size_max =
                if is_busy || random.percent(70) { 700 } else { usize_of(FRAME_BYTES_MAX) };
            let is_plain = is_busy && random.percent(80);
            let manner =
                if is_plain { random.within(0..2) } else { random.within(0..MANNERS.len()) };
            Request {
                is_pipelined: is_busy || random.percent(60),
                manner: manner.try_into().expect("small"),
                client: number.try_into().expect("small"),
                shard,
                number: place,
                response_bytes: 1 << random.within(2..if is_busy { 10 } else { 17 }),
                padding_bytes: random.within(0..size_max),
            }
        };
        let requests = Vec::from_iter((0..if is_busy { 150 } else { 20 }).map(draw));
        Client {
            stream: Some(stream),
            tls: None,
            outgoing: requests.iter().flat_map(|request| request.frame()).collect(),
            written: 0,
            expected: requests.iter().flat_map(|request| request.response()).collect(),
            received: 0,
            requests,
            ends_early: random.percent(30),
            has_reset: false,
        }
    }

    /// Does a TLS handshake in memory, encrypts the requests, and returns the server's session.
    pub fn shake_hands(&mut self) -> Box<TlsSession> {
        let name = "127.0.0.1".try_into().expect("an address");
        let mut client = ClientConnection::new(TLS.0.clone(), name).expect("a session");
        let mut server = ServerConnection::new(TLS.1.clone()).expect("a session");
        while client.is_handshaking() || server.is_handshaking() {
            let mut records = Vec::new();
            client.write_tls(&mut records).expect("memory");
            server.read_tls(&mut &records[..]).expect("memory");
            server.process_new_packets().expect("a handshake");
            records.clear();
            server.write_tls(&mut records).expect("memory");
            client.read_tls(&mut &records[..]).expect("memory");
            client.process_new_packets().expect("a handshake");
        }

        // Some records hold several frames, and some frames take several records.
        client.set_buffer_limit(None);
        let text = std::mem::take(&mut self.outgoing);
        for piece in text.chunks(100 + self.requests[0].padding_bytes * 20) {
            client.writer().write_all(piece).expect("memory");
        }
        while client.wants_write() {
            client.write_tls(&mut self.outgoing).expect("memory");
        }
        self.tls = Some(client);
        TlsSession::new(server)
    }

    pub fn is_open(&self) -> bool {
        self.stream.is_some()
    }

    pub fn is_answered(&self) -> bool {
        self.received == self.expected.len()
    }

    /// Closes the socket, whatever it has not read.
    pub fn reset(&mut self) {
        self.has_reset |= self.stream.take().is_some();
    }

    /// Returns whether the socket has taken anything.
    pub fn write(&mut self, bytes_max: usize) -> bool {
        let Some(stream) = &mut self.stream else { return false };
        let rest = &self.outgoing[self.written..];
        if rest.is_empty() {
            if self.ends_early || self.received == self.expected.len() {
                // The call fails if the server has closed first.
                let _ = stream.shutdown(std::net::Shutdown::Write);
            }
            return false;
        }
        let Ok(count) = stream.write(&rest[..rest.len().min(bytes_max)]) else { return false };
        self.written += count;
        true
    }

    /// Returns whether anything has come. The client closes when the server has.
    pub fn read(&mut self, bytes_max: usize) -> bool {
        let Some(stream) = &mut self.stream else { return false };
        let mut bytes = vec![0; bytes_max];
        match stream.read(&mut bytes) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
            Ok(0) | Err(_) => self.stream = None,
            Ok(count) => {
                let text = self.decrypt(&bytes[..count]);
                assert!(self.expected[self.received..].starts_with(&text), "at {}", self.received);
                self.received += text.len();
            }
        }
        true
    }

    /// Checks that each started request was answered, and that all started unless a stop came.
    pub fn check_answered(&self, started: usize, has_stopped: bool) {
        if self.has_reset {
            return;
        }
        assert!(has_stopped || started == self.requests.len(), "only {started} have started");
        let due_bytes = self.requests[..started].iter().map(|request| request.response().len());
        assert_eq!(self.received, due_bytes.sum::<usize>());
    }

    fn decrypt(&mut self, mut bytes: &[u8]) -> Vec<u8> {
        let Some(tls) = &mut self.tls else { return bytes.to_vec() };
        let mut text = Vec::new();
        while !bytes.is_empty() && 0 < tls.read_tls(&mut bytes).expect("memory") {
            tls.process_new_packets().expect("the records are whole and in order");
            // The call fails when the plaintext so far has ended.
            let _ = tls.reader().read_to_end(&mut text);
        }
        text
    }
}

#[test]
fn a_bad_tls_record_costs_none_of_the_requests_that_came_with_it() {
    let (_ours, theirs) = UnixStream::pair().expect("a pair");
    let mut client = Client::new(0, theirs, &mut Random(1));
    let requests = client.outgoing.clone();
    let mut session = client.shake_hands();
    // This record of application data is too short to be decrypted.
    client.outgoing.extend([23, 3, 3, 0, 1, 0]);

    let mut text = Vec::new();
    assert!(session.decrypt(&client.outgoing, &mut text, None).is_ok());
    assert!(text == requests);
    assert!(session.decrypt(&[], &mut text, None).is_err());
}
