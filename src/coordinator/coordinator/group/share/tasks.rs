//! Starts, finishes and retries a group's calls to the share coordinator.
//!
//! A group has one task in flight, so that a deletion and an initialization cannot cross. The
//! next task follows from the group's records alone, and so survives a crash.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::backoff::Backoff;
use crate::coordinator::group::classic::Timer;
use crate::coordinator::group::error::GroupError;
use crate::coordinator::group::share::admin::Waiting;
use crate::coordinator::group::share::transition::Transition;
use crate::coordinator::group::share::{ShareTimer, StartOffset, StateChange, StateTask};
use crate::coordinator::share::ShareKey;
use crate::format::group_records::ShareTopic;
use crate::logger;
use crate::units::Offset;

/// The pause after a failed task. It doubles with each further failure.
const BACKOFF: Backoff = Backoff::from_millis(1_000, RETRY_MAX_MS.unsigned_abs());
const RETRY_MAX_MS: i64 = 30_000;

/// A reset overtakes no higher state epoch than this, so that the group never runs out of epochs.
const OVERTAKEN_EPOCH_MAX: i32 = i32::MAX / 2;

/// A task in flight.
#[derive(Debug)]
pub struct Running {
    pub task: Arc<StateTask>,
    /// The request that is answered when the task ends.
    pub waiting: Option<Waiting>,
}

impl Transition<'_> {
    /// Finishes a deletion, or else initializes the subscribed partitions that lack state.
    pub fn start_due_task(&mut self) {
        self.forget_deleted_topics();
        let is_backing_off = self.group.failures != 0 && self.timers.runs(&self.retry_timer());
        if self.group.running.is_some() || is_backing_off {
            return;
        }
        let deleting = self.deleting();
        if !deleting.is_empty() {
            return self.start_task(StateChange::Delete(deleting), None);
        }
        let (starts, refusal) = self.uninitialized();
        if let Some(error) = refusal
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

    pub fn start_task(&mut self, change: StateChange, waiting: Option<Waiting>) {
        assert!(self.group.running.is_none());
        self.raise_epoch();
        let group = self.group.id.clone();
        let epoch = self.group.epoch;
        let task = Arc::new(StateTask { group, epoch, change });
        self.out.effects.push(task.clone());
        self.group.running = Some(Running { task, waiting });
    }

    /// Takes the outcome of a task. A repeated report, or one from before a reload, is ignored.
    pub fn finish_task(&mut self, task: &StateTask, mut failed: BTreeMap<ShareKey, GroupError>) {
        let Some(running) = self.group.running.take_if(|it| *it.task == *task) else { return };
        if let Some(stored) = highest_fencing_epoch(&failed)
            && (self.group.epoch..=OVERTAKEN_EPOCH_MAX).contains(&stored)
        {
            self.write_epoch(stored + 1);
            return self.start_task(task.change.clone(), running.waiting);
        }
        let mut topics = self.group.topics.clone();
        match &task.change {
            StateChange::Initialize(starts) | StateChange::Reset(starts) => {
                for key in starts.iter().map(|it| &it.key).filter(|it| !failed.contains_key(it)) {
                    if let Some(topic) = topics.get_mut(&key.topic) {
                        topic.initializing.remove(&key.partition.0.cast_signed());
                        topic.initialized.insert(key.partition.0.cast_signed());
                    }
                }
            }
            StateChange::Delete(_) => {
                // The state of a topic that was deleted meanwhile goes with the topic.
                failed.retain(|key, _| self.topics.by_id(key.topic).is_some());
                topics.retain(|id, it| !it.is_deleting || self.failure_of(*id, &failed).is_some());
            }
        }
        self.write_topics(topics);
        if failed.is_empty() {
            self.group.failures = 0;
        } else {
            self.retry_after(BACKOFF.nth_ms(self.group.failures));
            self.group.failures = self.group.failures.saturating_add(1);
        }
        match running.waiting {
            Some(waiting) => self.respond_to_waiting(waiting, failed),
            None => self.start_due_task(),
        }
    }

    pub fn retry_after(&mut self, pause_ms: i64) {
        self.timers.start(self.retry_timer(), self.now, pause_ms);
    }

    pub fn retry_timer(&self) -> Timer {
        Timer::Share(ShareTimer::Retry(self.group.id.clone()))
    }

    /// Lists all present partitions of each new topic as initializing. A partition that is in
    /// neither list was therefore added to its topic later.
    pub fn add_topics(&mut self, starts: &[StartOffset]) {
        let mut topics = self.group.topics.clone();
        for id in starts.iter().map(|it| it.key.topic) {
            let Some((name, count)) = self.topics.by_id(id) else { continue };
            topics.entry(id).or_insert_with(|| {
                let mut topic = ShareTopic { name: name.to_owned(), ..ShareTopic::default() };
                topic.initializing.extend(0..count.cast_signed());
                topic
            });
        }
        self.write_topics(topics);
    }

    /// All partitions of the topics whose state is being deleted.
    pub fn deleting(&self) -> Vec<ShareKey> {
        let mut keys = Vec::new();
        for (id, _) in self.group.topics.iter().filter(|(_, it)| it.is_deleting) {
            let count = self.topics.by_id(*id).map_or(0, |(_, count)| count.cast_signed());
            keys.extend((0..count).map(|it| self.group.key(*id, it)));
        }
        keys
    }

    /// The subscribed partitions that lack state, and the limit that has kept any others out.
    fn uninitialized(&self) -> (Vec<StartOffset>, Option<GroupError>) {
        let mut starts = Vec::new();
        let mut refusal = None;
        let mut headroom = self.headroom();
        for name in self.group.subscribed() {
            let Some((id, count)) = self.topics.by_name(name) else { continue };
            let room = headroom.reserve_topic(id, name, count);
            refusal = refusal.or(room.err());
            let known = self.group.topics.get(&id);
            for partition in 0..count.cast_signed() {
                let start = match known {
                    Some(topic) if topic.initialized.contains(&partition) => continue,
                    Some(topic) if topic.initializing.contains(&partition) => None,
                    _ if room.is_err() => continue,
                    // With `latest`, an added partition would lose its first records.
                    Some(_) => Some(Offset(0)),
                    None => None,
                };
                starts.push(StartOffset { key: self.group.key(id, partition), start });
            }
        }
        (starts, refusal)
    }
}

/// Only a reset fails in this way, on state that has outlived the group's records.
fn highest_fencing_epoch(failed: &BTreeMap<ShareKey, GroupError>) -> Option<i32> {
    let epochs = failed.values().filter_map(|error| match error {
        GroupError::FencedStateEpoch(stored) => Some(*stored),
        _ => None,
    });
    epochs.max()
}
