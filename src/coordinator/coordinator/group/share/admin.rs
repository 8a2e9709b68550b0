//! Resets a share group's offsets, deletes them, or deletes the whole group.
//!
//! Each of these requests needs an empty group. It starts a *task*, which is a call to the share
//! coordinator, and gets its response when that task has ended.

use std::collections::{BTreeMap, BTreeSet};

use crate::coordinator::Ticket;
use crate::coordinator::group::error::GroupError;
use crate::coordinator::group::share::group::TOMBSTONES;
use crate::coordinator::group::share::transition::Transition;
use crate::coordinator::group::share::{ShareResponse, StartOffset, StateChange};
use crate::coordinator::share::ShareKey;
use crate::units::TopicId;

/// A request that waits for the end of a task.
#[derive(Debug)]
pub enum WaitingRequest {
    Reset(Ticket),
    /// A deletion of the offsets in these topics.
    DeleteOffsets(Ticket, Vec<TopicId>),
    /// A deletion of the group.
    Delete(Ticket),
}

impl Transition<'_> {
    /// Handles AlterShareGroupOffsets.
    pub fn reset(&mut self, ticket: Ticket, starts: Vec<StartOffset>) -> Result<(), GroupError> {
        self.check_idle()?;
        self.check_reset_topics(&starts)?;

        let request = WaitingRequest::Reset(ticket);
        if starts.is_empty() {
            self.respond_to_waiting(request, BTreeMap::new());
        } else {
            self.add_topics(&starts);
            self.start_task(StateChange::Reset(starts), Some(request));
        }
        Ok(())
    }

    /// Checks that the topics of a reset exist, are not being deleted, and fit the group's limits.
    fn check_reset_topics(&self, starts: &[StartOffset]) -> Result<(), GroupError> {
        let mut headroom = self.headroom();
        let mut checked_topics = BTreeSet::new();
        for start in starts {
            let id = start.key.topic;
            let is_first_mention = checked_topics.insert(id);
            if !is_first_mention {
                continue;
            }
            // The sender's shard may have learned of a new topic before this shard.
            let (name, count) = self.topics.by_id(id).ok_or(GroupError::ShareGroupBusy)?;
            if self.group.topics.get(&id).is_some_and(|topic| topic.is_deleting) {
                return Err(GroupError::ShareGroupBusy);
            }
            headroom.reserve_topic(id, name, count)?;
        }
        Ok(())
    }

    /// Handles DeleteShareGroupOffsets.
    pub fn delete_offsets(
        &mut self,
        ticket: Ticket,
        mut topic_ids: Vec<TopicId>,
    ) -> Result<(), GroupError> {
        self.check_idle()?;
        topic_ids.retain(|id| self.group.topics.contains_key(id));
        self.delete_state(&topic_ids, WaitingRequest::DeleteOffsets(ticket, topic_ids.clone()));
        Ok(())
    }

    /// Handles DeleteGroups. The group itself is deleted after the state of all its topics.
    pub fn delete(&mut self, ticket: Ticket) -> Result<(), GroupError> {
        self.check_idle()?;
        let topic_ids: Vec<TopicId> = self.group.topics.keys().copied().collect();
        self.delete_state(&topic_ids, WaitingRequest::Delete(ticket));
        Ok(())
    }

    /// Completes a request whose task has ended. `failed` has the partitions for which it failed.
    pub fn respond_to_waiting(
        &mut self,
        request: WaitingRequest,
        failed: BTreeMap<ShareKey, GroupError>,
    ) {
        match request {
            WaitingRequest::Reset(ticket) => self.respond(ticket, Ok(ShareResponse::Reset(failed))),
            WaitingRequest::DeleteOffsets(ticket, topic_ids) => {
                let mut outcomes = BTreeMap::new();
                for id in topic_ids {
                    let outcome = match self.first_failure(id, &failed) {
                        Some(error) => Err(error),
                        None => Ok(()),
                    };
                    outcomes.insert(id, outcome);
                }
                self.respond(ticket, Ok(ShareResponse::DeleteOffsets(outcomes)));
            }
            WaitingRequest::Delete(ticket) => {
                if let Some(error) = failed.values().next() {
                    return self.respond(ticket, Err(*error));
                }
                assert!(self.group.members.is_empty());
                for tombstone in TOMBSTONES {
                    self.write(tombstone);
                }
                self.timers.cancel(&self.retry_timer());
                self.respond(ticket, Ok(ShareResponse::Done));
            }
        }
    }

    /// The first failure among the partitions of a topic.
    pub fn first_failure(
        &self,
        topic: TopicId,
        failed: &BTreeMap<ShareKey, GroupError>,
    ) -> Option<GroupError> {
        let first_key = self.group.key(topic, 0);
        let (key, error) = failed.range(first_key..).next()?;
        (key.topic == topic).then_some(*error)
    }

    /// Checks that the group has neither members nor a task in flight.
    fn check_idle(&self) -> Result<(), GroupError> {
        if !self.group.members.is_empty() {
            return Err(GroupError::NonEmptyGroup);
        }
        if self.group.running.is_some() {
            return Err(GroupError::ShareGroupBusy);
        }
        Ok(())
    }

    /// Records that the state of these topics is being deleted, and starts the task that does so.
    fn delete_state(&mut self, topic_ids: &[TopicId], request: WaitingRequest) {
        let mut topics = self.group.topics.clone();
        for id in topic_ids {
            let topic = topics.get_mut(id).expect("the group has the topic");
            topic.initializing.clear();
            topic.initialized.clear();
            topic.is_deleting = true;
        }
        self.write_topics(topics);

        let keys = self.partitions_to_delete();
        if keys.is_empty() {
            self.respond_to_waiting(request, BTreeMap::new());
        } else {
            self.start_task(StateChange::Delete(keys), Some(request));
        }
    }
}
