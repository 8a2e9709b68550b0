//! Measures one `Variant` of appending at one `Cell` (partition count and batch size).

use std::cell::Cell as Shared;
use std::fmt;
use std::path::Path;
use std::rc::Rc;
use std::str::FromStr;
use std::thread;
use std::time::{Duration, Instant};

use uringlog::disk::Disk;
use uringlog::disk::plain::PlainDisk;
use uringlog::format::properties::DirectoryId;
use uringlog::log::manager::journal::JournalCounters;
use uringlog::ring::{RingCounters, RingDisk, RingOptions, sync_range};
use uringlog::shard::journals::prepare_journals;
use uringlog::shard::{JournalFile, JournalMode, JournalOptions};
use uringlog::{ByteCount, Durability, RecordBatch, now};

use super::shard::{Handed, Shard, Turned, remove_logs};
use super::steps::{CountedRing, StepDisk};
use crate::engines::batches;
use crate::experiments::page_cache::sync_file_system;
use crate::experiments::uring::sizes;
use crate::experiments::warm::Warm;
use crate::failure::{Doing, ExperimentError};
use crate::measure::{self, Traced, Traces};
use crate::record::Latency;

/// The default number of uncounted turns before the measurement.
const FIRST_TURNS: u32 = 3;
/// Files that a disk may have open: three for each partition, and the journal.
const FILES_MAX: u16 = 8192;
/// Bytes of a batch around the value of its only record: header, lengths, attributes, deltas.
const BATCH_BYTES_AROUND_MAX: usize = 61 + 15;

/// How batches become durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Variant {
    /// Chains on the ring, each ending in an fdatasync.
    Linked,
    /// Steps on the ring without links: each is submitted when the one before it has finished.
    Unlinked,
    /// The ring and the commit journal.
    Journal,
    /// A loop of system calls, one for each piece of a write, an fdatasync for each plan.
    Pwrite,
    /// A loop of system calls, one (`pwritev`) for each write, an fdatasync for each plan: the
    /// plain-file engine.
    Serial,
    /// System calls, the syncs on threads.
    Pool,
    /// System calls and the commit journal.
    PlainJournal,
    /// System calls and the commit journal, with its writes and all syncs on threads.
    PoolJournal,
}

const NAMES: [(Variant, &str); 8] = [
    (Variant::Linked, "linked"),
    (Variant::Unlinked, "unlinked"),
    (Variant::Journal, "journal"),
    (Variant::Pwrite, "pwrite"),
    (Variant::Serial, "serial"),
    (Variant::Pool, "pool"),
    (Variant::PlainJournal, "plain-journal"),
    (Variant::PoolJournal, "pool-journal"),
];

impl Variant {
    /// The names of all variants.
    pub const NAMES: &[&str] = &{
        let mut names = [""; NAMES.len()];
        let mut at = 0;
        while at < NAMES.len() {
            names[at] = NAMES[at].1;
            at += 1;
        }
        names
    };

    /// Every one.
    pub fn all() -> impl Iterator<Item = Variant> {
        NAMES.iter().map(|pair| pair.0)
    }

    /// As the command line names it.
    pub fn name(self) -> &'static str {
        NAMES.iter().find(|(variant, _)| *variant == self).map_or("", |pair| pair.1)
    }

    /// Whether plans run on io_uring.
    pub fn is_ring(self) -> bool {
        matches!(self, Variant::Linked | Variant::Unlinked | Variant::Journal)
    }

    /// Whether there is a commit journal.
    pub fn has_journal(self) -> bool {
        matches!(self, Variant::Journal | Variant::PlainJournal | Variant::PoolJournal)
    }

    /// Creates the variant's disk. A disk on the ring copies its counters to `counters`, and may be
    /// used only by the calling thread.
    fn disk(self, counters: &Rc<Shared<RingCounters>>) -> Result<Box<dyn Disk>, ExperimentError> {
        let ring = || {
            let options = RingOptions { files_max: u32::from(FILES_MAX), ..RingOptions::default() };
            let ring = RingDisk::new(options);
            let ring = ring.map_err(|error| ExperimentError::Wrong(error.to_string()))?;
            Ok::<_, ExperimentError>(CountedRing::new(ring, counters.clone()))
        };
        let plain = || PlainDisk::new(usize::from(FILES_MAX), None);
        Ok(match self {
            Variant::Linked | Variant::Journal => Box::new(ring()?),
            Variant::Unlinked => Box::new(StepDisk::new(ring()?)),
            Variant::Pwrite => Box::new(StepDisk::new(plain()).piece_by_piece()),
            Variant::Serial | Variant::PlainJournal => Box::new(plain()),
            Variant::Pool | Variant::PoolJournal => {
                let mut disk = plain();
                disk.work_in_background(sync_range).doing("make the pool of threads")?;
                disk.sync_appends_in_background();
                Box::new(disk)
            }
        })
    }
}

