//! The buffer for a piece of a response. It counts against the memory budget until it is sent.

use std::io::{self, Write};

use bytes::Bytes;

use crate::rest::error::RestError;
use crate::rest::{Gateway, Reservation};

const CAPACITY_MIN: usize = 1 << 10;

pub struct Output {
    bytes: Vec<u8>,
    /// The reservation for the capacity of `bytes`.
    held: Reservation,
    /// The error of the last failed write.
    refusal: Option<RestError>,
}

impl Output {
    pub fn new(gateway: &Gateway) -> Result<Output, RestError> {
        Ok(Output { bytes: Vec::new(), held: gateway.reserve(0)?, refusal: None })
    }

    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Appends the output of `write`. If memory runs out, the partial output is removed.
    pub fn add(
        &mut self,
        write: impl FnOnce(&mut Output) -> io::Result<()>,
    ) -> Result<(), RestError> {
        let before = self.bytes.len();
        write(self).map_err(|_| {
            self.bytes.truncate(before);
            self.refusal.take().expect("only a refused reservation fails a write")
        })
    }

    pub fn freeze(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for Output {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = self.bytes.len();
        let capacity = self.bytes.capacity();
        if capacity - length < bytes.len() {
            let wanted = (length + bytes.len() + CAPACITY_MIN).max(capacity + capacity / 2);
            if let Err(refusal) = self.held.grow(wanted - capacity) {
                self.refusal = Some(refusal);
                return Err(io::ErrorKind::OutOfMemory.into());
            }
            self.bytes.reserve_exact(wanted - length);
        }
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
