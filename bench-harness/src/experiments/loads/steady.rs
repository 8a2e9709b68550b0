//! Compares servers that stay up, so that Kafka is warmed up once and measured in many turns.
//!
//! # Figures
//!
//! Each contender has these for each `turn`, which the report treats as a round.
//!
//! | figure | holds |
//! |---|---|
//! | `throughput` | bytes/s of batches, after the lead-in |
//! | `cpu_per_gb`, `cpu_per_batch` | of the server's process less Java's compilers |
//! | `machine_cpu_per_gb` | at full speed: the machine's busy time less the generator's |
//! | `memory` | resident when the load ends |
//! | `generator_busy` | at full speed: the share of its core that the load generator needed |
//! | `produce_p99` and so on | at a fixed rate: from when a request was due to its response |
//! | `generator_late_p99` | at a fixed rate: how late one request in a hundred was sent |
//! | `compiler_share` | of Kafka's CPU time that Java's compilers took |

use std::slice;
use std::time::{Duration, Instant};

use uringlog::client::NewTopic;

use super::contender::{Contender, Cores, compiler_cpu, settle_within};
use super::findings::MEMORY;
use super::work::create_topic;
use crate::cell::rounds::order;
use crate::cell::{Context, EngineName};
use crate::engines::cgroup::Cgroup;
use crate::engines::server::{KAFKA_NO_SYNC, Server};
use crate::engines::usage::memory_of;
use crate::experiments::load::drive::drive_whole;
use crate::experiments::load::{Measured, Pace, Plan};
use crate::failure::ExperimentError;
use crate::measure::{f64_of, machine_cpu, process_cpu, u64_of};
use crate::record::{Recorder, unit};

/// Kafka is warm when Java's compilers take less than this share of its CPU time in two consecutive
/// turns.
const WARM_COMPILER_SHARE: f64 = 0.02;
/// The longest wait for a server to become idle. Writing out and syncing 10,000 partitions takes
/// seconds.
const QUIET_AFTER_MAX: Duration = Duration::from_secs(10);
/// These undo what the harness otherwise sets for a Kafka that syncs.
const KAFKA_DEFAULTS: [(&str, &str); 2] =
    [("log.flush.interval.messages", "9223372036854775807"), ("num.io.threads", "8")];

/// A paused server under the name that its figures get. Kafka with and without syncs is one
/// server, whose topics differ.
#[derive(Clone, Copy)]
pub struct Entrant<'a> {
    pub name: &'static str,
    pub server: &'a Server,
}

/// What a server has spent from being resumed to being paused.
struct Turn {
    measured: Measured,
    cpu: Duration,
    compiler_cpu: Duration,
    machine_cpu: Duration,
    memory: u64,
}

/// Starts an engine on the servers' core, and pauses it.
pub fn start(
    context: &Context,
    engine: EngineName,
    cgroup: Option<&Cgroup>,
    cores: &Cores,
    settings: &[(&str, &str)],
) -> Result<Server, ExperimentError> {
    let own: &[_] = if engine == EngineName::Kafka { &KAFKA_DEFAULTS } else { &[] };
    let settings = [own, settings].concat();
    Ok(Contender::start_with(context, engine, cgroup, cores, false, &settings)?.server)
}

