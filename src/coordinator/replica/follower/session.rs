//! The follower's side of a fetch session (KIP-227).
//!
//! The leader remembers what each partition last asked for, and treats every request as if it
//! asked for that again. A partition that must not be counted at that offset any more therefore has
//! to be named, with a new offset or as forgotten.

use std::collections::BTreeMap;

use super::messages::{Ask, Key, code};

/// The epoch of a request that lists all partitions.
const FULL: i32 = 0;
const NO_SESSION: i32 = 0;

#[derive(Debug, Default)]
pub(super) struct Session {
    /// A full request that names a session frees it at the leader.
    pub id: i32,
    /// The session epoch of the next request, or of the one in flight.
    pub epoch: i32,
    /// What the leader holds once it has the last request.
    asked: BTreeMap<Key, Ask>,
}

/// How a request differs from the one before.
#[derive(Debug, Default)]
pub(super) struct Increment {
    pub partitions: Vec<(Key, Ask)>,
    pub forgotten: Vec<Key>,
}

impl Session {
    pub fn is_full(&self) -> bool {
        self.epoch == FULL
    }

    pub fn is_empty(&self) -> bool {
        self.asked.is_empty()
    }

    /// What the last request meant for a partition, whether it named it or not.
    pub fn asked(&self, key: Key) -> Option<Ask> {
        self.asked.get(&key).copied()
    }

    /// Makes the next request a full one.
    pub fn restart(&mut self) {
        self.epoch = FULL;
    }

    /// To be called before a full request is put together.
    pub fn clear(&mut self) {
        self.asked.clear();
    }

    /// Notes what is wanted for a partition, and adds to `increment` what the leader must hear.
    pub fn set(&mut self, key: Key, wanted: Option<Ask>, increment: &mut Increment) {
        match wanted {
            Some(ask) if self.asked.insert(key, ask) != Some(ask) => {
                increment.partitions.push((key, ask));
            }
            None if self.asked.remove(&key).is_some() => increment.forgotten.push(key),
            Some(_) | None => {}
        }
    }

    /// Takes the head of a response.
    pub fn answered(&mut self, error: i16, id: i32) {
        (self.id, self.epoch) = match error {
            code::NONE if id == NO_SESSION => (NO_SESSION, FULL),
            code::NONE if self.is_full() || id == self.id => {
                (id, self.epoch.checked_add(1).unwrap_or(1))
            }
            code::FETCH_SESSION_ID_NOT_FOUND => (NO_SESSION, FULL),
            _ => (self.id, FULL),
        };
    }
}
