//! A TLS listener beside the plaintext one, and clients that trust it.

#[path = "../../support/certificate.rs"]
mod certificate;

use std::io;
use std::net::{Ipv4Addr, TcpStream};

use self::certificate::Certificate;
pub use self::certificate::TlsStream;
use super::process::{Launch, SharedDirectory, directory, free_ports};
use super::wait;

/// A port with its key and certificate.
pub struct TlsPort {
    pub port: u16,
    folder: SharedDirectory,
    certificate: Certificate,
}

impl TlsPort {
    pub fn new() -> TlsPort {
        let folder = directory();
        let port = free_ports(1);
        let certificate = Certificate::new(folder.path(), port);
        TlsPort { port, folder, certificate }
    }

    /// Has a launch listen on this port too.
    pub fn add_to(&self, launch: Launch) -> Launch {
        let settings = self.certificate.settings.join("\n");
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
        Ok(self.certificate.encrypt(stream))
    }

    /// A connection after its handshake.
    pub fn connect(&self) -> io::Result<TlsStream> {
        let mut stream = self.open()?;
        stream.conn.complete_io(&mut stream.sock)?;
        Ok(stream)
    }
}
