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
    /// The session's id. It is kept for a full request, which thereby frees the old session at the
    /// leader.
    pub id: i32,
    /// The session epoch of the next request, or of the one in flight.
    pub epoch: i32,
    /// The partitions that the leader's session has once the last request has arrived.
    entries: BTreeMap<Key, Ask>,
}

/// The difference between a request and the one before it.
#[derive(Debug, Default)]
pub(super) struct Increment {
    pub partitions: Vec<(Key, Ask)>,
    pub forgotten: Vec<Key>,
}

impl Session {
    /// Whether the next request, or the one in flight, lists all partitions.
    pub fn is_full(&self) -> bool {
        self.epoch == FULL
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the entry that the last request stood for, whether or not it named the partition.
    pub fn entry(&self, key: Key) -> Option<Ask> {
        self.entries.get(&key).copied()
    }

    /// Makes the next request a full one.
    pub fn restart(&mut self) {
        self.epoch = FULL;
    }

    /// Forgets all entries. To be called before a full request is put together.
    pub fn clear(&mut self) {
        self.entries.clear();
    }

    /// Sets or removes a partition's entry, and adds any change to `increment`.
    pub fn set(&mut self, key: Key, entry: Option<Ask>, increment: &mut Increment) {
        if let Some(ask) = entry {
            let previous = self.entries.insert(key, ask);
            if previous != Some(ask) {
                increment.partitions.push((key, ask));
            }
        } else if self.entries.remove(&key).is_some() {
            increment.forgotten.push(key);
        }
    }

    /// Advances or restarts the session, by the error code and the session id of a response.
    pub fn note_response(&mut self, error: i16, id: i32) {
        let is_success = error == code::NONE;
        let leader_has_no_session =
            error == code::FETCH_SESSION_ID_NOT_FOUND || (is_success && id == NO_SESSION);
        if leader_has_no_session {
            self.id = NO_SESSION;
            self.restart();
        } else if is_success && (self.is_full() || id == self.id) {
            self.id = id;
            self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        } else {
            self.restart();
        }
    }
}
