//! Starts, finishes and retries a group's *tasks*, which are its calls to the share coordinator.
//!
//! A group has at most one task in flight, so that a deletion and an initialization cannot cross.
//! The next task follows from the group's records alone, and so survives a crash.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::backoff::Backoff;
use crate::coordinator::group::GroupEffect;
use crate::coordinator::group::classic::Timer;
use crate::coordinator::group::error::GroupError;
use crate::coordinator::group::share::admin::WaitingRequest;
use crate::coordinator::group::share::transition::Transition;
use crate::coordinator::group::share::{ShareTimer, StartOffset, StateChange, StateTask};
use crate::coordinator::share::ShareKey;
use crate::format::group_records::ShareTopic;
use crate::logger;
use crate::units::Offset;

/// The pause after a failed task. It doubles with each further failure.
const BACKOFF: Backoff = Backoff::from_millis(1_000, RETRY_MAX_MS.unsigned_abs());
const RETRY_MAX_MS: i64 = 30_000;

/// A reset that is fenced by a stored state epoch raises the group's epoch above it, but only if
/// the stored epoch is at most this. The group thus never runs out of epochs.
const OVERTAKEN_EPOCH_MAX: i32 = i32::MAX / 2;

/// A task in flight.
#[derive(Debug)]
pub struct RunningTask {
    pub task: Arc<StateTask>,
    /// The request that gets its response when the task ends.
    pub waiting: Option<WaitingRequest>,
}

/// The subscribed partitions that have no state yet.
struct Uninitialized {
    /// The partitions that can be initialized.
    starts: Vec<StartOffset>,
    /// The first limit that a subscribed topic has exceeded.
    exceeded_limit: Option<GroupError>,
}

