//! The loads, and when their writers stop.

use std::time::Instant;

/// Writers that append single records and wait until they are durable.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Load {
    pub name: &'static str,
    pub writers: usize,
    pub logs: usize,
    pub record_bytes: usize,
    /// A writer waits for its oldest append when it has this many unacknowledged ones.
    pub in_flight: usize,
    /// The records of each writer in the data set that is reopened and read.
    pub kept_per_writer: u64,
}

const ALONE: Load = Load {
    name: "alone",
    writers: 1,
    logs: 1,
    record_bytes: 200,
    in_flight: 1,
    kept_per_writer: 5_000,
};

pub const LOADS: [Load; 7] = [
    ALONE,
    Load { name: "few", writers: 4, kept_per_writer: 2_500, ..ALONE },
    Load { name: "shared", writers: 64, kept_per_writer: 1_600, ..ALONE },
    Load { name: "wide", writers: 256, logs: 128, kept_per_writer: 400, ..ALONE },
    Load { name: "medium", record_bytes: 200_000, kept_per_writer: 500, ..ALONE },
    Load {
        name: "large",
        writers: 4,
        logs: 4,
        record_bytes: 1_000_000,
        kept_per_writer: 64,
        ..ALONE
    },
    Load { name: "pipelined", in_flight: 10_000, kept_per_writer: 102_400, ..ALONE },
];

/// The harness's report tells these loads apart by their numbers of writers, which must differ.
pub const DEFAULT_LOADS: [&str; 4] = ["alone", "shared", "wide", "large"];

/// When a writer stops.
#[derive(Clone, Copy)]
pub enum Until {
    Time(Instant),
    Records(u64),
}

impl Load {
    /// Returns a record's value. Its bytes vary, so that no layer below can compress them.
    pub fn value(&self) -> Vec<u8> {
        let byte = |at: u64| (at * at).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes()[0];
        (0..).map(byte).take(self.record_bytes).collect()
    }

    /// How many records a reader asks for at once: about 4 MiB.
    pub fn records_per_read(&self) -> usize {
        (4 << 20) / self.record_bytes
    }
}

impl Until {
    pub fn is_reached(self, appended: u64) -> bool {
        match self {
            Until::Time(end) => end <= Instant::now(),
            Until::Records(count) => count <= appended,
        }
    }
}
