//! Do the histograms show what happened? A known delay is put into every so-manyth sync, and has to
//! be found at its percentile and at its height, in the files that a report is made from.

use std::time::{Duration, Instant};

use uringlog::disk::faults::FaultHook;
use uringlog::shard::JournalMode;
use uringlog::{Partition, now};

use crate::cell::{Context, EngineName, Experiment, Mode};
use crate::engines::{batches, library};
use crate::failure::ExperimentError;
use crate::measure::u64_of;
use crate::parameters::{Parameter, Scaled, number, same, scaled};
use crate::record::latency::{parse_log, total};
use crate::record::{Kind, Latency, Picture, Recorder, unit};

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "self-test",
    question: "Do the histograms show a delay that is known, at its percentile and its height?",
    parameters: PARAMETERS,
    engines: EngineName::OURS,
    modes: &[Mode::Device],
    file_systems: true,
    seconds: Scaled::same(3),
    run,
};

const PARAMETERS: &[Parameter] = &[
    number(
        "delay_ms",
        same(5),
        1..=1000,
        "ms",
        "how much later a delayed sync begins; more on a slow disk, unless set",
    ),
    number("delay_every", same(1000), 200..=100_000, "syncs", "one sync of so many is delayed"),
    number("delays", scaled(4, 10, 20), 1..=1000, "", "how many delayed syncs there are"),
];

/// How many times the disk's own 99th percentile a delay has to be to stand out.
const STANDS_OUT: u32 = 4;
/// Appends that this percentile is taken from.
const PROBES: u64 = 300;
/// How often the delays are put in before the disk is given up: it may have become slower since the
/// probes, when others use it.
const ATTEMPTS: u32 = 4;

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    let hook = FaultHook::new();
    let mut options = library::options(context)?;
    options.faults = Some(hook.clone());
    // With the journal an append is one write in place, and no sync.
    options.journals.mode = JournalMode::Never;
    let (latency, delay) = library::with_engine(context, options, async |engine| {
        let partition = library::spec(context, "known-delay", 0, |_| {});
        let partition = engine.open_or_create(partition).await?;
        standing_out(context, &partition, &hook).await
    })?;
    let delay_ns = u64::try_from(delay.as_nanos()).expect("some seconds at most");
    recorder.figure("delay", delay_ns, unit::NS.told());
    recorder.latency("append", &latency);
    pictures(recorder);
    check(context, recorder, &latency, delay)
}

/// Appends with the delay that is set; unless it is, with a longer one on a slow disk, so that it
/// stands out.
async fn standing_out(
    context: &Context,
    partition: &Partition,
    hook: &FaultHook,
) -> Result<(Latency, Duration), ExperimentError> {
    let mut delay = Duration::from_millis(context.parameters.number("delay_ms"));
    if context.parameters.is_any_set(&["delay_ms"]) {
        return Ok((appends(context, partition, hook, delay).await?, delay));
    }
    let mut usual = p99(&single_appends(context, partition, PROBES).await?);
    let mut attempt = 1;
    loop {
        let stands_out = u64::try_from((STANDS_OUT * usual).as_millis());
        delay = delay.max(Duration::from_millis(stands_out.expect("milliseconds are few")));
        let latency = appends(context, partition, hook, delay).await?;
        usual = p99(&latency);
        if usual < delay || attempt == ATTEMPTS {
            return Ok((latency, delay));
        }
        attempt += 1;
    }
}

fn p99(latency: &Latency) -> Duration {
    Duration::from_nanos(latency.total().value_at_quantile(0.99))
}

async fn appends(
    context: &Context,
    partition: &Partition,
    hook: &FaultHook,
    delay: Duration,
) -> Result<Latency, ExperimentError> {
    let every = context.parameters.number("delay_every");
    let count = every * context.parameters.number("delays");
    hook.delay_syncs(every, delay);
    let latency = single_appends(context, partition, count).await;
    hook.delay_syncs(0, Duration::ZERO);
    latency
}

/// One append after the other, each with its sync.
async fn single_appends(
    context: &Context,
    partition: &Partition,
    count: u64,
) -> Result<Latency, ExperimentError> {
    let progress = context.progress(count, "appends with known delays");
    let value = batches::bytes(100, context.seed);
    let mut latency = Latency::new();
    for _ in 0..count {
        context.check()?;
        let batch = batches::uniform(&[&value], now());
        let started = Instant::now();
        let appended = partition.append(batch)?;
        partition.wait_for_high_watermark(appended.due).await?;
        latency.record(started.elapsed());
        progress.advance(1);
    }
    Ok(latency)
}

/// Reads the histogram as a report does, and looks for the delay.
fn check(
    context: &Context,
    recorder: &mut Recorder,
    latency: &Latency,
    delay: Duration,
) -> Result<(), ExperimentError> {
    let parameters = &context.parameters;
    let every = parameters.number("delay_every");
    let delays = parameters.number("delays");
    let delay_ns = u64::try_from(delay.as_nanos()).expect("some seconds at most");
    let slices = parse_log(&latency.log("append"));
    let slices =
        slices.ok_or_else(|| ExperimentError::Wrong("the log can't be read back".to_owned()))?;
    let histogram = total(slices.iter().map(|slice| &slice.histogram));
    recorder.expect("appends", histogram.len(), every * delays, "as many as were made");
    let high = histogram.iter_recorded().filter(|bucket| delay_ns <= bucket.value_iterated_to());
    let high: u64 = high.map(|bucket| bucket.count_since_last_iteration()).sum();
    recorder.figure("delayed_appends", high, unit::COUNT.told());
    let is_enough = delays <= high;
    recorder.expect(
        "every_delay_is_shown_at_its_height_or_above",
        is_enough,
        true,
        "the delay that was put in",
    );
    let p99 = histogram.value_at_quantile(0.99);
    let is_below = p99 < delay_ns;
    recorder.expect("p99_is_below_the_delay", is_below, true, "one sync of many is delayed");
    if !is_below {
        recorder.note(
            "The device itself takes as long as the delay for more than one sync of a hundred: \
             give a longer one with --set delay_ms=N.",
        );
    }
    let slowest = slices.iter().filter(|slice| delay_ns <= slice.histogram.max()).count();
    recorder.expect("slices_with_a_delay", 0 < slowest, true, "the delay that was put in");
    let told = u64_of(slowest);
    recorder.figure("slices_with_delay", told, unit::COUNT.told());
    Ok(())
}

fn pictures(recorder: &mut Recorder) {
    let kind = Kind::percentiles(&["append"]);
    recorder.picture(Picture::new(
        "known-delay",
        "A known delay in the histogram",
        "One sync of `delay_every` is delayed by `delay_ms`, or longer on a slow disk. The checks \
         say whether the histogram shows it at that percentile.",
        kind,
    ));
}
