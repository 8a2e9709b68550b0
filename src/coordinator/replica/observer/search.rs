//! Decides which controller an observer asks next, and when.
//!
//! The observer stays with a controller for as long as that controller serves it. Otherwise it goes
//! to the leader that a response names, or to the next address. For a while after a leader has
//! failed, the other controllers still name it. The failed leader is avoided during that time,
//! because if it is only paused, each request to it costs a whole timeout.

use super::messages::Settings;
use crate::backoff::Backoff;

/// The longest pause between two requests, unless the first pause is set longer.
const BACKOFF_MS_MAX: u64 = 500;

#[derive(Debug)]
pub(super) struct Search {
    settings: Settings,
    /// The address of the controller that is being asked.
    current: Option<String>,
    /// The number of addresses that have been taken from the list.
    tried: usize,
    /// The address of the controller that failed last.
    avoided: Option<String>,
    avoided_until_ms: u64,
    backoff_ms: u64,
    not_before_ms: u64,
}

impl Search {
    pub(super) fn new(settings: Settings) -> Search {
        Search {
            settings,
            current: None,
            tried: 0,
            avoided: None,
            avoided_until_ms: 0,
            backoff_ms: 0,
            not_before_ms: 0,
        }
    }

    pub(super) fn not_before_ms(&self) -> u64 {
        self.not_before_ms
    }

    /// Returns the address for the next request.
    pub(super) fn address(&mut self, addresses: &[String], now_ms: u64) -> String {
        if self.current.is_none() {
            let mut next = self.next_of(addresses);
            if next.is_some_and(|address| self.is_avoided(address, now_ms)) {
                next = self.next_of(addresses);
            }
            self.current = next.cloned();
        }
        self.current.clone().unwrap_or_default()
    }

    pub(super) fn is_asking(&self, address: &str) -> bool {
        self.current.as_deref() == Some(address)
    }

    pub(super) fn succeeded(&mut self, now_ms: u64) {
        self.backoff_ms = 0;
        self.not_before_ms = now_ms;
    }

    /// Asks the same controller again after a pause.
    pub(super) fn back_off(&mut self, now_ms: u64) {
        let first_ms = self.settings.backoff_ms.max(1);
        let backoff = Backoff::from_millis(first_ms, BACKOFF_MS_MAX.max(first_ms));
        self.backoff_ms = backoff.after_ms(self.backoff_ms);
        self.not_before_ms = now_ms.saturating_add(self.backoff_ms);
    }

    /// Asks the next controller after a pause.
    pub(super) fn try_next(&mut self, now_ms: u64) {
        self.current = None;
        self.back_off(now_ms);
    }

    /// Avoids the current controller for a fetch timeout, and asks the next one after a pause.
    pub(super) fn failed(&mut self, now_ms: u64) {
        self.avoided = self.current.take();
        self.avoided_until_ms = now_ms.saturating_add(self.settings.fetch_timeout_ms);
        self.back_off(now_ms);
    }

    /// Turns to the leader that a response has named. Only the leader of a new epoch is asked at
    /// once, so that two controllers that name each other cause no busy loop.
    pub(super) fn follow(&mut self, leader: String, is_new_epoch: bool, now_ms: u64) {
        if is_new_epoch {
            self.current = Some(leader);
        } else if self.is_avoided(&leader, now_ms) {
            self.try_next(now_ms);
        } else {
            self.current = Some(leader);
            self.back_off(now_ms);
        }
    }

    fn next_of<'a>(&mut self, addresses: &'a [String]) -> Option<&'a String> {
        let index = self.tried.checked_rem(addresses.len())?;
        self.tried += 1;
        addresses.get(index)
    }

    fn is_avoided(&self, address: &str, now_ms: u64) -> bool {
        self.avoided.as_deref() == Some(address) && now_ms < self.avoided_until_ms
    }
}
