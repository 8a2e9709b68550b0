//! Loads the share groups of one partition, and passes requests and timeouts to them.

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
    /// The session timeout of a member, given by the group's id and the member's id.
    Session(Arc<str>, Arc<str>),
    /// The time at which this group makes its next call to the share coordinator, if one is due.
    Retry(Arc<str>),
}

/// The share groups of one partition.
#[derive(Debug)]
pub struct ShareGroups {
    pub by_id: BTreeMap<Arc<str>, ShareGroup>,
    pub limits: ShareLimits,
    /// The groups that are not served, because consumer groups have their ids. They get no
    /// tombstones, because Kafka fails to load any record of a share group while a consumer group
    /// has its id.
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
        for group in self.by_id.values_mut() {
            self.limits.release(group);
        }
    }
}

impl GroupCoordinator {
    /// Whether this coordinator has started the task, and still waits for its outcome.
    pub fn awaits(&self, task: &Arc<StateTask>) -> bool {
        let Some(group) = self.shares.by_id.get(&task.group) else { return false };
        group.running.as_ref().is_some_and(|running| Arc::ptr_eq(&running.task, task))
    }

    /// Applies a record of a share group that was read from the log.
    pub(crate) fn replay_share(&mut self, entry: Entry<'_>) -> Result<(), RecordError> {
        let (id, record) = ShareGroupRecord::decode(entry.key, entry.value)?;
        self.sizes.mark_stale(id);
        if entry.value.is_some() {
            // No consumer group had the id when this record was written. Replaying offsets that
            // were later deleted has nevertheless left an empty classic group, which must go.
            let has_empty_classic_group = self.groups.get(id).is_some_and(|group| group.len() == 0);
            if has_empty_classic_group && !self.offsets.has_any(id) {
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

    /// Starts to serve the share groups after the log was read.
    pub(crate) fn shares_loaded(&mut self, now: Timestamp, out: &mut GroupOutput) {
        for (id, group) in std::mem::take(&mut self.shares.by_id) {
            // An older release, which had no share groups, may have given the id to a consumer
            // group.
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

    /// Handles a request about the share group `id`.
    pub(crate) fn handle_share(
        &mut self,
        ticket: Ticket,
        id: &str,
        request: ShareRequest,
        now: Timestamp,
    ) -> GroupOutput {
        let mut out = GroupOutput::nothing();
        // A hidden group is served again once the consumer group with its id is gone.
        if !self.has_consumer_group(id)
            && let Some(group) = self.shares.hidden.remove(id)
        {
            self.serve_share_group(group, now, &mut out);
        }
        let outcome = self.find_or_create_share_group(id, &request).and_then(|()| {
            self.share_transition(id, now, &mut out, |transition| {
                transition.handle(ticket, request)
            })
        });
        if let Err(error) = outcome {
            out.responses.push((ticket, GroupResponse::Share(Err(error))));
        }
        out
    }

    /// Handles a timer of a share group that has expired.
    pub(crate) fn expire_share(
        &mut self,
        timer: ShareTimer,
        now: Timestamp,
        out: &mut GroupOutput,
    ) {
        match timer {
            ShareTimer::Session(id, member) => {
                self.share_transition(&id, now, out, |transition| {
                    transition.remove_member(&member)
                });
            }
            ShareTimer::Retry(id) => {
                self.share_transition(&id, now, out, |transition| transition.start_due_task())
            }
        }
    }

    /// Removes the topics that no longer exist from all share groups.
    pub(crate) fn forget_deleted_share_topics(&mut self, now: Timestamp, out: &mut GroupOutput) {
        let ids: Vec<Arc<str>> = self.shares.by_id.keys().cloned().collect();
        for id in ids {
            self.share_transition(&id, now, out, |transition| transition.forget_deleted_topics());
        }
    }

    /// Starts to serve a group that was read from the log. This only starts its timers, and leaves
    /// any write to them, because a load must succeed on a full disk.
    fn serve_share_group(&mut self, group: ShareGroup, now: Timestamp, out: &mut GroupOutput) {
        let id = group.id.clone();
        self.shares.by_id.insert(id.clone(), group);
        self.sizes.mark_stale(&id);
        self.share_transition(&id, now, out, |transition| {
            transition.limits.charge(transition.group);
            let member_ids: Vec<Arc<str>> = transition.group.members.keys().cloned().collect();
            for member_id in member_ids {
                transition.start_session(&member_id);
            }
            transition.retry_after(0);
        });
    }

    /// Whether a consumer group of either protocol has this id.
    fn has_consumer_group(&self, id: &str) -> bool {
        self.groups.contains_key(id) || self.uses_consumer_protocol(id)
    }

    /// Checks that the group exists, or creates it if the request is a join or a reset.
    fn find_or_create_share_group(
        &mut self,
        id: &str,
        request: &ShareRequest,
    ) -> Result<(), GroupError> {
        if self.shares.has(id) {
            return Ok(());
        }
        if self.has_consumer_group(id) || self.unserved.has(id) {
            return Err(GroupError::OtherKindOfGroup);
        }
        let creates_group = match request {
            ShareRequest::Heartbeat(heartbeat) => heartbeat.joins(),
            ShareRequest::Reset(_) => true,
            _ => false,
        };
        if !creates_group {
            return Err(GroupError::GroupIdNotFound);
        }
        if id.len() > TEXT_BYTES_MAX {
            return Err(GroupError::InvalidRequest("the group id is longer than 32,767 bytes"));
        }
        self.admit_group(id)?;
        let epoch = self.shares.deleted.get(id).unwrap_or(FIRST_EPOCH);
        self.shares.create(id, epoch);
        Ok(())
    }

    /// Applies one event to an existing share group, and writes the records of its changes.
    fn share_transition<T>(
        &mut self,
        id: &str,
        now: Timestamp,
        out: &mut GroupOutput,
        event: impl FnOnce(&mut Transition<'_>) -> T,
    ) -> T {
        let group = self.shares.by_id.get_mut(id).expect("a group outlives its timers");
        let mut transition = Transition {
            room_bytes: self.room.existing_bytes,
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
            // With records, the group was deleted. Without any, its first request was refused.
            if !records.is_empty() {
                self.shares.deleted.insert(id, group.epoch);
            }
            self.shares.by_id.remove(id);
            self.sizes.mark_stale(id);
        } else if !records.is_empty() {
            limits.charge(group);
        }
        self.write_all(out, records);
        outcome
    }
}

impl Transition<'_> {
    /// Handles a request. The response is sent now, or at the end of the request's call to the
    /// share coordinator. After an error, nothing has changed and the caller sends the response.
    fn handle(&mut self, ticket: Ticket, request: ShareRequest) -> Result<(), GroupError> {
        let response = match request {
            ShareRequest::Heartbeat(heartbeat) => {
                ShareResponse::Heartbeat(self.heartbeat(heartbeat)?)
            }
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
        self.respond(ticket, Ok(response));
        Ok(())
    }

    pub fn respond(&mut self, ticket: Ticket, response: Result<ShareResponse, GroupError>) {
        self.out.responses.push((ticket, GroupResponse::Share(response)));
    }
}
