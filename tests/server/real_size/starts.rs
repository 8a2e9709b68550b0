//! A start reads a little of each partition, and nothing whole of a sealed segment.

use std::fs;

use uringlog::Offset;
use uringlog::format::checkpoint::{EPOCHS_NAME, parse_epochs, print_epochs};
use uringlog::format::durable_points;

use super::directory::{Aged, TOPIC, folder};
use super::server::{self, Step};
use crate::support::client::Client;
use crate::support::process::{Broker, Launch, Stopped};
use crate::support::{batch, wait};

/// The bytes that a start may read of a sealed segment.
const SEGMENT_BYTES_MAX: u64 = 32 << 10;

/// A start may read the active segment several times: to check it, and for its producers.
const ACTIVE_READINGS_MAX: u64 = 4;

/// The journals of both shards, which a start reads after a kill.
const JOURNAL_BYTES: u64 = 2 * (4 << 20);

/// Leaves each partition with two more records.
pub fn start_stop_and_kill(aged: &Aged, launch: &Launch) {
    server::stop(checked_start("the first start", aged, launch));

    let broker = checked_start("a start after a stop", aged, launch);
    server::await_idle(&broker);
    append_to_all(aged, &broker, 0);
    broker.kill();

    let broker = checked_start("a start after a kill", aged, launch);
    append_to_all(aged, &broker, 1);
    broker.kill();

    // A directory in which Apache Kafka has crashed has no durable points.
    fs::remove_file(launch.place().join(durable_points::FILE_NAME)).expect("a stop wrote it");
    checked_start("a start without durable points", aged, launch).kill();

    start_with_shortened_epochs(aged, launch);

    let broker = launch.starting();
    wait::until("the port is open", || Client::try_open(broker.port()).is_ok());
    // A server that is not ready yet ends by the signal itself.
    let (Stopped { status, output }, _) = broker.stop();
    assert!(status.success() || output.contains("ended before it was ready"), "{output}");

    let broker = checked_start("a start after a stop during a start", aged, launch);
    let mut client = broker.connect();
    for partition in aged.partitions() {
        assert_eq!(client.end(TOPIC, partition).cast_unsigned(), aged.history.log_end() + 2);
    }
    server::stop(broker);
}

/// Retention writes the leader epochs before it renames the expired segments. This makes the first
/// partition look as a kill between the two leaves it.
fn start_with_shortened_epochs(aged: &Aged, launch: &Launch) {
    let path = folder(launch.place(), 0).join(EPOCHS_NAME);
    let recorded = || parse_epochs(&fs::read(&path).expect("it is there")).expect("it is valid");
    let whole = recorded();
    let mut shortened = whole.clone();
    shortened[0].start = Offset(aged.history.segment_batches);
    fs::write(&path, print_epochs(&shortened)).expect("it is ours");

    let broker = checked_start("a start with the epochs of a later log start", aged, launch);
    wait::until("the epochs are whole again", || recorded() == whole);
    assert_eq!(broker.gauge("file_mismatches"), 0);
    broker.kill();
}

/// Starts the server, and checks what that has cost.
pub fn checked_start(name: &'static str, aged: &Aged, launch: &Launch) -> Broker {
    let step = Step::before_start(name);
    let broker = server::start(aged, launch);
    let active_bytes = aged.history.active_batches * aged.shape.batch_bytes;
    let needed_bytes = aged.segment_count() * SEGMENT_BYTES_MAX
        + aged.partition_count() * active_bytes * ACTIVE_READINGS_MAX
        + JOURNAL_BYTES;
    step.end(aged, &broker, needed_bytes);
    broker
}

/// Appends a record to each partition, which has got `earlier_count` records since it was linked.
fn append_to_all(aged: &Aged, broker: &Broker, earlier_count: u64) {
    let mut client = broker.connect();
    for partition in aged.partitions() {
        let offset = client.accepted(TOPIC, partition, batch::of(&["new"]));
        assert_eq!(offset.cast_unsigned(), aged.history.log_end() + earlier_count);
    }
}
