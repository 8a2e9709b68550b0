//! Decides whether a log outruns the reader that tries to catch up with it.

use super::queue::Class;
use super::window::WINDOW_BYTES_MIN;

/// The bytes by which a reader falls short of one and a half times its log's inflow.
#[derive(Clone, Copy, Debug)]
pub struct Lag {
    /// The log's count of appended bytes at the last read.
    inflow: u64,
    owed: u64,
}

/// A reader is owed at most this many of its reads, so that a pause earns it no lasting priority.
const OWED_READS_MAX: u64 = 16;

impl Lag {
    /// Begins at the log's present count of appended bytes.
    pub fn new(inflow: u64) -> Lag {
        Lag { inflow, owed: 0 }
    }

    /// Begins for a reader that is known to be falling behind.
    pub fn outrun(inflow: u64) -> Lag {
        Lag { inflow, owed: WINDOW_BYTES_MIN }
    }

    /// Notes that the reader has got `bytes`, and that the log's count has reached `inflow`.
    pub fn advance(&mut self, bytes: u64, inflow: u64) {
        let due = inflow.saturating_sub(self.inflow) * 3 / 2;
        let owed_max = OWED_READS_MAX * bytes.max(WINDOW_BYTES_MIN);
        self.owed = (self.owed + due).saturating_sub(bytes).min(owed_max);
        self.inflow = inflow;
    }

    /// The class of the reader's next requests.
    pub fn class(self) -> Class {
        if self.owed < WINDOW_BYTES_MIN { Class::Ordinary } else { Class::Outrun }
    }
}
