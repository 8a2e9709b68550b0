//! Where do the offsets of a partition stand: log start, high watermark, log end, recovery point,
//! and a consumer's position; and what may a consumer read when an acknowledgement promises a sync?
//!
//! [`moments`] stops the log at three moments and reads all offsets off it, [`flow`] draws them
//! over time while records are produced, consumed and taken away, [`wire`] asks a server.
//!
//! # Figures
//!
//! With the parameter `moment`: `acknowledged` (all records but the last `unsynced_records` are
//! appended and acknowledged), `held` (these are appended, too, while every sync is held up),
//! `released` (syncs go on). Each is an offset, read off the log:
//!
//! - `log_start_offset`: the first record that can be read, behind `deleted_records`.
//! - `high_watermark`: consumers read up to here.
//! - `log_end_offset`: where the written log ends, as far as the engine knows; `next_offset`: what
//!   the next record will get. Kafka's LEO moves when a batch is in the page cache, before its
//!   sync, so between the two.
//! - `durable_end_offset`: what is on the device ends here. `recovery_point`: so does what a
//!   restart need not look at, indexes included.
//! - `position`: what the consumer gets next, after `consumed_records`.
//! - `readable_records` (count): what another consumer really gets from the log start on.
//!
//! Over time: series `log start`, `high watermark`, `log end`, `next offset`, `recovery point`,
//! `position`, `position of a slow consumer`, and their distances `appended, not readable`,
//! `readable, not durable`, `readable, not consumed` (the lag of the slow consumer). Figures
//! `readable_before_durable_max`, `appended_before_readable_max`, `consumer_lag_max`,
//! `records_produced`, `records_consumed`, `log_start_moves`, `consumer_resets`; latencies
//! `append_to_acknowledged` and `append_to_consumed`.
//!
//! Through the wire (`through` is `wire`): `log_start_offset` and `high_watermark` as Fetch answers
//! them, `earliest_offset` and `latest_offset` as ListOffsets does, `position`, `committed_offset`,
//! one batch behind it, as OffsetFetch does, and `recovery_point_after_stop`, read from the
//! checkpoint file that a clean stop leaves.

mod consumer;
mod flow;
mod moments;
mod wire;

use super::through::{THROUGH, uses_library};
use crate::cell::{Context, EngineName, Experiment, Mode};
use crate::failure::ExperimentError;
use crate::measure::usize_of;
use crate::parameters::{Kind, Parameter, Parameters, Scaled, number, same, scaled};
use crate::record::Recorder;

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "offsets",
    question: "Where do a partition's offsets stand while it is written, read and shortened, and \
               what may a consumer read when the acknowledgement promises a sync?",
    parameters: PARAMETERS,
    engines: EngineName::ALL,
    modes: Mode::ALL,
    file_systems: true,
    seconds: Scaled { quick: 2, normal: 11, full: 70 },
    run,
};

const PARAMETERS: &[Parameter] = &[
    number("records", same(10), 1..=1_000_000, "", "records of the log that is stopped"),
    number("batch_records", same(1), 1..=10_000, "", "records in a batch of it"),
    number("record_size", same(1000), 0..=1 << 16, "bytes", "value of a record"),
    number("unsynced_records", same(2), 0..=1_000_000, "", "last ones, whose sync is held"),
    number("consumed_records", same(5), 0..=1_000_000, "", "records that a consumer got"),
    number("deleted_records", same(1), 0..=1_000_000, "", "records that are then deleted"),
    THROUGH,
    Parameter {
        name: "seconds",
        kind: Kind::Decimal {
            default: Scaled { quick: 1.2, normal: 10.0, full: 60.0 },
            min: 0.1,
            max: 3600.0,
        },
        unit: "s",
        help: "how long offsets are watched over time",
    },
    number("rate", same(4000), 1..=1_000_000, "records/s", "records produced meanwhile"),
    number("flow_batch_records", same(10), 1..=1000, "", "records in a batch meanwhile"),
    number(
        "segment_bytes",
        scaled(1 << 20, 4 << 20, 4 << 20),
        1 << 20..=(1 << 31) - 1,
        "bytes",
        "segment.bytes meanwhile",
    ),
    number(
        "retention_bytes",
        scaled(2 << 20, 8 << 20, 8 << 20),
        0..=1 << 40,
        "bytes",
        "retention.bytes meanwhile",
    ),
    number(
        "pause_ms",
        scaled(100, 500, 500),
        0..=60_000,
        "ms",
        "how long a slow consumer pauses when it has read everything",
    ),
];

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    let workload = Workload::asked(&context.parameters)?;
    if uses_library(context) {
        recorder.vary("through", "library");
        moments::run(context, &workload, recorder)?;
        flow::run(context, recorder)?;
    }
    if !uses_library(context) || context.parameters.choice("through") == "both" {
        recorder.vary("through", "wire");
        wire::run(context, &workload, recorder)?;
    }
    notes(recorder);
    Ok(())
}

