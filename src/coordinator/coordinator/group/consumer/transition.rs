//! The context in which a group with the consumer protocol handles one event.

use std::sync::Arc;

use crate::coordinator::group::classic::Timer;
use crate::coordinator::group::consumer::member::without_epochs;
use crate::coordinator::group::consumer::{Change, ConsumerGroup, Member};
use crate::coordinator::group::error::GroupError;
use crate::coordinator::group::settings::{Bounds, GroupSettings, OWN_SESSION_TIMEOUT};
use crate::coordinator::group::topics::Topics;
use crate::coordinator::{Record, Timers};
use crate::format::group_records::{ModernMember, TargetEpoch};
use crate::units::Timestamp;

/// A variant of [`Timer`] that takes a group's id and a member's id.
type MemberTimerKind = fn(Arc<str>, Arc<str>) -> Timer;

/// Everything that one request or timeout of a group may read and change.
pub struct Transition<'a> {
    pub group: &'a mut ConsumerGroup,
    pub timers: &'a mut Timers<Timer>,
    pub settings: &'a GroupSettings,
    pub topics: &'a dyn Topics,
    pub now: Timestamp,
    /// The memory by which the group may grow.
    pub room_bytes: usize,
    /// The records of this event's changes, which are written to the log at its end.
    pub records: Vec<Record>,
}

impl Transition<'_> {
    /// Applies a change to the group, and adds its record to `records`.
    pub(super) fn write(&mut self, change: Change) {
        self.records.push(change.record(&self.group.id));
        self.group.apply(change);
    }

    /// Checks that the record of a member's metadata fits a batch.
    ///
    /// # Errors
    /// UNKNOWN_SERVER_ERROR, with which Kafka fails when it tries to write such a record.
    pub(super) fn check_fits(
        &self,
        id: &Arc<str>,
        metadata: &ModernMember,
    ) -> Result<(), GroupError> {
        let record = Change::Member(id.clone(), Some(metadata.clone())).record(&self.group.id);
        if self.settings.fits(&record) { Ok(()) } else { Err(GroupError::UnknownServerError) }
    }

    /// Restarts a member's session timer. A classic member has chosen its own timeout.
    pub fn restart_session(&mut self, id: &str) {
        let classic = self.group.member(id).and_then(|member| member.metadata.classic.as_ref());
        let timeout_ms = match classic {
            Some(classic) => classic.session_timeout_ms,
            None => self.session_timeout_ms(),
        };
        self.start_timer(Timer::Session, id, timeout_ms);
    }

    fn session_timeout_ms(&self) -> i32 {
        let settings = &self.settings.consumer;
        self.group_setting(
            OWN_SESSION_TIMEOUT,
            settings.session_timeout_ms,
            settings.session_timeout_bounds,
        )
    }

    /// The value of a config that was set for this group, or else `default`. The value is clamped,
    /// because the bounds may have changed since it was set (Kafka's `GroupConfig#evaluate`).
    pub(super) fn group_setting(&self, name: &str, default: i32, (min, max): Bounds) -> i32 {
        match self.topics.group_config(&self.group.id, name) {
            Some(value) => value.clamp(min, max),
            None => default,
        }
    }

    pub(super) fn start_timer(&mut self, kind: MemberTimerKind, member_id: &str, after_ms: i32) {
        let timer = kind(self.group.id.clone(), member_id.into());
        self.timers.start(timer, self.now, i64::from(after_ms));
    }

    pub(super) fn cancel_timer(&mut self, kind: MemberTimerKind, member_id: &str) {
        self.timers.cancel(&kind(self.group.id.clone(), member_id.into()));
    }

    pub(super) fn stop_member_timers(&mut self, member_id: &str) {
        for kind in [Timer::Session, Timer::Revoke, Timer::Rejoin, Timer::Resync] {
            self.cancel_timer(kind, member_id);
        }
    }

    /// Stops all timers of a group that is about to be deleted or to become a classic group.
    pub fn stop_timers(&mut self) {
        for id in self.group.member_ids() {
            self.stop_member_timers(&id);
        }
    }

    /// Starts the members' timers after the group was read from the log.
    pub fn loaded(&mut self) {
        for id in self.group.member_ids() {
            // As in Kafka, even classic members get the group's timeout for this first session.
            self.start_timer(Timer::Session, &id, self.session_timeout_ms());
            self.update_revoke_timer(&id);
        }
    }

    /// Fills a new group with the members of the classic group that it replaces. The generation
    /// becomes the group epoch, and each member's assignment becomes its target.
    pub fn finish_upgrade(&mut self, generation: i32, members: Vec<Member>) {
        for member in &members {
            self.write(Change::Member(member.id.clone(), Some(member.metadata.clone())));
        }
        let hash = self.topics_hash();
        self.write(Change::Epoch { epoch: generation, hash });

        for member in &members {
            let target = without_epochs(&member.assigned);
            self.write(Change::Target(member.id.clone(), Some(target)));
        }
        let target_epoch = TargetEpoch { epoch: generation, timestamp: Timestamp(0) };
        self.write(Change::TargetEpoch(target_epoch));

        for member in members {
            self.write(Change::Current(member.id.clone(), Some(member.current())));
            self.restart_session(&member.id);
        }
    }
}
