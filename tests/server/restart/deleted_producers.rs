//! A restart remembers the producers whose batches retention or a trim has deleted.

use std::fs;

use crate::api::transactions::client::Cluster;
use crate::host::freeing::set_config;
use crate::support::batch::{sequenced, transactional};
use crate::support::client::Client;
use crate::support::process::{Broker, Launch, directory};
use crate::support::{files, wait};

const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;
const DUPLICATE_SEQUENCE_NUMBER: i16 = 46;
const INVALID_PRODUCER_EPOCH: i16 = 47;

const PRODUCER: (i64, i16) = (7, 1);
const BATCHES: i32 = 5;

fn launch() -> Launch {
    let settings = ["log.initial.task.delay.ms=0", "log.retention.check.interval.ms=50"];
    settings.into_iter().fold(Launch::new("auto"), Launch::set)
}

fn send(client: &mut Client, topic: &str, producer: (i64, i16), sequence: i32) -> (i16, i64) {
    let response = client.produce(topic, 0, sequenced(producer, sequence, &["a".to_owned()]));
    (response.error_code, response.base_offset)
}

/// Lets retention delete the topic's only segment.
fn expire(launch: &Launch, client: &mut Client, topic: &str) {
    set_config(client, topic, "retention.ms", "1");
    let segment = launch.place().join(format!("{topic}-0/00000000000000000000.log"));
    wait::until("the segment is deleted", || !segment.exists());
    set_config(client, topic, "retention.ms", "-1");
}

fn check_remembered(client: &mut Client, topic: &str) {
    let last = BATCHES - 1;
    assert_eq!(send(client, topic, PRODUCER, last), (0, last.into()), "{topic}");
    for sequence in 0..last {
        // Only the offsets of the earlier batches are gone with their segment.
        let unknown = (DUPLICATE_SEQUENCE_NUMBER, -1);
        let expected = if topic == "expired" { unknown } else { (0, sequence.into()) };
        assert_eq!(send(client, topic, PRODUCER, sequence), expected, "{topic}");
    }
    let (code, _) = send(client, topic, PRODUCER, BATCHES + 1);
    assert_eq!(code, OUT_OF_ORDER_SEQUENCE_NUMBER, "{topic}");
    assert_eq!(send(client, topic, (PRODUCER.0, 0), 0).0, INVALID_PRODUCER_EPOCH, "{topic}");
    assert_eq!(client.end(topic, 0), i64::from(BATCHES), "{topic}");
}

/// `stop` returns the launch for the next start.
fn check(trim_at: i64, mut stop: impl FnMut(Broker, &Launch) -> Launch) {
    let mut launch = launch();
    let mut broker = launch.start();
    let mut client = broker.connect();
    for topic in ["expired", "trimmed", "later"] {
        client.create(topic, 1, &[]);
        for sequence in 0..BATCHES {
            assert_eq!(send(&mut client, topic, PRODUCER, sequence), (0, sequence.into()));
        }
    }
    expire(&launch, &mut client, "expired");
    client.trim("trimmed", 0, trim_at);
    client.trim("later", 0, trim_at);

    for _ in 0..2 {
        launch = stop(broker, &launch);
        broker = launch.start();
        for topic in ["expired", "trimmed", "later"] {
            check_remembered(&mut broker.connect(), topic);
        }
    }

    // This roll is the first since a start at which the log had no readable record.
    expire(&launch, &mut broker.connect(), "later");
    let broker = stop(broker, &launch).start();
    let mut client = broker.connect();
    assert_eq!(send(&mut client, "later", PRODUCER, BATCHES - 1), (0, i64::from(BATCHES - 1)));
    assert_eq!(send(&mut client, "later", PRODUCER, BATCHES), (0, BATCHES.into()));
}

#[test]
fn after_orderly_stops() {
    check(-1, |broker, _| broker.stop().1);
}

#[test]
fn after_kills() {
    check(-1, |broker, _| broker.kill());
}

#[test]
fn after_restores() {
    let work = directory();
    let backup = work.path().join("backup");
    let mut restores = 0;
    // A backup takes no segment of a log that is trimmed to its end, so one record stays.
    check(4, |broker, launch| {
        restores += 1;
        let restored = work.path().join(restores.to_string());
        launch.run(&["backup"], &[launch.place(), &backup]);
        launch.run(&["restore"], &[&backup, &restored]);
        broker.kill().in_directory(&restored)
    });
}

#[test]
fn a_transaction_whose_records_are_deleted_stays_open_and_can_be_aborted() {
    let launch = launch().set("transaction.state.log.num.partitions=1");
    let cluster = Cluster::new(launch.start());
    cluster.broker.connect().create("t", 1, &[]);
    let producer = cluster.init("copier", 600_000);
    assert_eq!(cluster.add("copier", producer, "t", &[0]), [0]);
    assert_eq!(cluster.produce("copier", 9, "t", 0, transactional(producer, 0, &["a"])), 0);
    expire(&launch, &mut cluster.broker.connect(), "t");
    cluster.broker.kill();
    files::reboot(&launch);

    let cluster = Cluster::new(launch.start());
    assert_eq!(cluster.producers("t", 0)[0].current_txn_start_offset, 0);
    assert_eq!(cluster.produce("copier", 9, "t", 0, transactional(producer, 1, &["b"])), 0);
    assert!(cluster.end("copier", 4, producer, false).is_ok());
    wait::until("the marker", || cluster.producers("t", 0)[0].current_txn_start_offset == -1);
}

#[test]
fn the_producers_of_an_imported_log_stay_forgotten() {
    let launch = Launch::new("auto");
    let broker = launch.start();
    broker.connect().create("foreign", 1, &[]);
    assert_eq!(send(&mut broker.connect(), "foreign", PRODUCER, 0), (0, 0));
    broker.stop();
    let folder = launch.place().join("t-0");
    fs::rename(launch.place().join("foreign-0"), &folder).expect("it is ours");
    fs::remove_file(folder.join("partition.metadata")).expect("it is ours");

    let broker = launch.start();
    broker.connect().create("t", 1, &[]);
    broker.connect().trim("t", 0, -1);
    let broker = broker.kill().start();
    assert_eq!(send(&mut broker.connect(), "t", PRODUCER, 0), (0, 1));
}
