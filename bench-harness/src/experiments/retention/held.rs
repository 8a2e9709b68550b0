//! One record from the future holds its segment, and with it every later one.

use std::time::{Duration, Instant};

use uringlog::{ByteCount, Engine, Timestamp, now};

use super::{MS, pause};
use crate::cell::Context;
use crate::engines::{batches, library};
use crate::failure::ExperimentError;
use crate::record::{Recorder, Table, unit};

const TOPIC: &str = "held";
const RULE: &str = "the rule";
const RECORDS: u64 = 8;
/// The number of one-record batches that fit a segment.
const RECORDS_OF_A_SEGMENT: u64 = 2;
/// The age of all records except the one from the future.
const OLD_MS: i64 = 3_600_000;
/// The future record must hold its segment at least this long for the effect to be seen.
const WAIT_MS_MIN: u64 = 1_100;
/// The time that a wait may last beyond its expected length.
const GRACE: Duration = Duration::from_secs(60);

/// The offsets at which the log started while it was held, and afterwards.
pub struct Held {
    /// The log start offset while the future record held its segment.
    held_from: u64,
    end: u64,
    /// The log start offset after the release.
    released_to: u64,
    /// From the record's time until it could no longer be read.
    released_after_ms: i64,
}

/// Fills a log with four segments of two records each, and watches retention delete them.
///
/// # Errors
/// Fails if the wait is set too short, or if the log refuses an operation.
pub async fn run(context: &Context, engine: &Engine) -> Result<Held, ExperimentError> {
    let parameters = &context.parameters;
    let wait_ms = parameters.number("future_ms") + parameters.number("lifetime_retention_ms");
    if wait_ms < WAIT_MS_MIN {
        return Err(ExperimentError::Usage(format!(
            "future_ms and lifetime_retention_ms are {wait_ms} ms together, too little to see what \
             is held meanwhile: raise them to {WAIT_MS_MIN} ms"
        )));
    }
    let value = b"an old record";
    let length = batches::length(1, u64::try_from(value.len()).expect("it is short"));
    let spec = library::spec(context, TOPIC, 0, |config| {
        config.segment_bytes = ByteCount(length * RECORDS_OF_A_SEGMENT);
        config.retention_ms = None;
        config.file_delete_delay_ms = parameters.number("file_delete_delay_ms");
    });
    let partition = engine.open_or_create(spec).await?;
    let future_ms = i64::try_from(parameters.number("future_ms")).expect("at most an hour");
    let started = now();
    let future = Timestamp(started.0 + future_ms);
    for number in 0..RECORDS {
        let is_future_record = number == parameters.number("future_record");
        let at = if is_future_record { future } else { Timestamp(started.0 - OLD_MS) };
        let due = partition.append(batches::uniform(&[value], at))?.due;
        partition.wait_for_high_watermark(due).await?;
    }
    let mut config = partition.config();
    config.retention_ms = Some(parameters.number("lifetime_retention_ms"));
    partition.reconfigure(config);
    let until = Instant::now() + Duration::from_millis(wait_ms) + GRACE;
    let end = partition.cursors().log_end.0;
    let mut held_from = 0;
    let mut released_to = 0;
    while released_to < end && Instant::now() < until {
        context.check()?;
        let log_start = partition.cursors().log_start.0;
        if released_to < log_start {
            held_from = released_to;
            released_to = log_start;
        }
        pause().await;
    }
    Ok(Held { held_from, end, released_to, released_after_ms: now().0 - future.0 })
}

impl Held {
    /// Figures, checks and the table.
    pub fn record(&self, context: &Context, recorder: &mut Recorder) {
        let parameters = &context.parameters;
        let record = parameters.number("future_record");
        recorder.figure("held_from_offset", self.held_from, unit::OFFSET);
        recorder.figure("held_records", self.end - self.held_from, unit::COUNT);
        recorder.figure("earliest_after_release", self.released_to, unit::OFFSET);
        recorder.figure("released_after", self.released_after_ms, MS);
        let segment = record / RECORDS_OF_A_SEGMENT * RECORDS_OF_A_SEGMENT;
        recorder.expect("held_from_offset", self.held_from, segment, RULE);
        recorder.expect("earliest_after_release", self.released_to, RECORDS, RULE);
        let wait_ms = parameters.number("lifetime_retention_ms");
        let is_late =
            u64::try_from(self.released_after_ms).is_ok_and(|released_ms| wait_ms < released_ms);
        recorder.expect("the_record_lives_for_retention_ms", is_late, true, RULE);
        let columns = ["record from the future", "log starts at", "records held", "released after"];
        let mut table = Table::new("Eight old records, one of them from the future", &columns);
        table.row(vec![
            format!("offset {record}, {} ms ahead", parameters.number("future_ms")),
            self.held_from.to_string(),
            (self.end - self.held_from).to_string(),
            format!("{} ms after its time", self.released_after_ms),
        ]);
        recorder.table(table);
    }
}