/// The workload of the log that is stopped.
struct Workload {
    records: u64,
    batch_records: u64,
    record_size: u64,
    unsynced: u64,
    consumed: u64,
    deleted: u64,
}

impl Workload {
    /// The one that is set; what isn't set is made smaller where the log is too short for it.
    ///
    /// # Errors
    /// Numbers that contradict each other.
    fn asked(parameters: &Parameters) -> Result<Workload, ExperimentError> {
        let within = |name: &str, most: u64| {
            let value = parameters.number(name);
            if parameters.is_any_set(&[name]) { value } else { value.min(most) }
        };
        let records = parameters.number("records");
        let unsynced = within("unsynced_records", records);
        let consumed = within("consumed_records", records.saturating_sub(unsynced));
        let workload = Workload {
            records,
            batch_records: parameters.number("batch_records"),
            record_size: parameters.number("record_size"),
            unsynced,
            consumed,
            deleted: within("deleted_records", consumed),
        };
        workload.check()?;
        Ok(workload)
    }

    fn check(&self) -> Result<(), ExperimentError> {
        const BATCH_BYTES_MAX: u64 = 1 << 20;
        let Workload { records, unsynced, consumed, deleted, .. } = *self;
        if records < unsynced || records - unsynced < consumed || consumed < deleted {
            return Err(ExperimentError::Usage(format!(
                "records={records}, unsynced_records={unsynced}, consumed_records={consumed}, \
                 deleted_records={deleted}: only acknowledged records can be consumed \
                 ({} at most), and no more are deleted than were consumed",
                records.saturating_sub(unsynced)
            )));
        }
        // Around a record there are at most a few dozen bytes.
        let bytes = self.batch_records * (self.record_size + 32) + 64;
        if BATCH_BYTES_MAX < bytes {
            return Err(ExperimentError::Usage(format!(
                "batch_records={} of record_size={} make batches of {bytes} bytes, and {} is the \
                 most: lower one of the two",
                self.batch_records, self.record_size, BATCH_BYTES_MAX
            )));
        }
        Ok(())
    }

    /// Returns the consumer's committed offset, which covers all but its last batch.
    fn committed(&self) -> u64 {
        self.consumed.saturating_sub(self.batch_records)
    }

    /// Records of each batch, so that a number of records is appended.
    fn batches(&self, records: u64) -> Vec<u64> {
        let firsts = (0..records).step_by(usize_of(self.batch_records));
        firsts.map(|first| self.batch_records.min(records - first)).collect()
    }
}

fn notes(recorder: &mut Recorder) {
    recorder.note(
        "A partition has one replica, so the high watermark waits for no follower. In device mode \
         it waits for the sync, and in page-cache mode for nothing.",
    );
    recorder.note(
        "The committed offset is a group's, so a server is asked for it: the consumer has \
         committed what it got before its last batch, as one that commits from time to time.",
    );
    recorder.note(
        "A held sync is a fault hook's: the write is done, the sync of it doesn't begin. The log \
         that is stopped has no commit journal, so that each append of the device tier waits for a \
         sync of its own; over time there is one, as by default.",
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULT: Workload = Workload {
        records: 10,
        batch_records: 1,
        record_size: 1000,
        unsynced: 2,
        consumed: 5,
        deleted: 1,
    };

    #[test]
    fn records_are_cut_into_batches() {
        assert_eq!(DEFAULT.batches(3), [1, 1, 1]);
        let by_four = Workload { batch_records: 4, ..DEFAULT };
        assert_eq!(by_four.batches(8), [4, 4]);
        assert_eq!(by_four.batches(10), [4, 4, 2]);
        assert!(by_four.batches(0).is_empty());
    }

    #[test]
    fn contradictions_are_refused() {
        DEFAULT.check().expect("the default");
        for wrong in [
            Workload { unsynced: 11, ..DEFAULT },
            Workload { consumed: 9, ..DEFAULT },
            Workload { deleted: 6, ..DEFAULT },
        ] {
            let text = wrong.check().expect_err("a contradiction").to_string();
            assert!(text.contains("only acknowledged records can be consumed"), "{text}");
        }
        let large = Workload { batch_records: 1000, record_size: 1 << 16, ..DEFAULT };
        let text = large.check().expect_err("too large").to_string();
        assert!(text.contains("lower one of the two"), "{text}");
    }
}
