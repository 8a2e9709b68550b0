//! Spaces out the attempts at something that costs latency when it fails.

/// At most this many occasions are skipped after a failure.
const SKIPS_MAX: u32 = 63;

/// Skips twice as many occasions after each failure, and half as many after each success.
#[derive(Default, Debug)]
pub struct Trials {
    skips: u32,
    skips_left: u32,
}

impl Trials {
    /// Counts an occasion, and returns whether to use it.
    pub fn is_due(&mut self) -> bool {
        let is_due = self.skips_left == 0;
        self.skips_left = self.skips_left.saturating_sub(1);
        is_due
    }

    pub fn note_outcome(&mut self, has_succeeded: bool) {
        if has_succeeded {
            self.skips /= 2;
        } else {
            self.skips_left = self.skips;
            self.skips = (2 * self.skips + 1).min(SKIPS_MAX);
        }
    }
}
