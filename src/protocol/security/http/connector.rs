//! TLS for ureq by a rustls configuration of ours. Its own connector takes a list of authorities
//! only, and so would know neither our checks of certificates nor `ssl.cipher.suites`.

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

/// Without a configuration it leaves the connection unencrypted.
#[derive(Debug)]
pub struct TlsConnector(pub Option<Arc<ClientConfig>>);

impl<Tcp: Transport> Connector<Tcp> for TlsConnector {
    type Out = Box<dyn Transport>;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        tcp: Option<Tcp>,
    ) -> Result<Option<Self::Out>, Error> {
        let tcp: Box<dyn Transport> =
            Box::new(EarlyResponse::new(tcp.ok_or(Error::ConnectionFailed)?));
        let Some(config) = self.0.clone() else { return Ok(Some(tcp)) };
        let host = details.uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let session = ClientConnection::new(config, name).map_err(io::Error::other)?;
        // The first write does the handshake, within that write's time.
        let socket = TransportAdapter::new(tcp, details.current_time.clone());
        let buffers = LazyBuffers::new(details.config.input_buffer_size(), BUFFER_BYTES);
        Ok(Some(Box::new(Encrypted { stream: StreamOwned::new(session, socket), buffers })))
    }
}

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
        // The peer's `close_notify` may have been read already, together with the last response.
        let socket = self.stream.sock.get_mut();
        self.stream.conn.wants_read() && socket.buffers().input().is_empty() && socket.is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}
