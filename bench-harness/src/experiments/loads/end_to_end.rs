//! Which latency do clients see through the wire, at which share of the greatest rate, and what
//! does the server take for it?
//!
//! The load is open-loop (`bench-harness load`): requests have a schedule that doesn't wait for
//! responses, and latency counts from the time that the schedule names. The maximum is found first,
//! closed-loop: with as many requests under way as the connections allow, the next is sent as soon
//! as one is answered. Then shares of it are offered, `percents`, and fixed `rates`, at which
//! engines and rounds can be compared. The same load drives uringlog's server with both engines,
//! and Kafka.
//!
//! `load` is one of `produce` (until the batch is acknowledged), `fetch` (at offsets that jump
//! about in `fetch_data_mib` of data) and `produce-to-consume` (until a consumer that follows has
//! the batch). `varied` names the factor in which a load differs from the base: `nothing`,
//! `batch_records`, `partitions` or `acks`; full runs vary each, one at a time. Engine, mode and
//! file system are cells. An interrupted run goes on with `--resume`.
//!
//! The figures are the [`rate_figures`](super::rate_figures), for each `load` and `varied`, and for
//! each `percent` or `fixed_rate`. A fixed rate above the maximum is not offered, and has only
//! `rate_beyond_maximum`. `throughput_by_FACTOR` gathers the maxima of the loads that differ in one
//! factor.

mod pictures;

use std::time::Duration;

use itertools::{Itertools, iproduct};

use super::rate_figures::{Points, name};
use super::steady::Entrant;
use crate::cell::{Context, EngineName, Experiment, Mode};
use crate::engines::server::Server;
use crate::experiments::load::served::Observed;
use crate::experiments::load::{self, Kind, Pace, Plan};
use crate::failure::ExperimentError;
use crate::measure::{f64_of, u64_of, usize_of};
use crate::parameters::{
    Parameter, Parameters, Scale, Scaled, choice, decimal, number, numbers, same, scaled,
};
use crate::record::{Recorder, unit};

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "end-to-end",
    question: "Which latency do clients see through the wire at which rate, \
               and what does that cost the server?",
    parameters: PARAMETERS,
    engines: EngineName::SERVERS,
    modes: Mode::ALL,
    file_systems: true,
    seconds: scaled(4, 89, 1300),
    run,
};

const PARAMETERS: &[Parameter] = &[
    choice("loads", &["all", "produce", "fetch", "produce-to-consume"], "which of them"),
    numbers(
        "percents",
        Scaled {
            quick: &[10, 50, 100],
            normal: &[10, 25, 50, 75, 90, 100],
            full: &[10, 20, 30, 40, 50, 60, 70, 80, 90, 100],
        },
        1..=200,
        "percent",
        "shares of the maximum that are offered",
    ),
    numbers(
        "rates",
        Scaled {
            quick: &[250, 1000],
            normal: &[500, 1000, 2000, 8000, 20_000, 50_000],
            full: &[500, 1000, 2000, 5000, 10_000, 20_000, 50_000, 100_000, 200_000],
        },
        0..=10_000_000,
        "requests/s",
        "offered to every engine, up to its maximum; 0: none; with `rate` only if set",
    ),
    number(
        "rate",
        same(0),
        0..=10_000_000,
        "requests/s",
        "what 100 percent is; 0: the maximum is found first",
    ),
    seconds("seconds", scaled(0.12, 2.0, 10.0), "time of a point that counts"),
    seconds("warm_up_seconds", scaled(0.05, 0.25, 1.0), "time of a point before that"),
    seconds("maximum_seconds", scaled(0.12, 1.5, 5.0), "time of the search for a maximum"),
    seconds("server_warm_up_seconds", scaled(0.1, 1.0, 5.0), "load before the first point"),
    seconds(
        "java_warm_up_seconds",
        scaled(0.1, 25.0, 60.0),
        "the same for Kafka: Java is slow at first",
    ),
    number("partitions", same(4), 1..=1000, "", "of the topic"),
    number("connections", same(4), 1..=1000, "", "that take the requests by turns"),
    number("in_flight", same(64), 1..=10_000, "", "requests under way on a connection at most"),
    number("batch_records", same(10), 1..=100_000, "", "records in a batch"),
    number("record_bytes", same(1000), 16..=1 << 20, "bytes", "value of a record"),
    number("fetch_bytes", same(64 << 10), 1..=64 << 20, "bytes", "that a fetch may bring"),
    number(
        "fetch_data_mib",
        scaled(2, 64, 256),
        1..=1 << 20,
        "MiB",
        "of records that fetches read from",
    ),
    choice("acks", ACKS, "that producers ask for"),
    choice(
        "vary",
        &["in-full-runs", "always", "never"],
        "change batch size, partitions and acks, too, one at a time",
    ),
    numbers(
        "batch_records_sweep",
        Scaled::same(&[1, 10, 100, 500]),
        1..=100_000,
        "",
        "points when batch_records is varied",
    ),
    numbers(
        "partitions_sweep",
        Scaled::same(&[1, 4, 16, 64]),
        1..=1000,
        "",
        "points when partitions is varied",
    ),
    numbers(
        "varied_percents",
        Scaled::same(&[50, 90]),
        1..=200,
        "percent",
        "shares of the maximum that are offered then",
    ),
    number(
        "point_mib_max",
        same(4096),
        1..=1 << 30,
        "MiB",
        "that one point may write: it is shorter where that would be more",
    ),
];

