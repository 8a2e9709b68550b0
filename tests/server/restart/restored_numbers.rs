//! The numbers that running clients keep across a restore: producer ids, the epochs of
//! transactional ids, and leader epochs.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{OffsetForLeaderEpochRequest, TopicName};

use crate::api::transactions::client::Cluster;
use crate::support::client::{Client, text};
use crate::support::process::{Launch, directory};
use crate::support::{batch, files};

const INVALID_PRODUCER_ID_MAPPING: i16 = 49;

fn launch() -> Launch {
    Launch::new("auto").set("transaction.state.log.num.partitions=1")
}

fn restored(launch: &Launch, backup: &Path, name: &str) -> Launch {
    let place = backup.with_file_name(name);
    launch.run(&["restore"], &[backup, &place]);
    launch.clone().in_directory(&place)
}

fn leader_epoch(client: &mut Client) -> i32 {
    client.try_metadata(Some("t")).expect("an answer").topics[0].partitions[0].leader_epoch
}

fn end_of_epoch(client: &mut Client, epoch: i32) -> i64 {
    let partition = OffsetForLeaderPartition::default().with_leader_epoch(epoch);
    let topic = OffsetForLeaderTopic::default()
        .with_topic(TopicName(text("t")))
        .with_partitions(vec![partition]);
    let request = OffsetForLeaderEpochRequest::default().with_topics(vec![topic]);
    client.call(&request, 4).topics[0].partitions[0].end_offset
}

#[test]
fn no_copy_of_a_directory_gives_out_a_producer_id_twice() {
    let launch = launch();
    let work = directory();
    let backup = work.path().join("backup");
    let copy = work.path().join("copy");
    let broker = launch.start();
    launch.run(&["backup"], &[launch.place(), &backup]);
    let mut ids = vec![broker.connect().producer_id().0];
    broker.stop();
    let copied = Command::new("cp").arg("-a").args([launch.place(), &copy]).status();
    assert!(copied.expect("there is a cp").success());

    let first = restored(&launch, &backup, "first");
    let second = restored(&launch, &backup, "second");
    for launch in [launch.clone(), launch.clone().in_directory(&copy), first, second] {
        ids.push(launch.start().connect().producer_id().0);
    }
    assert_eq!(BTreeSet::from_iter(&ids).len(), 5, "{ids:?}");
}

#[test]
fn a_restored_transactional_id_gets_a_new_producer_id_instead_of_a_lost_epoch() {
    let launch = launch();
    let work = directory();
    let backup = work.path().join("backup");
    let cluster = Cluster::new(launch.start());
    cluster.broker.connect().create("t", 1, &[]);
    cluster.init("replaced", 60_000);
    let idle = cluster.init("idle", 60_000);
    launch.run(&["backup"], &[launch.place(), &backup]);
    let running = cluster.init("replaced", 60_000);
    cluster.broker.stop();

    // The ids stay retired although nobody asks the first run.
    let launch = restored(&launch, &backup, "restored").start().stop().1;
    let cluster = Cluster::new(launch.start());
    let successor = cluster.init("replaced", 60_000);
    assert_ne!(successor.0, running.0);
    assert_eq!(cluster.add("replaced", running, "t", &[0]), [INVALID_PRODUCER_ID_MAPPING]);

    // A producer that has lost nothing goes on, and gets its new id with the transaction's end.
    assert_eq!(cluster.produce("idle", 12, "t", 0, batch::transactional(idle, 0, &["a"])), 0);
    let next = cluster.end("idle", 5, idle, true).expect("it commits");
    assert_ne!(next.0, idle.0);
    assert_eq!(cluster.end("idle", 5, idle, true), Ok(next), "a retry");
    assert_eq!(cluster.produce("idle", 12, "t", 0, batch::transactional(next, 0, &["b"])), 0);
    assert_eq!(cluster.end("idle", 5, next, true), Ok((next.0, 1)));
    cluster.settled("t", 0);
    assert_eq!(cluster.committed("t", 0), ["a", "b"]);

    let cluster = Cluster::new(cluster.broker.kill().start());
    assert_eq!(cluster.init("replaced", 60_000), (successor.0, 1), "a restart retires nothing");
}

#[test]
fn a_restore_begins_a_leader_epoch_above_the_lost_ones_and_consumers_learn_its_offset() {
    let launch = launch().with(&["--durability", "page-cache"]);
    let work = directory();
    let backup = work.path().join("backup");
    let broker = launch.start();
    broker.connect().create("t", 1, &[]);
    broker.connect().accepted("t", 0, batch::of(&["saved"; 3]));
    launch.run(&["backup"], &[launch.place(), &backup]);
    broker.kill();
    files::reboot(&launch);
    let lost_epoch = leader_epoch(&mut launch.start().connect());
    assert_eq!(lost_epoch, 1);

    // The partition is offline during the first run.
    let launch = restored(&launch, &backup, "restored");
    let obstacle = launch.place().join("t-0/00000000000000000099.log.gz");
    fs::write(&obstacle, "x").expect("there is room");
    launch.start().stop();
    fs::remove_file(obstacle).expect("it is ours");

    let broker = launch.start();
    let mut client = broker.connect();
    let epoch = leader_epoch(&mut client);
    assert!(lost_epoch < epoch, "{epoch}");
    client.accepted("t", 0, batch::of(&["new"; 9]));
    assert_eq!([0, lost_epoch, epoch].map(|epoch| end_of_epoch(&mut client, epoch)), [3, 3, 12]);

    let broker = broker.stop().1.start();
    assert_eq!(leader_epoch(&mut broker.connect()), epoch);
}
