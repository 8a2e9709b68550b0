//! The memory budget of all requests in flight. A request that finds no room fails instead of
//! waiting, because requests that each hold a part of the budget could deadlock.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::error::RestError;
use crate::monitor::rest::RestTraffic;

const SETTING: &str = "uringlog.rest.in.flight.bytes.max";

/// Readers leave `1 / WRITING_PARTS` of the budget to writers, however many readers stall.
const WRITING_PARTS: usize = 4;

/// A share of the memory budget, released on drop.
#[derive(Debug)]
pub struct Reservation {
    /// The metrics. Their gauge of bytes in flight is also the counter that the limit applies to.
    traffic: Arc<RestTraffic>,
    /// The bytes that all readers have reserved; `None` in a writer's reservation.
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

    /// The number of bytes reserved.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Checks that a reservation of `bytes` would fit if the budget were otherwise unused.
    ///
    /// # Errors
    /// 413 if it would not.
    pub fn check(&self, bytes: usize) -> Result<(), RestError> {
        let limit = self.own_bytes_max();
        if limit < bytes {
            return Err(RestError::too_large(format!(
                "the request needs more than {limit} bytes of memory ({SETTING}); send less at once"
            )));
        }
        Ok(())
    }

    /// Adds `bytes` to the reservation.
    ///
    /// # Errors
    /// 503 if other requests leave no room; 413 if this reservation alone would exceed the limit.
    pub fn grow(&mut self, bytes: usize) -> Result<(), RestError> {
        self.check(self.bytes.saturating_add(bytes))?;
        if self.try_count_as_reader(bytes) {
            if try_add(&self.traffic.in_flight_bytes, bytes, self.bytes_max) {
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

    /// Moves up to `bytes` into a new reservation.
    #[must_use]
    pub fn split_off(&mut self, bytes: usize) -> Reservation {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        let traffic = self.traffic.clone();
        let readers = self.readers.clone();
        Reservation { traffic, readers, bytes_max: self.bytes_max, bytes }
    }

    /// Releases up to `bytes`.
    pub fn shrink(&mut self, bytes: usize) {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        self.traffic.in_flight_bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.uncount_as_reader(bytes);
    }

    /// The limit for this reservation: the whole budget for a writer, and a part of it for a
    /// reader.
    fn own_bytes_max(&self) -> usize {
        let is_reader = self.readers.is_some();
        let kept_for_writers = if is_reader { self.bytes_max / WRITING_PARTS } else { 0 };
        self.bytes_max - kept_for_writers
    }

    /// Adds `bytes` to the total of all readers, or returns `false` if that would exceed their part
    /// of the budget. For a writer this does nothing and returns `true`.
    fn try_count_as_reader(&self, bytes: usize) -> bool {
        match &self.readers {
            Some(readers) => try_add(readers, bytes, self.own_bytes_max()),
            None => true,
        }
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

/// Adds `bytes` to the counter, or returns `false` if the sum would exceed `limit`.
fn try_add(counter: &AtomicUsize, bytes: usize, limit: usize) -> bool {
    let mut current = counter.load(Ordering::Relaxed);
    while current + bytes <= limit {
        let sum = current + bytes;
        match counter.compare_exchange(current, sum, Ordering::Relaxed, Ordering::Relaxed) {
            Ok(_) => return true,
            Err(actual) => current = actual,
        }
    }
    false
}
