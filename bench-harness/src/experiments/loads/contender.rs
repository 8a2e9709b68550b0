//! An engine's server in its cgroup and on its cores, and what it spends on a piece of work.

use std::fs;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::slice;
use std::time::{Duration, Instant};

use rustix::thread::{CpuSet, sched_setaffinity};
use uringlog::ring::affinity::allowed_cores;

use crate::cell::{Context, EngineName};
use crate::engines::cgroup::Cgroup;
use crate::engines::server::tls::Certificate;
use crate::engines::server::{SHARDS, Server, Surroundings};
use crate::engines::usage::{Watcher, memory_of};
use crate::experiments::device::{Meter, Traffic};
use crate::experiments::page_cache;
use crate::failure::{Doing, DoingTo, ExperimentError};
use crate::measure::{f64_of, machine_cpu, process_cpu};
use crate::parameters::{Parameter, Scale, number, same};
use crate::record::{Latency, Recorder};

/// The name differs from `shards` of `cores` and `scale`, because one `--set` applies to all
/// experiments of a run, and those two take a list.
pub const SERVER_SHARDS: Parameter =
    number("server_shards", same(1), 1..=256, "", "of uringlog, which share the server's core");

/// A server counts as idle if it uses next to no CPU for this long. That is longer than uringlog
/// waits before it writes out its cache.
const QUIET: Duration = Duration::from_millis(30);
const QUIET_AFTER_MAX: Duration = Duration::from_secs(1);
pub const MEMORY_EVERY: Duration = Duration::from_millis(200);

const KAFKA: [(&str, &str); 5] = [
    // Otherwise its controller fences a broker that was paused for 9 s.
    ("broker.session.timeout.ms", "3600000"),
    // The kernel sizes the buffers, as it does uringlog's.
    ("socket.send.buffer.bytes", "-1"),
    ("socket.receive.buffer.bytes", "-1"),
    // Each I/O thread waits for its own sync, so Kafka gets as many as the pool of plain files has.
    ("num.io.threads", "32"),
    // Nothing is compacted here, and the default takes 128 MiB of the heap.
    ("log.cleaner.dedupe.buffer.size", "2097152"),
];

/// The cores that the harness may use. Servers run on the first ones, and clients on the others, or
/// on the last if there are no others.
pub struct Cores {
    pub all: Vec<usize>,
    server_count: usize,
}

/// How a server is started, besides its engine and its cores.
#[derive(Clone, Copy, Default)]
pub struct Launch<'a> {
    pub settings: &'a [(&'a str, &'a str)],
    /// Whether the server gets all cores, and chooses its number of shards.
    pub has_all_cores: bool,
    /// With a certificate the server also has a listener with TLS.
    pub certificate: Option<&'a Certificate>,
}

/// One of the servers that are compared. It is paused, except in [`Contender::awake`].
pub struct Contender<'a> {
    pub engine: EngineName,
    pub server: Server,
    pub cgroup: Option<&'a Cgroup>,
}

/// The data that clients moved, and their times.
#[derive(Default)]
pub struct Moved {
    pub bytes: u64,
    pub time: Duration,
    /// The bytes that were produced while consumers drained a backlog of `bytes`.
    pub bytes_beside: u64,
    pub deleted_bytes: u64,
    /// The CPU time of clients that are processes of their own.
    pub outside_cpu: Duration,
    pub latency: Latency,
    /// The p99 of the generator's delay in sending a request, in nanoseconds.
    pub late_p99: u64,
}

/// The data that a contender moved at a point and the resources that it used, over all its turns.
#[derive(Default)]
pub struct Spent {
    pub moved: Moved,
    pub cpu: Duration,
    pub compiler_cpu: Duration,
    pub machine_cpu: Duration,
    pub harness_cpu: Duration,
    pub read_bytes: u64,
    pub device: Traffic,
    pub memory: u64,
    pub memory_with_cache: Option<u64>,
}

impl Cores {
    /// Returns the cores of the calling thread, of which a server gets one.
    pub fn allowed() -> Cores {
        Cores { all: allowed_cores(), server_count: 1 }
    }

    /// Returns the same cores, of which a server gets `count` if there are that many.
    pub fn with_server_on(&self, count: usize) -> Cores {
        Cores { all: self.all.clone(), server_count: count.min(self.all.len()) }
    }