/// How many partitions get a batch of which size in each turn.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Cell {
    pub partitions: u32,
    pub batch_bytes: usize,
}

impl Cell {
    pub fn turn_bytes(self) -> u64 {
        u64::from(self.partitions) * measure::u64_of(self.batch_bytes)
    }
}

impl FromStr for Cell {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (partitions, bytes) = text.split_once('x').ok_or("want PARTITIONSxBYTES")?;
        let partitions = partitions.trim().parse().map_err(|_| "PARTITIONS is a number")?;
        let batch_bytes = measure::usize_of(sizes::bytes(bytes)?);
        if !(1..=2000).contains(&partitions) {
            return Err("1 to 2000 partitions".to_owned());
        }
        if !(128..=1 << 20).contains(&batch_bytes) {
            return Err("a batch has 128 bytes to 1 MB".to_owned());
        }
        Ok(Cell { partitions, batch_bytes })
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} x {}", self.partitions, sizes::shown(self.batch_bytes))
    }
}

/// When a run is over, and what it runs with.
#[derive(Clone, Copy)]
pub struct Limits {
    /// Bytes in batches after which it is over.
    pub bytes: u64,
    /// Time after which it is over all the same.
    pub time: Duration,
    /// The core of the shard's thread and, as in the server, of its kernel workers.
    pub core: Option<usize>,
    /// The durability mode of the logs.
    pub durability: Durability,
    /// Batches that each partition gets in a turn.
    pub batches: u32,
    /// Whether a partition's batches of a turn make one plan; otherwise the next one is appended
    /// when the one before it is acknowledged.
    pub is_grouped: bool,
    /// Whether memory for the files is touched before the run.
    pub is_warmed: bool,
    /// Turns before those that are counted: files are made in them.
    pub first_turns: u32,
}

impl Default for Limits {
    /// One batch a turn in the device mode, as fast as it goes for a second.
    fn default() -> Limits {
        Limits {
            bytes: u64::MAX,
            time: Duration::from_secs(1),
            core: None,
            durability: Durability::Device,
            batches: 1,
            is_grouped: true,
            is_warmed: false,
            first_turns: FIRST_TURNS,
        }
    }
}

/// The measurements of a run.
pub struct Measured {
    pub turns: u64,
    pub batches: u64,
    pub bytes: u64,
    /// Time of the run, without that in which its batches were made.
    pub wall: Duration,
    /// CPU time of the process, kernel workers and sync threads included, without that in which
    /// batches were made and memory was touched.
    pub cpu: Duration,
    /// Share of all cores' time that everybody else took, the kernel's own threads included.
    pub others: f64,
    /// The time of each turn.
    pub latency: Latency,
    /// The time of each turn during which files were synced to free the journal's space. `quiet`
    /// has the other turns.
    pub settling: Latency,
    pub quiet: Latency,
    pub handed: Handed,
    pub journal: JournalCounters,
    /// The ring's chains, entries and enters; zeros without one.
    pub ring: [u64; 3],
    /// The counts of the kernel's tracepoints, including those of the pool's threads.
    pub traced: Traced,
    /// Threads that the kernel ran for the ring at the end.
    pub workers: usize,
    /// Whether the time limit ended the run before it reached the byte limit.
    pub is_cut: bool,
}

/// Makes the journal ready, or starts it anew.
pub fn prepare(root: &Path, options: JournalOptions) -> Result<JournalFile, ExperimentError> {
    let options = JournalOptions { mode: JournalMode::Always, ..options };
    let prepared = prepare_journals(root, DirectoryId([0; 16]), 1, options);
    let (files, _) = prepared.map_err(|reason| ExperimentError::Wrong(reason.to_string()))?;
    Ok(files.into_iter().next().expect("one for the one shard"))
}

