//! The status of each follower, for monitoring.

use super::Leadership;
use super::progress::Progress;
use crate::units::{BrokerId, Offset, Timestamp};

/// A follower as its leader sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FollowerStatus {
    /// The follower's broker.
    pub broker: BrokerId,
    /// The follower's log end offset; `None` before its first fetch from this leader.
    pub end: Option<Offset>,
    /// The number of offsets by which the follower is behind the leader's stored end.
    pub lag: Option<u64>,
    /// The time since the follower's last fetch.
    pub fetched_ms_ago: Option<u64>,
    /// The time since the follower was last caught up.
    pub caught_up_ms_ago: Option<u64>,
    /// Why the follower is not in the ISR; `None` if it is a member.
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
    /// The broker is in controlled shutdown.
    #[error("its broker is shutting down")]
    ShuttingDown,
    /// The replica's directory is lost or offline.
    #[error("the replica is offline; see its broker's log")]
    Offline,
    /// The broker's current process has sent no valid fetch within the lag time.
    #[error("it does not fetch from the leader; see its broker's log")]
    NotFetching,
    /// The follower fetches, but has not reached the end of the committed records.
    #[error("it is catching up")]
    CatchingUp,
    /// The controller has been asked to add the follower.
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
    /// Returns the status of all replicas except this broker's, in the image's order.
    pub fn followers(
        &self,
        stored_end: Offset,
        now: Timestamp,
    ) -> impl Iterator<Item = FollowerStatus> {
        let ms_ago = move |at: Timestamp| u64::try_from(now.0.saturating_sub(at.0)).unwrap_or(0);
        self.followers.iter().map(move |follower| FollowerStatus {
            broker: follower.broker,
            end: follower.end(),
            lag: follower.end().map(|end| stored_end.0.saturating_sub(end.0)),
            fetched_ms_ago: follower.last_fetch.map(|fetch| ms_ago(fetch.at)),
            caught_up_ms_ago: follower.caught_up_at.map(ms_ago),
            out_of_sync: (!follower.is_in_isr).then(|| self.why_out_of_sync(follower, now)),
        })
    }

    fn why_out_of_sync(&self, follower: &Progress, now: Timestamp) -> OutOfSync {
        let is_recent = |at: Timestamp| now.0.saturating_sub(at.0) <= self.settings.lag_ms_max;
        let has_fetched_recently = follower.last_fetch.is_some_and(|fetch| is_recent(fetch.at));
        match follower.peer {
            None => OutOfSync::Unregistered,
            Some(peer) if peer.is_fenced => OutOfSync::Fenced,
            Some(peer) if peer.is_shutting_down => OutOfSync::ShuttingDown,
            Some(peer) if peer.is_offline => OutOfSync::Offline,
            Some(_) if self.is_in_maximal_isr(follower) => OutOfSync::Joining,
            Some(_) if has_fetched_recently && follower.is_eligible() => OutOfSync::CatchingUp,
            Some(_) => OutOfSync::NotFetching,
        }
    }
}
