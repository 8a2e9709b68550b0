//! The share groups of one partition: loading them, and passing events to them.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::coordinator::group::error::GroupError;
use crate::coordinator::group::machine::{GroupCoordinator, GroupOutput};
use crate::coordinator::group::response::GroupResponse;
use crate::coordinator::group::share::deleted::DeletedEpochs;
use crate::coordinator::group::share::group::{FIRST_EPOCH, ShareGroup};
use crate::coordinator::group::share::transition::Transition;
use crate::coordinator::group::share::{ShareLimits, ShareRequest, ShareResponse, StateTask};
use crate::coordinator::{Entry, Ticket};
use crate::format::group_records::{RecordError, ShareGroupRecord, TEXT_BYTES_MAX};
use crate::logger;
use crate::units::Timestamp;

/// The timers of share groups.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ShareTimer {
    /// The session of a group's member ends.
    Session(Arc<str>, Arc<str>),
    /// A group starts the task that is due.
    Retry(Arc<str>),
}

#[derive(Debug)]
pub struct ShareGroups {
    pub by_id: BTreeMap<Arc<str>, ShareGroup>,
    pub limits: ShareLimits,
    /// The groups whose ids belong to consumer groups. They get no tombstones, because Kafka fails
    /// to load any record of a share group while a consumer group has its id.
    hidden: BTreeMap<Arc<str>, ShareGroup>,
    deleted: DeletedEpochs,
}

impl ShareGroups {
    pub fn new(limits: ShareLimits) -> ShareGroups {
        ShareGroups {
            by_id: BTreeMap::new(),
            limits,
            hidden: BTreeMap::new(),
            deleted: DeletedEpochs::default(),
        }
    }

    pub fn has(&self, id: &str) -> bool {
        self.by_id.contains_key(id)
    }

    fn create(&mut self, id: &str, epoch: i32) {
        let id: Arc<str> = id.into();
        self.by_id.insert(id.clone(), ShareGroup { epoch, ..ShareGroup::new(id) });
    }
}

impl Drop for ShareGroups {
    fn drop(&mut self) {
        self.by_id.values_mut().for_each(|it| self.limits.release(it));
    }
}

impl GroupCoordinator {
    /// Whether this coordinator has started the task, and still waits for its outcome.
    pub fn awaits(&self, task: &Arc<StateTask>) -> bool {
        let running = self.shares.by_id.get(&task.group).and_then(|it| it.running.as_ref());
        running.is_some_and(|it| Arc::ptr_eq(&it.task, task))
    }

    pub(crate) fn replay_share(&mut self, entry: Entry<'_>) -> Result<(), RecordError> {
        let (id, record) = ShareGroupRecord::decode(entry.key, entry.value)?;
        self.sizes.touch(id);
        if entry.value.is_some() {
            // The id was free at this point, but replaying deleted offsets leaves an empty group.
            if self.groups.get(id).is_some_and(|it| it.len() == 0 && !self.offsets.has_any(&it.id))
            {
                self.groups.remove(id);
            }
            if !self.shares.has(id) {
                self.shares.create(id, FIRST_EPOCH);
            }
        }
        if let Some(group) = self.shares.by_id.get_mut(id) {
            group.apply(record);
            if !group.is_stored {
                self.shares.deleted.insert(id, group.epoch);
                self.shares.by_id.remove(id);
            }
        }
        Ok(())
    }

    pub(crate) fn shares_loaded(&mut self, now: Timestamp, out: &mut GroupOutput) {
        for (id, group) in std::mem::take(&mut self.shares.by_id) {
            // Releases without share groups let a consumer group take such an id.
            if self.has_consumer_group(&id) {
                logger::warn!(
                    "share group {id:?} is not served; delete the consumer group that has its id"
                );
                self.shares.hidden.insert(id, group);
            } else {
                self.serve_share_group(group, now, out);
            }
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
        if !self.has_consumer_group(id)
            && let Some(group) = self.shares.hidden.remove(id)
        {
            self.serve_share_group(group, now, &mut out);
        }
        let outcome = self.find_share_group(id, &request).and_then(|()| {
            self.share_transition(id, now, &mut out, |it| it.handle(ticket, request))
        });
        if let Err(error) = outcome {
            out.responses.push((ticket, GroupResponse::Share(Err(error))));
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
        }
    }

    pub(crate) fn forget_deleted_share_topics(&mut self, now: Timestamp, out: &mut GroupOutput) {
        for id in Vec::from_iter(self.shares.by_id.keys().cloned()) {
            self.share_transition(&id, now, out, |it| it.forget_deleted_topics());
        }
    }

    /// Starts the timers. Writes wait for them, because a load must succeed on a full disk.
    fn serve_share_group(&mut self, group: ShareGroup, now: Timestamp, out: &mut GroupOutput) {
        let id = group.id.clone();
        self.shares.by_id.insert(id.clone(), group);
        self.sizes.touch(&id);
        self.share_transition(&id, now, out, |it| {
            it.limits.charge(it.group);
            for member in Vec::from_iter(it.group.members.keys().cloned()) {
                it.start_session(&member);
            }
            it.retry_after(0);
        });
    }

    fn has_consumer_group(&self, id: &str) -> bool {
        self.groups.contains_key(id) || self.is_modern(id)
    }

    /// Succeeds if the group exists. A join or a reset creates it.
    fn find_share_group(&mut self, id: &str, request: &ShareRequest) -> Result<(), GroupError> {
        if self.shares.has(id) {
            return Ok(());
        }
        if self.has_consumer_group(id) || self.unserved.has(id) {
            return Err(GroupError::OtherKindOfGroup);
        }
        let joins = matches!(request, ShareRequest::Heartbeat(beat) if beat.joins());
        if !joins && !matches!(request, ShareRequest::Reset(_)) {
            return Err(GroupError::GroupIdNotFound);
        }
        if TEXT_BYTES_MAX < id.len() {
            return Err(GroupError::InvalidRequest("the group id is longer than 32,767 bytes"));
        }
        self.admit_group(id)?;
        self.shares.create(id, self.shares.deleted.get(id).unwrap_or(FIRST_EPOCH));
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
            // Without records, this is a group whose first request was refused.
            if !records.is_empty() {
                self.shares.deleted.insert(id, group.epoch);
            }
            self.shares.by_id.remove(id);
            self.sizes.touch(id);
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
        let response = match request {
            ShareRequest::Heartbeat(beat) => ShareResponse::Heartbeat(self.heartbeat(beat)?),
            ShareRequest::Describe => ShareResponse::Describe(self.group.describe()),
            ShareRequest::Partitions => {
                ShareResponse::Partitions(self.group.partitions(self.topics))
            }
            ShareRequest::AddedPartitions => {
                ShareResponse::Partitions(self.group.added_partitions(self.topics))
            }
            ShareRequest::Reset(starts) => return self.reset(ticket, starts),
            ShareRequest::DeleteOffsets(ids) => return self.delete_offsets(ticket, ids),
            ShareRequest::Delete => return self.delete(ticket),
            ShareRequest::Finished(task, failed) => {
                self.finish_task(&task, failed);
                ShareResponse::Done
            }
        };
        self.out.responses.push((ticket, GroupResponse::Share(Ok(response))));
        Ok(())
    }
}
