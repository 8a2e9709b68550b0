//! A leader's fetch sessions (KIP-227).

use std::collections::BTreeMap;

use uringlog::replica::follower::{Ask, Fetch, Key, RequestId, code};
use uringlog::units::Offset;

use super::broker::{Broker, Reading, Sender};

const INVALID_FETCH_SESSION_EPOCH: i16 = 71;

#[derive(Default)]
pub struct Sessions {
    /// Whether the cache has no room, so that every request has to be a full one.
    pub is_full: bool,
    last_id: i32,
    all: BTreeMap<i32, Session>,
}

#[derive(Default)]
struct Session {
    next_epoch: i32,
    partitions: Vec<Cached>,
}

struct Cached {
    key: Key,
    ask: Ask,
    /// High watermark and log start, as last sent.
    sent: (Option<Offset>, Option<Offset>),
}

#[derive(Clone, Debug)]
pub struct Fetched {
    pub request: RequestId,
    pub error: i16,
    pub session_id: i32,
    pub rows: Vec<(Key, Ask, Reading)>,
}

impl Sessions {
    pub fn evict(&mut self) {
        self.all.clear();
    }

    /// Takes the request's session out of the cache, or makes one.
    fn take(&mut self, fetch: &Fetch) -> Result<(i32, Session), i16> {
        if fetch.session_epoch == 0 {
            self.all.remove(&fetch.session_id);
            self.last_id += 1;
            return Ok((if self.is_full { 0 } else { self.last_id }, Session::default()));
        }
        let session = self.all.get(&fetch.session_id).ok_or(code::FETCH_SESSION_ID_NOT_FOUND)?;
        if session.next_epoch != fetch.session_epoch {
            return Err(INVALID_FETCH_SESSION_EPOCH);
        }
        Ok(self.all.remove_entry(&fetch.session_id).expect("it was just found"))
    }
}

impl Session {
    fn update(&mut self, fetch: &Fetch) {
        self.next_epoch += 1;
        for &(key, ask) in &fetch.partitions {
            match self.partitions.iter_mut().find(|partition| partition.key == key) {
                Some(cached) => cached.ask = ask,
                None => self.partitions.push(Cached { key, ask, sent: (None, None) }),
            }
        }
        self.partitions.retain(|partition| !fetch.forgotten.contains(&partition.key));
    }
}

/// Answers a node with at most `limit` batches. Every partition of the session is read and
/// counted, but only those with news are listed.
pub fn serve(
    leader: &mut dyn Broker,
    sessions: &mut Sessions,
    fetch: &Fetch,
    by: Sender,
    mut limit: usize,
) -> Fetched {
    let mut response = Fetched { request: fetch.id, error: 0, session_id: 0, rows: Vec::new() };
    let (session_id, mut session) = match sessions.take(fetch) {
        Ok(found) => found,
        Err(error) => return Fetched { error, ..response },
    };
    session.update(fetch);
    for Cached { key, ask, sent } in &mut session.partitions {
        let reading = leader.read(*key, *ask, by, limit);
        limit -= reading.batches.len();
        let before = std::mem::replace(sent, (reading.high_watermark, reading.log_start));
        let has_news = reading.error != code::NONE || reading.diverging.is_some();
        if has_news || before != *sent || !reading.batches.is_empty() {
            response.rows.push((*key, *ask, reading));
        }
    }
    let was_served =
        |key| response.rows.iter().any(|row| row.0 == key && !row.2.batches.is_empty());
    session.partitions.sort_by_key(|partition| was_served(partition.key));
    sessions.all.insert(session_id, session);
    Fetched { session_id, ..response }
}
