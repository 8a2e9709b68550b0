//! What does replication cost three uringlog brokers, and three of Apache Kafka?
//!
//! Kafka's warm-up takes minutes, so one cell has all contenders and all their turns. Each product
//! has one cluster, with topics that sync and topics that do not.
//!
//! # Figures
//!
//! For each contender and `turn`; a byte counts once, however many replicas it has:
//!
//! | figure | holds |
//! |---|---|
//! | `throughput` | bytes/s that were acknowledged at full speed |
//! | `cpu_per_gb` | of the three brokers at full speed, less Java's compilers |
//! | `machine_cpu_per_gb` | the machine's busy time less the clients' and the compilers' |
//! | `memory` | the most that was resident in the three together |
//! | `compiler_share` | of the brokers' CPU time that Java's compilers took |
//! | `paced_cpu_per_gb`, `paced_p50`, `paced_p99` | at `rate`, if the contender kept up |
//! | `paced_compiler_share`, `generator_late_p99` | what disturbed those |

use std::time::{Duration, Instant};

use uringlog::client::NewTopic;

use super::load::drive::drive_whole;
use super::load::{IDEMPOTENT, Kind, Measured, Pace, Plan, Reach, kind_of_producers};
use super::loads::contender::{Cores, Spent, settle};
use super::warm;
use crate::cell::rounds::order;
use crate::cell::{Context, EngineName, Experiment, Mode};
use crate::engines::server::cluster::Cluster;
use crate::engines::server::{KAFKA_NO_SYNC, Server, URING_NO_SYNC, block_on};
use crate::engines::stored::{self, StoredBatch};
use crate::engines::topic::await_partitions;
use crate::failure::ExperimentError;
use crate::measure::{f64_of, u64_of};
use crate::parameters::{Parameter, Scaled, number, scaled};
use crate::record::{Better, Recorder, Unit, unit};

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "cluster",
    question: "What do three brokers cost with acks=all, against three of Kafka?",
    parameters: PARAMETERS,
    engines: &[],
    modes: &[Mode::Device],
    file_systems: true,
    seconds: Scaled { quick: 70, normal: 550, full: 2500 },
    run,
};

const MB: u64 = 1_000_000;
const PARAMETERS: &[Parameter] = &[
    number("partitions", scaled(3, 12, 12), 1..=1000, "", "each with three replicas"),
    number("producers", scaled(3, 24, 24), 1..=1000, "", "each of which writes to one partition"),
    IDEMPOTENT,
    number("turns", scaled(1, 5, 30), 1..=1000, "", "of each contender"),
    number(
        "turn_ms",
        scaled(300, 3000, 6000),
        10..=60_000,
        "ms",
        "at full speed; 2.5 times that at `rate`",
    ),
    number(
        "turn_bytes",
        scaled(8 * MB, 300 * MB, 1000 * MB),
        MB..=100_000 * MB,
        "bytes",
        "at which the time at full speed ends early",
    ),
    number("rate", scaled(MB, 3 * MB, 3 * MB), 100_000..=1000 * MB, "bytes/s", "for latencies"),
    number("kafka_warm_up_ms", scaled(0, 180_000, 600_000), 0..=3_600_000, "ms", "of load"),
    warm::REST,
];

const MEMORY: Unit = Unit { name: "bytes", better: Better::Lower };
/// Just under 16,384 bytes, the `batch.size` of Kafka's Java client.
const BATCH_RECORDS: usize = 16;
const RECORD_BYTES: usize = 1010;
const BATCH_BYTES: u64 = 16_384;
/// That client's default too.
const IN_FLIGHT: usize = 5;
/// Kafka's default, which puts a topic of uringlog into page-cache mode.
const NO_SYNCS: (&str, &str) = ("flush.messages", "9223372036854775807");
/// Bounds the disk space of the warm-up.
const WARM_UP_TURNS_OF_A_TOPIC: usize = 3;
/// How long uringlog may take to write out its cache.
const WRITTEN_AFTER_MAX: Duration = Duration::from_secs(10);

struct Contender<'a> {
    context: &'a Context,
    name: &'static str,
    cluster: &'a Cluster,
    /// The setting that its topics have besides the common ones.
    setting: Option<(&'static str, &'static str)>,
}

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    if !context.engines.contains(&EngineName::Kafka) {
        return Err(ExperimentError::Skipped(
            "it needs Kafka; add --engines uring,kafka".to_owned(),
        ));
    }
    notes(context, recorder);
    let kafka = Cluster::start(context, EngineName::Kafka)?;
    let plain = Contender { context, name: KAFKA_NO_SYNC, cluster: &kafka, setting: None };
    let synced = Contender { name: "kafka", setting: Some(("flush.messages", "1")), ..plain };
    warm_up([&plain, &plain, &synced])?;
    kafka.pause()?;
    let _claims = Cores::allowed().claim();
    let ours = Cluster::start(context, EngineName::Uring)?;
    ours.pause()?;
    let durable = Contender { name: "uring", cluster: &ours, ..plain };
    let cached = Contender { name: URING_NO_SYNC, setting: Some(NO_SYNCS), ..durable };
    let contenders = [durable, cached, plain, synced];
    take_turns(context, recorder, &contenders, |contender, turn, recorder| {
        contender
            .with_topic(&format!("turn-{turn}"), |topic| contender.at_full_speed(topic, recorder))
    })?;
    // The fixed rate comes last and keeps its topics, because a deletion disturbs the disk.
    warm::rest(context);
    take_turns(context, recorder, &contenders, |contender, turn, recorder| {
        let topic = format!("{}-paced", contender.name);
        if turn == 0 {
            contender.create_topic(&topic)?;
            contender.flat_out(&topic, 4)?;
        }
        contender.at_rate(&topic, recorder)
    })
}

