//! Compares servers that stay up, so that Kafka is warmed up once and measured in many turns.
//!
//! A server is paused (`SIGSTOP`) between its turns, so it does deferred work in its own time.
//! [`alternation`](super::alternation) orders the turns, and [`Entrant::measure`] measures each.
//!
//! # Figures
//!
//! A contender has these for each `turn`, which the report treats as a round.
//!
//! | figure | holds |
//! |---|---|
//! | `throughput` | bytes/s of batches, after the lead-in |
//! | `cpu_per_gb`, `cpu_per_batch` | of its process, less Java's compilers and the connecting |
//! | `machine_cpu_per_gb` | at full speed: the machine's busy time less the generator's |
//! | `memory` | the most that was resident during the load |
//! | `generator_busy` | the share of its core that the load generator needed |
//! | `produce_p99` and so on | at a fixed rate: from when a request was due to its response |
//! | `generator_late_p99` | at a fixed rate: how late one request in a hundred was sent |
//! | `compiler_share` | of Kafka's CPU time that Java's compilers took |

use std::fs;
use std::path::PathBuf;
use std::slice;
use std::time::{Duration, Instant};

use uringlog::client::NewTopic;

use super::contender::{Cores, Launch, MEMORY_EVERY, compiler_cpu, run_on, settle_within};
use super::findings::MEMORY;
use super::setup::Setup;
use super::work::create_topic;
use crate::cell::rounds::order;
use crate::cell::{Context, EngineName};
use crate::engines::server::{FLOOR, KAFKA_NO_SYNC, Server, block_on};
use crate::engines::topic::await_partitions;
use crate::engines::usage::{Watcher, memory_of};
use crate::experiments::device::{Meter, Traffic};
use crate::experiments::load::drive::{drive_whole, drive_whole_after};
use crate::experiments::load::{Measured, Pace, Plan};
use crate::failure::{DoingTo, ExperimentError};
use crate::measure::{f64_of, machine_cpu, process_cpu, u64_of};
use crate::record::{Recorder, unit};

/// Kafka is warm when Java's compilers take less than this share of its CPU time in two consecutive
/// turns.
const WARM_COMPILER_SHARE: f64 = 0.02;
/// The longest wait for a server to become idle. Writing out and syncing 10,000 partitions takes
/// seconds.
const QUIET_AFTER_MAX: Duration = Duration::from_secs(10);
/// The longest wait until the files of a deleted topic are gone.
const DELETION_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The paused servers of a comparison, each with the name that its figures get.
pub struct Servers(Vec<(&'static str, Server)>);

/// A paused server under the name that its figures get. Kafka with and without syncs is one
/// server, whose topics differ.
#[derive(Clone, Copy)]
pub struct Entrant<'a> {
    pub name: &'static str,
    pub server: &'a Server,
}

/// A server's work and its cost, from being resumed to being paused.
pub struct Turn<Outcome = Produced> {
    pub outcome: Outcome,
    pub cpu: CpuTimes,
    pub device: Traffic,
}

/// CPU times since some moment.
#[derive(Clone, Copy, Default)]
pub struct CpuTimes {
    /// This includes `compilers`.
    pub server: Duration,
    compilers: Duration,
    /// The busy time of all cores, which includes the other three.
    machine: Duration,
    harness: Duration,
}

/// The outcome of [`Entrant::turn`].
pub struct Produced {
    measured: Measured,
    /// The most bytes that were resident in the server during the load.
    memory: u64,
}

impl Servers {
    /// Starts the cell's engines on the servers' core, and pauses them.
    pub fn start(
        context: &Context,
        cores: &Cores,
        launch: Launch<'_>,
    ) -> Result<Servers, ExperimentError> {
        let mut servers = Vec::new();
        for setup in Setup::of_engines(context) {
            servers.push((setup.name, setup.start(context, cores, launch, None)?));
        }
        Ok(Servers(servers))
    }

    /// Starts a uringlog for each setup, and pauses it. All shards run on the servers' core,
    /// because cores differ: one takes the device's interrupts. Other threads may use any core.
    pub fn start_setups(
        context: &Context,
        cores: &Cores,
        setups: &[Setup],
    ) -> Result<Servers, ExperimentError> {
        run_on(cores.of_server())?;
        let mut servers = Vec::new();
        // The server that starts first gets the first blocks of the device for its journal.
        for at in order(setups.len(), context.round) {
            let Setup { name, engine, settings } = setups[at];
            let server = Server::start_as(context, engine, name, settings)?;
            server.pause()?;
            server.spread_over(&cores.all)?;
            servers.push((name, server));
        }
        run_on(cores.of_clients())?;
        Ok(Servers(servers))
    }

    /// Returns one entrant for each server.
    pub fn entrants(&self) -> Vec<Entrant<'_>> {
        self.0.iter().map(|(name, server)| Entrant { name, server }).collect()
    }

    /// Like [`Servers::entrants`], but Kafka takes part a second time, with syncs.
    pub fn entrants_with_syncing_kafka(&self) -> Vec<Entrant<'_>> {
        let mut entrants = self.entrants();
        if let Some(kafka) = entrants.iter().copied().find(Entrant::is_kafka) {
            entrants.push(Entrant { name: EngineName::Kafka.name(), ..kafka });
        }
        entrants
    }

    /// Kills the servers and removes their data.
    pub fn discard(self) -> Result<(), ExperimentError> {
        self.0.into_iter().try_for_each(|(_, server)| server.discard())
    }
}

