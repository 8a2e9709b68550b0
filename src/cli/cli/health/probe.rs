//! Probes a port that demands TLS or a login, without credentials.

use std::io;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{AlertDescription, ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::net::HEALTH_CLIENT_ID;

/// The start of an ApiVersions request in version 0: its size, the API, the version, correlation id
/// 1, and the length of the client id that follows.
const REQUEST_START: [u8; 14] = [0, 0, 0, 25, 0, 18, 0, 0, 0, 0, 0, 1, 0, 15];
const _: () = assert!(HEALTH_CLIENT_ID.len() == 15);
/// The expected bytes after the response's size: correlation id 1 and error code 0.
const RESPONSE_START: [u8; 6] = [0, 0, 0, 1, 0, 0];
/// The start of a response with the error BROKER_NOT_AVAILABLE.
const REFUSAL_START: [u8; 6] = [0, 0, 0, 1, 0, 8];
/// An API's entry takes 6 bytes, and Kafka has about a hundred APIs.
const RESPONSE_BYTES_MAX: usize = 4096;

/// Sends ApiVersions in plain text. A broker responds to that request before a login.
pub(super) async fn plain(address: &str) -> io::Result<()> {
    ask_versions(TcpStream::connect(address).await?).await
}

/// Sends ApiVersions over TLS. A demand for a client certificate leads to the [`silent`] probe.
pub(super) async fn tls(address: &str) -> io::Result<()> {
    let stream = TcpStream::connect(address).await?;
    let name = ServerName::from(stream.peer_addr()?.ip());
    let exchange = async { ask_versions(connector().connect(name, stream).await?).await };
    let Err(error) = exchange.await else { return Ok(()) };
    let tls_error = error.get_ref().and_then(|cause| cause.downcast_ref::<Error>());
    match tls_error {
        Some(Error::AlertReceived(AlertDescription::CertificateRequired)) => silent(address).await,
        _ => Err(error),
    }
}

/// Sends nothing and waits for the server to close the connection, which only a running process
/// does. A handshake without a certificate would be logged and counted as a failure each time.
pub(super) async fn silent(address: &str) -> io::Result<()> {
    let mut stream = TcpStream::connect(address).await?;
    stream.shutdown().await?;
    match stream.read(&mut [0]).await? {
        0 => Ok(()),
        _ => Err(not_kafka()),
    }
}

async fn ask_versions(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
    stream.write_all(&[&REQUEST_START, HEALTH_CLIENT_ID.as_bytes()].concat()).await?;
    stream.flush().await?;
    let size = usize::try_from(stream.read_u32().await?).ok();
    let size = size.filter(|size| *size <= RESPONSE_BYTES_MAX).ok_or_else(not_kafka)?;
    let mut response = vec![0; size];
    stream.read_exact(&mut response).await?;
    // The response has arrived, so a failure to close the connection doesn't matter.
    let _ = stream.shutdown().await;
    match response.first_chunk() {
        Some(&RESPONSE_START) => Ok(()),
        Some(&REFUSAL_START) => Err(awaits_topics()),
        _ => Err(not_kafka()),
    }
}

pub(super) fn awaits_topics() -> io::Error {
    io::Error::other("the broker is starting, and has yet to create its declared topics")
}

fn not_kafka() -> io::Error {
    io::Error::other("it does not answer as the settings of the listener say")
}

fn connector() -> TlsConnector {
    #[expect(deprecated, reason = "ring has no post-quantum key exchange; see Cargo.toml")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .expect("the provider has a suite")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyServer(provider)))
        .with_no_client_auth();
    TlsConnector::from(Arc::new(config))
}

/// Verifies nothing: the check sends no secret, and a server's certificate rarely names 127.0.0.1.
#[derive(Debug)]
struct AnyServer(Arc<CryptoProvider>);

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
