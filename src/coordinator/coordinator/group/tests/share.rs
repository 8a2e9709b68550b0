//! Share groups, with the test in the place of the share coordinator.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use super::members::Consumer;
use super::world::{GROUP, Logged, World, identity};
use crate::coordinator::group::response::Beat;
use crate::coordinator::group::share::{
    MEMBER_BYTES, ShareHeartbeat, ShareRequest, ShareResponse, StartOffset, StateChange, StateTask,
};
use crate::coordinator::group::{GroupError, GroupResponse, GroupSettings, Request};
use crate::coordinator::share::ShareKey;
use crate::coordinator::{Origin, Record, Ticket};
use crate::format::group_records::{ShareGroupRecord, ShareTopic};
use crate::units::{Offset, PartitionId};

pub const FAILURE: GroupError = GroupError::ShareStateFailed("COORDINATOR_NOT_AVAILABLE");

impl World {
    pub fn send_share(&mut self, request: ShareRequest) -> Ticket {
        self.send(Request::Share(GROUP.to_owned(), request))
    }

    fn share_response(&mut self, ticket: Ticket) -> Result<ShareResponse, GroupError> {
        match self.responses.remove(&ticket) {
            Some(GroupResponse::Share(response)) => response,
            other => panic!("{other:?} is no answer of a share group"),
        }
    }

    pub fn ask_share(&mut self, request: ShareRequest) -> Result<ShareResponse, GroupError> {
        let ticket = self.send_share(request);
        self.share_response(ticket)
    }

    pub fn share_beat(
        &mut self,
        member: &str,
        epoch: i32,
        topics: &[&str],
    ) -> Result<Beat, GroupError> {
        let topics = (epoch == 0).then(|| topics.iter().map(|name| name.to_string()).collect());
        let client = self.join_request("").client;
        let beat = ShareHeartbeat { member: member.into(), epoch, rack: None, topics, client };
        match self.ask_share(ShareRequest::Heartbeat(beat))? {
            ShareResponse::Heartbeat(beat) => Ok(beat),
            other => panic!("{other:?} is no answer to a heartbeat"),
        }
    }

    /// Joins with the topic `jobs`, and returns the assigned partitions.
    fn share_join(&mut self, member: &str) -> Result<Vec<i32>, GroupError> {
        let assignment = self.share_beat(member, 0, &["jobs"])?.assignment.expect("it has joined");
        Ok(assignment.into_iter().flat_map(|(_, partitions)| partitions).collect())
    }

    pub fn start_offset(&self, topic: &str, partition: u32, start: Option<u64>) -> StartOffset {
        let topic = self.topic_id(topic).expect("the topic exists");
        let key = ShareKey { group: GROUP.into(), topic, partition: PartitionId(partition) };
        StartOffset { key, start: start.map(Offset) }
    }

    /// Ends the task in flight, which fails for these partitions of `jobs`.
    fn finish(&mut self, failing: &[u32]) -> StateTask {
        let task = self.task.take().expect("a task is in flight");
        let failed = failing
            .iter()
            .map(|partition| (self.start_offset("jobs", *partition, None).key, FAILURE));
        self.ask_share(ShareRequest::Finished(task.clone(), failed.collect())).expect("reported");
        StateTask::clone(&task)
    }

    fn tombstone_types(&self) -> Vec<u8> {
        let types = self.log.iter().filter_map(|logged| match logged {
            Logged::Record(record, _) => record.value.is_none().then(|| record.key[1]),
            Logged::Marker(..) => None,
        });
        types.collect()
    }
}

/// The member `a` has joined, and its partitions are being initialized.
fn joining(partitions: u32) -> World {
    let mut world = World::new();
    world.set_topic("jobs", partitions);
    assert_eq!(world.share_join("a"), Ok(vec![]));
    world
}

/// A group without members that has state in two partitions.
fn emptied() -> World {
    let mut world = joining(2);
    world.finish(&[]);
    world.share_beat("a", -1, &[]).expect("it leaves");
    world
}

fn initialize(world: &World, partition: u32, start: Option<u64>) -> StateChange {
    StateChange::Initialize(vec![world.start_offset("jobs", partition, start)])
}

