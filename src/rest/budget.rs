//! The bytes that all requests together hold in memory. Nobody waits for them: requests that each
//! hold a part would wait for one another.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::error::RestError;
use crate::monitor::rest::RestTraffic;

const SETTING: &str = "uringlog.rest.in.flight.bytes.max";

/// Readers leave this part of the bytes in flight to writers, however many of them stall.
const WRITING_PARTS: usize = 4;

/// A share of the bytes in flight, free again when this is dropped.
#[derive(Debug)]
pub struct Reservation {
    /// Its gauge is the count that the limit applies to.
    traffic: Arc<RestTraffic>,
    /// Of a reader: what all readers hold.
    readers: Option<Arc<AtomicUsize>>,
    bytes_max: usize,
    bytes: usize,
}

impl Reservation {
    pub(super) fn empty(
        traffic: Arc<RestTraffic>,
        readers: Option<Arc<AtomicUsize>>,
        bytes_max: usize,
    ) -> Reservation {
        Reservation { traffic, readers, bytes_max, bytes: 0 }
    }

    /// What it holds.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Fails if no request can ever hold so many bytes.
    ///
    /// # Errors
    /// 413.
    pub fn check(&self, bytes: usize) -> Result<(), RestError> {
        let most = self.own_bytes_max();
        if most < bytes {
            return Err(RestError::too_large(format!(
                "the request needs more than {most} bytes of memory ({SETTING}); send less at once"
            )));
        }
        Ok(())
    }

    /// Takes so many bytes more.
    ///
    /// # Errors
    /// 503 while others hold them; 413 if it alone would exceed the limit.
    pub fn grow(&mut self, bytes: usize) -> Result<(), RestError> {
        self.check(self.bytes.saturating_add(bytes))?;
        if self.readers.as_ref().is_none_or(|it| take(it, bytes, self.own_bytes_max())) {
            if take(&self.traffic.in_flight_bytes, bytes, self.bytes_max) {
                self.bytes += bytes;
                return Ok(());
            }
            self.uncount_as_reader(bytes);
        }
        self.traffic.memory_refusals.fetch_add(1, Ordering::Relaxed);
        Err(RestError::unavailable(format!(
            "other requests hold the {} bytes that may be in flight ({SETTING}); try again",
            self.own_bytes_max()
        )))
    }

    /// Moves so many bytes, or all that it has, into a reservation of their own.
    #[must_use]
    pub fn split_off(&mut self, bytes: usize) -> Reservation {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        let (traffic, readers) = (self.traffic.clone(), self.readers.clone());
        Reservation { traffic, readers, bytes_max: self.bytes_max, bytes }
    }

    /// Gives so many bytes back, or all that it has.
    pub fn shrink(&mut self, bytes: usize) {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        self.traffic.in_flight_bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.uncount_as_reader(bytes);
    }

    /// What requests of its kind may hold together.
    fn own_bytes_max(&self) -> usize {
        self.bytes_max - self.readers.as_ref().map_or(0, |_| self.bytes_max / WRITING_PARTS)
    }

    fn uncount_as_reader(&self, bytes: usize) {
        if let Some(readers) = &self.readers {
            readers.fetch_sub(bytes, Ordering::Relaxed);
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink(self.bytes);
    }
}

/// Adds to a count unless that would take it above `most`.
fn take(count: &AtomicUsize, bytes: usize, most: usize) -> bool {
    let mut before = count.load(Ordering::Relaxed);
    while before + bytes <= most {
        match count.compare_exchange(before, before + bytes, Ordering::Relaxed, Ordering::Relaxed) {
            Ok(_) => return true,
            Err(now) => before = now,
        }
    }
    false
}
