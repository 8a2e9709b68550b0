//! Lets ureq use TLS with our own rustls configuration. ureq's connector takes only a list of
//! authorities, so it would apply neither our checks of certificates nor `ssl.cipher.suites`.

use std::io::{self, Read, Write};
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use ureq::Error;
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, Transport, TransportAdapter,
};

use super::early_response::EarlyResponse;

/// A TLS record's largest payload.
const BUFFER_BYTES: usize = 16 << 10;

/// Wraps ureq's TCP connections in TLS.
#[derive(Debug)]
pub struct TlsConnector {
    /// Without a configuration, connections stay unencrypted.
    pub config: Option<Arc<ClientConfig>>,
}

impl<Tcp: Transport> Connector<Tcp> for TlsConnector {
    type Out = Box<dyn Transport>;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        tcp: Option<Tcp>,
    ) -> Result<Option<Self::Out>, Error> {
        let tcp = tcp.ok_or(Error::ConnectionFailed)?;
        let tcp: Box<dyn Transport> = Box::new(EarlyResponse::new(tcp));
        let Some(config) = self.config.clone() else { return Ok(Some(tcp)) };

        let host = details.uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let session = ClientConnection::new(config, name).map_err(io::Error::other)?;
        // The handshake happens during the first write, and under that write's timeout.
        let socket = TransportAdapter::new(tcp, details.current_time.clone());
        let buffers = LazyBuffers::new(details.config.input_buffer_size(), BUFFER_BYTES);
        let stream = StreamOwned::new(session, socket);
        Ok(Some(Box::new(Encrypted { stream, buffers })))
    }
}

/// A TLS connection, in the form of a transport of ureq.
struct Encrypted {
    stream: StreamOwned<ClientConnection, TransportAdapter>,
    buffers: LazyBuffers,
}

impl std::fmt::Debug for Encrypted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Encrypted").finish_non_exhaustive()
    }
}

impl Transport for Encrypted {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, bytes: usize, timeout: NextTimeout) -> Result<(), Error> {
        self.stream.sock.set_timeout(timeout);
        self.stream.write_all(&self.buffers.output()[..bytes])?;
        Ok(self.stream.flush()?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.stream.sock.set_timeout(timeout);
        let bytes = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(bytes);
        Ok(bytes != 0)
    }

    fn is_open(&mut self) -> bool {
        // An open socket is not enough: the peer's `close_notify` may already have been read from
        // it, together with the last response.
        let socket = self.stream.sock.get_mut();
        self.stream.conn.wants_read() && socket.buffers().input().is_empty() && socket.is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}