/// Runs a variant on a thread of its own.
pub fn run(
    root: &Path,
    variant: Variant,
    cell: Cell,
    limits: Limits,
    options: JournalOptions,
) -> Result<Measured, ExperimentError> {
    let journal = match variant.has_journal() {
        true => Some(prepare(root, options)?),
        false => None,
    };
    let warm = limits.is_warmed.then(|| Warm::touch(limits.bytes));
    let measured = thread::scope(|scope| {
        let shard = scope.spawn(|| measure(root, variant, cell, limits, journal, warm.as_ref()));
        shard
            .join()
            .unwrap_or_else(|_| Err(ExperimentError::Wrong("the shard panicked".to_owned())))
    });
    drop(warm);
    remove_logs(root, cell.partitions)?;
    sync_file_system(root)?;
    measured
}

fn measure(
    root: &Path,
    variant: Variant,
    cell: Cell,
    limits: Limits,
    journal: Option<JournalFile>,
    warm: Option<&Warm>,
) -> Result<Measured, ExperimentError> {
    let traces = Traces::of_this_thread();
    let counters: Rc<Shared<RingCounters>> = Rc::default();
    if let Some(core) = limits.core {
        measure::pin(core)?;
    }
    // As in the server, the ring's workers stay with the shard, and the pool runs on any core.
    let disk = variant.disk(&counters)?;
    let mut shard = Shard::create(disk, root, cell.partitions, limits.durability, journal)?;
    let mut maker = Maker::new(cell);
    for _ in 0..limits.first_turns {
        maker.make();
        shard.turn(&mut maker.batches)?;
    }
    sync_file_system(root)?;
    let before = counters.get();
    let start = traces.start();
    let mut measured = drive(&mut shard, &mut maker, limits, warm)?;
    measured.traced = traces.since(start);
    let after = counters.get();
    measured.ring =
        [after.chains - before.chains, after.sqes - before.sqes, after.enters - before.enters];
    measured.workers = measure::kernel_workers();
    Ok(measured)
}

fn drive(
    shard: &mut Shard,
    maker: &mut Maker,
    limits: Limits,
    warm: Option<&Warm>,
) -> Result<Measured, ExperimentError> {
    shard.take_handed();
    let journal = shard.journal_counters();
    let warm_so_far = || warm.map_or(Duration::ZERO, Warm::cpu);
    let cpu = measure::process_cpu();
    let warm_cpu = warm_so_far();
    let machine_cpu = measure::machine_cpu();
    maker.wall = Duration::ZERO;
    maker.cpu = Duration::ZERO;
    let [mut latency, mut settling, mut quiet] = [(); 3].map(|()| Latency::new());
    let started = Instant::now();
    let mut bytes = 0;
    let mut is_cut = false;
    while bytes < limits.bytes && !is_cut {
        let turned = one_turn(shard, maker, limits)?;
        latency.record(turned.took);
        let which = if turned.is_syncing_segments { &mut settling } else { &mut quiet };
        which.record(turned.took);
        bytes += maker.cell.turn_bytes() * u64::from(limits.batches);
        if let Some(warm) = warm {
            warm.used(bytes);
        }
        is_cut = limits.time <= started.elapsed().saturating_sub(maker.wall);
    }
    let elapsed = started.elapsed();
    let own = measure::process_cpu().saturating_sub(cpu);
    let others = measure::machine_cpu().saturating_sub(machine_cpu).saturating_sub(own);
    let cores = measure::f64_of(measure::u64_of(measure::cores()));
    let turns = latency.total().len();
    Ok(Measured {
        turns,
        batches: turns * u64::from(maker.cell.partitions) * u64::from(limits.batches),
        bytes,
        wall: elapsed.saturating_sub(maker.wall),
        cpu: own.saturating_sub(maker.cpu + warm_so_far().saturating_sub(warm_cpu)),
        others: others.as_secs_f64() / elapsed.as_secs_f64() / cores,
        latency,
        settling,
        quiet,
        ring: [0; 3],
        traced: Traced::default(),
        workers: 0,
        handed: shard.take_handed(),
        journal: counted_since(shard.journal_counters(), journal),
        is_cut: is_cut && bytes < limits.bytes,
    })
}

