//! Records some time apart by their timestamps, one in a batch, and where the log is cut.

use std::time::Instant;

use uringlog::{Timestamp, now};

use crate::engines::reach::{NO_LIMIT, Reach};
use crate::engines::{batches, files};
use crate::experiments::roll_by_size::phenomenon::{figures, listing};
use crate::experiments::roll_by_size::workload::KAFKA;
use crate::failure::ExperimentError;
use crate::measure::usize_of;
use crate::parameters::Parameters;
use crate::record::Recorder;

const RULE: &str = "the rule: older than segment.ms, by the times of the records";

/// The records to append, and the `segment.ms` of their log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Workload {
    segment_ms: u64,
    records: u64,
    record_gap_ms: u64,
    record_size: u64,
    first_record_size: u64,
    /// `rising`, `falling` or `none`.
    timestamps: String,
}

/// Returns the default workload with falling timestamps, and without timestamps.
pub fn others() -> Vec<Workload> {
    ["falling", "none"].map(three_records).to_vec()
}

fn three_records(timestamps: &str) -> Workload {
    Workload {
        segment_ms: 10_000,
        records: 3,
        record_gap_ms: 10_000,
        record_size: 6,
        first_record_size: 5,
        timestamps: timestamps.to_owned(),
    }
}

impl Workload {
    /// Returns the workload that the parameters describe.
    pub fn asked(parameters: &Parameters) -> Workload {
        Workload {
            segment_ms: parameters.number("segment_ms"),
            records: parameters.number("records"),
            record_gap_ms: parameters.number("record_gap_ms"),
            record_size: parameters.number("record_size"),
            first_record_size: parameters.number("first_record_size"),
            timestamps: parameters.choice("timestamps").to_owned(),
        }
    }

    /// Appends the workload to a new topic, and reads the files back.
    pub async fn run(
        &self,
        reach: &Reach<'_>,
        number: usize,
        recorder: &mut Recorder,
    ) -> Result<(), ExperimentError> {
        recorder.vary("timestamps", self.timestamps.as_str());
        let topic = format!("segments-in-time-{number}");
        let began = Instant::now();
        let settings = [("segment.ms", self.segment_ms), ("retention.ms", NO_LIMIT)];
        let sink = reach.topic(&topic, 1, &settings).await?;
        let last = now();
        let first = self.first_time(last)?;
        for record in 0..self.records {
            let size = if record == 0 { self.first_record_size } else { self.record_size };
            let value = vec![b'v'; usize_of(size)];
            let at = self.timestamp(record, first, last);
            sink.append(0, batches::uniform(&[&value], at)).await?;
        }
        let took_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
        let (segments, _) = figures(&sink, 0, recorder).await?;
        let bases: Vec<u64> = segments.iter().map(|segment| segment.base).collect();
        match self.base_offsets(took_ms) {
            Some(expected) => recorder.expect("base_offsets", bases, expected, RULE),
            None => recorder.note(
                "Records without a time were appended for longer than segment.ms, so that the \
                 wall clock decided where the log was cut.",
            ),
        }
        if *self == three_records("rising") {
            let mut sizes = Vec::new();
            for segment in &segments {
                let segment_files = [segment.log, segment.index, segment.time_index];
                sizes.push(segment_files.map(|file| file.unwrap_or_default().bytes).to_vec());
            }
            let expected = vec![vec![147, 0, 12], vec![74, 10_485_760, 10_485_756]];
            recorder.expect("bytes_of_log_index_time_index", sizes, expected, KAFKA);
        }
        listing(&files::listing(&sink.directory(0))?, &self.title(), recorder);
        Ok(())
    }

    fn title(&self) -> String {
        let Workload { segment_ms, records, record_gap_ms, timestamps, .. } = self;
        let times = match timestamps.as_str() {
            "none" => "without times".to_owned(),
            other => format!("{record_gap_ms} ms apart, times {other}"),
        };
        format!("segment.ms={segment_ms}, {records} records, {times}")
    }

    /// The timestamp of the oldest record, when the newest one's is `last`.
    fn first_time(&self, last: Timestamp) -> Result<Timestamp, ExperimentError> {
        let gap_ms = if self.timestamps == "none" { 0 } else { self.record_gap_ms };
        batches::first_time(last, self.records, gap_ms, "record_gap_ms")
    }

    /// Returns a record's timestamp. The newest is `last`, so that none lies in the future.
    fn timestamp(&self, record: u64, first: Timestamp, last: Timestamp) -> Timestamp {
        let since = (record * self.record_gap_ms).cast_signed();
        match self.timestamps.as_str() {
            "rising" => Timestamp(first.0 + since),
            "falling" => Timestamp(last.0 - since),
            _ => Timestamp::NONE,
        }
    }

    /// Returns the expected base offsets, or `None` if the wall clock decides them.
    fn base_offsets(&self, took_ms: u64) -> Option<Vec<u64>> {
        match self.timestamps.as_str() {
            "rising" => {
                // A segment holds its first record and those at most segment.ms later.
                let fit = self.segment_ms.checked_div(self.record_gap_ms);
                let fit = fit.map_or(self.records, |count| count + 1);
                Some((0..self.records.div_ceil(fit)).map(|number| number * fit).collect())
            }
            "falling" => Some(vec![0]),
            _ => (took_ms < self.segment_ms).then(|| vec![0]),
        }
    }
}

/// Adds notes on results that might surprise.
pub fn notes(recorder: &mut Recorder) {
    recorder.note(
        "Nothing waits for segment.ms: a segment's age is the time of the batch that comes minus \
         that of its first batch, whatever the wall clock says. A segment that is exactly \
         segment.ms old does not roll yet.",
    );
    recorder.note(
        "Records with falling times never roll a segment. For records without times, the wall \
         clock since the segment was created counts.",
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_end_with_the_last_record_that_is_young_enough() {
        let three = three_records("rising");
        assert_eq!(three.base_offsets(0), Some(vec![0, 2]));
        let close = Workload { record_gap_ms: 3000, records: 9, ..three.clone() };
        assert_eq!(close.base_offsets(0), Some(vec![0, 4, 8]));
        let together = Workload { record_gap_ms: 0, ..three.clone() };
        assert_eq!(together.base_offsets(0), Some(vec![0]));
        let apart = Workload { record_gap_ms: 10_001, ..three };
        assert_eq!(apart.base_offsets(0), Some(vec![0, 1, 2]));
        assert_eq!(three_records("falling").base_offsets(0), Some(vec![0]));
        assert_eq!(three_records("none").base_offsets(10_000), None);
    }

    #[test]
    fn no_time_lies_in_the_future() {
        let last = Timestamp(100_000);
        let times = |timestamps: &str| {
            let workload = three_records(timestamps);
            let first = workload.first_time(last).expect("long after 1970");
            [0, 1, 2].map(|number| workload.timestamp(number, first, last).0)
        };
        assert_eq!(times("rising"), [80_000, 90_000, 100_000]);
        assert_eq!(times("falling"), [100_000, 90_000, 80_000]);
        assert_eq!(times("none"), [-1; 3]);
    }
}
