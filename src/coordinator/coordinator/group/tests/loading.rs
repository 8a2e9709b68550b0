//! Logs that another broker has written or compacted.

use super::members::Consumer;
use super::world::{GROUP, Logged, World, identity};
use crate::coordinator::group::GroupError;
use crate::coordinator::{Origin, Record};
use crate::format::group_records::Key;

/// The record of a streams group's epoch, whose value is not read.
fn streams_group(value: Option<Vec<u8>>) -> Logged {
    let mut key = Key::ModernGroup(GROUP.to_owned()).encode();
    key[1] = 17;
    Logged::Record(Record { key, value }, Origin::Own)
}

#[test]
fn a_streams_group_keeps_its_id_and_offsets_until_its_tombstone() {
    let mut world = World::new();
    assert_eq!(world.commit(identity("", -1), 5), Ok(()));
    world.log.push(streams_group(Some(Vec::new())));
    world.restart();
    let written = world.log.len();
    assert_eq!(world.machine.unserved_groups().collect::<Vec<_>>(), [GROUP]);
    assert_eq!(world.commit(identity("", -1), 6), Err(GroupError::OtherKindOfGroup));
    let joined = Consumer::new("m", &["flights"]).beat(&mut world);
    assert_eq!(joined, Err(GroupError::OtherKindOfGroup));
    world.wait(2 * world.settings.retention_ms);
    assert_eq!((world.fetch(false), world.log.len()), (Ok(Some(5)), written));
    world.log.push(streams_group(None));
    world.restart();
    assert_eq!(world.commit(identity("", -1), 6), Ok(()));
}

#[test]
fn a_member_keeps_an_assignment_that_compaction_has_left_ahead_of_it() {
    let mut world = World::new();
    world.set_topic("flights", 2);
    Consumer::new("m", &["flights"]).beat(&mut world).expect("a member");
    let before = world.describe_consumers();
    let member = Key::Member(GROUP.to_owned(), "m".to_owned()).encode();
    world
        .log
        .sort_by_key(|logged| matches!(logged, Logged::Record(record, _) if record.key == member));
    world.restart();
    assert_eq!(world.describe_consumers(), before);
}
