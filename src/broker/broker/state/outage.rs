//! Logs a series of failed requests to another node.
//!
//! Requests fail for a moment whenever a node restarts or a controller takes over. So the first
//! failure is logged as information, and only a series that lasts gets a warning.

use std::time::{Duration, Instant};

use crate::logger;

/// How long requests fail before that is worth a warning.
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

    /// Notes a failure that the operator has to hear of. A series has one warning.
    pub fn warn(&mut self, line: &str) {
        self.began.get_or_insert_with(Instant::now);
        if !std::mem::replace(&mut self.has_warned, true) {
            logger::warn!("{line}");
        }
    }

    /// Notes a success. Returns whether it ends a series of failures.
    pub fn end(&mut self) -> bool {
        std::mem::take(self).began.is_some()
    }
}
