//! The state of something that is tried until it succeeds.

use crate::forward::Retry;
use crate::forwarder::trouble::Trouble;

/// A hub that has not answered for so long is a problem, although the request goes on. A leader
/// may rightly wait 30 s for its replicas.
pub(super) const SILENCE_MS_MAX: u64 = 35_000;

#[derive(Default)]
pub(super) struct Attempt {
    pub retry: Retry,
    /// Whether a partition has asked for it in this round.
    pub is_wanted: bool,
    trouble: Option<Trouble>,
    running_since_ms: Option<u64>,
}

impl Attempt {
    pub fn is_due(&self, now_ms: u64) -> bool {
        self.is_wanted && self.running_since_ms.is_none() && self.retry.due_ms() <= now_ms
    }

    pub fn begin(&mut self, now_ms: u64) {
        self.running_since_ms = Some(now_ms);
    }

    pub fn end(&mut self, trouble: Option<Trouble>, now_ms: u64) {
        match trouble {
            Some(_) => self.retry.fail(now_ms),
            None => self.retry = Retry::default(),
        }
        self.trouble = trouble;
        self.running_since_ms = None;
    }

    /// The trouble, if it is worth reporting. `peer` names the one that is asked.
    pub fn lasting_trouble(&self, peer: &str, now_ms: u64) -> Option<Trouble> {
        if !self.is_wanted {
            return None;
        }
        let is_silent = self.running_since_ms.is_some_and(|since| since + SILENCE_MS_MAX <= now_ms);
        let lasting = self.trouble.as_ref().filter(|trouble| trouble.is_lasting(self.retry));
        lasting.cloned().or_else(|| is_silent.then(|| Trouble::of_silence(peer, SILENCE_MS_MAX)))
    }
}