const fn seconds(name: &'static str, default: Scaled<f64>, help: &'static str) -> Parameter {
    decimal(name, default, 0.01..=86_400.0, "s", help)
}

const ACKS: &[&str] = &["all", "1", "0"];
const KINDS: [Kind; 3] = [Kind::Produce, Kind::Fetch, Kind::EndToEnd];
const MIB: u64 = 1 << 20;
/// A deleted topic's files are removed at once, so that one point's data does not affect the next.
/// Kafka polls at the interval of the delay, so a delay of 0 would keep it busy. Batches of every
/// size are accepted.
const SETTINGS: &[(&str, &str)] = &[
    ("log.initial.task.delay.ms", "0"),
    ("log.segment.delete.delay.ms", "100"),
    ("message.max.bytes", "134217728"),
];

/// One load, which is offered at its maximum, at shares of that, and at fixed rates.
#[derive(Clone, Copy, Debug)]
struct Sweep<'a> {
    kind: Kind,
    /// The parameter in which the load differs from the base, or `nothing`.
    varied: &'static str,
    batch_records: u64,
    partitions: u64,
    acks: &'a str,
}

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    let parameters = &context.parameters;
    pictures::declare(context, recorder);
    notes(recorder);
    let sweeps = sweeps(parameters, context.scale);
    let is_kafka = context.engine() == Some(EngineName::Kafka);
    let counted = parameters.seconds(if is_kafka {
        "java_warm_up_seconds"
    } else {
        "server_warm_up_seconds"
    });
    let seconds = (counted + estimate(parameters, &sweeps)).as_secs();
    if 10 < seconds {
        context
            .tell(&format!("end-to-end: {} loads in this cell, about {seconds} s", sweeps.len()));
    }
    let server = Server::start(context, "server", SETTINGS)?;
    let entrant = Entrant::alone(context, &server)?;
    let warm_up = Plan { kind: Kind::EndToEnd, counted, ..sweeps[0].plan(parameters, "warm-up") };
    entrant.measure(context, || entrant.drive(context, &warm_up))?;
    entrant.delete_topic(context, &warm_up)?;
    let progress = context.progress(u64_of(sweeps.len()), "end to end");
    for (number, sweep) in sweeps.iter().enumerate() {
        let Sweep { kind, varied, batch_records, partitions, acks } = *sweep;
        recorder.vary("load", name(kind));
        recorder.vary("varied", varied);
        recorder.vary("batch_records", batch_records);
        recorder.vary("partitions", partitions);
        recorder.vary("acks", acks);
        let plan = sweep.plan(parameters, &format!("{}-{number}", name(kind)));
        let title = format!(
            "{}: partitions {partitions}, batches of {batch_records} records of {} bytes, acks \
             {acks}",
            name(kind),
            plan.record_bytes
        );
        let maximum = Points::in_table(context, recorder, &title, |points| {
            sweep.measure(points, &entrant, &plan)
        })?;
        recorder.forget("varied");
        // The base load's maximum is recorded under every factor, as a point of each curve.
        let factors =
            sweeps.iter().filter(|sweep| sweep.kind == kind).map(|sweep| sweep.varied).unique();
        let factors =
            factors.filter(|factor| *factor != "nothing" && [*factor, "nothing"].contains(&varied));
        for (factor, bytes) in iproduct!(factors, maximum) {
            recorder.figure(&format!("throughput_by_{factor}"), bytes, unit::BYTES_PER_SECOND);
        }
        progress.advance(1);
    }
    server.resume()?;
    server.stop()
}

