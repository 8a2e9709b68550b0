//! A broker's share sessions: the partitions that each member fetches, and its next epoch.
//!
//! A session ends with the connection that opened it, but its requests may come by any connection.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::NamedPartition;

/// The weight of an empty session. Weights measure memory, in units of one partition's name.
const SESSION_WEIGHT: usize = 16;

/// Identifies a session.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SessionKey {
    /// The share group.
    pub group: Arc<str>,
    /// The member's id. It is not checked against the group's members.
    pub member: Arc<str>,
}

/// One member's session.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Session {
    /// The session's number. Later sessions have greater numbers.
    pub number: u64,
    /// The partitions to fetch, in ascending order.
    pub partitions: Arc<[NamedPartition]>,
    /// The partition from which the session last got records. The next fetch begins after that
    /// partition.
    pub last_served: Option<NamedPartition>,
    /// The token of the connection that opened the session.
    connection: u64,
    next_epoch: i32,
}

/// A session after it has taken a request.
#[derive(Debug)]
pub struct Continued {
    /// A copy of the session.
    pub session: Session,
    /// The partitions that the request has added, in ascending order.
    pub added: Vec<NamedPartition>,
}

/// Why a request does not fit the sessions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SessionError {
    /// The member has no session.
    NotFound,
    /// The session expects another epoch.
    WrongEpoch,
    /// The broker already has `group.share.max.share.sessions` sessions.
    TooManySessions,
    /// The sessions together would have too many partitions.
    TooManyPartitions,
}

/// The limits of all sessions together.
#[derive(Clone, Copy, Debug)]
pub struct SessionLimits {
    /// The number of sessions.
    pub sessions: usize,
    /// The number of partitions in all sessions.
    pub partitions: usize,
}

/// All share sessions of a broker.
#[derive(Default, Debug)]
pub struct ShareSessions {
    by_key: BTreeMap<SessionKey, Session>,
    /// The keys of the sessions, by connection token and session number.
    by_connection: BTreeMap<(u64, u64), SessionKey>,
    /// The sum of the sessions' weights, which [`SessionLimits::partitions`] limits.
    weight: usize,
    last_number: u64,
}

impl ShareSessions {
    /// The number of sessions.
    pub fn count(&self) -> usize {
        self.by_key.len()
    }

    /// Whether the session with this number has neither ended nor been replaced.
    pub fn is_open(&self, key: &SessionKey, number: u64) -> bool {
        self.by_key.get(key).is_some_and(|session| session.number == number)
    }

    /// Writes [`Session::last_served`] back from a copy of a session, unless that session has
    /// ended.
    pub fn note_last_served(&mut self, key: &SessionKey, copy: &Session) {
        if let Some(session) = self.by_key.get_mut(key)
            && session.number == copy.number
        {
            session.last_served = copy.last_served;
        }
    }

    /// Opens or replaces a session. `token` identifies the connection, and is set when the
    /// connection opens its first session.
    ///
    /// # Errors
    /// A limit is reached, and nothing has changed.
    pub fn open(
        &mut self,
        key: &SessionKey,
        token: &mut Option<u64>,
        partitions: Arc<[NamedPartition]>,
        limits: SessionLimits,
    ) -> Result<Session, SessionError> {
        self.check_room(key, &partitions, limits)?;
        self.last_number += 1;
        let number = self.last_number;
        let connection = *token.get_or_insert(number);
        let session = Session { number, partitions, last_served: None, connection, next_epoch: 1 };
        Ok(self.replace(key, session))
    }

    /// Applies a session's next request, which may add and remove partitions.
    ///
    /// # Errors
    /// [`SessionError`], and nothing has changed.
    pub fn advance(
        &mut self,
        key: &SessionKey,
        epoch: i32,
        requested: &[NamedPartition],
        forgotten: &[NamedPartition],
        limits: SessionLimits,
    ) -> Result<Continued, SessionError> {
        let session = self.by_key.get_mut(key).ok_or(SessionError::NotFound)?;
        if session.next_epoch != epoch {
            return Err(SessionError::WrongEpoch);
        }

        let next_epoch = epoch.checked_add(1).unwrap_or(1);
        let is_new = |name: &NamedPartition| session.partitions.binary_search(name).is_err();
        let added: Vec<_> = requested.iter().copied().filter(is_new).collect();
        if added.is_empty() && forgotten.is_empty() {
            session.next_epoch = next_epoch;
            return Ok(Continued { session: session.clone(), added });
        }

        let mut partitions = BTreeSet::new();
        partitions.extend(session.partitions.iter().chain(&added).copied());
        for name in forgotten {
            partitions.remove(name);
        }
        let next = Session { partitions: partitions.into_iter().collect(), next_epoch, ..*session };
        self.check_room(key, &next.partitions, limits)?;
        let session = self.replace(key, next);
        Ok(Continued { session, added })
    }