fn take_turns(
    context: &Context,
    recorder: &mut Recorder,
    contenders: &[Contender<'_>],
    work: impl Fn(&Contender<'_>, u32, &mut Recorder) -> Result<(), ExperimentError>,
) -> Result<(), ExperimentError> {
    let turns = context.parameters.length("turns");
    let progress = context.progress(u64_of(turns), "turns");
    for turn in (0..).take(turns) {
        recorder.vary("turn", turn);
        for contender in order(contenders.len(), turn).into_iter().map(|at| &contenders[at]) {
            recorder.as_engine(contender.name);
            contender.cluster.resume()?;
            work(contender, turn, recorder)?;
            contender.cluster.pause()?;
            recorder.flush();
        }
        progress.advance(1);
    }
    Ok(())
}

fn warm_up(kafka: [&Contender<'_>; 3]) -> Result<(), ExperimentError> {
    let time = Duration::from_millis(kafka[0].number("kafka_warm_up_ms"));
    let started = Instant::now();
    for (number, contender) in
        kafka.iter().cycle().enumerate().take_while(|_| started.elapsed() < time)
    {
        contender.with_topic(&format!("warm-up-{number}"), |topic| {
            (0..WARM_UP_TURNS_OF_A_TOPIC)
                .try_for_each(|_| contender.flat_out(topic, 1).map(drop))?;
            // A light load takes other paths, and leaves the compilers more of the cores.
            contender.load(topic, contender.pace(), Duration::ZERO, contender.turn_time()).map(drop)
        })?;
    }
    Ok(())
}

impl Contender<'_> {
    fn with_topic(
        &self,
        name: &str,
        work: impl FnOnce(&str) -> Result<(), ExperimentError>,
    ) -> Result<(), ExperimentError> {
        let name = format!("{}-{name}", self.name);
        self.create_topic(&name)?;
        work(&name)?;
        let broker = &self.cluster.brokers[0];
        block_on(async { Ok(broker.client().await?.delete_topic(&name).await?) })?;
        settle(self.context, &self.cluster.brokers)
    }

    fn create_topic(&self, name: &str) -> Result<(), ExperimentError> {
        let partitions = self.context.parameters.small("partitions");
        // An acknowledgement then needs all three, whatever becomes of the ISR.
        let configs = [("min.insync.replicas", "3"), ("file.delete.delay.ms", "0")];
        let configs = configs.into_iter().chain(self.setting);
        let configs = configs.map(|config| (config.0.to_owned(), config.1.to_owned())).collect();
        let topic = NewTopic { name: name.to_owned(), partitions, replication_factor: 3, configs };
        let broker = &self.cluster.brokers[0];
        block_on(async {
            let client = broker.client().await?;
            client.create_topic(&topic).await?;
            Ok(await_partitions(&client, name, 0..partitions).await?)
        })
    }

    fn at_full_speed(&self, topic: &str, recorder: &mut Recorder) -> Result<(), ExperimentError> {
        let context = self.context;
        let brokers = self.cluster.brokers.as_slice();
        warm::touch_and_free(3 * self.number("turn_bytes"));
        let lead_in = self.flat_out(topic, 4)?.tally.bytes();
        let mut fast = Spent::default();
        fast.count(context, brokers, |moved| {
            let measured = self.flat_out(topic, 1)?;
            moved.bytes = measured.tally.bytes();
            moved.time = measured.after;
            Ok(())
        })?;
        recorder.vary("load", "full speed");
        record(recorder, &fast);
        fast.record_device(recorder);
        let bytes = lead_in + fast.moved.bytes;
        let stored = brokers.iter().map(|broker| self.stored(broker, topic, bytes));
        let stored = stored.collect::<Result<Vec<u64>, ExperimentError>>()?;
        let source = "each broker's files have all that was acknowledged, with valid CRCs";
        recorder.expect("stored_bytes", stored, vec![bytes; brokers.len()], source);
        Ok(())
    }

    fn at_rate(&self, topic: &str, recorder: &mut Recorder) -> Result<(), ExperimentError> {
        let mut paced = Spent::default();
        let mut reached = 0.0;
        let time = self.turn_time();
        paced.count(self.context, &self.cluster.brokers, |moved| {
            let measured = self.load(topic, self.pace(), time / 4, time * 5 / 2)?;
            reached = measured.bytes_rate();
            moved.bytes = measured.tally.bytes_ever();
            moved.late_p99 = measured.tally.late_p99();
            moved.latency = measured.tally.latencies;
            Ok(())
        })?;
        recorder.vary("load", "paced");
        paced.record_device(recorder);
        if 0.95 * f64_of(self.number("rate")) <= reached {
            recorder.figure(
                "paced_cpu_per_gb",
                per_gb(paced.cpu, &paced),
                unit::CPU_SECONDS_PER_GB,
            );
            recorder.latency("paced", &paced.moved.latency);
        }
        let share = paced.compiler_cpu.div_duration_f64(paced.cpu);
        recorder.figure("paced_compiler_share", share, unit::RATIO);
        recorder.figure("generator_late_p99", paced.moved.late_p99, unit::NS.told());
        Ok(())
    }

    fn pace(&self) -> Pace {
        Pace::Rate(f64_of(self.number("rate")) / f64_of(BATCH_BYTES))
    }

    /// For one part in so many of a turn.
    fn flat_out(&self, topic: &str, parts: u32) -> Result<Measured, ExperimentError> {
        let requests_max = self.number("turn_bytes") / BATCH_BYTES / u64::from(parts);
        self.load(topic, Pace::Closed { requests_max }, Duration::ZERO, self.turn_time() / parts)
    }

    fn load(
        &self,
        topic: &str,
        pace: Pace,
        warm_up: Duration,
        counted: Duration,
    ) -> Result<Measured, ExperimentError> {
        let plan = Plan {
            partitions: self.context.parameters.small("partitions"),
            pace,
            connections: self.context.parameters.small("producers"),
            reach: Reach::OnePartition,
            is_idempotent: self.context.parameters.flag(IDEMPOTENT.name),
            in_flight: IN_FLIGHT,
            batch_records: BATCH_RECORDS,
            record_bytes: RECORD_BYTES,
            warm_up,
            counted,
            ..Plan::new(Kind::Produce, &self.cluster.brokers[0].address, topic)
        };
        drive_whole(self.context, plan)
    }

    /// The bytes of the topic's batches in a broker's files, once they are as many as expected.
    fn stored(&self, broker: &Server, topic: &str, expected: u64) -> Result<u64, ExperimentError> {
        let until = Instant::now() + WRITTEN_AFTER_MAX;
        let of_partition = |number| -> Result<u64, ExperimentError> {
            let batches = stored::batches(&broker.data.join(format!("{topic}-{number}")))?;
            Ok(batches.iter().map(StoredBatch::bytes).sum())
        };
        loop {
            let found: Result<u64, ExperimentError> =
                (0..self.context.parameters.small("partitions")).map(of_partition).sum();
            if found.as_ref().is_ok_and(|actual| *actual == expected) || until < Instant::now() {
                return found;
            }
            settle(self.context, &self.cluster.brokers)?;
        }
    }

    fn turn_time(&self) -> Duration {
        Duration::from_millis(self.number("turn_ms"))
    }

    fn number(&self, name: &str) -> u64 {
        self.context.parameters.number(name)
    }
}

fn per_gb(cpu: Duration, of: &Spent) -> f64 {
    cpu.saturating_sub(of.compiler_cpu).as_secs_f64() * 1e9 / f64_of(of.moved.bytes)
}

fn record(recorder: &mut Recorder, fast: &Spent) {
    let machine = fast.machine_cpu.saturating_sub(fast.harness_cpu);
    recorder.figure("throughput", fast.moved.per_second(), unit::BYTES_PER_SECOND);
    recorder.figure("cpu_per_gb", per_gb(fast.cpu, fast), unit::CPU_SECONDS_PER_GB);
    recorder.figure("machine_cpu_per_gb", per_gb(machine, fast), unit::CPU_SECONDS_PER_GB);
    recorder.figure("memory", fast.memory, MEMORY);
    recorder.figure("compiler_share", fast.compiler_cpu.div_duration_f64(fast.cpu), unit::RATIO);
}

/// The method, for the report.
fn notes(context: &Context, recorder: &mut Recorder) {
    let number = |name: &str| context.parameters.number(name);
    let seconds = f64_of(number("turn_ms")) / 1e3;
    recorder.note(&format!(
        "Each cluster has three brokers and an Apache Kafka controller. {} producers, each with \
         {IN_FLIGHT} requests in flight, write batches of 16 KB with `acks=all` to {} partitions \
         that have three replicas and a minimum ISR of three. The producers are {}.",
        number("producers"),
        number("partitions"),
        kind_of_producers(context),
    ));
    recorder.note(&format!(
        "The contenders take turns in changing order, and are paused in between. They have {} \
         rounds of up to {seconds} s at full speed, then as many of {} s at the fixed rate. After \
         each turn at full speed, the files of all three brokers must have every acknowledged \
         byte.",
        number("turns"),
        2.5 * seconds,
    ));
    recorder.note(&format!(
        "uringlog has one shard a broker. Kafka has a heap of 1 GiB a broker and socket buffers \
         that the kernel sizes, and is warmed up under this load for {} s.",
        number("kafka_warm_up_ms") / 1000,
    ));
    recorder.note(
        "CPU time and memory are those of the three brokers together, and a byte counts once.",
    );
}
