//! The offsets over time, while records are produced at a steady rate, consumed by one consumer
//! that keeps up and one that pauses, and taken away by `retention.bytes`.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::time::sleep;
use uringlog::{
    AppendError, ByteCount, Cursors, Durability, Engine, Offset, Partition, now, runtime,
};

use super::consumer::Consumer;
use crate::cell::Context;
use crate::engines::{batches, library};
use crate::failure::ExperimentError;
use crate::measure::{f64_of, u64_of, usize_of};
use crate::record::{Better, Kind, Latency, Picture, Recorder, Unit, unit};

const TOPIC: &str = "flow";
const RULE: &str = "the durability mode";
/// Points of the series.
const SAMPLES: u32 = 300;
/// How often retention looks; the shard's chores come every 200 ms anyway.
const CHECK_MS: u64 = 100;
/// Batches that may be open; a slower device than the rate asks for makes the producer wait.
const OPEN_BATCHES_MAX: u64 = 64;
const LOOK_EVERY: Duration = Duration::from_millis(10);
const RECORDS: Unit = Unit { name: "records", better: Better::None };

type Series = (&'static str, fn(&Sample) -> u64);
const OFFSETS: [Series; 7] = [
    ("next offset", |moment| moment.cursors.next.0),
    ("log end", |moment| moment.cursors.log_end.0),
    ("high watermark", |moment| moment.cursors.high_watermark.0),
    ("position", |moment| moment.position),
    ("position of a slow consumer", |moment| moment.slow_position),
    ("recovery point", |moment| moment.cursors.recovery_point.0),
    ("log start", |moment| moment.cursors.log_start.0),
];
const DISTANCES: [&str; 3] =
    ["appended, not readable", "readable, not durable", "readable, not consumed"];

/// The state that the producer, the consumers and the sampler of the picture share.
struct Flow {
    partition: Partition,
    batch_records: u64,
    /// When each batch was appended.
    appended: RefCell<Vec<Instant>>,
    acknowledged: RefCell<Latency>,
    consumed: RefCell<Latency>,
    failed: Cell<Option<AppendError>>,
    position: Cell<u64>,
    slow_position: Cell<u64>,
    resets: Cell<u64>,
    is_over: Cell<bool>,
    seen: RefCell<Seen>,
}

/// The observations of the offsets.
#[derive(Default)]
struct Seen {
    samples: Vec<Sample>,
    readable_before_durable: u64,
    appended_before_readable: u64,
    lag: u64,
    out_of_order: u64,
    log_start: u64,
    log_start_moves: u64,
}

#[derive(Clone, Copy)]
struct Sample {
    at: Instant,
    cursors: Cursors,
    position: u64,
    slow_position: u64,
}

impl Sample {
    /// Records in each of the [`DISTANCES`].
    fn distances(&self) -> [u64; 3] {
        let Cursors { high_watermark: Offset(readable), next, durable_end, .. } = self.cursors;
        [(next.0, readable), (readable, durable_end.0), (readable, self.slow_position)]
            .map(|(to, from)| to.saturating_sub(from))
    }

    /// Whether the offsets are in the order that must hold at all times.
    fn is_in_order(&self) -> bool {
        let Cursors { log_start, high_watermark, log_end, next, durable_end, recovery_point } =
            self.cursors;
        let is_log = log_start <= high_watermark && high_watermark <= log_end && log_end <= next;
        let is_disk = recovery_point <= durable_end && durable_end <= log_end;
        let positions = [self.position, self.slow_position];
        is_log && is_disk && positions.iter().all(|position| *position <= high_watermark.0)
    }
}

impl Seen {
    fn keep(&mut self, sample: Sample) {
        self.take(sample);
        self.samples.push(sample);
    }

    fn take(&mut self, sample: Sample) {
        let [unreadable, undurable, unconsumed] = sample.distances();
        self.appended_before_readable = self.appended_before_readable.max(unreadable);
        self.readable_before_durable = self.readable_before_durable.max(undurable);
        self.lag = self.lag.max(unconsumed);
        let log_start = sample.cursors.log_start;
        self.out_of_order += u64::from(!sample.is_in_order());
        self.log_start_moves += u64::from(self.log_start < log_start.0);
        self.log_start = log_start.0;
    }
}

/// Figures, series, latencies.
pub fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    let mut options = library::options(context)?;
    options.directory = context.folder.join("flow");
    options.retention_check_ms = CHECK_MS;
    options.first_retention_ms = CHECK_MS;
    let flow = library::with_engine(context, options, async |engine| {
        let flow = Flow::open(context, engine).await?;
        tokio::try_join!(
            flow.produce(context),
            flow.consume(context),
            flow.consume_slowly(context),
            flow.watch(context)
        )?;
        Ok(flow)
    })?;
    flow.record(context, recorder);
    pictures(recorder);
    Ok(())
}