    /// Ends a session.
    pub fn close(&mut self, key: &SessionKey) -> Option<Session> {
        let session = self.by_key.remove(key)?;
        self.by_connection.remove(&(session.connection, session.number));
        self.weight -= weight(key, &session.partitions);
        Some(session)
    }

    /// Ends the sessions that a connection has opened, and returns their keys and numbers.
    pub fn close_connection(&mut self, token: u64) -> Vec<(SessionKey, u64)> {
        let entries = self.by_connection.range((token, 0)..=(token, u64::MAX));
        let sessions: Vec<_> = entries.map(|((_, number), key)| (key.clone(), *number)).collect();
        for (key, _) in &sessions {
            self.close(key);
        }
        sessions
    }

    /// Checks that the limits allow the session of `key` to have these partitions.
    fn check_room(
        &self,
        key: &SessionKey,
        partitions: &[NamedPartition],
        limits: SessionLimits,
    ) -> Result<(), SessionError> {
        let old_weight = self.by_key.get(key).map(|session| weight(key, &session.partitions));
        if old_weight.is_none() && limits.sessions <= self.count() {
            return Err(SessionError::TooManySessions);
        }
        let total_weight = self.weight - old_weight.unwrap_or(0) + weight(key, partitions);
        if total_weight <= limits.partitions {
            Ok(())
        } else {
            Err(SessionError::TooManyPartitions)
        }
    }

    fn replace(&mut self, key: &SessionKey, session: Session) -> Session {
        self.close(key);
        self.weight += weight(key, &session.partitions);
        self.by_connection.insert((session.connection, session.number), key.clone());
        self.by_key.insert(key.clone(), session.clone());
        session
    }
}

fn weight(key: &SessionKey, partitions: &[NamedPartition]) -> usize {
    SESSION_WEIGHT + key.group.len() / size_of::<NamedPartition>() + partitions.len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::TopicId;

    const LIMITS: SessionLimits = SessionLimits { sessions: 1, partitions: SESSION_WEIGHT + 2 };

    fn key(member: &str) -> SessionKey {
        SessionKey { group: "jobs".into(), member: member.into() }
    }

    #[test]
    fn the_end_of_an_old_connection_leaves_the_new_session() {
        let mut sessions = ShareSessions::default();
        let mut open = |member| sessions.open(&key(member), &mut None, Arc::new([]), LIMITS);
        let opened = ["a", "a", "b"].map(|member| open(member).map(|session| session.connection));
        assert_eq!(opened, [Ok(1), Ok(2), Err(SessionError::TooManySessions)]);
        assert_eq!(sessions.close_connection(1), []);
        assert_eq!([1, 2].map(|number| sessions.is_open(&key("a"), number)), [false, true]);
        assert_eq!(sessions.close_connection(2), [(key("a"), 2)]);
        assert_eq!((sessions.count(), sessions.weight), (0, 0));
    }

    #[test]
    fn a_refused_request_changes_neither_epoch_nor_partitions() {
        let mut sessions = ShareSessions::default();
        let [a, b, c] = [0, 1, 2].map(|index| (TopicId::ZERO, index));
        sessions.open(&key("a"), &mut None, Arc::new([b]), LIMITS).expect("there is room");
        let mut advance = |epoch, named: &[_], forgotten: &[_]| {
            let advanced = sessions.advance(&key("a"), epoch, named, forgotten, LIMITS);
            advanced.map(|Continued { session, added }| (session.partitions.to_vec(), added))
        };
        assert_eq!(advance(2, &[c], &[]), Err(SessionError::WrongEpoch));
        assert_eq!(advance(1, &[a, c], &[]), Err(SessionError::TooManyPartitions));
        assert_eq!(advance(1, &[a, b], &[]), Ok((vec![a, b], vec![a])));
        assert_eq!(advance(2, &[c], &[a]), Ok((vec![b, c], vec![c])));
    }
}
