//! The share groups of one partition: loading them, and passing events to them.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::coordinator::group::answer::Answer;
use crate::coordinator::group::classic::Timer;
use crate::coordinator::group::error::GroupError;
use crate::coordinator::group::machine::{GroupCoordinator, GroupOutput};
use crate::coordinator::group::share::group::{ShareGroup, TOMBSTONES, member_tombstones};
use crate::coordinator::group::share::transition::Transition;
use crate::coordinator::group::share::{ShareAnswer, ShareLimits, ShareRequest};
use crate::coordinator::{Entry, Record, Ticket};
use crate::format::group_records::{RecordError, ShareGroupRecord, TEXT_BYTES_MAX};
use crate::units::Timestamp;

/// The timers of share groups.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ShareTimer {
    /// The session of a group's member ends.
    Session(Arc<str>, Arc<str>),
    /// A group starts the task that is due.
    Retry(Arc<str>),
    /// The tombstones of superseded groups are written.
    Superseded,
}

#[derive(Debug)]
pub struct ShareGroups {
    pub by_id: BTreeMap<Arc<str>, ShareGroup>,
    pub limits: ShareLimits,
    /// The unwritten tombstones of groups whose ids belong to consumer groups.
    superseded: Vec<Record>,
}

impl ShareGroups {
    pub fn new(limits: ShareLimits) -> ShareGroups {
        ShareGroups { by_id: BTreeMap::new(), limits, superseded: Vec::new() }
    }

    pub fn has(&self, id: &str) -> bool {
        self.by_id.contains_key(id)
    }

    pub fn replay(&mut self, entry: Entry<'_>) -> Result<(), RecordError> {
        let (id, record) = ShareGroupRecord::decode(entry.key, entry.value)?;
        if entry.value.is_some() {
            self.ensure(id);
        }
        if let Some(group) = self.by_id.get_mut(id) {
            group.apply(record);
            if !group.is_stored {
                self.by_id.remove(id);
            }
        }
        Ok(())
    }

    fn ensure(&mut self, id: &str) {
        if !self.has(id) {
            let id: Arc<str> = id.into();
            self.by_id.insert(id.clone(), ShareGroup::new(id));
        }
    }

    fn supersede(&mut self, id: &str) {
        tracing::warn!("share group {id:?} is deleted, because a consumer group uses its id");
        let group = self.by_id.remove(id).expect("the group was loaded");
        let tombstones = group.members.keys().flat_map(member_tombstones).chain(TOMBSTONES);
        self.superseded.extend(tombstones.map(|it| group.encode(&it)));
    }
}

impl Drop for ShareGroups {
    fn drop(&mut self) {
        self.by_id.values_mut().for_each(|it| self.limits.release(it));
    }
}

impl GroupCoordinator {
    /// Starts the timers. Writes wait for them, because a load must succeed on a full disk.
    pub(crate) fn shares_loaded(&mut self, now: Timestamp, out: &mut GroupOutput) {
        for id in Vec::from_iter(self.shares.by_id.keys().cloned()) {
            // Releases without share groups let a consumer group take such an id.
            if self.offsets.has_any(&id)
                || self.groups.get(&id).is_some_and(|it| it.len() != 0)
                || self.consumers.get(&id).is_some_and(|it| !it.is_empty())
            {
                self.shares.supersede(&id);
                self.timers.start(Timer::Share(ShareTimer::Superseded), now, 0);
                continue;
            }
            self.groups.remove(&id);
            self.consumers.remove(&id);
            self.share_transition(&id, now, out, |it| {
                it.limits.charge(it.group);
                for member in Vec::from_iter(it.group.members.keys().cloned()) {
                    it.start_session(&member);
                }
                it.retry_after(0);
            });
        }
    }

    pub(crate) fn handle_share(
        &mut self,
        ticket: Ticket,
        id: &str,
        request: ShareRequest,
        now: Timestamp,
    ) -> GroupOutput {
        let mut out = GroupOutput::nothing();
        if request.may_write() {
            self.write_superseded(&mut out);
        }
        let outcome = self.find_share_group(id, &request).and_then(|()| {
            self.share_transition(id, now, &mut out, |it| it.handle(ticket, request))
        });
        if let Err(error) = outcome {
            out.answers.push((ticket, Answer::Share(Err(error))));
        }
        out
    }

