//! The figures, checks and notes of the loads.

use std::fmt::Display;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use super::contender::{Contender, Cores, Spent};
use super::work::{IN_FLIGHT, KEYED_RECORDS, LARGE_FOLDER, Load, at_rate, keyed_batch_bytes};
use crate::cell::{Context, EngineName};
use crate::engines::files;
use crate::experiments::page_cache;
use crate::failure::{DoingTo, ExperimentError};
use crate::measure::{f64_of, file_system, usize_of};
use crate::record::{Better, Recorder, Table, Unit, unit};

const CORES: Unit = Unit { name: "cores", better: Better::None };
pub const MEMORY: Unit = Unit { name: "bytes", better: Better::Lower };
const NEWEST_BYTES: u64 = 4 << 20;

pub struct Findings<'a> {
    recorder: &'a mut Recorder,
    table: Table,
    /// Whether the file system is ext4 or XFS. On others uringlog writes nothing with direct I/O,
    /// and reads may not be counted.
    is_checked: bool,
}

impl<'a> Findings<'a> {
    pub fn new(
        context: &Context,
        recorder: &'a mut Recorder,
    ) -> Result<Findings<'a>, ExperimentError> {
        let is_checked = ["ext4", "xfs"].contains(&file_system(&context.folder)?.as_str());
        if !is_checked {
            recorder.note(
                "On this file system no engine writes directly, and nothing confirms that the \
                 backlog comes from a device.",
            );
        }
        let columns =
            ["load", "engine", "MB/s", "CPU s/GB", "of the machine", "server busy", "clients busy"];
        Ok(Findings { recorder, table: Table::new("at full speed", &columns), is_checked })
    }

    pub fn at_full_speed(
        &mut self,
        name: &str,
        load: Load,
        contender: &Contender<'_>,
        spent: &Spent,
    ) -> Result<(), ExperimentError> {
        let engine = contender.engine;
        let moved = &spent.moved;
        self.recorder.vary("load", name);
        self.recorder.forget("rate");
        self.recorder.as_engine(engine.name());
        let per_gb =
            |cpu: Duration| cpu.as_secs_f64() * 1e9 / f64_of(moved.bytes + moved.bytes_beside);
        let clients = spent.harness_cpu + moved.outside_cpu;
        let speed = if load == Load::Backlog { "drain_throughput" } else { "throughput" };
        let machine = spent.machine_cpu.saturating_sub(clients + spent.compiler_cpu);
        let mut row = vec![name.to_owned(), engine.to_string()];
        for (figure, value, unit) in [
            (speed, moved.per_second(), unit::BYTES_PER_SECOND),
            (
                "cpu_per_gb",
                per_gb(spent.cpu.saturating_sub(spent.compiler_cpu)),
                unit::CPU_SECONDS_PER_GB,
            ),
            ("machine_cpu_per_gb", per_gb(machine), unit::CPU_SECONDS_PER_GB),
            ("server_busy", spent.cpu.div_duration_f64(moved.time), CORES),
            ("client_busy", clients.div_duration_f64(moved.time), CORES),
        ] {
            self.recorder.figure(figure, value, unit);
            row.push(format!("{:.2}", if figure == speed { value / 1e6 } else { value }));
        }
        self.table.row(row);
        self.recorder.figure("memory", spent.memory, MEMORY);
        if let Some(bytes) = spent.memory_with_cache {
            self.recorder.figure("memory_with_cache", bytes, MEMORY.told());
        }
        self.compiler(engine, spent);
        spent.record_device(self.recorder);
        self.check(load, contender, spent)?;
        self.recorder.flush();
        Ok(())
    }

    pub fn at_rate(&mut self, rate: u64, engine: EngineName, spent: &Spent) {
        self.recorder.vary("rate", rate);
        self.recorder.as_engine(engine.name());
        self.recorder.figure("achieved", spent.moved.per_second(), unit::BYTES_PER_SECOND);
        self.compiler(engine, spent);
        spent.record_device(self.recorder);
        self.latencies(spent);
    }

    pub fn finish(self) {
        self.recorder.as_engine("none");
        self.recorder.table(self.table);
    }

    /// Records the figures and checks that show whether the load did what its name says.
    fn check(
        &mut self,
        load: Load,
        of: &Contender<'_>,
        spent: &Spent,
    ) -> Result<(), ExperimentError> {
        let bytes = unit::BYTES.told();
        self.recorder.figure("read_bytes", spent.read_bytes, bytes);
        match load {
            Load::Backlog => {
                self.latencies(spent);
                if self.is_checked {
                    let is_read = spent.moved.bytes / 100 * 98 <= spent.read_bytes;
                    let source = "the server read the backlog from the device";
                    self.recorder.expect("is_cold", is_read, true, source);
                }
            }
            Load::Retention => {
                self.recorder.figure("deleted_bytes", spent.moved.deleted_bytes, bytes)
            }
            Load::Tail(0) if self.is_checked => {
                let share = uncached_share(of)?;
                self.recorder.figure("uncached_share", share, unit::RATIO);
                if matches!(of.engine, EngineName::Uring | EngineName::PlainDirect) {
                    let source = "direct writes leave nothing in the page cache";
                    self.recorder.expect("is_direct", 0.5 < share, true, source);
                }
            }
            Load::KeyedOnAllShards if of.engine != EngineName::Kafka => {
                let files = files::listing(&of.server.data)?;
                let journals = files.iter().filter(|file| file.0.ends_with(".journal"));
                self.recorder.figure("shards", journals.count(), unit::COUNT.told());
            }
            Load::Tail(_) | Load::Keyed | Load::KeyedAt(_) | Load::KeyedOnAllShards => {}
        }
        Ok(())
    }

    fn latencies(&mut self, spent: &Spent) {
        let total = spent.moved.latency.total();
        self.recorder.latency("produce", &spent.moved.latency);
        self.recorder.figure("p50", total.value_at_quantile(0.5), unit::NS);
        self.recorder.figure("p99", total.value_at_quantile(0.99), unit::NS);
        self.recorder.figure("generator_late_p99", spent.moved.late_p99, unit::NS.told());
    }

    fn compiler(&mut self, engine: EngineName, spent: &Spent) {
        if engine == EngineName::Kafka {
            let share = spent.compiler_cpu.div_duration_f64(spent.cpu);
            self.recorder.figure("compiler_share", share, unit::RATIO);
        }
    }
}

