//! Lets ureq read a response that came before the request was complete.
//!
//! A server that refuses an upload may respond and close the connection at once. The next write
//! then fails, and ureq would report a broken pipe although the response can still be read.

use std::io::ErrorKind::{BrokenPipe, ConnectionReset};

use ureq::Error;
use ureq::unversioned::transport::{Buffers, NextTimeout, Transport};

/// A transport that discards its output once the peer has closed the connection. If the peer has
/// sent no response, the next read fails.
#[derive(Debug)]
pub struct EarlyResponse<Tcp> {
    tcp: Tcp,
    is_closed: bool,
}

impl<Tcp> EarlyResponse<Tcp> {
    pub fn new(tcp: Tcp) -> Self {
        EarlyResponse { tcp, is_closed: false }
    }
}

impl<Tcp: Transport> Transport for EarlyResponse<Tcp> {
    fn buffers(&mut self) -> &mut dyn Buffers {
        self.tcp.buffers()
    }

    fn transmit_output(&mut self, bytes: usize, timeout: NextTimeout) -> Result<(), Error> {
        if self.is_closed {
            return Ok(());
        }
        match self.tcp.transmit_output(bytes, timeout) {
            Err(Error::Io(error)) if matches!(error.kind(), BrokenPipe | ConnectionReset) => {
                self.is_closed = true;
                Ok(())
            }
            outcome => outcome,
        }
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.tcp.await_input(timeout)
    }

    fn is_open(&mut self) -> bool {
        !self.is_closed && self.tcp.is_open()
    }
}
