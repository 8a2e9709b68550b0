//! More new partitions than a response waits for: whatever comes next finds them as if they were
//! all there.

use std::fs;

use crate::support::batch::{consume, of};
use crate::support::process::{Broker, Launch};
use crate::support::{ENGINES, sampled, wait};

const TOPIC: &str = "wide";
const PARTITIONS: i32 = 700;
const LAST: i32 = PARTITIONS - 1;

fn launch(engine: &str) -> Launch {
    Launch::new(engine).shards(2)
}

/// Right after the response.
fn created(launch: &Launch) -> Broker {
    let broker = launch.start();
    broker.connect().create(TOPIC, PARTITIONS, &[]);
    broker
}

fn folders(launch: &Launch) -> i32 {
    let is_made = |partition: &i32| {
        launch.place().join(format!("{TOPIC}-{partition}/partition.metadata")).is_file()
    };
    (0..PARTITIONS).filter(is_made).map(|_| 1).sum()
}

#[test]
fn all_are_served_at_once_and_made_before_a_stop_is_over() {
    for engine in sampled(ENGINES) {
        let launch = launch(engine);
        let broker = created(&launch);
        assert!(256 <= folders(&launch), "the first ones are waited for");
        let mut client = broker.connect();
        assert_eq!(client.accepted(TOPIC, LAST, of(&["last"])), 0);
        assert_eq!(client.end(TOPIC, LAST - 1), 0);
        let (stopped, launch) = broker.stop();
        assert!(stopped.status.success(), "{}", stopped.output);
        assert_eq!(folders(&launch), PARTITIONS);
        assert!(launch.place().join(".kafka_cleanshutdown").is_file());
    }
}

#[test]
fn a_start_makes_what_a_kill_has_cut_short() {
    let broker = created(&launch("uring"));
    broker.connect().accepted(TOPIC, LAST, of(&["last"]));
    let launch = broker.kill();
    let broker = launch.start();
    assert_eq!(folders(&launch), PARTITIONS);
    assert_eq!(consume(&mut broker.connect(), TOPIC, LAST, 0), [(0, b"last".to_vec())]);
    assert!(!broker.output().contains("ERROR"), "{}", broker.output());
}

#[test]
fn the_topic_may_be_deleted_and_made_again_meanwhile() {
    let launch = launch("uring");
    let broker = created(&launch);
    let mut client = broker.connect();
    client.accepted(TOPIC, LAST, of(&["of the first"]));
    client.delete(TOPIC);
    assert_eq!(folders(&launch), 0);
    client.create(TOPIC, PARTITIONS, &[]);
    assert_eq!(client.accepted(TOPIC, LAST, of(&["of the second"])), 0);
    wait::until("all are made", || broker.gauge("partitions_unopened") == 0);
    assert_eq!(folders(&launch), PARTITIONS);
}

/// A topic that is taken back loses its folders, so the controller has to know of all records.
#[test]
fn records_in_the_place_of_a_late_partition_are_taken_over_before_the_answer() {
    let broker = launch("uring").start();
    let mut client = broker.connect();
    client.create("old", 1, &[]);
    client.accepted("old", 0, of(&["kept"]));
    let (_, launch) = broker.stop();
    let segment = "00000000000000000000.log";
    let place = launch.place();
    let folder = place.join(format!("{TOPIC}-{LAST}"));
    fs::create_dir(&folder).expect("it is ours");
    fs::copy(place.join("old-0").join(segment), folder.join(segment)).expect("it is ours");
    let broker = created(&launch);
    assert!(folder.join("partition.metadata").is_file());
    assert_eq!(consume(&mut broker.connect(), TOPIC, LAST, 0), [(0, b"kept".to_vec())]);
}