impl Flow {
    async fn open(context: &Context, engine: &Engine) -> Result<Rc<Flow>, ExperimentError> {
        let parameters = &context.parameters;
        let spec = library::spec(context, TOPIC, 0, |config| {
            config.segment_bytes = ByteCount(parameters.number("segment_bytes"));
            config.retention_bytes = Some(ByteCount(parameters.number("retention_bytes")));
            config.batch_bytes_max = config.segment_bytes;
        });
        Ok(Rc::new(Flow {
            partition: engine.open_or_create(spec).await?,
            batch_records: parameters.number("flow_batch_records"),
            appended: RefCell::default(),
            acknowledged: RefCell::default(),
            consumed: RefCell::default(),
            failed: Cell::default(),
            position: Cell::default(),
            slow_position: Cell::default(),
            resets: Cell::default(),
            is_over: Cell::default(),
            seen: RefCell::default(),
        }))
    }

    fn sample(&self) -> Sample {
        Sample {
            at: Instant::now(),
            cursors: self.partition.cursors(),
            position: self.position.get(),
            slow_position: self.slow_position.get(),
        }
    }

    /// At the rate asked for, without waiting for acknowledgements, unless too many are open.
    async fn produce(self: &Rc<Self>, context: &Context) -> Result<(), ExperimentError> {
        let parameters = &context.parameters;
        let value = batches::bytes(parameters.length("record_size"), context.seed);
        let values = vec![value.as_slice(); usize_of(self.batch_records)];
        let rate = f64_of(parameters.number("rate")) / f64_of(self.batch_records);
        let interval = Duration::from_secs_f64(1.0 / rate);
        let whole = Duration::from_secs_f64(parameters.decimal("seconds"));
        let progress = context.progress(whole.as_secs(), "offsets over time");
        let started = Instant::now();
        let mut due = Instant::now();
        let mut told = 0;
        while started.elapsed() < whole {
            context.check()?;
            sleep(due.saturating_duration_since(Instant::now())).await;
            due += interval;
            let appended = self.partition.append(batches::uniform(&values, now()))?;
            self.appended.borrow_mut().push(Instant::now());
            self.seen.borrow_mut().take(self.sample());
            let reached = self.partition.wait_for_high_watermark(appended.due);
            runtime::spawn(self.clone().acknowledge(Instant::now(), reached));
            let Cursors { next, high_watermark, .. } = self.partition.cursors();
            if OPEN_BATCHES_MAX * self.batch_records < next.0 - high_watermark.0 {
                self.partition.wait_for_high_watermark(appended.due).await?;
            }
            let passed = started.elapsed().as_secs().min(whole.as_secs());
            progress.advance(passed - told);
            told = passed;
        }
        self.partition.wait_for_high_watermark(self.partition.cursors().next).await?;
        self.is_over.set(true);
        Ok(())
    }

    async fn acknowledge(
        self: Rc<Self>,
        appended: Instant,
        reached: impl Future<Output = Result<(), AppendError>>,
    ) {
        match reached.await {
            Ok(()) => self.acknowledged.borrow_mut().record(appended.elapsed()),
            Err(error) => self.failed.set(Some(error)),
        }
    }

    /// Gets each record as soon as it can be read.
    async fn consume(&self, context: &Context) -> Result<(), ExperimentError> {
        let mut consumer = Consumer::new(&self.partition);
        loop {
            context.check()?;
            let before = consumer.position;
            let taken = consumer.take(u64::MAX).await?;
            self.position.set(consumer.position);
            if 0 < taken {
                self.note_consumed(before, consumer.position);
            } else if self.is_over.get() {
                return Ok(());
            } else {
                // When nothing comes any more, nothing wakes it.
                tokio::select! {
                    () = self.partition.changed(Offset(consumer.position)) => {}
                    () = sleep(LOOK_EVERY) => {}
                }
            }
        }
    }

    /// The batches between two positions have come.
    fn note_consumed(&self, from: u64, to: u64) {
        let appended = self.appended.borrow();
        let mut consumed = self.consumed.borrow_mut();
        for batch in from / self.batch_records..to / self.batch_records {
            consumed.record(appended[usize_of(batch)].elapsed());
        }
    }

