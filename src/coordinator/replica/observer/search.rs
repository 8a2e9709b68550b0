//! Which controller an observer asks next, and when.
//!
//! It stays with a controller for as long as that one serves it. Otherwise it goes to the leader
//! that a response names, or to the next address. For a while after a leader has failed the others
//! still name it, so it is left out then: if it is only paused, each request costs a whole timeout.

use super::messages::Settings;
use crate::backoff::Backoff;

/// The longest pause between two requests, unless the first pause is set longer.
const BACKOFF_MS_MAX: u64 = 500;

#[derive(Debug)]
pub(super) struct Search {
    settings: Settings,
    current: Option<String>,
    /// How many addresses have been taken from the list.
    tried: usize,
    /// The controller that failed last, and until when it is left out.
    avoided: Option<(String, u64)>,
    backoff_ms: u64,
    not_before_ms: u64,
}

impl Search {
    pub(super) fn new(settings: Settings) -> Search {
        Search { settings, current: None, tried: 0, avoided: None, backoff_ms: 0, not_before_ms: 0 }
    }

    pub(super) fn not_before_ms(&self) -> u64 {
        self.not_before_ms
    }

    pub(super) fn address(&mut self, addresses: &[String], now_ms: u64) -> String {
        if self.current.is_none() {
            let mut next = self.next_of(addresses);
            if next.is_some_and(|it| self.is_avoided(it, now_ms)) {
                next = self.next_of(addresses);
            }
            self.current = next.cloned();
        }
        self.current.clone().unwrap_or_default()
    }

    pub(super) fn has_asked(&self, address: &str) -> bool {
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
    pub(super) fn pass_on(&mut self, now_ms: u64) {
        self.current = None;
        self.back_off(now_ms);
    }

    pub(super) fn failed(&mut self, now_ms: u64) {
        let until_ms = now_ms.saturating_add(self.settings.fetch_timeout_ms);
        self.avoided = self.current.take().map(|it| (it, until_ms));
        self.back_off(now_ms);
    }

    /// Only the leader of a new epoch is asked at once, so two controllers that name each other
    /// cause no busy loop.
    pub(super) fn follow(&mut self, leader: String, is_news: bool, now_ms: u64) {
        if !is_news && self.is_avoided(&leader, now_ms) {
            return self.pass_on(now_ms);
        }
        self.current = Some(leader);
        if !is_news {
            self.back_off(now_ms);
        }
    }

    fn next_of<'a>(&mut self, addresses: &'a [String]) -> Option<&'a String> {
        let place = self.tried.checked_rem(addresses.len())?;
        self.tried += 1;
        addresses.get(place)
    }

    fn is_avoided(&self, address: &str, now_ms: u64) -> bool {
        self.avoided.as_ref().is_some_and(|(it, until_ms)| it == address && now_ms < *until_ms)
    }
}