/// Reads the end of the log, and returns the share of it that was not in the page cache.
fn uncached_share(contender: &Contender<'_>) -> Result<f64, ExperimentError> {
    let folder = contender.server.data.join(LARGE_FOLDER);
    let segments = files::segments(&folder)?;
    let sizes = segments.iter().filter_map(|segment| Some((segment.base, segment.log?.bytes)));
    let newest = sizes.rev().find(|segment| NEWEST_BYTES <= segment.1);
    let (base, length) =
        newest.ok_or_else(|| ExperimentError::Wrong("the log is empty".to_owned()))?;
    let path = folder.join(format!("{base:020}.log"));
    let mut buffer = vec![0; usize_of(NEWEST_BYTES)];
    let before = page_cache::device_bytes();
    let read =
        File::open(&path).and_then(|file| file.read_exact_at(&mut buffer, length - NEWEST_BYTES));
    read.doing_to("read", &path)?;
    Ok((f64_of(page_cache::device_bytes() - before) / f64_of(NEWEST_BYTES)).min(1.0))
}

/// The method, for the report.
pub fn notes(context: &Context, recorder: &mut Recorder, cores: &Cores) {
    let number = |name: &str| context.parameters.number(name);
    let megabytes = number("turn_bytes") / 1_000_000;
    let often = number("turn_ms") / 2;
    recorder.note(&format!(
        "The servers alternate, in changing order, and are paused in between. Each has one core \
         for all its threads, and the clients have {}. On all shards, servers and clients share \
         all {}, and no shard is pinned. Every batch is durable before it is acknowledged, and a \
         producer has {IN_FLIGHT} requests in flight.",
        if cores.all.len() == 1 { "the same" } else { "the rest" },
        cores.all.len(),
    ));
    recorder.note(&format!(
        "Keyed batches: {} producers each write to all {} partitions, one batch of \
         {KEYED_RECORDS} records and {} bytes in a request, for {} ms at a time, or {} ms at a \
         fixed rate. They are the harness's own, because librdkafka's example has one key and no \
         schedule. A latency counts from when the request was due. No server is offered more than \
         twice its maximum.",
        number("producers"),
        number("keyed_partitions"),
        keyed_batch_bytes(),
        number("turn_ms"),
        at_rate(Duration::from_millis(number("turn_ms"))).as_millis(),
    ));
    recorder.note(&format!(
        "1 MB batches: librdkafka's performance example moves {megabytes} MB of 1,000-byte records \
         at a time through one partition, and the slowest client's time counts. Retention looks \
         every {often} ms, beside twice that amount. The backlog is twice that amount too, and is \
         dropped from the caches; meanwhile the keyed producers write {} MB/s to their topic, \
         and their CPU time counts too.",
        f64_of(number("backlog_rate")) / 1e6,
    ));
    recorder.note(
        "CPU time is that of the server's process with its kernel workers, until it is idle again. \
         Writeback and interrupts run outside it, so the figure that includes them is the whole \
         machine's busy time less the clients'. Memory is what is resident in the process.",
    );
    if context.engines.contains(&EngineName::Kafka) {
        recorder.note(&format!(
            "Kafka has `flush.messages=1`, 32 I/O threads, socket buffers that the kernel sizes, \
             and a JVM that is sized for one core, with a heap of {} MiB that is all resident. In \
             each round it is warmed up until its compilers are nearly idle, for {} s at most. \
             What they still take is left out of its CPU time, but not of its throughput and p99.",
            number("memory_cap") >> 21,
            number("kafka_warm_up_ms") / 1000,
        ));
    }
}

/// Says at once, and notes for the report, that a load cannot run on this machine.
pub fn leave_out(context: &Context, recorder: &mut Recorder, load: &str, why: impl Display) {
    let text = format!("The load `{load}` is left out: {why}.");
    context.tell(&text);
    recorder.note(&text);
}
