//! A new follower copies the beginning of every partition from an aged leader.

use std::fs::{self, File};
use std::io::Read;
use std::path::PathBuf;

use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::{AlterPartitionReassignmentsRequest, TopicName};
use uringlog::format::checkpoint::{HIGH_WATERMARKS, PartitionOffset, print_offsets};
use uringlog::format::names;
use uringlog::units::{Offset, PartitionId};

use super::directory::{Aged, TOPIC, folder};
use super::reads::bytes_to_serve;
use super::server::{self, Limits, Step};
use super::starts::checked_start;
use crate::support::client::text;
use crate::support::controller::Controller;
use crate::support::process::{Broker, Launch};
use crate::support::{ENGINES, files, sampled, wait};

/// The bytes that the follower must have of each partition before it is stopped.
const COPIED_BYTES: u64 = 512 << 10;

/// The bytes that may be on their way when the follower stops: a response for each of its shards.
const UNSTORED_BYTES_MAX: u64 = 2 * (10 << 20);

const LEADER: i32 = 1;
const FOLLOWER: i32 = 2;

pub fn add_a_follower(aged: &Aged) {
    for limits in sampled([Limits::Default, Limits::Scarce]) {
        let Some(controller) = Controller::start() else { return };
        let [leading, following] = [(LEADER, ENGINES[1]), (FOLLOWER, ENGINES[0])]
            .map(|(id, engine)| controller.member(limits.apply(Launch::new(engine)), id));
        println!("{:?}, a follower, {limits:?}", aged.shape);
        copy_and_stop(aged, limits, &leading, &following);
    }
}

fn copy_and_stop(aged: &Aged, limits: Limits, leading: &Launch, following: &Launch) {
    let leader = leading.start();
    leader.connect().create(TOPIC, aged.shape.partitions, &[]);
    server::await_served(aged, &leader);
    server::stop(leader);
    aged.link_into(leading.place());
    write_high_watermarks(aged, leading);
    let leader = checked_start("the leader's start", aged, leading);

    let follower = following.start();
    let leader_step = Step::begin("the leader", &leader);
    let follower_step =
        Step::begin("the follower", &follower).filling(server::WRITE_CACHE_BYTES, limits);
    reassign(aged, &leader);
    for partition in aged.partitions() {
        let path = first_log(following, partition);
        wait::until("the follower has the beginning of each partition", || {
            fs::metadata(&path).is_ok_and(|metadata| COPIED_BYTES <= metadata.len())
        });
    }
    follower_step.end(aged, &follower, follower.gauge("log_size_bytes") * 2);
    server::stop(follower);
    let copied_bytes: u64 = files::logs(following.place()).values().sum();
    leader_step.end(aged, &leader, bytes_to_serve(copied_bytes + UNSTORED_BYTES_MAX));
    server::await_idle(&leader);
    server::stop(leader);

    let mut expected = Vec::new();
    for offset in 0..COPIED_BYTES / aged.history.batch(0).size().0 {
        expected.extend_from_slice(aged.history.batch(offset).as_bytes());
    }
    for partition in aged.partitions() {
        let mut copy = vec![0; expected.len()];
        let mut file = File::open(first_log(following, partition)).expect("it is there");
        file.read_exact(&mut copy).expect("it is long enough");
        assert!(copy == expected, "the copy of partition {partition} differs");
    }
}

/// Marks the linked records as committed. A replica's start reads the headers of all others.
fn write_high_watermarks(aged: &Aged, launch: &Launch) {
    let topic = names::TopicName::new(TOPIC).expect("it is a valid name");
    let entries = aged.partitions().map(|partition| PartitionOffset {
        topic: topic.clone(),
        partition: PartitionId(partition.unsigned_abs()),
        offset: Offset(aged.history.log_end()),
    });
    let text = print_offsets(&Vec::from_iter(entries));
    fs::write(launch.place().join(HIGH_WATERMARKS), text).expect("it is ours");
}

/// Adds the follower to the replicas of all partitions.
fn reassign(aged: &Aged, leader: &Broker) {
    let partitions = aged.partitions().map(|partition| {
        ReassignablePartition::default()
            .with_partition_index(partition)
            .with_replicas(Some(vec![LEADER.into(), FOLLOWER.into()]))
    });
    let topic = ReassignableTopic::default()
        .with_name(TopicName(text(TOPIC)))
        .with_partitions(partitions.collect());
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
    let mut response = leader.connect().call(&request, 0);
    assert_eq!(response.error_code, 0);
    let outcomes = response.responses.remove(0).partitions;
    assert!(outcomes.iter().all(|partition| partition.error_code == 0), "{outcomes:?}");
}

fn first_log(launch: &Launch, partition: i32) -> PathBuf {
    folder(launch.place(), partition).join("00000000000000000000.log")
}
