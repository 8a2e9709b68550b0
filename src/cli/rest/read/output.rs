//! The buffer for a piece of a response. It counts against the memory budget until it is sent.

use std::io::{self, Write};

use bytes::Bytes;

use crate::rest::error::RestError;
use crate::rest::{Gateway, Reservation};

/// The least spare capacity after the buffer has grown.
const CAPACITY_MIN: usize = 1 << 10;

/// A growing buffer that reserves memory before it allocates.
pub struct Output {
    bytes: Vec<u8>,
    /// The reservation for the capacity of `bytes`.
    reservation: Reservation,
    /// The error of the last failed write.
    refusal: Option<RestError>,
}

impl Output {
    pub fn new(gateway: &Gateway) -> Result<Output, RestError> {
        Ok(Output { bytes: Vec::new(), reservation: gateway.reserve(0)?, refusal: None })
    }

    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Appends the output of `write`. If memory runs out, the partial output is removed.
    pub fn add(
        &mut self,
        write: impl FnOnce(&mut Output) -> io::Result<()>,
    ) -> Result<(), RestError> {
        let length_before = self.bytes.len();
        if write(self).is_ok() {
            return Ok(());
        }
        self.bytes.truncate(length_before);
        Err(self.refusal.take().expect("only a refused reservation fails a write"))
    }

    /// Converts the buffer into bytes that keep the reservation until they are dropped.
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
            let new_capacity = (length + bytes.len() + CAPACITY_MIN).max(capacity + capacity / 2);
            if let Err(refusal) = self.reservation.grow(new_capacity - capacity) {
                self.refusal = Some(refusal);
                return Err(io::ErrorKind::OutOfMemory.into());
            }
            self.bytes.reserve_exact(new_capacity - length);
        }
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
