//! One turn of a server with a light producer, consumers that catch up, or both.

use std::thread;
use std::time::{Duration, Instant};

use uringlog::ring::affinity::allowed_cores;

use super::backlog::{Backlog, Received};
use crate::cell::Context;
use crate::experiments::busy_cores::BusyCores;
use crate::experiments::device::{self, Meter, Traffic};
use crate::experiments::load::{Measured, Plan};
use crate::experiments::loads::contender::compiler_cpu;
use crate::experiments::loads::reads::Load;
use crate::experiments::loads::steady::Entrant;
use crate::experiments::page_cache;
use crate::failure::ExperimentError;
use crate::measure::{f64_of, process_cpu, u64_of};
use crate::parameters::Scale;
use crate::record::{Recorder, unit};

/// The longest wait for a device to finish its reads. Another program may keep it reading.
const READ_AHEAD_WAIT_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The clients that take part in a turn.
#[derive(Clone, Copy)]
pub struct Clients<'a> {
    pub producer: Option<&'a Plan>,
    pub consumers: Option<&'a Load>,
    /// The cores that another program keeps busy meanwhile.
    pub busy_cores: &'a [usize],
}

/// The work of the clients, and its cost.
pub struct Turn {
    /// The share of Java's compilers in the server's CPU time.
    pub compiler_share: f64,
    served: Served,
    read_bytes: u64,
    pub device: Traffic,
}

/// The results of the clients that took part.
struct Served {
    producer: Option<Measured>,
    consumers: Vec<Received>,
    /// The share of their cores that the clients needed.
    busy: f64,
}

impl Turn {
    /// Resumes the server for a turn.
    pub fn take(
        context: &Context,
        entrant: &Entrant<'_>,
        clients: Clients<'_>,
    ) -> Result<Turn, ExperimentError> {
        let server = entrant.server;
        server.resume()?;
        entrant.settle(context)?;
        let mut backlogs = Vec::new();
        if let Some(load) = clients.consumers {
            for partition in 0..load.consumers {
                backlogs.push(Backlog::cold(entrant, load, partition)?);
            }
        }

        let cpu_before = server.cpu();
        let compilers_before = compiler_cpu(server);
        let read_before = page_cache::device_bytes_of(server.pid());
        let meter = Meter::start(&context.folder);
        let busy_cores = BusyCores::start(clients.busy_cores)?;
        let served = run_clients(context, entrant, clients.producer, &backlogs)?;
        drop(busy_cores);
        await_read_ahead(context)?;
        entrant.settle(context)?;
        server.pause()?;

        let cpu = server.cpu().saturating_sub(cpu_before);
        let compilers = compiler_cpu(server).saturating_sub(compilers_before);
        Ok(Turn {
            compiler_share: compilers.div_duration_f64(cpu),
            served,
            read_bytes: page_cache::device_bytes_of(server.pid()).saturating_sub(read_before),
            device: meter.stop(),
        })
    }

    pub fn record(&self, recorder: &mut Recorder) {
        let Served { producer, consumers, busy } = &self.served;
        recorder.figure("generator_busy", *busy, unit::RATIO);
        let mut client_bytes = consumers.iter().map(|received| received.bytes).sum();
        if let Some(Measured { tally, .. }) = producer {
            client_bytes += tally.bytes_ever();
            recorder.latency("produce", &tally.latencies);
            recorder.figure("generator_late_p99", tally.late_p99(), unit::NS.told());
        }
        if !consumers.is_empty() {
            let throughput: f64 = consumers.iter().map(|received| received.bytes_per_second).sum();
            recorder.figure("throughput", throughput, unit::BYTES_PER_SECOND);
            recorder.figure("read_bytes", self.read_bytes, unit::BYTES.told());
        }
        self.device.record(recorder, client_bytes);
    }
}

/// Each consumer has a thread, so that the producer's schedule does not wait for large responses,
/// and the other consumers go on while one drops its pages.
fn run_clients(
    context: &Context,
    entrant: &Entrant<'_>,
    producer: Option<&Plan>,
    backlogs: &[Backlog<'_>],
) -> Result<Served, ExperimentError> {
    let thread_count = backlogs.len() + usize::from(producer.is_some());
    let cores = f64_of(u64_of(thread_count.min(allowed_cores().len())));
    let started = Instant::now();
    let cpu_before = process_cpu();
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for backlog in backlogs {
            threads.push(scope.spawn(|| backlog.consume(context)));
        }
        let producer = producer.map(|plan| entrant.drive(context, plan)).transpose()?;
        let mut consumers = Vec::new();
        for thread in threads {
            consumers.push(thread.join().expect("a consumer does not panic")?);
        }
        let cpu = process_cpu().saturating_sub(cpu_before);
        let busy = cpu.div_duration_f64(started.elapsed()) / cores;
        Ok(Served { producer, consumers, busy })
    })
}

/// On a slow disk, read-ahead outlasts its consumers by seconds, and would delay the next turn.
fn await_read_ahead(context: &Context) -> Result<(), ExperimentError> {
    // A quick run is not to wait for what other programs read.
    if context.scale == Scale::Quick {
        return Ok(());
    }
    let deadline = Instant::now() + READ_AHEAD_WAIT_MAX;
    while device::is_reading(&context.folder) && Instant::now() < deadline {
        context.check()?;
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
