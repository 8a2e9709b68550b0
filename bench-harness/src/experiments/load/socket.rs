//! A connection on which the caller sends and receives frames itself.
//!
//! uringlog's client has two tasks and a channel for each connection, and allocates each response.
//! At full speed that costs more than a request costs the server.

use std::io;
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use uringlog::security::tls::{self, ClientTls};
use uringlog::wire::versions::api;

use crate::failure::{Doing, ExperimentError};
use crate::measure::usize_of;

/// The length of the size that precedes each frame.
pub const SIZE_BYTES: usize = size_of::<u32>();
/// The least room for which a read asks, so that it takes several small responses at once.
const READ_BYTES_MIN: usize = 1024;
const OPENING_MAX: Duration = Duration::from_secs(10);

trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

/// A connection to a broker, with or without TLS.
pub struct Socket {
    stream: Box<dyn Stream>,
    /// Its memory is used again once the caller has dropped the earlier responses.
    received: BytesMut,
}

impl Socket {
    /// Connects, and returns when the broker has answered a first request.
    pub async fn open(address: &str, tls: Option<&ClientTls>) -> Result<Socket, ExperimentError> {
        let opening = async {
            let stream = connect(address, tls).await.doing("connect to the broker")?;
            let mut socket = Socket { stream, received: BytesMut::new() };
            socket.send(&api_versions()).await?;
            socket.receive(0).await?;
            Ok(socket)
        };
        tokio::time::timeout(OPENING_MAX, opening).await.doing("connect to the broker")?
    }

    pub async fn send(&mut self, frame: &[u8]) -> Result<(), ExperimentError> {
        self.stream.write_all(frame).await.doing("send a request")?;
        self.stream.flush().await.doing("send a request")
    }

    /// Waits for the next response, and returns what follows its correlation id.
    pub async fn receive(&mut self, correlation_id: i32) -> Result<BytesMut, ExperimentError> {
        while let missing @ 1.. = self.missing_bytes() {
            self.received.reserve(missing.max(READ_BYTES_MIN));
            if self.stream.read_buf(&mut self.received).await.doing("read a response")? == 0 {
                return Err(ExperimentError::Wrong("the broker has closed the connection".into()));
            }
        }
        let size = usize_of(self.received.get_u32().into());
        let mut response = self.received.split_to(size);
        if response.try_get_i32().ok() != Some(correlation_id) {
            return Err(ExperimentError::Wrong("a response belongs to another request".into()));
        }
        Ok(response)
    }

    /// The bytes that the next response lacks, as far as its size is known.
    fn missing_bytes(&self) -> usize {
        let size = self.received.first_chunk().map_or(0, |size| u32::from_be_bytes(*size));
        (SIZE_BYTES + usize_of(size.into())).saturating_sub(self.received.len())
    }
}

async fn connect(address: &str, tls: Option<&ClientTls>) -> io::Result<Box<dyn Stream>> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let Some(tls) = tls else { return Ok(Box::new(stream)) };
    let host = address.rsplit_once(':').map_or(address, |(host, _port)| host);
    Ok(Box::new(tls::connect(stream, host, tls.config()).await?))
}

/// An ApiVersions request of version 0, with the correlation id 0 and an empty client id.
fn api_versions() -> BytesMut {
    const HEADER_BYTES: u32 = 10;
    let mut frame = BytesMut::new();
    frame.put_u32(HEADER_BYTES);
    frame.put_i16(api::API_VERSIONS);
    frame.put_i16(0);
    frame.put_i32(0);
    frame.put_i16(0);
    frame
}
