//! Logs a series of failed requests to another node.
//!
//! Requests fail for a moment whenever a node restarts or a controller takes over. So the first
//! failure is logged as information, and only a series that lasts gets a warning.

use std::time::{Duration, Instant};

use crate::logger;

/// Failures get a warning when they have lasted for this time.
const QUIET_FOR: Duration = Duration::from_secs(5);

/// The failures since the last success.
#[derive(Default, Debug)]
pub struct Outage {
    began: Option<Instant>,
    has_warned: bool,
}

impl Outage {
    /// Notes a failure that may pass by itself.
    pub fn fail(&mut self, line: &str) {
        match self.began {
            None => {
                self.began = Some(Instant::now());
                logger::info!("{line}; trying again");
            }
            Some(began) if QUIET_FOR <= began.elapsed() => self.warn(line),
            Some(_) => {}
        }
    }

    /// Notes a failure that the operator has to know of. A series logs at most one warning.
    pub fn warn(&mut self, line: &str) {
        self.began.get_or_insert_with(Instant::now);
        if !self.has_warned {
            self.has_warned = true;
            logger::warn!("{line}");
        }
    }

    /// Notes a success. Returns whether it ends a series of failures.
    pub fn end(&mut self) -> bool {
        let was_failing = self.began.is_some();
        *self = Outage::default();
        was_failing
    }
}