/// The loads of a cell: the base first, then one factor changed at a time.
fn sweeps(parameters: &Parameters, scale: Scale) -> Vec<Sweep<'_>> {
    let base = Sweep {
        kind: Kind::Produce,
        varied: "nothing",
        batch_records: parameters.number("batch_records"),
        partitions: parameters.number("partitions"),
        acks: parameters.choice("acks"),
    };
    let mut shapes = vec![base];
    if matches!((parameters.choice("vary"), scale), ("always", _) | ("in-full-runs", Scale::Full)) {
        let others =
            |name, own| parameters.numbers(name).into_iter().filter(move |number| *number != own);
        for batch_records in others("batch_records_sweep", base.batch_records) {
            shapes.push(Sweep { varied: "batch_records", batch_records, ..base });
        }
        for partitions in others("partitions_sweep", base.partitions) {
            shapes.push(Sweep { varied: "partitions", partitions, ..base });
        }
        for acks in ACKS.iter().filter(|acks| **acks != base.acks) {
            shapes.push(Sweep { varied: "acks", acks, ..base });
        }
    }
    let all = iproduct!(shapes, KINDS).map(|(shape, kind)| Sweep { kind, ..shape });
    let chosen =
        all.filter(|sweep| ["all", name(sweep.kind)].contains(&parameters.choice("loads")));
    // A fetch has no acks.
    chosen.filter(|sweep| sweep.varied != "acks" || sweep.kind != Kind::Fetch).collect()
}