/// Gives each entrant `count` turns of the plan, in changing order.
pub fn compare(
    context: &Context,
    recorder: &mut Recorder,
    entrants: &[Entrant<'_>],
    plan: &Plan,
    count: usize,
) -> Result<(), ExperimentError> {
    let progress = context.progress(u64_of(count), "turns");
    for number in (0..).take(count) {
        recorder.vary("turn", number);
        for entrant in order(entrants.len(), number).into_iter().map(|at| entrants[at]) {
            recorder.as_engine(entrant.name);
            entrant.turn(context, plan)?.record(recorder, entrant.is_kafka());
        }
        recorder.flush();
        progress.advance(1);
    }
    Ok(())
}

impl Entrant<'_> {
    pub fn topic(&self, plan: &Plan) -> String {
        format!("{}-{}", plan.topic, self.name)
    }

    pub fn create_topic(&self, plan: &Plan) -> Result<(), ExperimentError> {
        let mut configs = plan.topic_settings.clone();
        if self.name == EngineName::Kafka.name() {
            configs.push(("flush.messages".to_owned(), "1".to_owned()));
        }
        let name = self.topic(plan);
        let partitions = plan.partitions;
        self.server.resume()?;
        create_topic(self.server, NewTopic { name, partitions, replication_factor: 1, configs })?;
        self.server.pause()
    }

    /// Sends so many requests at full speed, however long that takes.
    pub fn fill(
        &self,
        context: &Context,
        plan: &Plan,
        requests: u64,
    ) -> Result<(), ExperimentError> {
        self.turn(context, &plan.fill(requests)).map(drop)
    }

    /// Runs one turn that does not count. Kafka gets more, on all cores, while Java compiles.
    pub fn warm_up(
        &self,
        context: &Context,
        cores: &Cores,
        plan: &Plan,
    ) -> Result<(), ExperimentError> {
        self.warm_up_with(context, cores, || Ok(self.turn(context, plan)?.compiler_share()))
    }

    /// Warms up with any kind of turn, which returns the share of Java's compilers in its CPU time.
    pub fn warm_up_with(
        &self,
        context: &Context,
        cores: &Cores,
        turn: impl Fn() -> Result<f64, ExperimentError>,
    ) -> Result<(), ExperimentError> {
        if !self.is_kafka() {
            return turn().map(drop);
        }
        let time = Duration::from_millis(context.parameters.number("kafka_warm_up_ms"));
        let until = Instant::now() + time;
        self.server.spread_over(&cores.0)?;
        let mut quiet_turns = 0;
        loop {
            let is_quiet = turn()? < WARM_COMPILER_SHARE;
            quiet_turns = if is_quiet { quiet_turns + 1 } else { 0 };
            if quiet_turns == 2 || until < Instant::now() {
                break;
            }
        }
        self.server.spread_over(cores.of_server())
    }

    pub fn is_kafka(&self) -> bool {
        [EngineName::Kafka.name(), KAFKA_NO_SYNC].contains(&self.name)
    }

    /// Runs one turn. CPU time counts from resuming the server to pausing it, so work that it put
    /// off in its previous turn counts here.
    fn turn(&self, context: &Context, plan: &Plan) -> Result<Turn, ExperimentError> {
        let server = self.server;
        let settle = || settle_within(context, slice::from_ref(server), QUIET_AFTER_MAX);
        let clocks = || [server.cpu(), compiler_cpu(server), machine_cpu(), process_cpu()];
        let bootstrap = server.address.clone();
        let topic = self.topic(plan);
        let before = clocks();
        server.resume()?;
        settle()?;
        let measured = drive_whole(context, Plan { bootstrap, topic, ..plan.clone() })?;
        let memory = memory_of(server.pid()).unwrap_or_default();
        settle()?;
        server.pause()?;
        let after = clocks();
        let [cpu, compiler_cpu, machine, harness] =
            std::array::from_fn(|at| after[at].saturating_sub(before[at]));
        Ok(Turn {
            measured,
            cpu,
            compiler_cpu,
            machine_cpu: machine.saturating_sub(harness),
            memory,
        })
    }
}

impl Turn {
    fn compiler_share(&self) -> f64 {
        self.compiler_cpu.div_duration_f64(self.cpu)
    }

    fn record(&self, recorder: &mut Recorder, is_kafka: bool) {
        let Measured { plan, tally, .. } = &self.measured;
        let ns_per = |cpu: Duration, count: u64| {
            cpu.saturating_sub(self.compiler_cpu).as_secs_f64() * 1e9 / f64_of(count.max(1))
        };
        let bytes = tally.bytes_ever();
        let batches = tally.responses() * u64_of(plan.request_batches);
        recorder.figure("throughput", self.measured.bytes_rate(), unit::BYTES_PER_SECOND);
        recorder.figure("cpu_per_gb", ns_per(self.cpu, bytes), unit::CPU_SECONDS_PER_GB);
        recorder.figure("cpu_per_batch", ns_per(self.cpu, batches), unit::NS);
        recorder.figure("memory", self.memory, MEMORY);
        if let Pace::Rate(_) = plan.pace {
            recorder.latency("produce", &tally.latencies);
            recorder.figure("generator_late_p99", tally.late_p99(), unit::NS.told());
        } else {
            let machine = ns_per(self.machine_cpu, bytes);
            recorder.figure("machine_cpu_per_gb", machine, unit::CPU_SECONDS_PER_GB);
            recorder.figure("generator_busy", self.measured.busy(), unit::RATIO);
        }
        if is_kafka {
            recorder.figure("compiler_share", self.compiler_share(), unit::RATIO);
        }
    }
}
