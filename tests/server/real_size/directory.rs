//! An aged partition, and the topics that are made of links to it.

use std::ops::Range;
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use uringlog::units::{Timestamp, usize_of};

use super::server::stop;
use crate::aged::History;
use crate::support::batch;
use crate::support::process::Launch;

pub const TOPIC: &str = "topic";

/// The age of the oldest record, which is less than the default of `retention.ms`.
const AGE_MS: u64 = 4 * 24 * 3_600_000;

/// The approximate size of a batch without its record's value.
const BATCH_OVERHEAD_BYTES: u64 = 70;

/// The size of a topic.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub partitions: i32,
    /// The number of sealed segments in each partition.
    pub sealed_segments: u64,
    pub segment_bytes: u64,
    pub batch_bytes: u64,
}

/// The original of a topic's partitions. No server uses its folder.
pub struct Aged {
    pub shape: Shape,
    pub history: History,
    original: TempDir,
}

impl Aged {
    pub fn write(shape: Shape) -> Aged {
        let mut history = History {
            sealed_segments: shape.sealed_segments,
            segment_batches: 0,
            active_batches: 3,
            value_bytes: usize_of(shape.batch_bytes - BATCH_OVERHEAD_BYTES),
            began: Timestamp(batch::now().0 - AGE_MS.cast_signed()),
            step_ms: 0,
        };
        history.segment_batches = shape.segment_bytes / history.batch(0).size().0;
        // The newest record is a day old, so that those which a test adds are clearly newer.
        history.step_ms = AGE_MS * 3 / 4 / history.log_end();

        let original = tempfile::tempdir().expect("a temporary directory");
        history.write(original.path()).expect("the disk has room");
        Aged { shape, history, original }
    }

    /// Creates the topic in a new standalone server's directory, and fills it.
    pub fn create_topic(&self, launch: &Launch) {
        let broker = launch.start();
        broker.connect().create(TOPIC, self.shape.partitions, &[]);
        stop(broker);
        self.link_into(launch.place());
    }

    /// Fills the empty topic in a stopped server's directory.
    pub fn link_into(&self, root: &Path) {
        for partition in self.partitions() {
            let linked = self.history.link(self.original.path(), &folder(root, partition));
            linked.expect("both folders are on one file system");
        }
    }

    pub fn partitions(&self) -> Range<i32> {
        0..self.shape.partitions
    }

    pub fn partition_count(&self) -> u64 {
        self.shape.partitions.unsigned_abs().into()
    }

    /// The number of sealed segments in all partitions.
    pub fn segment_count(&self) -> u64 {
        self.partition_count() * self.shape.sealed_segments
    }

    /// The offsets of the sealed segments end here.
    pub fn sealed_end(&self) -> u64 {
        self.history.sealed_segments * self.history.segment_batches
    }

    /// Returns an offset below `end`. Different numbers give offsets that lie far apart.
    pub fn scattered_offset(&self, number: u64, end: u64) -> u64 {
        const LARGE_PRIME: u64 = 2_654_435_761;
        number * LARGE_PRIME % end
    }
}

pub fn folder(root: &Path, partition: i32) -> PathBuf {
    root.join(format!("{TOPIC}-{partition}"))
}
