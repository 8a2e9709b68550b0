//! The scrubber and retention.

use uringlog::format::names::{FileKind, SegmentFile};

use super::directory::{Aged, TOPIC, folder};
use super::reads::CONFIRMATION_BYTES_MAX;
use super::server::{self, Step};
use super::starts::checked_start;
use crate::api::admin;
use crate::support::client::Client;
use crate::support::process::{Broker, Launch};
use crate::support::{batch, files, wait};

const EARLIEST: i64 = -2;

/// The scrubber reads at least this much, or else one whole partition.
const SCRUBBED_BYTES: u64 = 1_000_000_000;

/// The scrubber finds nothing wrong, and a stop ends it in the middle of its pass.
pub fn scrub(aged: &Aged, launch: &Launch) {
    let step = Step::before_start("the scrubber");
    let launch = launch.clone().set("log.initial.task.delay.ms=0");
    let broker = launch.set("uringlog.scrub.bytes.per.second=2000000000").start();
    let partition_bytes = aged.sealed_end() * aged.history.batch(0).size().0;
    let scrubbed_bytes = SCRUBBED_BYTES.min(partition_bytes);
    // The metrics are asked for only towards the end, because they cost more than `/proc`.
    wait::until("the scrubber has read enough", || {
        scrubbed_bytes <= broker.bytes_read() && scrubbed_bytes <= broker.count("scrub_bytes")
    });
    assert_eq!(broker.gauge("damaged_partitions"), 0);
    assert_eq!(broker.gauge("file_mismatches"), 0);
    // The scrubber goes on meanwhile, and its counter lags by one segment.
    let needed_bytes = 2 * (broker.count("scrub_bytes") + aged.shape.segment_bytes);
    step.end(aged, &broker, needed_bytes);
    server::stop(broker);
}

/// Retention deletes the older half of each partition.
pub fn delete_half(aged: &Aged, launch: &Launch) {
    let broker = server::start(aged, &with_retention(launch));
    let step = Step::begin("retention", &broker);
    let half = aged.sealed_end() / 2;
    let retention_ms = expire_before(aged, &broker, half);
    for partition in aged.partitions() {
        let log_start = await_deleted(&broker, launch, partition, half);
        // If the segments are small, further ones expire while the test runs.
        let newest_deleted = aged.history.timestamp(log_start - 1);
        assert!(newest_deleted.0 < batch::now().0 - retention_ms, "{log_start} is too far");
    }
    let confirmation_bytes = CONFIRMATION_BYTES_MAX + 2 * aged.shape.batch_bytes;
    step.end(aged, &broker, aged.segment_count() * confirmation_bytes);
    server::await_idle(&broker);
    server::stop(broker);
}

/// Retention deletes the other sealed segments, although a kill and a stop interrupt it.
pub fn interrupt_retention(aged: &Aged, launch: &Launch) {
    let deleting = with_retention(launch);
    let broker = server::start(aged, &deleting);
    let mut client = broker.connect();
    let old_start = log_start(&mut client, 0);
    expire_before(aged, &broker, aged.sealed_end());
    wait::until("retention has begun", || old_start < log_start(&mut client, 0));
    broker.kill();

    server::stop(checked_start("a start after a kill during retention", aged, launch));
    server::stop(server::start(aged, &deleting));

    let broker = server::start(aged, &deleting);
    for partition in aged.partitions() {
        let log_start = await_deleted(&broker, launch, partition, aged.sealed_end());
        assert_eq!(log_start, aged.sealed_end(), "the active segment has new records");
    }
    server::stop(broker);
}

fn with_retention(launch: &Launch) -> Launch {
    let launch = launch.clone().set("log.initial.task.delay.ms=0");
    launch.set("log.retention.check.interval.ms=1000").set("log.segment.delete.delay.ms=0")
}

/// Makes the records before `offset` expire. Returns the topic's new `retention.ms`.
fn expire_before(aged: &Aged, broker: &Broker, offset: u64) -> i64 {
    let retention_ms = batch::now().0 - aged.history.timestamp(offset).0;
    let change = ("retention.ms", admin::SET, Some(&*retention_ms.to_string()));
    assert_eq!(admin::alter(&mut broker.connect(), (admin::OF_TOPIC, TOPIC), change, false), 0);
    retention_ms
}

/// Waits until a partition has neither offsets nor files before `offset`. Returns its log start.
fn await_deleted(broker: &Broker, launch: &Launch, partition: i32, offset: u64) -> u64 {
    let mut client = broker.connect();
    wait::until("the log start has moved", || offset <= log_start(&mut client, partition));
    let is_expired_log = |name: &str| {
        let file = SegmentFile::parse(name);
        file.is_some_and(|file| file.kind == FileKind::Log && file.base.0 < offset)
    };
    let folder = folder(launch.place(), partition);
    wait::until("the files are gone", || files::names(&folder, is_expired_log).is_empty());
    log_start(&mut client, partition)
}

fn log_start(client: &mut Client, partition: i32) -> u64 {
    let (error, offset) = client.list_offset(TOPIC, partition, EARLIEST);
    assert_eq!(error, 0);
    offset.cast_unsigned()
}
