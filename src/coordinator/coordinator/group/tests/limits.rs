//! Many groups, many members.

use super::members::Consumer;
use super::world::{GROUP, World, identity, new_offset};
use crate::coordinator::Room;
use crate::coordinator::group::GroupSettings;
use crate::coordinator::group::request::{Commit, ConsumerHeartbeat, Identity, Join, Request};
use crate::coordinator::group::response::GroupResponse;
use crate::coordinator::size::sized;

fn large() -> World {
    let mut settings = GroupSettings::for_tests();
    settings.members_max = 2_000;
    settings.groups_max = 20_000;
    settings.consumer.members_max = 2_000;
    settings.consumer.assignment_interval_ms = 1_000;
    World::with(settings)
}

#[test]
fn thousands_of_groups_of_either_protocol_live_through_a_restart() {
    let pairs: u16 = sized(1_000, 5_000);
    let mut world = large();
    world.set_topic("flights", 2);
    for number in 0..i64::from(pairs) {
        let group = format!("classic-{number}");
        let identity = Identity { group: group.clone(), ..identity("", -1) };
        let commit = Commit {
            identity,
            knows_group_errors: true,
            retention_ms: -1,
            offsets: vec![new_offset("flights", 0, number)],
        };
        let GroupResponse::Commit(Ok(_)) = world.ask(Request::Commit(commit)) else {
            panic!("{group}")
        };
        let consumer = Consumer::new("m", &["flights"]);
        let group = format!("consumer-{number}");
        let beat = world.beat(ConsumerHeartbeat { group, ..consumer.request() });
        assert_eq!(beat.map(|response| response.epoch), Ok(2));
    }
    world.restart();
    let GroupResponse::List(listed) = world.ask(Request::List) else { panic!("no list") };
    assert_eq!(listed.len(), 2 * usize::from(pairs));
    assert_eq!(listed.iter().filter(|group| group.state == "Stable").count(), usize::from(pairs));
    // All consumers fall silent at once.
    world.wait(60_000);
    let GroupResponse::List(listed) = world.ask(Request::List) else { panic!("no list") };
    assert!(listed.iter().all(|group| group.state == "Empty"));
}

#[test]
fn a_thousand_members_share_a_topic() {
    let mut world = large();
    world.set_topic("flights", 1_500);
    let mut all: Vec<Consumer> =
        (0..1_000).map(|number| Consumer::new(&format!("m{number}"), &["flights"])).collect();
    for _ in 0..6 {
        for consumer in &mut all {
            consumer.beat(&mut world).expect("a member");
            consumer.settle();
        }
        world.wait(2_000);
    }
    let group = world.describe_consumers().expect("it is there");
    assert_eq!((group.state, group.members.len()), ("Stable", 1_000));
    assert!(all.iter().all(|consumer| matches!(consumer.count(), 1 | 2)));
    super::members::assert_apart(&all);
}

#[test]
fn a_thousand_members_join_a_classic_group() {
    let mut world = large();
    let tickets: Vec<_> = (0..1_000)
        .map(|_| {
            let join = world.join_request("");
            world.send(Request::Join(Join { needs_id: false, ..join }))
        })
        .collect();
    world.wait(120_000);
    let joined: Vec<_> = tickets.into_iter().map(|ticket| world.joined(ticket)).collect();
    assert!(joined.iter().all(|response| response.error.is_none() && response.generation == 1));
    let leaders: Vec<_> = joined.iter().filter(|response| !response.members.is_empty()).collect();
    assert_eq!(leaders.len(), 1);
    assert_eq!(leaders[0].members.len(), 1_000);
}

#[test]
fn only_the_unlimited_group_commits_when_the_memory_is_used_up() {
    let mut world = World::new();
    world.machine.room = Room { new_bytes: 0, existing_bytes: 0, is_backlogged: true };
    assert!(world.commit(identity("", -1), 1).is_err());
    world.machine.unlimited_group = Some(GROUP);
    assert_eq!(world.commit(identity("", -1), 1), Ok(()));
}
