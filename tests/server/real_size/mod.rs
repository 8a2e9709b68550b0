//! Everything that an operator does, on directories of real size. Each step must end, and may read
//! and hold only what its job needs. `--nocapture` shows what each step has cost.

mod background;
mod directory;
mod follower;
mod monitoring;
mod reads;
mod server;
mod starts;

use std::sync::{Mutex, PoisonError};

use crate::size::sized;
use crate::support::process::Launch;
use crate::support::{ENGINES, sampled};
use directory::{Aged, Shape};
use server::Limits;

/// The default of `segment.bytes`.
const FULL_SEGMENT_BYTES: u64 = 1 << 30;

/// A large directory takes 10 GiB of the disk, so only one exists at a time.
static DISK: Mutex<()> = Mutex::new(());

#[test]
fn partitions_of_full_segments() {
    operate(Shape {
        partitions: sized(100, 1_000),
        sealed_segments: sized(2, 10),
        segment_bytes: FULL_SEGMENT_BYTES,
        batch_bytes: 4_200,
    });
}

#[test]
fn small_batches() {
    operate(Shape {
        partitions: sized(6, 1_000),
        sealed_segments: sized(2, 10),
        segment_bytes: sized(16 << 20, FULL_SEGMENT_BYTES),
        batch_bytes: 200,
    });
}

#[test]
fn large_batches() {
    operate(Shape {
        partitions: sized(6, 1_000),
        sealed_segments: sized(2, 10),
        segment_bytes: sized(16 << 20, FULL_SEGMENT_BYTES),
        batch_bytes: 100_000,
    });
}

#[test]
fn one_partition_of_many_segments() {
    operate(Shape {
        partitions: 1,
        sealed_segments: sized(1_000, 10_000),
        segment_bytes: 64 << 10,
        batch_bytes: 4_200,
    });
}

/// Most partitions of each Fetch find the response full, and their segments do not stay open.
#[test]
fn a_replay_of_more_partitions_than_open_files() {
    let aged = Aged::write(Shape {
        partitions: 1_000,
        sealed_segments: 2,
        segment_bytes: 128 << 20,
        batch_bytes: 4_200,
    });
    for engine in ENGINES {
        let launch = Limits::Scarce.apply(Launch::new(engine));
        aged.create_topic(&launch);
        reads::replay_beside_a_producer(&aged, &launch, Limits::Scarce);
    }
}

/// Runs all steps on a directory of this shape.
fn operate(shape: Shape) {
    let _disk = DISK.lock().unwrap_or_else(PoisonError::into_inner);
    let aged = Aged::write(shape);
    let has_full_segments = shape.segment_bytes == FULL_SEGMENT_BYTES;
    let all_limits = [Limits::Default, Limits::Scarce];
    let chosen_limits =
        if has_full_segments { all_limits.to_vec() } else { sampled(all_limits).collect() };

    // A small run gives each engine one of the limits.
    let mut engines = ENGINES;
    for limits in chosen_limits {
        for engine in sampled(engines) {
            println!("{shape:?}, {engine}, {limits:?}");
            let launch = limits.apply(Launch::new(engine));
            aged.create_topic(&launch);
            starts::start_stop_and_kill(&aged, &launch);
            reads::replay_beside_a_producer(&aged, &launch, limits);
            reads::look_up_times(&aged, &launch);
            monitoring::look_at_everything(&aged, &launch);
            background::scrub(&aged, &launch);
            background::delete_half(&aged, &launch);
            background::interrupt_retention(&aged, &launch);
        }
        engines.reverse();
    }
    if has_full_segments || sized(false, true) {
        follower::add_a_follower(&aged);
    }
}
