//! Starts and stops the server of a step, and checks what the step has cost.

use std::sync::Barrier;
use std::time::{Duration, Instant};

use kafka_protocol::protocol::Request;

use super::directory::{Aged, TOPIC};
use crate::support::process::{Broker, Launch};
use crate::support::wait;

/// The memory that a step may take, which is also the budget of [`Limits::Scarce`].
const MEMORY_BYTES_MAX: u64 = 128 << 20;

/// The default size of the write cache without a budget.
pub const WRITE_CACHE_BYTES: u64 = 256 << 20;

/// The read buffers of both shards without a budget.
pub const READ_BUFFERS_BYTES: u64 = 2 * (64 << 20);

/// The bytes that a step may read besides those that its job needs: metadata, `/proc` and requests.
const OTHER_BYTES_MAX: u64 = 4 << 20;

/// An idle server takes a tenth of a core at most. A shard that spins takes all that it can get.
const IDLE_TIME: Duration = Duration::from_millis(300);
const IDLE_TICKS_MAX: u64 = 3;

/// The limits that the host sets for the server.
#[derive(Clone, Copy, Debug)]
pub enum Limits {
    Default,
    /// 128 MiB of memory and 1,024 descriptors.
    Scarce,
}

impl Limits {
    pub fn apply(self, launch: Launch) -> Launch {
        let launch = launch.shards(2);
        match self {
            Limits::Default => launch,
            Limits::Scarce => launch
                .set(&format!("uringlog.memory.bytes.max={MEMORY_BYTES_MAX}"))
                .wrapped(["prlimit", "--nofile=1024"]),
        }
    }
}

/// Starts the server without its scrubber, whose reads would count for the step, and waits until
/// it serves all partitions.
pub fn start(aged: &Aged, launch: &Launch) -> Broker {
    let broker = launch.clone().set("uringlog.scrub.bytes.per.second=0").start();
    await_served(aged, &broker);
    broker
}

/// Asks for each partition, because a server opens them on demand after a clean stop.
pub fn await_served(aged: &Aged, broker: &Broker) {
    let mut client = broker.connect();
    for partition in aged.partitions() {
        wait::until("the partition is served", || client.list_offset(TOPIC, partition, -1).0 == 0);
    }
}

/// Stops the server, which must not have met any trouble.
pub fn stop(broker: Broker) {
    let began = Instant::now();
    let (stopped, _) = broker.stop();
    println!("    a stop: {:.1?}", began.elapsed());
    assert!(stopped.status.success(), "{}", stopped.output);
    assert!(!stopped.output.contains("ERROR"), "{}", stopped.output);
}

/// Stops the server while clients send request after request. `request` gets a new number each
/// time.
pub fn stop_during<R: Request>(broker: Broker, version: i16, request: impl Fn(u64) -> R + Sync) {
    const CLIENTS: usize = 3;
    let all_have_sent = Barrier::new(CLIENTS + 1);
    std::thread::scope(|scope| {
        for first_number in (0..).take(CLIENTS) {
            let mut client = broker.connect();
            let mut requests = (first_number..).step_by(CLIENTS).map(&request);
            let first_request = requests.next().expect("the numbers do not end");
            client.post(&first_request, version).expect("the server runs");
            let all_have_sent = &all_have_sent;
            scope.spawn(move || {
                all_have_sent.wait();
                requests.try_for_each(|request| {
                    client.collect::<R>(version)?;
                    client.post(&request, version)
                })
            });
        }
        all_have_sent.wait();
        stop(broker);
    });
}

/// The server's counters at the beginning of a step.
pub struct Step {
    name: &'static str,
    began: Instant,
    bytes_read: u64,
    cpu_ticks: u64,
    memory_bytes_max: u64,
}

impl Step {
    /// Begins a step that includes the start of its server.
    pub fn before_start(name: &'static str) -> Step {
        Step {
            name,
            began: Instant::now(),
            bytes_read: 0,
            cpu_ticks: 0,
            memory_bytes_max: MEMORY_BYTES_MAX,
        }
    }

    pub fn begin(name: &'static str, broker: &Broker) -> Step {
        let bytes_read = broker.bytes_read();
        Step { bytes_read, cpu_ticks: broker.cpu_ticks(), ..Step::before_start(name) }
    }

    /// Allows the memory of a full cache or pool, unless a budget has to cover that too.
    pub fn filling(self, bytes: u64, limits: Limits) -> Step {
        match limits {
            Limits::Default => Step { memory_bytes_max: MEMORY_BYTES_MAX + bytes, ..self },
            Limits::Scarce => self,
        }
    }

    /// Checks the step's reads against `needed_bytes`, and the server's memory and descriptors.
    pub fn end(self, aged: &Aged, broker: &Broker, needed_bytes: u64) {
        let Step { name, began, .. } = self;
        let bytes_read = broker.bytes_read() - self.bytes_read;
        let cpu_ticks = broker.cpu_ticks() - self.cpu_ticks;
        // The pages of the program's file are no memory that the server holds.
        let memory_kib = broker.memory_kib("VmHWM") - broker.memory_kib("RssFile");
        let descriptors = broker.descriptors();
        println!(
            "  {name}: {:.1?}, {cpu_ticks} ticks, {} KiB read, {memory_kib} KiB of memory, \
             {descriptors} descriptors",
            began.elapsed(),
            bytes_read >> 10,
        );

        assert!(bytes_read <= needed_bytes + OTHER_BYTES_MAX, "{name}: {bytes_read} bytes read");
        assert!(memory_kib << 10 <= self.memory_bytes_max, "{name}: {memory_kib} KiB of memory");
        // A partition has the three files of its active segment. A step reads up to three of its
        // sealed segments, which may stay open.
        let descriptors_max = 600 + 6 * aged.partitions().len();
        assert!(descriptors <= descriptors_max, "{name}: {descriptors} descriptors");
    }
}

/// Waits until the server rests, which it never does if a shard spins.
pub fn await_idle(broker: &Broker) {
    wait::until("the server is idle", || {
        let ticks_before = broker.cpu_ticks();
        std::thread::sleep(IDLE_TIME);
        broker.cpu_ticks() - ticks_before <= IDLE_TICKS_MAX
    });
}