    /// Gets all there are, and then does something else for a while.
    async fn consume_slowly(&self, context: &Context) -> Result<(), ExperimentError> {
        let mut consumer = Consumer::new(&self.partition);
        while !self.is_over.get() {
            context.check()?;
            let taken = consumer.take(u64::MAX).await?;
            self.slow_position.set(consumer.position);
            self.resets.set(consumer.resets);
            if taken == 0 {
                let until =
                    Instant::now() + Duration::from_millis(context.parameters.number("pause_ms"));
                while Instant::now() < until && !self.is_over.get() {
                    sleep(LOOK_EVERY.min(until - Instant::now())).await;
                }
            }
            // With no pause it is to leave the others time.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    async fn watch(&self, context: &Context) -> Result<(), ExperimentError> {
        let every = Duration::from_secs_f64(context.parameters.decimal("seconds")) / SAMPLES;
        while !self.is_over.get() {
            context.check()?;
            if let Some(error) = self.failed.take() {
                return Err(error.into());
            }
            self.seen.borrow_mut().keep(self.sample());
            sleep(every).await;
        }
        Ok(())
    }

    fn record(&self, context: &Context, recorder: &mut Recorder) {
        let seen = self.seen.borrow();
        let produced = u64_of(self.appended.borrow().len()) * self.batch_records;
        let told = unit::COUNT.told();
        for (name, count) in [
            ("readable_before_durable_max", seen.readable_before_durable),
            ("appended_before_readable_max", seen.appended_before_readable),
            ("consumer_lag_max", seen.lag),
            ("records_produced", produced),
            ("records_consumed", self.position.get()),
            ("log_start_moves", seen.log_start_moves),
            ("consumer_resets", self.resets.get()),
        ] {
            recorder.figure(name, count, told);
        }
        recorder.latency("append_to_acknowledged", &self.acknowledged.borrow());
        recorder.latency("append_to_consumed", &self.consumed.borrow());
        recorder.expect("offsets_out_of_order", seen.out_of_order, 0, RULE);
        recorder.expect("all_records_are_consumed", self.position.get(), produced, RULE);
        let is_early = 0 < seen.readable_before_durable;
        let may_be = context.durability() == Durability::PageCache;
        recorder.expect("records_can_be_read_before_they_are_durable", is_early, may_be, RULE);
        self.series(&seen, recorder);
    }

    fn series(&self, seen: &Seen, recorder: &mut Recorder) {
        let mut log_start = 0;
        for sample in &seen.samples {
            let at = recorder.elapsed().saturating_sub(sample.at.elapsed());
            for (name, offset) in OFFSETS {
                recorder.sample_at(name, at, f64_of(offset(sample)), unit::OFFSET);
            }
            for (name, records) in DISTANCES.into_iter().zip(sample.distances()) {
                recorder.sample_at(name, at, f64_of(records), RECORDS);
            }
            let start = sample.cursors.log_start;
            if log_start < start.0 {
                recorder.event_at("log start moves", at, "");
                log_start = start.0;
            }
        }
    }
}

fn pictures(recorder: &mut Recorder) {
    recorder.picture(Picture::new(
        "offsets-over-time",
        "A partition's offsets over time",
        "A producer appends, one consumer keeps up, another pauses, and retention deletes segments \
         (marked).",
        Kind::timeline(&OFFSETS.map(|offset| offset.0), &["log start moves"]),
    ));
    recorder.picture(Picture::new(
        "distances-over-time",
        "What is appended, readable, durable, consumed: the distances between",
        "How many records are appended but not yet readable, and readable but not yet durable.",
        Kind::timeline(&DISTANCES[..2], &["log start moves"]),
    ));
    recorder.picture(Picture::new(
        "lag-over-time",
        "Lag of a consumer that pauses",
        "How far the consumer that pauses is from the end of the log.",
        Kind::timeline(&DISTANCES[2..], &[]),
    ));
    recorder.picture(Picture::new(
        "append-to-consumed",
        "From append to acknowledgement, and to the consumer",
        "From the append until the producer has its acknowledgement, and until the consumer has \
         the record.",
        Kind::percentiles(&["append_to_acknowledged", "append_to_consumed"]),
    ));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(offsets: [u64; 6], position: u64, slow_position: u64) -> Sample {
        let [log_start, durable_end, recovery_point, high_watermark, log_end, next] =
            offsets.map(Offset);
        let cursors =
            Cursors { log_start, high_watermark, log_end, next, durable_end, recovery_point };
        Sample { at: Instant::now(), cursors, position, slow_position }
    }

    #[test]
    fn distances_and_moves_are_kept() {
        let mut seen = Seen::default();
        seen.take(sample([0, 4, 2, 8, 8, 10], 8, 5));
        seen.take(sample([3, 8, 2, 8, 8, 9], 8, 8));
        assert_eq!((seen.readable_before_durable, seen.appended_before_readable), (4, 2));
        assert_eq!((seen.lag, seen.log_start_moves, seen.out_of_order), (3, 1, 0));
        // A consumer that got what it may not read yet, and a log end before the high watermark.
        seen.take(sample([3, 8, 2, 8, 8, 9], 9, 8));
        seen.take(sample([3, 7, 2, 8, 7, 9], 8, 8));
        assert_eq!(seen.out_of_order, 2);
    }
}