impl Sweep<'_> {
    fn percents(&self, parameters: &Parameters) -> Vec<u64> {
        let name = if self.varied == "nothing" { "percents" } else { "varied_percents" };
        parameters.numbers(name).into_iter().sorted().dedup().collect()
    }

    /// Only the base has fixed rates. Shares of a given `rate` are fixed rates already.
    fn rates(&self, parameters: &Parameters) -> Vec<u64> {
        let is_wanted = parameters.number("rate") == 0 || parameters.is_any_set(&["rates"]);
        let rates = parameters.numbers("rates").into_iter().sorted().dedup();
        rates.filter(|rate| self.varied == "nothing" && is_wanted && 0 < *rate).collect()
    }

    fn plan(&self, parameters: &Parameters, topic: &str) -> Plan {
        let mut plan = Plan {
            partitions: i32::try_from(self.partitions).expect("bounded by the table"),
            connections: parameters.small("connections"),
            in_flight: parameters.length("in_flight"),
            batch_records: usize_of(self.batch_records),
            record_bytes: parameters.length("record_bytes"),
            acks: load::acks(self.acks).expect("the parameter allows nothing else"),
            fetch_bytes: parameters.small("fetch_bytes"),
            warm_up: parameters.seconds("warm_up_seconds"),
            counted: parameters.seconds("seconds"),
            ..Plan::new(self.kind, "", topic)
        };
        let batch = plan.batch_bytes();
        if MIB < batch {
            plan.topic_settings.push(("max.message.bytes".to_owned(), batch.to_string()));
        }
        plan
    }

    /// Measures every point. Returns the greatest throughput, unless `rate` was given.
    fn measure(
        &self,
        points: &mut Points<'_>,
        entrant: &Entrant<'_>,
        plan: &Plan,
    ) -> Result<Option<f64>, ExperimentError> {
        let parameters = &points.context.parameters;
        if self.kind == Kind::Fetch {
            let batches = (parameters.number("fetch_data_mib") * MIB).div_ceil(plan.batch_bytes());
            entrant.fill(points.context, plan, batches)?;
        }
        let mut rate = f64_of(parameters.number("rate"));
        let mut maximum = None;
        if rate == 0.0 {
            let fifth = parameters.seconds("maximum_seconds") / 5;
            let search = Plan { warm_up: fifth, counted: 4 * fifth, ..plan.clone() };
            let found = offer(points, entrant, search, "the maximum")?.measured;
            rate = found.answered_rate();
            maximum = Some(found.bytes_rate().round());
        }
        if rate <= 0.0 {
            return Err(ExperimentError::Wrong(format!(
                "no request that counts was answered while the maximum of {} was looked for; \
                 raise --set maximum_seconds",
                name(self.kind)
            )));
        }
        let at = |rate: f64| Plan { pace: Pace::Rate(rate), ..plan.clone() };
        for percent in self.percents(parameters) {
            points.recorder.vary("percent", percent);
            offer(points, entrant, at(rate * f64_of(percent) / 100.0), &format!("{percent} %"))?;
        }
        points.recorder.forget("percent");
        for fixed in self.rates(parameters) {
            points.recorder.vary("fixed_rate", fixed);
            // Beyond the maximum, latency says only how long the queue was allowed to grow.
            if maximum.is_some() && rate < f64_of(fixed) {
                points.recorder.figure("rate_beyond_maximum", 1, unit::COUNT.told());
            } else {
                offer(points, entrant, at(f64_of(fixed)), &format!("{fixed}/s"))?;
            }
        }
        points.recorder.forget("fixed_rate");
        if self.kind == Kind::Fetch {
            entrant.delete_topic(points.context, plan)?;
        }
        Ok(maximum)
    }
}

/// Measures a point. One that writes gets a topic of its own, and at most `point_mib_max`.
fn offer(
    points: &mut Points<'_>,
    entrant: &Entrant<'_>,
    mut plan: Plan,
    label: &str,
) -> Result<Observed, ExperimentError> {
    let context = points.context;
    let is_writing = plan.kind != Kind::Fetch;
    if is_writing {
        plan.topic +=
            &format!("-{}", label.replace(|letter: char| !letter.is_ascii_alphanumeric(), ""));
        if limit(&mut plan, context.parameters.number("point_mib_max") * MIB) {
            let text =
                "Points that would have written more than point_mib_max are as much shorter.";
            points.recorder.note(text);
        }
    }
    // The server settles only after the deletion, so that no time goes into syncing this topic.
    let turn = entrant.measure(context, || points.drive(entrant, &plan, label))?;
    points.record(&turn);
    if is_writing {
        entrant.delete_topic(context, &plan)?;
    }
    Ok(turn.outcome)
}

/// Bounds what the plan writes. Returns whether that has shortened its schedule.
fn limit(plan: &mut Plan, bytes_max: u64) -> bool {
    let Pace::Rate(rate) = plan.pace else {
        plan.pace = Pace::Closed { requests_max: bytes_max.div_ceil(plan.batch_bytes()) };
        return false;
    };
    let bytes = rate * f64_of(plan.batch_bytes()) * plan.length().as_secs_f64();
    let share = f64_of(bytes_max) / bytes;
    if share < 1.0 {
        plan.warm_up = plan.warm_up.mul_f64(share);
        plan.counted = plan.counted.mul_f64(share);
    }
    share < 1.0
}