impl<'a> Entrant<'a> {
    /// Pauses the only server of a cell, which runs the cell's engine.
    pub fn alone(context: &Context, server: &'a Server) -> Result<Entrant<'a>, ExperimentError> {
        let engine = context.engine().expect("a cell with one server has an engine");
        server.pause()?;
        Ok(Entrant { name: engine.name(), server })
    }

    pub fn topic(&self, plan: &Plan) -> String {
        format!("{}-{}", plan.topic, self.name)
    }

    /// Returns the folders of the partitions of the plan's topic.
    pub fn folders(&self, plan: &Plan) -> Vec<PathBuf> {
        let folder = |partition| self.server.data.join(format!("{}-{partition}", self.topic(plan)));
        (0..plan.partitions).map(folder).collect()
    }

    /// Creates the plan's topic. The floor has no topics, and takes batches for any.
    pub fn create_topic(&self, context: &Context, plan: &Plan) -> Result<(), ExperimentError> {
        if self.name == FLOOR {
            return Ok(());
        }
        let mut configs = plan.topic_settings.clone();
        if self.name == EngineName::Kafka.name() {
            configs.push(("flush.messages".to_owned(), "1".to_owned()));
        }
        let name = self.topic(plan);
        let partitions = plan.partitions;
        self.server.resume()?;
        create_topic(self.server, NewTopic { name, partitions, replication_factor: 1, configs })?;
        self.settle(context)?;
        self.server.pause()
    }

    /// Waits until the plan's topic serves. Kafka reports its start before it leads its partitions.
    pub fn await_topic(&self, context: &Context, plan: &Plan) -> Result<(), ExperimentError> {
        self.server.resume()?;
        block_on(async {
            let client = self.server.client().await?;
            Ok(await_partitions(&client, &self.topic(plan), 0..plan.partitions).await?)
        })?;
        self.settle(context)?;
        self.server.pause()
    }

    /// Deletes the plan's topic, and waits until its files are gone.
    pub fn delete_topic(&self, context: &Context, plan: &Plan) -> Result<(), ExperimentError> {
        if self.name == FLOOR {
            return Ok(());
        }
        let topic = self.topic(plan);
        self.server.resume()?;
        block_on(async { Ok(self.server.client().await?.delete_topic(&topic).await?) })?;
        let deadline = Instant::now() + DELETION_MAX;
        while !self.sweep_folders_of(&topic)? {
            context.check()?;
            if deadline < Instant::now() {
                return Err(ExperimentError::Wrong(format!("the files of {topic} stay")));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        self.settle(context)?;
        self.server.pause()
    }

    /// Returns whether all folders of a deleted topic are gone. uringlog renames them at once, but
    /// removes them only after seconds, so the harness does that in its place.
    fn sweep_folders_of(&self, topic: &str) -> Result<bool, ExperimentError> {
        let data = &self.server.data;
        let mut are_all_gone = true;
        for entry in fs::read_dir(data).doing_to("list", data)?.flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if !name.starts_with(topic) {
                continue;
            }
            let may_remove = !self.is_kafka() && name.ends_with("-delete");
            let is_removed = may_remove && fs::remove_dir_all(entry.path()).is_ok();
            are_all_gone &= is_removed;
        }
        Ok(are_all_gone)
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
    /// `turn` returns the share of Java's compilers in the turn's CPU time.
    pub fn warm_up(
        &self,
        context: &Context,
        cores: &Cores,
        mut turn: impl FnMut() -> Result<f64, ExperimentError>,
    ) -> Result<(), ExperimentError> {
        if !self.is_kafka() {
            return turn().map(drop);
        }
        let time = Duration::from_millis(context.parameters.number("kafka_warm_up_ms"));
        let until = Instant::now() + time;
        self.server.spread_over(&cores.all)?;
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

    /// Runs a plan as one turn, which begins and ends with an idle server and a clean page cache.
    /// The CPU time for connecting does not count, because a real client connects only once.
    pub fn turn(&self, context: &Context, plan: &Plan) -> Result<Turn, ExperimentError> {
        let mut connecting = CpuTimes::default();
        let mut turn = self.measure(context, || {
            self.settle(context)?;
            let pid = self.server.pid();
            let watcher = Watcher::start(MEMORY_EVERY, move || memory_of(pid))?;
            let before = CpuTimes::read(self.server);
            let when_connected = || connecting = CpuTimes::read(self.server).less(before);
            let measured = drive_whole_after(context, self.own_plan(plan), when_connected)?;
            let samples = watcher.read().into_iter().flatten().chain(memory_of(pid));
            let memory = samples.max().unwrap_or_default();
            self.settle(context)?;
            Ok(Produced { measured, memory })
        })?;
        turn.cpu = turn.cpu.less(connecting);
        Ok(turn)
    }

    /// Runs `work` as one turn. CPU time counts from resuming the server to pausing it, so work
    /// that it put off in its previous turn counts here.
    pub fn measure<Outcome>(
        &self,
        context: &Context,
        work: impl FnOnce() -> Result<Outcome, ExperimentError>,
    ) -> Result<Turn<Outcome>, ExperimentError> {
        let server = self.server;
        let before = CpuTimes::read(server);
        let meter = Meter::start(&context.folder);
        server.resume()?;
        let outcome = work()?;
        server.pause()?;
        let cpu = CpuTimes::read(server).less(before);
        Ok(Turn { outcome, cpu, device: meter.stop() })
    }

    /// Runs a plan against the server, which must not be paused.
    pub fn drive(&self, context: &Context, plan: &Plan) -> Result<Measured, ExperimentError> {
        drive_whole(context, self.own_plan(plan))
    }

    /// Returns the plan with this entrant's address and topic.
    pub fn own_plan(&self, plan: &Plan) -> Plan {
        let bootstrap = self.server.address_for(plan.certificate.as_ref()).to_owned();
        let topic = self.topic(plan);
        // The floor gives out no producer ids.
        let is_idempotent = plan.is_idempotent && self.name != FLOOR;
        Plan { bootstrap, topic, is_idempotent, ..plan.clone() }
    }

    /// Waits until the server is idle and the page cache is clean.
    pub fn settle(&self, context: &Context) -> Result<(), ExperimentError> {
        settle_within(context, slice::from_ref(self.server), QUIET_AFTER_MAX)
    }
}

impl CpuTimes {
    fn read(server: &Server) -> CpuTimes {
        CpuTimes {
            server: server.cpu(),
            compilers: compiler_cpu(server),
            machine: machine_cpu(),
            harness: process_cpu(),
        }
    }

    fn less(self, other: CpuTimes) -> CpuTimes {
        CpuTimes {
            server: self.server.saturating_sub(other.server),
            compilers: self.compilers.saturating_sub(other.compilers),
            machine: self.machine.saturating_sub(other.machine),
            harness: self.harness.saturating_sub(other.harness),
        }
    }
}

impl Turn {
    /// Returns the bytes of all batches, including those of the lead-in.
    pub fn bytes(&self) -> u64 {
        self.outcome.measured.tally.bytes_ever()
    }

    /// Returns the number of requests, including those of the lead-in.
    pub fn requests(&self) -> u64 {
        self.outcome.measured.tally.responses()
    }

    pub fn compiler_share(&self) -> f64 {
        self.cpu.compilers.div_duration_f64(self.cpu.server)
    }

    pub fn record(&self, recorder: &mut Recorder, is_kafka: bool) {
        let Produced { measured, memory } = &self.outcome;
        let Measured { plan, tally, .. } = measured;
        let ns_per = |cpu: Duration, count: u64| {
            cpu.saturating_sub(self.cpu.compilers).as_secs_f64() * 1e9 / f64_of(count.max(1))
        };
        let CpuTimes { server, machine, harness, .. } = self.cpu;
        let batches = tally.responses() * u64_of(plan.request_batches);
        recorder.figure("throughput", measured.bytes_rate(), unit::BYTES_PER_SECOND);
        recorder.figure("cpu_per_gb", ns_per(server, self.bytes()), unit::CPU_SECONDS_PER_GB);
        recorder.figure("cpu_per_batch", ns_per(server, batches), unit::NS);
        recorder.figure("memory", *memory, MEMORY);
        recorder.figure("generator_busy", measured.busy(), unit::RATIO);
        self.device.record(recorder, self.bytes());
        if let Pace::Rate(_) = plan.pace {
            recorder.latency("produce", &tally.latencies);
            recorder.figure("generator_late_p99", tally.late_p99(), unit::NS.told());
        } else {
            let machine = ns_per(machine.saturating_sub(harness), self.bytes());
            recorder.figure("machine_cpu_per_gb", machine, unit::CPU_SECONDS_PER_GB);
        }
        if is_kafka {
            recorder.figure("compiler_share", self.compiler_share(), unit::RATIO);
        }
    }
}
