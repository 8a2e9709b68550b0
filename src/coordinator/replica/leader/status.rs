//! How each follower fares, for monitoring.

use super::Leadership;
use super::progress::Progress;
use crate::units::{BrokerId, Offset, Timestamp};

/// A follower as its leader sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FollowerStatus {
    /// Its broker.
    pub broker: BrokerId,
    /// Its log end offset; `None` before its first fetch from this leader.
    pub end: Option<Offset>,
    /// By how many offsets that is behind the leader's stored end.
    pub lag: Option<u64>,
    /// The time since its last fetch.
    pub fetched_ms_ago: Option<u64>,
    /// The time since it was last caught up.
    pub caught_up_ms_ago: Option<u64>,
    /// `None` if it is in the ISR.
    pub out_of_sync: Option<OutOfSync>,
}

/// Why a follower is not in the ISR.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum OutOfSync {
    /// The image has no such broker.
    #[error("its broker is not registered")]
    Unregistered,
    /// The controller gets no heartbeats, or the broker is starting.
    #[error("its broker is fenced: it is down, starting, or cannot reach the controllers")]
    Fenced,
    /// It is in controlled shutdown.
    #[error("its broker is shutting down")]
    ShuttingDown,
    /// Its directory is lost or offline.
    #[error("the replica is offline; see its broker's log")]
    Offline,
    /// Its current process has sent no valid fetch within the lag time.
    #[error("it does not fetch from the leader; see its broker's log")]
    NotFetching,
    /// It fetches, and has not reached the committed records' end.
    #[error("it is catching up")]
    CatchingUp,
    /// The controller has been asked to add it.
    #[error("it has caught up, and the controller has not yet added it")]
    Joining,
}

impl OutOfSync {
    /// A short name for metrics and JSON.
    pub fn name(self) -> &'static str {
        match self {
            OutOfSync::Unregistered => "unregistered",
            OutOfSync::Fenced => "fenced",
            OutOfSync::ShuttingDown => "shutting_down",
            OutOfSync::Offline => "offline",
            OutOfSync::NotFetching => "not_fetching",
            OutOfSync::CatchingUp => "catching_up",
            OutOfSync::Joining => "joining",
        }
    }
}

impl Leadership {
    /// All replicas but this broker's, in the image's order.
    pub fn followers(
        &self,
        stored_end: Offset,
        now: Timestamp,
    ) -> impl Iterator<Item = FollowerStatus> {
        let ms_ago = move |at: Timestamp| u64::try_from(now.0.saturating_sub(at.0)).unwrap_or(0);
        self.followers.iter().map(move |it| FollowerStatus {
            broker: it.broker,
            end: it.end(),
            lag: it.end().map(|end| stored_end.0.saturating_sub(end.0)),
            fetched_ms_ago: it.last_fetch.map(|fetch| ms_ago(fetch.at)),
            caught_up_ms_ago: it.caught_up_at.map(ms_ago),
            out_of_sync: (!it.is_in_isr).then(|| self.why_out_of_sync(it, now)),
        })
    }

    fn why_out_of_sync(&self, follower: &Progress, now: Timestamp) -> OutOfSync {
        let is_recent = |at: Timestamp| now.0.saturating_sub(at.0) <= self.settings.lag_ms_max;
        let fetches = follower.last_fetch.is_some_and(|it| is_recent(it.at));
        match follower.peer {
            None => OutOfSync::Unregistered,
            Some(peer) if peer.is_fenced => OutOfSync::Fenced,
            Some(peer) if peer.is_shutting_down => OutOfSync::ShuttingDown,
            Some(peer) if peer.is_offline => OutOfSync::Offline,
            Some(_) if self.is_in_maximal_isr(follower) => OutOfSync::Joining,
            Some(_) if fetches && follower.is_eligible() => OutOfSync::CatchingUp,
            Some(_) => OutOfSync::NotFetching,
        }
    }
}
