//! One turn of a server under a read load, and its figures.

use std::cell::RefCell;
use std::slice;
use std::time::{Duration, Instant, SystemTime};

use futures_util::future::try_join_all;

use super::consumers::{Consumed, Consumer};
use super::{Load, Reading};
use crate::cell::Context;
use crate::engines::server::{Server, block_on};
use crate::engines::usage::memory_of;
use crate::experiments::device::{Meter, Traffic};
use crate::experiments::load::Plan;
use crate::experiments::load::drive::{DRAIN, drive};
use crate::experiments::loads::contender::{compiler_cpu, settle};
use crate::experiments::loads::findings::MEMORY;
use crate::experiments::loads::steady::Entrant;
use crate::experiments::page_cache;
use crate::failure::ExperimentError;
use crate::measure::{f64_of, machine_cpu, process_cpu, u64_of};
use crate::record::{Recorder, unit};

/// The interval at which a turn checks whether it is over, or interrupted.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// The work of the consumers, and its cost.
pub struct Turn {
    consumed: Consumed,
    before: Clocks,
    after: Clocks,
    device: Traffic,
    /// The server's resident bytes when the turn ended.
    memory: u64,
}

/// The counters at one moment.
struct Clocks {
    wall: Instant,
    server: Duration,
    compilers: Duration,
    machine: Duration,
    harness: Duration,
    read_bytes: u64,
}

impl Turn {
    /// Resumes the server for a turn. The clocks start when all consumers have their sessions.
    pub fn take(
        context: &Context,
        entrant: &Entrant<'_>,
        load: &Load,
    ) -> Result<Turn, ExperimentError> {
        let server = entrant.server;
        let topic = entrant.topic(&load.producers);
        let plan = Plan { bootstrap: server.address.clone(), topic, ..load.producers.clone() };
        server.resume()?;
        let turn = block_on(async {
            let open = |number| Consumer::open(server, &plan.topic, load, number);
            let mut consumers = try_join_all((0..load.consumers).map(open)).await?;
            settle(context, slice::from_ref(server))?;
            for folder in entrant.folders(&load.producers) {
                match load.reading {
                    Reading::Repeatedly => page_cache::load_logs(&folder)?,
                    Reading::OnceCold | Reading::Replay { .. } => page_cache::drop_folder(&folder)?,
                    Reading::AtTail | Reading::Start { .. } => {}
                }
            }
            let consumed = RefCell::new(Consumed::new(SystemTime::now() + plan.warm_up));
            let meter = Meter::start(&context.folder);
            let before = Clocks::read(server);
            let consuming = consumers.iter_mut().map(|consumer| consumer.consume(&consumed));
            tokio::select! {
                finished = try_join_all(consuming) => drop(finished?),
                ended = until_end(context, load, &plan, &consumed) => ended?,
            }
            let after = Clocks::read(server);
            let device = meter.stop();
            let memory = memory_of(server.pid()).unwrap_or_default();
            try_join_all(consumers.into_iter().map(Consumer::close)).await?;
            Ok(Turn { consumed: consumed.into_inner(), before, after, device, memory })
        })?;
        server.pause()?;
        Ok(turn)
    }

    pub fn compiler_share(&self) -> f64 {
        self.spent(|clocks| clocks.compilers) / self.spent(|clocks| clocks.server)
    }

    pub fn record(&self, recorder: &mut Recorder, entrant: &Entrant<'_>, load: &Load) {
        let Consumed { responses, batches, bytes, latency, .. } = &self.consumed;
        let seconds = (self.after.wall - self.before.wall).as_secs_f64();
        let compilers = self.spent(|clocks| clocks.compilers);
        let harness = self.spent(|clocks| clocks.harness);
        let server = (self.spent(|clocks| clocks.server) - compilers).max(0.0);
        // On loopback, the client's core may pay for work that another server does itself.
        let total = (self.spent(|clocks| clocks.machine) - compilers).max(0.0);
        let responses = f64_of(*responses.max(&1));
        let gigabytes = f64_of(*bytes.max(&1)) / 1e9;
        let read_bytes = self.after.read_bytes.saturating_sub(self.before.read_bytes);
        recorder.figure("throughput", f64_of(*bytes) / seconds, unit::BYTES_PER_SECOND);
        recorder.figure("cpu_per_gb", server / gigabytes, unit::CPU_SECONDS_PER_GB);
        recorder.figure("total_cpu_per_gb", total / gigabytes, unit::CPU_SECONDS_PER_GB);
        recorder.figure("cpu_per_response", server * 1e9 / responses, unit::NS);
        recorder.figure("total_cpu_per_response", total * 1e9 / responses, unit::NS);
        recorder.figure("server_busy", server / seconds, unit::RATIO);
        recorder.figure("generator_busy", harness / seconds, unit::RATIO);
        recorder.figure("memory", self.memory, MEMORY);
        recorder.figure("consumed_batches", *batches, unit::COUNT.told());
        recorder.figure("read_bytes", read_bytes, unit::BYTES.told());
        self.device.record(recorder, *bytes);
        let name = if load.reading == Reading::AtTail { "end_to_end" } else { "fetch" };
        recorder.latency(name, latency);
        if entrant.is_kafka() {
            recorder.figure("compiler_share", self.compiler_share(), unit::RATIO);
        }
    }

    /// The seconds by which a clock has advanced.
    fn spent(&self, clock: impl Fn(&Clocks) -> Duration) -> f64 {
        clock(&self.after).saturating_sub(clock(&self.before)).as_secs_f64()
    }
}

impl Clocks {
    fn read(server: &Server) -> Clocks {
        Clocks {
            server: server.cpu(),
            compilers: compiler_cpu(server),
            machine: machine_cpu(),
            harness: process_cpu(),
            read_bytes: page_cache::device_bytes_of(server.pid()),
            wall: Instant::now(),
        }
    }
}

/// Runs beside the consumers until the turn is over, and produces if they are at the tail.
async fn until_end(
    context: &Context,
    load: &Load,
    plan: &Plan,
    consumed: &RefCell<Consumed>,
) -> Result<(), ExperimentError> {
    match load.reading {
        Reading::OnceCold | Reading::Replay { .. } => wait_until(context, || false).await,
        Reading::Repeatedly | Reading::Start { .. } => {
            let end = Instant::now() + Duration::from_millis(context.parameters.number("turn_ms"));
            wait_until(context, || end <= Instant::now()).await
        }
        Reading::AtTail => {
            let measured = drive(plan.clone(), &mut |_, _| context.check()).await?.whole()?;
            let produced = measured.tally.responses() * u64_of(plan.request_batches);
            let expected = produced * u64::from(load.consumers.unsigned_abs());
            let limit = Instant::now() + DRAIN;
            let batches = || consumed.borrow().batches;
            wait_until(context, || expected <= batches() || limit <= Instant::now()).await?;
            match batches() {
                got if got == expected => Ok(()),
                got => Err(ExperimentError::Wrong(format!(
                    "consumers got {got} of {expected} batches"
                ))),
            }
        }
    }
}

pub async fn wait_until(
    context: &Context,
    holds: impl Fn() -> bool,
) -> Result<(), ExperimentError> {
    while !holds() {
        context.check()?;
        tokio::time::sleep(LOOK_EVERY).await;
    }
    Ok(())
}