    pub(crate) fn expire_share(
        &mut self,
        timer: ShareTimer,
        now: Timestamp,
        out: &mut GroupOutput,
    ) {
        match timer {
            ShareTimer::Session(id, member) => {
                self.share_transition(&id, now, out, |it| it.remove_member(&member));
            }
            ShareTimer::Retry(id) => self.share_transition(&id, now, out, |it| it.start_due_task()),
            ShareTimer::Superseded => self.write_superseded(out),
        }
    }

    pub(crate) fn forget_deleted_share_topics(&mut self, now: Timestamp, out: &mut GroupOutput) {
        for id in Vec::from_iter(self.shares.by_id.keys().cloned()) {
            self.share_transition(&id, now, out, |it| it.forget_deleted_topics());
        }
    }

    fn write_superseded(&mut self, out: &mut GroupOutput) {
        let tombstones = std::mem::take(&mut self.shares.superseded);
        self.write_all(out, tombstones);
    }

    /// Succeeds if the group exists. A join or a reset creates it.
    fn find_share_group(&mut self, id: &str, request: &ShareRequest) -> Result<(), GroupError> {
        if self.shares.has(id) {
            return Ok(());
        }
        if self.groups.contains_key(id) || self.is_modern(id) || self.unserved.has(id) {
            return Err(GroupError::OtherKindOfGroup);
        }
        let joins = matches!(request, ShareRequest::Heartbeat(beat) if beat.joins());
        if !joins && !matches!(request, ShareRequest::Reset(_)) {
            return Err(GroupError::GroupIdNotFound);
        }
        if TEXT_BYTES_MAX < id.len() {
            return Err(GroupError::InvalidRequest("the group id is longer than 32,767 bytes"));
        }
        if self.settings.groups_max <= self.count() {
            return Err(GroupError::CoordinatorNotAvailable);
        }
        self.shares.ensure(id);
        Ok(())
    }

    fn share_transition<T>(
        &mut self,
        id: &str,
        now: Timestamp,
        out: &mut GroupOutput,
        event: impl FnOnce(&mut Transition<'_>) -> T,
    ) -> T {
        let group = self.shares.by_id.get_mut(id).expect("a group outlives its timers");
        let mut transition = Transition {
            old_epoch: group.epoch,
            group,
            timers: &mut self.timers,
            settings: &self.settings,
            limits: &self.shares.limits,
            topics: &*self.topics,
            now,
            records: Vec::new(),
            out,
        };
        let outcome = event(&mut transition);
        let Transition { group, limits, records, .. } = transition;
        if !group.is_stored {
            limits.release(group);
            self.shares.by_id.remove(id);
        } else if !records.is_empty() {
            limits.charge(group);
        }
        self.write_all(out, records);
        outcome
    }
}

impl Transition<'_> {
    /// Answers the request now or at the end of its task. A refusal has changed nothing.
    fn handle(&mut self, ticket: Ticket, request: ShareRequest) -> Result<(), GroupError> {
        let answer = match request {
            ShareRequest::Heartbeat(beat) => ShareAnswer::Heartbeat(self.heartbeat(beat)?),
            ShareRequest::Describe => ShareAnswer::Describe(self.group.describe()),
            ShareRequest::Partitions => ShareAnswer::Partitions(self.group.partitions(self.topics)),
            ShareRequest::Reset(starts) => return self.reset(ticket, starts),
            ShareRequest::DeleteOffsets(ids) => return self.delete_offsets(ticket, ids),
            ShareRequest::Delete => return self.delete(ticket),
            ShareRequest::Finished(task, failed) => {
                self.finish_task(&task, failed);
                ShareAnswer::Done
            }
        };
        self.out.answers.push((ticket, Answer::Share(Ok(answer))));
        Ok(())
    }
}
