//! The workloads that are appended: a few fixed ones, and the one that the parameters describe.

use std::ops::Range;

use serde_json::Value;
use uringlog::{LogConfig, RecordBatch, Timestamp, now};

use crate::cell::Context;
use crate::engines::batches;
use crate::engines::sink::Sink;
use crate::failure::ExperimentError;
use crate::measure::usize_of;
use crate::parameters::Parameters;
use crate::record::Recorder;

/// The count and the value length of each kind of small record. In a batch of their own, these
/// records take 106 and 116 bytes.
const SMALL: [(usize, usize); 2] = [(22, 38), (1, 48)];
/// The largest batch that Kafka's formats allow to be named.
const BATCH_BYTES_MAX: u64 = (1 << 31) - 1;

/// The source of expected sizes and offsets; `--engines kafka` checks Kafka against them, too.
pub const KAFKA: &str = "Kafka 4.3.1 with the same records";

/// A sequence of batches, and the log that takes them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Workload {
    /// The workload's name in tables.
    pub title: &'static str,
    pub record_size: u64,
    pub records: u64,
    pub batch_records: u64,
    pub small_records: bool,
    pub numbered: bool,
    pub segment_bytes: u64,
    pub index_interval_bytes: u64,
    pub partitions: u64,
}

/// 4,000 records of 1 KiB after 23 small ones: the parameters' defaults.
pub const KIB_RECORDS: Workload = Workload {
    title: "4,000 x 1,024 B after 23 small records",
    record_size: 1024,
    records: 4000,
    batch_records: 15,
    small_records: true,
    numbered: false,
    segment_bytes: 1 << 20,
    index_interval_bytes: 4096,
    partitions: 1,
};

/// [`KIB_RECORDS`] without the small records, as the retention experiment uses it.
pub const KIB_RECORDS_ONLY: Workload =
    Workload { title: "4,000 x 1,024 B", small_records: false, ..KIB_RECORDS };

/// 2,500 records of about 2,000 B. A value has 2,000 bytes, a hyphen and the record's number.
pub const NUMBERED_RECORDS: Workload = Workload {
    title: "2,500 x about 2,000 B, 32 in a batch",
    record_size: 2000,
    records: 2500,
    batch_records: 32,
    small_records: false,
    numbered: true,
    ..KIB_RECORDS
};

/// 20,000 records of 200 B over two partitions; 78 of them fill a batch of 16 KiB.
pub const TWO_PARTITIONS: Workload = Workload {
    title: "20,000 x 200 B into two partitions",
    record_size: 200,
    records: 20_000,
    batch_records: 78,
    small_records: false,
    partitions: 2,
    ..KIB_RECORDS
};

impl Workload {
    /// Returns the workload that the parameters describe. Fields for which the experiment has
    /// no parameter are taken from `usual`.
    ///
    /// # Errors
    /// Fails if a batch doesn't fit a segment.
    pub fn asked(parameters: &Parameters, usual: &Workload) -> Result<Workload, ExperimentError> {
        let number = |name: &str| parameters.values().get(name).and_then(Value::as_u64);
        let flag = |name: &str| parameters.values().get(name).and_then(Value::as_bool);
        let asked = Workload {
            title: usual.title,
            record_size: parameters.number("record_size"),
            records: parameters.number("records"),
            batch_records: parameters.number("batch_records"),
            small_records: flag("small_records").unwrap_or(usual.small_records),
            numbered: flag("numbered").unwrap_or(usual.numbered),
            segment_bytes: parameters.number("segment_bytes"),
            index_interval_bytes: number("index_interval_bytes")
                .unwrap_or(usual.index_interval_bytes),
            partitions: number("partitions").unwrap_or(usual.partitions),
        };
        let title = if asked == *usual { asked.title } else { "as set" };
        asked.check()?;
        Ok(Workload { title, ..asked })
    }

    /// Checks that the workload's batches fit its segments.
    fn check(&self) -> Result<(), ExperimentError> {
        let records = self.batch_records.min(self.records);
        let values = self.record_size.saturating_mul(records);
        let bytes = if values < BATCH_BYTES_MAX { self.largest_batch() } else { values };
        if self.segment_bytes < bytes {
            return Err(ExperimentError::Usage(format!(
                "batch_records={records} of record_size={} make batches of {bytes} bytes, and \
                 segment_bytes is {}: lower one of the two, or raise segment_bytes",
                self.record_size, self.segment_bytes
            )));
        }
        Ok(())
    }

    /// Returns the size of a batch of the last records, which have the longest numbers.
    fn largest_batch(&self) -> u64 {
        let records = self.batch_records.min(self.records);
        self.batch(self.records - records..self.records, &[], Timestamp(0)).size().0
    }

