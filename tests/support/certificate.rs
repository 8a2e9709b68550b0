//! A self-signed certificate for a server's TLS listener, and clients that trust it.

use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

pub type TlsStream = StreamOwned<ClientConnection, TcpStream>;

pub struct Certificate {
    /// The server's settings for a TLS listener beside the plaintext one.
    pub settings: Vec<String>,
    client: Arc<ClientConfig>,
}

impl Certificate {
    /// Writes a key and its certificate into `folder`, for a listener on `port`.
    pub fn new(folder: &Path, port: u16) -> Certificate {
        let line = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
                    -subj /CN=localhost -addext subjectAltName=DNS:localhost \
                    -addext basicConstraints=CA:FALSE -keyout key.pem -out cert.pem";
        let mut openssl = Command::new("openssl");
        let made = openssl.args(line.split_whitespace()).current_dir(folder).output();
        assert!(made.expect("openssl is needed").status.success());
        let mut roots = RootCertStore::empty();
        let certificate = CertificateDer::from_pem_file(folder.join("cert.pem"));
        roots.add(certificate.expect("it was made")).expect("a certificate");
        #[expect(deprecated, reason = "the server has this provider too")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let versions =
            ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let client =
            versions.expect("ring has them").with_root_certificates(roots).with_no_client_auth();
        let settings = vec![
            format!("listeners=PLAINTEXT://127.0.0.1:1,SSL://127.0.0.1:{port}"),
            format!("ssl.keystore.location={}/cert.pem", folder.display()),
            format!("ssl.key.location={}/key.pem", folder.display()),
        ];
        Certificate { settings, client: Arc::new(client) }
    }

    /// Wraps a connection. The handshake happens at its first use.
    pub fn encrypt(&self, stream: TcpStream) -> TlsStream {
        let name = "localhost".try_into().expect("a name");
        let session = ClientConnection::new(self.client.clone(), name).expect("a client");
        StreamOwned::new(session, stream)
    }
}