/// Appends a turn's batches: all at once if they are grouped, otherwise one per partition at a
/// time.
fn one_turn(
    shard: &mut Shard,
    maker: &mut Maker,
    limits: Limits,
) -> Result<Turned, ExperimentError> {
    for _ in 0..limits.batches {
        maker.make();
    }
    if limits.is_grouped {
        return shard.turn(&mut maker.batches);
    }
    let logs = maker.batches.len() / measure::usize_of(u64::from(limits.batches));
    let mut whole = Turned { took: Duration::ZERO, is_syncing_segments: false };
    while !maker.batches.is_empty() {
        let mut one = maker.batches.drain(..logs).collect();
        let turned = shard.turn(&mut one)?;
        whole.took += turned.took;
        whole.is_syncing_segments |= turned.is_syncing_segments;
    }
    Ok(whole)
}

fn counted_since(after: JournalCounters, before: JournalCounters) -> JournalCounters {
    JournalCounters {
        records: after.records - before.records,
        plans: after.plans - before.plans,
        overlapping: after.overlapping - before.overlapping,
        copied: after.copied - before.copied,
        written: after.written - before.written,
        full: after.full - before.full,
        large: after.large - before.large,
        segment_syncs: after.segment_syncs - before.segment_syncs,
    }
}

/// Makes the batches of each turn, outside of what is measured.
pub struct Maker {
    cell: Cell,
    value: Vec<u8>,
    pub batches: Vec<RecordBatch>,
    /// Time and CPU time that it took so far.
    wall: Duration,
    cpu: Duration,
}

impl Maker {
    pub fn new(cell: Cell) -> Maker {
        let bytes = cell.batch_bytes.saturating_sub(BATCH_BYTES_AROUND_MAX).max(1);
        let value = batches::bytes(bytes, 0x2545_f491_4f6c_dd1d);
        Maker { cell, value, batches: Vec::new(), wall: Duration::ZERO, cpu: Duration::ZERO }
    }

    /// One batch with one record for each partition.
    pub fn make(&mut self) {
        let started = Instant::now();
        let cpu = measure::thread_cpu();
        let batch = batches::uniform(&[&self.value], now());
        self.batches.extend((0..self.cell.partitions).map(|_| batches::copy(&batch)));
        self.wall += started.elapsed();
        self.cpu += measure::thread_cpu().saturating_sub(cpu);
    }
}

/// Journal settings as the command line says them.
pub fn journal_options(bytes: u64, plan_bytes_max: u64) -> JournalOptions {
    JournalOptions {
        mode: JournalMode::Always,
        bytes: ByteCount(bytes),
        plan_bytes_max: ByteCount(plan_bytes_max),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every variant, on whatever the temporary folder lies on.
    #[test]
    fn every_variant_makes_every_batch_durable() {
        if crate::refusal::lacks_io_uring() {
            return;
        }
        let folder = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).expect("a folder");
        let cell = Cell { partitions: 3, batch_bytes: 20_000 };
        let time = Duration::from_secs(60);
        let limits = Limits { bytes: 3_000_000, time, ..Limits::default() };
        for (variant, name) in NAMES {
            let options = journal_options(1 << 20, 64 << 10);
            let measured = run(folder.path(), variant, cell, limits, options);
            let measured = measured.unwrap_or_else(|failure| panic!("{name}: {failure}"));
            assert_eq!(measured.turns, 50, "{name}");
            assert_eq!(measured.batches, 150, "{name}");
            let settled = measured.settling.total().len() + measured.quiet.total().len();
            assert_eq!(settled, measured.turns, "{name}");
            match variant.has_journal() {
                // The journal wraps several times, so files are synced on its behalf.
                true => {
                    assert!(0 < measured.journal.segment_syncs, "{name}");
                    assert!(measured.journal.records >= 1, "{name}");
                    assert_eq!(measured.handed.durable_writes, measured.journal.records, "{name}");
                }
                false => assert_eq!(measured.handed.syncs, 150, "{name}: one for each plan"),
            }
        }
    }

    #[test]
    fn batches_are_as_long_as_they_are_said_to_be() {
        for batch_bytes in [1 << 10, 16 << 10, 1 << 20] {
            let mut maker = Maker::new(Cell { partitions: 2, batch_bytes });
            maker.make();
            assert_eq!(maker.batches.len(), 2);
            let real = maker.batches[0].as_bytes().len();
            assert!((batch_bytes - 16..=batch_bytes).contains(&real), "{real}");
        }
    }
}
