//! The bytes that all requests together hold in memory. Nobody waits for them: requests that each
//! hold a part would wait for one another.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::error::RestError;
use crate::broker::monitor::rest::RestTraffic;

const SETTING: &str = "uringlog.rest.in.flight.bytes.max";

/// A share of the bytes in flight, free again when this is dropped.
#[derive(Debug)]
pub struct Reservation {
    /// Its gauge is the count that the limit applies to.
    traffic: Arc<RestTraffic>,
    bytes_max: usize,
    bytes: usize,
}

impl Reservation {
    pub(super) fn empty(traffic: Arc<RestTraffic>, bytes_max: usize) -> Reservation {
        Reservation { traffic, bytes_max, bytes: 0 }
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
        let most = self.bytes_max;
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
        let (held, most) = (&self.traffic.in_flight_bytes, self.bytes_max);
        let mut before = held.load(Ordering::Relaxed);
        while before + bytes <= most {
            let after = before + bytes;
            match held.compare_exchange(before, after, Ordering::Relaxed, Ordering::Relaxed) {
                Ok(_) => {
                    self.bytes += bytes;
                    return Ok(());
                }
                Err(now) => before = now,
            }
        }
        Err(RestError::unavailable(format!(
            "other requests hold the {most} bytes that may be in flight ({SETTING}); try again"
        )))
    }

    /// Moves so many bytes, or all that it has, into a reservation of their own.
    #[must_use]
    pub fn split_off(&mut self, bytes: usize) -> Reservation {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        Reservation { traffic: self.traffic.clone(), bytes_max: self.bytes_max, bytes }
    }

    /// Gives so many bytes back, or all that it has.
    pub fn shrink(&mut self, bytes: usize) {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        self.traffic.in_flight_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink(self.bytes);
    }
}