impl Transition<'_> {
    /// Starts the next task, if one is due. An unfinished deletion comes first, and then the
    /// initialization of the subscribed partitions that lack state.
    pub fn start_due_task(&mut self) {
        self.forget_deleted_topics();
        let is_backing_off = self.group.failures != 0 && self.timers.runs(&self.retry_timer());
        if self.group.running.is_some() || is_backing_off {
            return;
        }

        let to_delete = self.partitions_to_delete();
        if !to_delete.is_empty() {
            return self.start_task(StateChange::Delete(to_delete), None);
        }

        let Uninitialized { starts, exceeded_limit } = self.uninitialized_partitions();
        if let Some(error) = exceeded_limit
            && !self.timers.runs(&self.retry_timer())
        {
            logger::warn!("share group {:?} has unassigned partitions: {error}", self.group.id);
            self.retry_after(RETRY_MAX_MS);
        }
        if !starts.is_empty() {
            self.add_topics(&starts);
            self.start_task(StateChange::Initialize(starts), None);
        }
    }

    /// Starts a task with a new group epoch, which fences the group's earlier tasks.
    pub fn start_task(&mut self, change: StateChange, waiting: Option<WaitingRequest>) {
        assert!(self.group.running.is_none());
        self.raise_epoch();
        let task =
            Arc::new(StateTask { group: self.group.id.clone(), epoch: self.group.epoch, change });
        self.out.effects.push(GroupEffect::Task(task.clone()));
        self.group.running = Some(RunningTask { task, waiting });
    }

    /// Handles the end of a task, which has `failed` for some partitions and succeeded for the
    /// others. A repeated report, or one from before a reload, is ignored.
    pub fn finish_task(&mut self, task: &StateTask, mut failed: BTreeMap<ShareKey, GroupError>) {
        let Some(running) = self.group.running.take_if(|running| *running.task == *task) else {
            return;
        };

        // A task that stored state has fenced is repeated with an epoch above that state's.
        if let Some(stored_epoch) = highest_fencing_epoch(&failed)
            && (self.group.epoch..=OVERTAKEN_EPOCH_MAX).contains(&stored_epoch)
        {
            self.write_epoch(stored_epoch + 1);
            return self.start_task(task.change.clone(), running.waiting);
        }

        match &task.change {
            StateChange::Initialize(starts) | StateChange::Reset(starts) => {
                self.record_initialized(starts, &failed);
            }
            StateChange::Delete(_) => {
                // A failure in a topic that was deleted meanwhile does not matter, because the
                // state is deleted together with the topic.
                failed.retain(|key, _| self.topics.by_id(key.topic).is_some());
                self.record_deleted(&failed);
            }
        }

        if failed.is_empty() {
            self.group.failures = 0;
        } else {
            self.retry_after(BACKOFF.nth_ms(self.group.failures));
            self.group.failures = self.group.failures.saturating_add(1);
        }
        match running.waiting {
            Some(request) => self.respond_to_waiting(request, failed),
            None => self.start_due_task(),
        }
    }

    /// Records that the partitions of `starts` are initialized, except those that have `failed`.
    fn record_initialized(
        &mut self,
        starts: &[StartOffset],
        failed: &BTreeMap<ShareKey, GroupError>,
    ) {
        let mut topics = self.group.topics.clone();
        for StartOffset { key, .. } in starts {
            if !failed.contains_key(key)
                && let Some(topic) = topics.get_mut(&key.topic)
            {
                let partition = key.partition.0.cast_signed();
                topic.initializing.remove(&partition);
                topic.initialized.insert(partition);
            }
        }
        self.write_topics(topics);
    }

    /// Removes the topics whose state was being deleted, except those for which that has `failed`.
    fn record_deleted(&mut self, failed: &BTreeMap<ShareKey, GroupError>) {
        let mut topics = self.group.topics.clone();
        topics.retain(|id, topic| !topic.is_deleting || self.first_failure(*id, failed).is_some());
        self.write_topics(topics);
    }

    pub fn retry_after(&mut self, pause_ms: i64) {
        self.timers.start(self.retry_timer(), self.now, pause_ms);
    }

    pub fn retry_timer(&self) -> Timer {
        Timer::Share(ShareTimer::Retry(self.group.id.clone()))
    }

    /// Adds the topics of `starts` that the group lacks, and lists all their present partitions as
    /// initializing. A partition that is neither initializing nor initialized was therefore added
    /// to its topic later.
    pub fn add_topics(&mut self, starts: &[StartOffset]) {
        let mut topics = self.group.topics.clone();
        for start in starts {
            let id = start.key.topic;
            let Some((name, count)) = self.topics.by_id(id) else { continue };
            topics.entry(id).or_insert_with(|| ShareTopic {
                name: name.to_owned(),
                initializing: (0..count.cast_signed()).collect(),
                ..ShareTopic::default()
            });
        }
        self.write_topics(topics);
    }

    /// All partitions of the topics whose state is being deleted.
    pub fn partitions_to_delete(&self) -> Vec<ShareKey> {
        let mut keys = Vec::new();
        for (id, topic) in &self.group.topics {
            if topic.is_deleting
                && let Some((_, count)) = self.topics.by_id(*id)
            {
                let partitions = 0..count.cast_signed();
                keys.extend(partitions.map(|partition| self.group.key(*id, partition)));
            }
        }
        keys
    }

    fn uninitialized_partitions(&self) -> Uninitialized {
        let mut starts = Vec::new();
        let mut exceeded_limit = None;
        let mut headroom = self.headroom();
        for name in self.group.subscribed_names() {
            let Some((id, count)) = self.topics.by_name(name) else { continue };
            let reservation = headroom.reserve_topic(id, name, count);
            exceeded_limit = exceeded_limit.or(reservation.err());

            let stored_topic = self.group.topics.get(&id);
            for partition in 0..count.cast_signed() {
                // Without a start offset, the leader chooses one by `share.auto.offset.reset`.
                let start = match stored_topic {
                    Some(topic) if topic.initialized.contains(&partition) => continue,
                    Some(topic) if topic.initializing.contains(&partition) => None,
                    _ if reservation.is_err() => continue,
                    // The partition was added later. With `latest` it would lose its first records.
                    Some(_) => Some(Offset(0)),
                    None => None,
                };
                starts.push(StartOffset { key: self.group.key(id, partition), start });
            }
        }
        Uninitialized { starts, exceeded_limit }
    }
}

/// The highest stored state epoch that has fenced a task. Only a reset fails in this way, on state
/// that has outlived the group's records.
fn highest_fencing_epoch(failed: &BTreeMap<ShareKey, GroupError>) -> Option<i32> {
    let epochs = failed.values().filter_map(|error| match error {
        GroupError::FencedStateEpoch(stored_epoch) => Some(*stored_epoch),
        _ => None,
    });
    epochs.max()
}