    /// Claims the cores as uringlog does, by binding an abstract socket for each. Otherwise the
    /// first server alone would pin its shards.
    pub fn claim(&self) -> Vec<UnixDatagram> {
        let name = |core: &usize| SocketAddr::from_abstract_name(format!("uringlog/core/{core}"));
        self.all.iter().filter_map(|core| UnixDatagram::bind_addr(&name(core).ok()?).ok()).collect()
    }

    pub fn of_server(&self) -> &[usize] {
        &self.all[..self.server_count]
    }

    pub fn of_clients(&self) -> &[usize] {
        &self.all[self.server_count.min(self.all.len() - 1)..]
    }
}

impl<'a> Launch<'a> {
    pub fn with(settings: &'a [(&'a str, &'a str)]) -> Launch<'a> {
        Launch { settings, ..Launch::default() }
    }
}

impl Moved {
    pub fn per_second(&self) -> f64 {
        f64_of(self.bytes) / self.time.as_secs_f64()
    }
}

impl<'a> Contender<'a> {
    /// Starts a server whose retention runs within every turn.
    pub fn start(
        context: &Context,
        engine: EngineName,
        cgroup: Option<&'a Cgroup>,
        cores: &Cores,
        has_all: bool,
    ) -> Result<Contender<'a>, ExperimentError> {
        let often = (context.parameters.number("turn_ms") / 2).to_string();
        let settings = [
            ("log.initial.task.delay.ms", "0"),
            ("log.retention.check.interval.ms", often.as_str()),
            ("log.segment.delete.delay.ms", often.as_str()),
        ];
        let launch = Launch { settings: &settings, has_all_cores: has_all, certificate: None };
        Contender::start_with(context, engine, cgroup, cores, launch)
    }

    /// Starts a server and pauses it. Leaves the calling thread on the clients' cores, and Kafka on
    /// all, for its warm-up.
    pub fn start_with(
        context: &Context,
        engine: EngineName,
        cgroup: Option<&'a Cgroup>,
        cores: &Cores,
        launch: Launch<'_>,
    ) -> Result<Contender<'a>, ExperimentError> {
        let mut settings = launch.settings.to_vec();
        let is_kafka = engine == EngineName::Kafka;
        if is_kafka {
            settings.retain(|(name, _)| *name != SHARDS);
            // The last value of a setting counts.
            settings.splice(..0, KAFKA);
        } else {
            // By default a timed probe decides, which could give the engines different write paths.
            settings.push(("journal.enable", "true"));
            // A start writes the whole journal, so a quick run gets a small one.
            settings
                .extend((context.scale == Scale::Quick).then_some(("journal.bytes", "4194304")));
            settings.extend(launch.has_all_cores.then_some((SHARDS, "")));
        }
        let heap = kafka_heap_bytes(context) >> 20;
        // In smaller G1 regions each request of 1 MB would be a humongous object.
        let java = format!(
            "-Xms{heap}m -Xmx{heap}m -XX:+AlwaysPreTouch -XX:G1HeapRegionSize=4m \
             -XX:ActiveProcessorCount={}",
            cores.server_count,
        );
        let surroundings =
            Surroundings { cgroup, java: Some(java), certificate: launch.certificate.cloned() };
        let own = if is_kafka || launch.has_all_cores { &cores.all } else { cores.of_server() };
        run_on(own)?;
        let _claims = (1 < own.len() && !is_kafka).then(|| cores.claim());
        let server = Server::start_in(context, engine, &settings, &surroundings)?;
        run_on(cores.of_clients())?;
        server.pause()?;
        Ok(Contender { engine, server, cgroup })
    }

    /// Ends the server, and deletes its records.
    pub fn remove(self) -> Result<(), ExperimentError> {
        let data = self.server.data.clone();
        self.server.kill()?;
        fs::remove_dir_all(&data).doing_to("remove", &data)
    }

    /// Lets the server run for as long as the work takes.
    pub fn awake<T>(
        &self,
        work: impl FnOnce() -> Result<T, ExperimentError>,
    ) -> Result<T, ExperimentError> {
        self.server.resume()?;
        let done = work()?;
        self.server.pause()?;
        Ok(done)
    }

    /// Runs the work, and adds what it costs to `spent`.
    pub fn count(
        &self,
        context: &Context,
        spent: &mut Spent,
        work: impl FnOnce(&mut Moved) -> Result<(), ExperimentError>,
    ) -> Result<(), ExperimentError> {
        let mut memory_with_cache = None;
        spent.count(context, slice::from_ref(&self.server), |moved| {
            work(moved).inspect(|()| memory_with_cache = self.cgroup.map(Cgroup::used_bytes))
        })?;
        spent.memory_with_cache = memory_with_cache;
        Ok(())
    }

    pub fn settle(&self, context: &Context) -> Result<(), ExperimentError> {
        settle(context, slice::from_ref(&self.server))
    }
}

