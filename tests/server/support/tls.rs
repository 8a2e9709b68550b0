//! A TLS listener beside the plaintext one, and clients that trust it.

use std::io;
use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::process::{Launch, SharedDirectory, directory, free_ports};
use super::wait;

pub type TlsStream = StreamOwned<ClientConnection, TcpStream>;

/// A port with its key and certificate.
pub struct TlsPort {
    pub port: u16,
    folder: SharedDirectory,
    client: Arc<ClientConfig>,
}

impl TlsPort {
    pub fn new() -> TlsPort {
        let folder = directory();
        let line = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
                    -subj /CN=localhost -addext subjectAltName=DNS:localhost \
                    -addext basicConstraints=CA:FALSE -keyout key.pem -out cert.pem";
        let mut openssl = Command::new("openssl");
        let made = openssl.args(line.split_whitespace()).current_dir(folder.path()).output();
        assert!(made.expect("openssl is needed").status.success());
        let mut roots = RootCertStore::empty();
        let certificate = CertificateDer::from_pem_file(folder.path().join("cert.pem"));
        roots.add(certificate.expect("it was made")).expect("a certificate");
        #[expect(deprecated, reason = "the server has this provider too")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let versions =
            ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let client =
            versions.expect("ring has them").with_root_certificates(roots).with_no_client_auth();
        TlsPort { port: free_ports(1), folder, client: Arc::new(client) }
    }

    /// Has a launch listen on this port too.
    pub fn add_to(&self, launch: Launch) -> Launch {
        let home = self.folder.path().display();
        let settings = format!(
            "listeners=PLAINTEXT://127.0.0.1:1,SSL://127.0.0.1:{}\n\
             ssl.keystore.location={home}/cert.pem\nssl.key.location={home}/key.pem\n",
            self.port
        );
        let file = self.folder.path().join("server.properties");
        std::fs::write(&file, settings).expect("written");
        launch.with(&["--config", &file.to_string_lossy()])
    }

    /// A connection before its handshake.
    pub fn open(&self) -> io::Result<TlsStream> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(wait::PATIENCE))?;
        stream.set_write_timeout(Some(wait::PATIENCE))?;
        let name = "localhost".try_into().expect("a name");
        let session = ClientConnection::new(self.client.clone(), name).expect("a client");
        Ok(StreamOwned::new(session, stream))
    }

    /// A connection after its handshake.
    pub fn connect(&self) -> io::Result<TlsStream> {
        let mut stream = self.open()?;
        stream.conn.complete_io(&mut stream.sock)?;
        Ok(stream)
    }
}