    fn batch(&self, numbers: Range<u64>, filling: &[u8], at: Timestamp) -> RecordBatch {
        let values: Vec<_> = numbers.map(|number| self.value(number, filling)).collect();
        let slices: Vec<_> = values.iter().map(Vec::as_slice).collect();
        batches::uniform(&slices, at)
    }

    /// Makes a record's value from `filling`, cut or padded with zeros to the record's size.
    fn value(&self, number: u64, filling: &[u8]) -> Vec<u8> {
        let mut value = filling.to_vec();
        value.resize(usize_of(self.record_size), 0);
        if self.numbered {
            value.extend(format!("-{number}").bytes());
        }
        value
    }

    /// The workload's topic settings for a server, by Kafka's names.
    pub fn settings(&self) -> [(&'static str, u64); 3] {
        [
            ("segment.bytes", self.segment_bytes),
            ("index.interval.bytes", self.index_interval_bytes),
            ("max.message.bytes", self.segment_bytes),
        ]
    }

    /// Applies the workload's topic settings to a log of the library.
    pub fn configure(&self, config: &mut LogConfig) {
        config.segment_bytes.0 = self.segment_bytes;
        config.index_interval_bytes.0 = self.index_interval_bytes;
        config.batch_bytes_max.0 = self.segment_bytes;
    }

    /// The number of partitions that the workload's topic needs.
    pub fn partition_count(&self) -> u32 {
        u32::try_from(self.partitions).expect("at most 1,000")
    }

    /// Appends everything, batches by turns over the partitions, each acknowledged before the next.
    pub async fn play(&self, context: &Context, sink: &Sink) -> Result<(), ExperimentError> {
        self.play_watched(context, sink, || Ok(())).await
    }

    /// Appends the whole workload, and calls `look` after each batch except the small ones.
    pub async fn play_watched(
        &self,
        context: &Context,
        sink: &Sink,
        mut after_batch: impl FnMut() -> Result<(), ExperimentError>,
    ) -> Result<(), ExperimentError> {
        let now = now();
        let mut turns = (0..self.partition_count()).cycle();
        let mut next = || turns.next().expect("there is a partition");
        if self.small_records {
            for (count, length) in SMALL {
                let value = batches::bytes(length, context.seed);
                for _ in 0..count {
                    sink.append(next(), batches::uniform(&[&value], now)).await?;
                }
            }
        }
        let filling = batches::bytes(usize_of(self.record_size), context.seed);
        let progress = context.progress(self.records, self.title);
        let mut at = 0;
        while at < self.records {
            context.check()?;
            let count = self.batch_records.min(self.records - at);
            sink.append(next(), self.batch(at..at + count, &filling, now)).await?;
            after_batch()?;
            at += count;
            progress.advance(count);
        }
        Ok(())
    }

    /// Labels the figures that are recorded from now on with this workload's parameters.
    pub fn declare(&self, recorder: &mut Recorder) {
        recorder.vary("record_size", self.record_size);
        recorder.vary("records", self.records);
        recorder.vary("batch_records", self.batch_records);
        recorder.vary("small_records", self.small_records);
        recorder.vary("numbered", self.numbered);
        recorder.vary("segment_bytes", self.segment_bytes);
        recorder.vary("index_interval_bytes", self.index_interval_bytes);
        recorder.vary("partitions", self.partitions);
    }
}

/// The topic of every workload.
pub const TOPIC: &str = "segments";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::u64_of;

    #[test]
    fn batches_have_the_lengths_that_the_format_gives() {
        for (workload, expected) in [
            (KIB_RECORDS, 15_556),
            (NUMBERED_RECORDS, 61 + 32 * 2014),
            (TWO_PARTITIONS, 61 + 64 * 209 + 14 * 210),
        ] {
            assert_eq!(workload.largest_batch(), expected, "{}", workload.title);
        }
        for (count, length) in SMALL {
            let bytes = batches::length(1, u64_of(length));
            assert_eq!(bytes, if count == 1 { 116 } else { 106 });
        }
    }

    #[test]
    fn a_batch_that_fits_no_segment_is_refused() {
        let huge = Workload { record_size: 1 << 20, batch_records: 1, ..KIB_RECORDS };
        let text = huge.check().expect_err("larger than the segment").to_string();
        assert!(text.contains("segment_bytes is 1048576: lower one"), "{text}");
        let many = Workload { record_size: 1 << 20, batch_records: 1_000_000, ..KIB_RECORDS };
        let many = Workload { records: 1_000_000, ..many };
        assert!(many.check().is_err());
        KIB_RECORDS.check().expect("it fits");
    }
}