#[test]
fn members_ask_often_until_their_partitions_are_initialized() {
    let mut world = joining(1);
    let beat = |world: &mut World, epoch| {
        world
            .share_beat("a", epoch, &[])
            .map(|response| (response.epoch, response.interval_ms, response.assignment.is_some()))
    };
    assert_eq!(beat(&mut world, 2), Ok((2, 100, false)));
    world.finish(&[]);
    assert_eq!(beat(&mut world, 2), Ok((3, 5000, true)));
    let written = world.log.len();
    world.restart();
    assert_eq!(beat(&mut world, 2), Ok((3, 5000, false)));
    assert_eq!(beat(&mut world, 1), Err(GroupError::FencedMemberEpoch));
    assert_eq!(beat(&mut world, 4), Err(GroupError::FencedMemberEpoch));
    assert_eq!(world.log.len(), written);
    world.restart();
    world.wait(45_000);
    assert_eq!(beat(&mut world, 3), Err(GroupError::UnknownMemberId));
}

#[test]
fn every_partition_gets_the_same_number_of_members() {
    for (partitions, expected) in
        [(4, [vec![0, 1], vec![2], vec![3]]), (2, [vec![0, 1], vec![1], vec![0]])]
    {
        let mut world = joining(partitions);
        world.finish(&[]);
        let mut join_all = || ["a", "b", "c"].map(|id| world.share_join(id).expect("it joins"));
        join_all();
        assert_eq!(join_all(), expected);
    }
}

#[test]
fn a_failed_or_lost_initialization_is_repeated_with_a_higher_epoch() {
    let mut world = joining(2);
    let first = world.finish(&[1]);
    assert_eq!((world.share_join("a"), world.task.is_some()), (Ok(vec![0]), false));
    world.wait(1_000);
    let lost = world.task.clone().expect("a retry");
    assert!(world.machine.awaits(&lost));
    world.restart();
    world.wait(1);
    assert!(!world.machine.awaits(&lost));
    world.ask_share(ShareRequest::Finished(lost.clone(), BTreeMap::new())).expect("ignored");
    assert_eq!(world.share_join("a"), Ok(vec![0]));
    let last = world.finish(&[]);
    assert!(first.epoch < lost.epoch && lost.epoch < last.epoch);
    assert_eq!(last.change, initialize(&world, 1, None));
    assert_eq!(world.share_join("a"), Ok(vec![0, 1]));
}

#[test]
fn an_added_partition_starts_at_zero_even_after_a_crash() {
    let mut world = emptied();
    world.set_topic("jobs", 3);
    assert_eq!(world.share_join("a"), Ok(vec![0, 1]));
    world.restart();
    world.wait(1);
    assert_eq!(world.finish(&[]).change, initialize(&world, 2, Some(0)));
}

#[test]
fn a_reset_holds_members_off_and_leaves_other_partitions_to_the_groups_setting() {
    let mut world = World::new();
    world.set_topic("jobs", 2);
    let reset = ShareRequest::Reset(vec![world.start_offset("jobs", 0, Some(7))]);
    for epoch in [2, 3] {
        let ticket = world.send_share(reset.clone());
        assert_eq!(world.share_join("a"), Err(GroupError::ShareGroupBusy));
        assert_eq!(world.finish(&[]).epoch, epoch);
        assert_eq!(world.share_response(ticket), Ok(ShareResponse::Reset(BTreeMap::new())));
    }
    assert_eq!(world.share_join("a"), Ok(vec![0]));
    assert_eq!(world.finish(&[]).change, initialize(&world, 1, None));
    assert_eq!(world.ask_share(reset), Err(GroupError::NonEmptyGroup));
}

#[test]
fn an_interrupted_deletion_ends_before_the_state_is_initialized_again() {
    let mut world = emptied();
    let ticket = world.send_share(ShareRequest::Delete);
    let deletion = world.finish(&[1]).change;
    assert_eq!(world.share_response(ticket), Err(FAILURE));
    world.restart();
    assert_eq!(world.share_join("a"), Ok(vec![]));
    assert_eq!(world.finish(&[]).change, deletion);
    world.finish(&[]);
    assert_eq!(world.share_join("a"), Ok(vec![0, 1]));
}

#[test]
fn a_share_group_keeps_its_id_until_it_is_deleted() {
    let mut world = emptied();
    world.wait(2 * world.settings.retention_ms);
    assert_eq!(world.commit(identity("", -1), 5), Err(GroupError::OtherKindOfGroup));
    assert_eq!(world.commit(identity("m", 1), 5), Err(GroupError::OtherKindOfGroup));
    assert_eq!(world.fetch(false), Ok(None));
    assert_eq!(Consumer::new("m", &["jobs"]).beat(&mut world), Err(GroupError::OtherKindOfGroup));
    let ticket = world.join("");
    assert_eq!(world.joined(ticket).error, Some(GroupError::InconsistentGroupProtocol));
    world.send_share(ShareRequest::Delete);
    world.finish(&[]);
    assert_eq!(world.tombstone_types(), [14, 13, 10, 12, 15, 11]);
    assert_eq!(world.share_limits.used_bytes.load(Ordering::Relaxed), 0);
    assert_eq!(world.commit(identity("", -1), 5), Ok(()));
    assert_eq!(world.share_join("a"), Err(GroupError::OtherKindOfGroup));
}

