//! Seeded histories of a share group against a model of the share coordinator. Tasks fail before
//! or after they have acted, and the log is compacted and loaded again between any two steps.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use super::share::FAILURE;
use super::world::{GROUP, Logged, World};
use crate::coordinator::group::GroupCoordinator;
use crate::coordinator::group::share::{ShareRequest, StateChange};
use crate::coordinator::share::ShareKey;

const MEMBERS: [&str; 2] = ["a", "b"];
const TOPICS: [&str; 2] = ["jobs", "mail"];

struct History {
    world: World,
    seed: u64,
    random: u64,
    /// The state epoch of each share-partition that has state.
    stored: BTreeMap<ShareKey, i32>,
}

impl History {
    fn below(&mut self, end: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        usize::try_from(self.random >> 33).expect("it has 31 bits") % end
    }

    fn step(&mut self) {
        let member = MEMBERS[self.below(2)];
        let first = self.below(2);
        let kind = self.below(18);
        let topic = TOPICS[first];
        let world = &mut self.world;
        match (kind, world.topic_id(topic)) {
            (0..=1, _) => drop(world.share_beat(member, 0, &TOPICS[first..])),
            (2..=4, _) => drop(world.share_beat(member, -1, &[])),
            (5..=8, _) => self.run_task(kind == 8),
            (9, _) => world.wait(1_000),
            (10, _) => world.wait(40_000),
            (11, _) => world.restart(),
            (12, _) => self.compact(),
            (13, _) => drop(world.send_share(ShareRequest::Delete)),
            (14, Some(id)) => drop(world.send_share(ShareRequest::DeleteOffsets(vec![id]))),
            (15, Some(_)) => {
                world.send_share(ShareRequest::Reset(vec![world.start_offset(topic, 0, Some(3))]));
            }
            (16, Some(_)) => world.drop_topic(topic),
            _ => world.set_topic(topic, (world.topics_count(topic) + 1).min(5)),
        }
    }

    fn run_task(&mut self, may_fail: bool) {
        let Some(task) = self.world.task.take() else { return };
        let keys = match &task.change {
            StateChange::Initialize(starts) | StateChange::Reset(starts) => {
                starts.iter().map(|start| start.key.clone()).collect()
            }
            StateChange::Delete(keys) => keys.clone(),
        };
        let in_use = self.initialized();
        let mut failed = BTreeMap::new();
        for key in keys {
            let is_reset = matches!(task.change, StateChange::Reset(_));
            assert!(is_reset || !in_use.contains(&key), "seed {}: progress is lost", self.seed);
            if may_fail && self.below(2) == 0 {
                failed.insert(key.clone(), FAILURE);
                if self.below(2) == 0 {
                    continue;
                }
            }
            let old_epoch = match task.change {
                StateChange::Delete(_) => self.stored.remove(&key),
                _ => self.stored.insert(key, task.epoch),
            };
            assert!(old_epoch < Some(task.epoch), "seed {}: nothing is fenced", self.seed);
        }
        if may_fail && self.below(2) == 0 {
            return self.world.restart();
        }
        self.world.ask_share(ShareRequest::Finished(task, failed)).expect("the group exists");
    }

    /// Keeps the last record of each key in a prefix of the log, with or without tombstones.
    fn compact(&mut self) {
        let end = self.below(self.world.log.len() + 1);
        let keeps_tombstones = self.below(2) == 0;
        let log = &mut self.world.log;
        let mut seen = BTreeSet::new();
        for at in (0..end).rev() {
            let Logged::Record(record, _) = &log[at] else { continue };
            if !seen.insert(record.key.clone()) || (record.value.is_none() && !keeps_tombstones) {
                log.remove(at);
            }
        }
    }

    fn initialized(&self) -> Vec<ShareKey> {
        self.world
            .machine
            .share_progress_after(None)
            .map(|progress| progress.partitions)
            .unwrap_or_default()
    }

    fn check(&mut self) {
        let world = &self.world;
        let seed = self.seed;
        let state = |machine: &GroupCoordinator| {
            machine
                .shares
                .by_id
                .get(GROUP)
                .map(|group| (group.describe(), group.topics.clone(), group.hash))
        };
        assert_eq!(state(&world.reloaded()), state(&world.machine), "seed {seed}");
        let exists = |id| TOPICS.iter().any(|name| world.topic_id(name) == Some(id));
        self.stored.retain(|key, _| exists(key.topic));
        let group = world.machine.shares.by_id.get(GROUP);
        let used_bytes = world.share_limits.used_bytes.load(Ordering::Relaxed);
        assert_eq!(used_bytes, group.map_or(0, |group| group.charged_bytes), "seed {seed}");
        let Some(group) = group else { return assert!(self.stored.is_empty(), "seed {seed}") };
        assert!(self.stored.keys().all(|key| group.topics.contains_key(&key.topic)), "seed {seed}");
        let assigned = group.members.values().flat_map(|member| &member.current.assigned);
        for (id, partitions) in assigned.filter(|(id, _)| exists(*id)) {
            let has_state = |partition: &i32| self.stored.contains_key(&group.key(*id, *partition));
            assert!(partitions.iter().all(has_state), "seed {seed}");
        }
    }

    /// Once nothing fails any more, each partition is assigned.
    fn settle(&mut self) {
        let mut assigned = BTreeSet::new();
        for _ in 0..5 {
            self.run_task(false);
            self.world.wait(30_000);
            assigned.clear();
            for member in MEMBERS {
                let beat = self.world.share_beat(member, 0, &TOPICS).expect("it joins");
                for (id, partitions) in beat.assignment.expect("it has joined") {
                    assigned.extend(partitions.into_iter().map(|partition| (id, partition)));
                }
            }
        }
        let count: u32 = TOPICS.iter().map(|name| self.world.topics_count(name)).sum();
        assert_eq!(u32::try_from(assigned.len()), Ok(count), "seed {}", self.seed);
    }
}

#[test]
fn assigned_partitions_have_state_and_no_state_is_lost_or_left_over() {
    for seed in 0..100 {
        let mut history =
            History { world: World::new(), seed, random: seed, stored: BTreeMap::new() };
        for _ in 0..100 {
            history.step();
            history.check();
        }
        history.settle();
        history.check();
    }
}