impl Spent {
    /// Records the device's requests and bytes.
    pub fn record_device(&self, recorder: &mut Recorder) {
        self.device.record(recorder, self.moved.bytes + self.moved.bytes_beside);
    }

    /// Adds what the work costs the servers, with whatever they and the kernel have put off.
    pub fn count(
        &mut self,
        context: &Context,
        servers: &[Server],
        work: impl FnOnce(&mut Moved) -> Result<(), ExperimentError>,
    ) -> Result<(), ExperimentError> {
        let pids = Vec::from_iter(servers.iter().map(Server::pid));
        let resident = move || pids.iter().copied().map(memory_of).sum::<Option<u64>>();
        let read =
            || servers.iter().map(|server| page_cache::device_bytes_of(server.pid())).sum::<u64>();
        let compilers = || servers.iter().map(compiler_cpu).sum::<Duration>();
        let clocks = || [cpu(servers), compilers(), machine_cpu(), process_cpu()];
        settle(context, servers)?;
        let memory = Watcher::start(MEMORY_EVERY, resident.clone())?;
        let before = clocks();
        let read_before = read();
        let meter = Meter::start(&context.folder);
        work(&mut self.moved)?;
        let last = resident();
        self.memory = memory.read().into_iter().flatten().chain(last).fold(self.memory, u64::max);
        settle(context, servers)?;
        let sums =
            [&mut self.cpu, &mut self.compiler_cpu, &mut self.machine_cpu, &mut self.harness_cpu];
        for (sum, (after, before)) in sums.into_iter().zip(clocks().into_iter().zip(before)) {
            *sum += after.saturating_sub(before);
        }
        self.read_bytes += read().saturating_sub(read_before);
        self.device.append(meter.stop());
        Ok(())
    }
}

pub fn kafka_heap_bytes(context: &Context) -> u64 {
    context.parameters.number("memory_cap") / 2
}

/// Waits until the servers are idle and the page cache is clean.
pub fn settle(context: &Context, servers: &[Server]) -> Result<(), ExperimentError> {
    settle_within(context, servers, QUIET_AFTER_MAX)
}

/// Like [`settle`], for servers that may be busy for as long as `patience`.
pub fn settle_within(
    context: &Context,
    servers: &[Server],
    patience: Duration,
) -> Result<(), ExperimentError> {
    let until = Instant::now() + patience;
    loop {
        context.check()?;
        let before = cpu(servers);
        std::thread::sleep(QUIET);
        if cpu(servers).saturating_sub(before) < QUIET / 10 || until < Instant::now() {
            break;
        }
    }
    // A quick run is not to wait for what other programs have written.
    if context.scale == Scale::Quick {
        return Ok(());
    }
    page_cache::sync_file_system(&context.folder)
}

fn cpu(servers: &[Server]) -> Duration {
    servers.iter().map(Server::cpu).sum()
}

/// The CPU time of Java's compiler threads so far, in ticks of 10 ms.
pub fn compiler_cpu(server: &Server) -> Duration {
    let threads = fs::read_dir(format!("/proc/{}/task", server.pid().as_raw_nonzero()));
    let ticks = threads.into_iter().flatten().flatten().filter_map(|thread| {
        let stat = fs::read_to_string(thread.path().join("stat")).ok()?;
        let (_, fields) =
            stat.rsplit_once(") ").filter(|halves| halves.0.contains("CompilerThre"))?;
        let times = fields.split(' ').skip(11).take(2);
        times.map(|ticks| ticks.parse::<u64>().ok()).sum::<Option<u64>>()
    });
    Duration::from_millis(10 * ticks.sum::<u64>())
}

/// Confines the calling thread, and so whatever it starts, to these cores.
pub fn run_on(cores: &[usize]) -> Result<(), ExperimentError> {
    let mut set = CpuSet::new();
    cores.iter().for_each(|core| set.set(*core));
    sched_setaffinity(None, &set).doing("choose the cores of a thread")
}