#[test]
fn a_consumer_group_that_has_taken_the_id_hides_the_share_group_until_it_is_deleted() {
    for offset in [Some(5), None] {
        let mut world = emptied();
        let mut consumers = World::new();
        match offset {
            Some(offset) => assert_eq!(consumers.commit(identity("", -1), offset), Ok(())),
            None => drop(consumers.new_id()),
        }
        world.log.append(&mut consumers.log);
        let written = world.log.len();
        world.restart();
        world.wait(1);
        assert_eq!(world.share_join("a"), Err(GroupError::OtherKindOfGroup));
        assert_eq!((world.fetch(false), world.machine.count()), (Ok(offset), 1));
        assert_eq!(world.log.len(), written);
        world.ask(Request::Delete(GROUP.to_owned()));
        assert_eq!(world.tombstone_types().last(), Some(&2));
        assert_eq!(world.share_join("a"), Ok(vec![0, 1]));
        world.restart();
        assert_eq!(world.share_join("a"), Ok(vec![0, 1]));
    }
}

#[test]
fn deleted_offsets_do_not_hide_a_later_share_group() {
    let mut world = emptied();
    let mut consumers = World::new();
    assert_eq!(consumers.commit(identity("", -1), 5), Ok(()));
    consumers.ask(Request::Delete(GROUP.to_owned()));
    consumers.log.pop().expect("the group's own tombstone");
    world.log = [consumers.log, world.log].concat();
    world.restart();
    assert_eq!(world.share_join("a"), Ok(vec![0, 1]));
}

#[test]
fn partitions_that_kafkas_first_reset_left_out_follow_the_groups_setting() {
    let mut world = World::new();
    world.set_topic("jobs", 2);
    let topic =
        ShareTopic { name: "jobs".into(), initialized: [0].into(), ..ShareTopic::default() };
    let id = world.topic_id("jobs").expect("the topic exists");
    let topics = ShareGroupRecord::Topics(Some([(id, topic)].into()));
    let record = Record { key: topics.key(GROUP), value: topics.value() };
    world.log.push(Logged::Record(record, Origin::Own));
    for _ in 0..2 {
        world.restart();
        assert_eq!(world.share_join("a"), Ok(vec![0]));
        assert_eq!(world.finish(&[1]).change, initialize(&world, 1, None));
    }
}

#[test]
fn a_recreated_group_continues_the_epochs_of_the_deleted_one() {
    let mut world = emptied();
    for restarts in [false, true] {
        world.send_share(ShareRequest::Delete);
        let deletion = world.finish(&[]);
        if restarts {
            world.restart();
        }
        world.send_share(ShareRequest::Reset(vec![world.start_offset("jobs", 0, Some(7))]));
        assert_eq!(world.finish(&[]).epoch, deletion.epoch + 1);
    }
}

#[test]
fn each_limit_names_its_setting_and_a_refusal_leaves_nothing() {
    let check = |setting: &str, lower: fn(&mut World)| {
        let mut world = World::new();
        lower(&mut world);
        world.restart();
        world.set_topic("jobs", 50);
        let refusal = world.share_join("a").expect_err("it is beyond the limit").to_string();
        assert!(refusal.contains(setting), "{refusal}");
        assert_eq!((world.log.len(), world.machine.count()), (0, 0));
    };
    check("group.share.max.size", |world| world.share_limits.members_max = 0);
    check("uringlog.memory.bytes.max", |world| world.share_limits.bytes_max = MEMBER_BYTES);
    check("uringlog.group.offsets.max", |world| world.settings.offsets_max = 49);
    check("max.message.bytes", |world| world.settings.write_bytes_max = 400);
    check("as many groups", |world| world.settings.groups_max = 0);
}

#[test]
fn a_topic_that_outgrows_a_limit_keeps_its_initialized_partitions() {
    let mut world = emptied();
    world.settings = GroupSettings { offsets_max: 2, ..GroupSettings::for_tests() };
    world.restart();
    world.set_topic("jobs", 3);
    assert_eq!((world.share_join("a"), world.task.is_some()), (Ok(vec![0, 1]), false));
}
