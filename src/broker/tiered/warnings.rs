//! The conditions of a server's bucket that are no failure of uploads, reads or deletions, but that
//! an operator should know. They go to the log and to the status page.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::logger;

/// A renewal that keeps failing is logged again after this time.
const REPEAT_AFTER: Duration = Duration::from_secs(600);
/// Only so many pins are named at a time. The others are counted.
const NAMED_PINS_MAX: usize = 10;

/// The current warnings. The lock is never held during I/O.
#[derive(Default)]
pub struct Warnings(Mutex<State>);

#[derive(Default)]
struct State {
    renewal: Option<RenewalFailure>,
    /// A sentence for each pin that delays deletions, by the pin's key.
    pins: BTreeMap<String, String>,
}

struct RenewalFailure {
    sentence: String,
    logged: Instant,
}

impl Warnings {
    /// Notes that the server could not replace its token, although it still owns the prefix.
    pub fn note_renewal_failure(&self, cause: &dyn Display) {
        let sentence = format!(
            "The owner's token cannot be renewed: {cause}. Uploads and deletions go on, but a \
             server on an old snapshot of this disk could act as the owner too. If the store is \
             full or limits the versions of a key, free space or expire old versions."
        );
        let mut state = self.lock();
        match &mut state.renewal {
            Some(failure) if failure.logged.elapsed() < REPEAT_AFTER => failure.sentence = sentence,
            Some(_) | None => {
                let logged = Instant::now();
                state.renewal = Some(RenewalFailure { sentence: sentence.clone(), logged });
                drop(state);
                logger::warn!("{sentence}");
            }
        }
    }

    /// Ends the warning of [`Warnings::note_renewal_failure`], if there is one.
    pub fn end_renewal_failure(&self) {
        self.lock().renewal = None;
    }

    /// Replaces the pins that delay deletions, and logs the new ones. `pins` maps each pin's key to
    /// its warning.
    pub fn set_delaying_pins(&self, pins: &BTreeMap<String, String>) {
        let earlier = std::mem::replace(&mut self.lock().pins, pins.clone());
        let added = pins.iter().filter(|(key, _)| !earlier.contains_key(*key));
        for (_, sentence) in added.take(NAMED_PINS_MAX) {
            logger::warn!("{sentence}");
        }
    }

    /// The number of pins that delay deletions.
    pub fn delaying_pins(&self) -> usize {
        self.lock().pins.len()
    }

    /// The warnings for the status page.
    pub fn sentences(&self) -> Vec<String> {
        let state = self.lock();
        let mut sentences = Vec::new();
        if let Some(failure) = &state.renewal {
            sentences.push(failure.sentence.clone());
        }
        sentences.extend(state.pins.values().take(NAMED_PINS_MAX).cloned());
        if let unnamed @ 1.. = state.pins.len().saturating_sub(NAMED_PINS_MAX) {
            sentences.push(format!("Further pins that delay deletions: {unnamed}."));
        }
        sentences
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