/// About how long a cell takes without the server's warm-up.
fn estimate(parameters: &Parameters, sweeps: &[Sweep<'_>]) -> Duration {
    /// The time that each point needs for connections, topics and the last responses.
    const BESIDE_EACH: Duration = Duration::from_millis(60);
    const SERVER: Duration = Duration::from_millis(400);
    let maximum = parameters.seconds("maximum_seconds") * u32::from(parameters.number("rate") == 0);
    let point = parameters.seconds("warm_up_seconds") + parameters.seconds("seconds") + BESIDE_EACH;
    sweeps.iter().fold(SERVER, |time, sweep| {
        let points = sweep.percents(parameters).len() + sweep.rates(parameters).len();
        time + maximum + BESIDE_EACH + point * u32::try_from(points).unwrap_or(u32::MAX)
    })
}

fn notes(recorder: &mut Recorder) {
    recorder.note(
        "produce-to-consume: latencies end when a consumer that follows has the batch, read by \
         the same thread that sends; so its generator is busier than that of produce.",
    );
    recorder.note(
        "With acks=0 (of all, 1, 0) nothing is answered: a produce latency ends when the request \
         was handed to the connection.",
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parameters(scale: Scale, settings: &[&str]) -> Parameters {
        let settings: Vec<_> =
            settings.iter().map(|text| text.parse().expect("a setting")).collect();
        Parameters::new(EXPERIMENT.declared(), scale, &settings).expect("values within bounds")
    }

    #[test]
    fn one_factor_is_varied_at_a_time() {
        let set = ["vary=always", "batch_records_sweep=1,10", "partitions_sweep=4,16"];
        let parameters = parameters(Scale::Quick, &set);
        let sweeps = sweeps(&parameters, Scale::Quick);
        let base = sweeps[0];
        let differs = |sweep: &Sweep<'_>| {
            [
                sweep.batch_records != base.batch_records,
                sweep.partitions != base.partitions,
                sweep.acks != base.acks,
            ]
        };
        for shape in &sweeps {
            let differing = differs(shape).iter().filter(|is_different| **is_different).count();
            assert_eq!(differing, usize::from(shape.varied != "nothing"), "{shape:?}");
        }
        let of = |varied: &str| sweeps.iter().filter(|sweep| sweep.varied == varied).count();
        // Three loads; a fetch has no acks, of which there are two others.
        let counts = ["nothing", "batch_records", "partitions", "acks"].map(of);
        assert_eq!(counts, [3, 3, 3, 4]);
    }

    #[test]
    fn quick_runs_vary_nothing_and_one_load_can_be_chosen() {
        let chosen = parameters(Scale::Quick, &["loads=fetch", "percents=100,10,10"]);
        let found = sweeps(&chosen, Scale::Quick);
        assert_eq!(found.len(), 1);
        assert_eq!((found[0].kind, found[0].percents(&chosen)), (Kind::Fetch, vec![10, 100]));
        assert!(9 < sweeps(&parameters(Scale::Full, &[]), Scale::Full).len());
    }

    #[test]
    fn the_table_of_experiments_has_the_time_of_the_plan() {
        for scale in [Scale::Quick, Scale::Normal, Scale::Full] {
            let parameters = parameters(scale, &[]);
            let planned = estimate(&parameters, &sweeps(&parameters, scale)).as_secs_f64()
                + parameters.decimal("server_warm_up_seconds");
            let told = f64_of(EXPERIMENT.seconds.of(scale));
            let low = 0.9 * planned - 1.0;
            let high = 1.1 * planned + 1.0;
            assert!((low..high).contains(&told), "{scale:?}: {planned} s planned, {told} s told");
        }
    }

    #[test]
    fn a_limit_on_bytes_shortens_the_times() {
        let warm_up = Duration::from_secs(1);
        let counted = Duration::from_secs(3);
        let pace = Pace::Rate(100.0);
        let mut plan = Plan { pace, warm_up, counted, ..Plan::new(Kind::Produce, "", "") };
        let batch = plan.batch_bytes();
        for (batches, expected) in [(400, (1000, 3000, false)), (200, (500, 1500, true))] {
            let is_cut = limit(&mut plan, batches * batch);
            assert_eq!((plan.warm_up.as_millis(), plan.counted.as_millis(), is_cut), expected);
        }
    }

    #[test]
    fn the_nearest_percent_is_found() {
        assert_eq!(pictures::nearest(&[10, 40, 100], 50), Some(40));
        assert_eq!(pictures::nearest(&[], 50), None);
    }
}
