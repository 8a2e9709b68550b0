//! Resets and deletions. Each needs an empty group, and is answered when its task has ended.

use std::collections::{BTreeMap, BTreeSet};

use crate::coordinator::Ticket;
use crate::coordinator::group::error::GroupError;
use crate::coordinator::group::response::GroupResponse;
use crate::coordinator::group::share::group::TOMBSTONES;
use crate::coordinator::group::share::transition::Transition;
use crate::coordinator::group::share::{ShareResponse, StartOffset, StateChange};
use crate::coordinator::share::ShareKey;
use crate::units::TopicId;

/// A request that waits for a task.
#[derive(Debug)]
pub enum Waiting {
    Reset(Ticket),
    DeleteOffsets(Ticket, Vec<TopicId>),
    Delete(Ticket),
}

impl Transition<'_> {
    pub fn reset(&mut self, ticket: Ticket, starts: Vec<StartOffset>) -> Result<(), GroupError> {
        self.check_idle()?;
        let mut headroom = self.headroom();
        let mut seen = BTreeSet::new();
        for id in starts.iter().map(|it| it.key.topic).filter(|it| seen.insert(*it)) {
            // The sender's shard may have seen a new topic before this one.
            let (name, count) = self.topics.by_id(id).ok_or(GroupError::ShareGroupBusy)?;
            if self.group.topics.get(&id).is_some_and(|it| it.is_deleting) {
                return Err(GroupError::ShareGroupBusy);
            }
            headroom.reserve_topic(id, name, count)?;
        }
        if starts.is_empty() {
            self.respond_to_waiting(Waiting::Reset(ticket), BTreeMap::new());
        } else {
            self.add_topics(&starts);
            self.start_task(StateChange::Reset(starts), Some(Waiting::Reset(ticket)));
        }
        Ok(())
    }

    pub fn delete_offsets(
        &mut self,
        ticket: Ticket,
        mut ids: Vec<TopicId>,
    ) -> Result<(), GroupError> {
        self.check_idle()?;
        ids.retain(|it| self.group.topics.contains_key(it));
        self.delete_state(&ids, Waiting::DeleteOffsets(ticket, ids.clone()));
        Ok(())
    }

    pub fn delete(&mut self, ticket: Ticket) -> Result<(), GroupError> {
        self.check_idle()?;
        let ids = Vec::from_iter(self.group.topics.keys().copied());
        self.delete_state(&ids, Waiting::Delete(ticket));
        Ok(())
    }

    pub fn respond_to_waiting(&mut self, waiting: Waiting, failed: BTreeMap<ShareKey, GroupError>) {
        let (ticket, response) = match waiting {
            Waiting::Reset(ticket) => (ticket, Ok(ShareResponse::Reset(failed))),
            Waiting::DeleteOffsets(ticket, ids) => {
                let mut outcomes = BTreeMap::new();
                for id in ids {
                    outcomes.insert(id, self.failure_of(id, &failed).map_or(Ok(()), Err));
                }
                (ticket, Ok(ShareResponse::DeleteOffsets(outcomes)))
            }
            Waiting::Delete(ticket) => match failed.values().next() {
                Some(error) => (ticket, Err(*error)),
                None => {
                    assert!(self.group.members.is_empty());
                    TOMBSTONES.into_iter().for_each(|it| self.write(it));
                    self.timers.cancel(&self.retry_timer());
                    (ticket, Ok(ShareResponse::Done))
                }
            },
        };
        self.out.responses.push((ticket, GroupResponse::Share(response)));
    }

    /// The first failure among the partitions of a topic.
    pub fn failure_of(
        &self,
        id: TopicId,
        failed: &BTreeMap<ShareKey, GroupError>,
    ) -> Option<GroupError> {
        let (key, error) = failed.range(self.group.key(id, 0)..).next()?;
        (key.topic == id).then_some(*error)
    }

    fn check_idle(&self) -> Result<(), GroupError> {
        if !self.group.members.is_empty() {
            return Err(GroupError::NonEmptyGroup);
        }
        if self.group.running.is_some() { Err(GroupError::ShareGroupBusy) } else { Ok(()) }
    }

    fn delete_state(&mut self, ids: &[TopicId], waiting: Waiting) {
        let mut topics = self.group.topics.clone();
        for id in ids {
            let topic = topics.get_mut(id).expect("the group has the topic");
            topic.initializing.clear();
            topic.initialized.clear();
            topic.is_deleting = true;
        }
        self.write_topics(topics);
        let keys = self.deleting();
        if keys.is_empty() {
            self.respond_to_waiting(waiting, BTreeMap::new());
        } else {
            self.start_task(StateChange::Delete(keys), Some(waiting));
        }
    }
}
