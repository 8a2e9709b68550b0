//! Set-ups of a ring, and the depth of its queue: writes of one size, each to the end of a file of
//! its own, `depth` of them at a time; with and without an fdatasync linked after each.
//!
//! This loop isn't the product's: a ring that polls its queue or defers its completions needs
//! another loop than the shard's, which also serves a network. So the loop is the same small one
//! for all set-ups: refill, enter, reap.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use super::cost::{Cost, Named, Outcome, Ratios, Side};
use super::{new_file, point_time};
use crate::cell::Context;
use crate::failure::{Doing, ExperimentError};
use crate::measure::{Traces, u64_of, usize_of};
use crate::record::{Latency, Recorder};
use crate::sys::write_ring::{Append, Appended, RingSetup, WriteRing};

/// The most threads that `Way::Threads` uses.
const THREADS_MAX: usize = 16;
/// Writes to a file end when it reaches this size.
const FILE_BYTES_MAX: u64 = 1 << 30;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    Ring(RingSetup),
    /// `pwrite`, and fdatasync, of one file after the other.
    Calls,
    /// `pwrite` and fdatasync on threads, each with its share of the files.
    Threads,
}

const WAYS: [Named<Way>; 7] = [
    Named { way: Way::Calls, name: "calls", side: Side::Other },
    Named { way: Way::Threads, name: "threads", side: Side::Other },
    Named { way: Way::Ring(RingSetup::Bare), name: "bare", side: Side::Ring },
    Named { way: Way::Ring(RingSetup::Cooperative), name: "coop-taskrun", side: Side::Ring },
    Named { way: Way::Ring(RingSetup::Deferred), name: "defer-taskrun", side: Side::Ring },
    Named { way: Way::Ring(RingSetup::Polled), name: "sqpoll", side: Side::Ring },
    Named { way: Way::Ring(RingSetup::Registered), name: "registered", side: Side::Ring },
];

#[derive(Clone, Copy)]
struct Load {
    depth: u64,
    bytes: u64,
    is_synced: bool,
    time: Duration,
}

/// Every depth, with and without syncs.
pub fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    let mut ratios = Ratios::new("Set-ups of a ring");
    let depths = context.parameters.numbers("depth");
    let total = u64_of(2 * depths.len() * WAYS.len());
    let progress = context.progress(total, "set-ups of a ring");
    for is_synced in [false, true] {
        let sync = if is_synced { "fdatasync" } else { "none" };
        recorder.vary("sync", sync);
        for depth in &depths {
            recorder.vary("depth", *depth);
            let bytes = context.parameters.number("queued_bytes");
            let load = Load { depth: *depth, bytes, is_synced, time: point_time(context) };
            let mut outcomes = Vec::new();
            for way in super::in_turn(context, &WAYS) {
                context.check()?;
                outcomes.extend(measure_way(context, load, way, recorder)?);
                progress.advance(1);
            }
            ratios.point(recorder, &format!("depth {depth}, sync {sync}"), &outcomes);
        }
    }
    ratios.finish(recorder);
    recorder.note(
        "uring, queues: a loop of its own that only writes, since SQPOLL and DEFER_TASKRUN need \
         another loop than the product's. A write's latency counts from when its file was free. \
         `coop-taskrun` has the product's flags; `registered` is that with registered files and \
         buffers. `sqpoll` has a kernel thread that spins on a core, which counts as CPU; its user \
         spins, too, for 100 us before it waits by a call. `threads` are at most 16, each with \
         its share of the files.",
    );
    Ok(())
}

/// Measures and records one way. Returns `None` if the kernel refuses the set-up.
fn measure_way(
    context: &Context,
    load: Load,
    Named { way, name, side }: Named<Way>,
    recorder: &mut Recorder,
) -> Result<Option<Outcome>, ExperimentError> {
    let paths: Vec<PathBuf> =
        (0..load.depth).map(|number| context.folder.join(format!("queue-{number}"))).collect();
    let files: Result<Vec<File>, ExperimentError> =
        paths.iter().map(|path| new_file(path)).collect();
    let files = files?;
    // Tracing is set up before the ring, so that the ring's polling thread is counted too.
    let traces = Traces::of_this_thread();
    let mut ring = match way {
        Way::Ring(setup) => match ring(setup, &files, load) {
            Ok(ring) => Some(ring),
            Err(error) => {
                recorder.note(&format!("uring, queues: {name} is refused here: {error}"));
                paths.iter().try_for_each(|path| super::remove(path))?;
                return Ok(None);
            }
        },
        Way::Calls | Way::Threads => None,
    };
    let cost = Cost::of(&traces, load.bytes, || match (way, &mut ring) {
        (_, Some(ring)) => by_ring(ring, load),
        (Way::Threads, None) => by_threads(&files, load),
        (_, None) => {
            let mut latency = Latency::new();
            by_calls(&files, load, |at, took| latency.record_at(at, took))?;
            Ok(latency)
        }
    })?;
    drop(ring);
    check_files(&files, cost.operations, load.bytes)?;
    paths.iter().try_for_each(|path| super::remove(path))?;
    Ok(Some(cost.record(name, side, "queued_write", recorder)))
}

fn ring(setup: RingSetup, files: &[File], load: Load) -> std::io::Result<WriteRing> {
    let files: std::io::Result<Vec<File>> = files.iter().map(File::try_clone).collect();
    let depth = u32::try_from(load.depth).expect("at most 1,024");
    WriteRing::new(setup, files?, depth, usize_of(load.bytes))
}

/// Checks that the files' total length is what was written.
fn check_files(files: &[File], writes: u64, bytes: u64) -> Result<(), ExperimentError> {
    let mut total = 0;
    for file in files {
        total += file.metadata().doing("look at a file")?.len();
    }
    match total == writes * bytes {
        true => Ok(()),
        false => Err(ExperimentError::Wrong(format!(
            "{writes} writes of {bytes} bytes have left {total} bytes in files"
        ))),
    }
}

fn is_over(started: Instant, load: Load, end: u64) -> bool {
    load.time <= started.elapsed() || FILE_BYTES_MAX <= end
}

fn by_ring(ring: &mut WriteRing, load: Load) -> Result<Latency, ExperimentError> {
    let started = Instant::now();
    let mut latency = Latency::new();
    let count = ring.files().len();
    let mut ends = vec![0; count];
    let mut free_since = vec![started; count];
    let mut idle: Vec<usize> = (0..count).collect();
    let mut over = Vec::new();
    let bytes = u32::try_from(load.bytes).expect("at most 1 MiB");
    loop {
        for file in std::mem::take(&mut idle) {
            if !is_over(started, load, ends[file]) {
                let append = Append { file, at: ends[file], bytes, is_synced: load.is_synced };
                ring.push(append).doing("queue a write")?;
            }
        }
        if ring.under_way() == 0 {
            return Ok(latency);
        }
        ring.submit_and_wait().doing("enter")?;
        ring.reap(&mut over);
        for Appended { append, write, sync } in over.drain(..) {
            if i64::from(write) != i64::from(bytes) || sync != 0 {
                return Err(ExperimentError::Wrong(format!(
                    "a write gave {write}, its sync {sync}"
                )));
            }
            ends[append.file] += load.bytes;
            let now = Instant::now();
            latency.record(now - free_since[append.file]);
            free_since[append.file] = now;
            idle.push(append.file);
        }
    }
}

fn by_calls(
    files: &[File],
    load: Load,
    mut record: impl FnMut(Duration, Duration),
) -> Result<(), ExperimentError> {
    let started = Instant::now();
    let bytes = vec![0x5a; usize_of(load.bytes)];
    let mut free_since = vec![started; files.len()];
    let mut end = 0;
    while !is_over(started, load, end) {
        for (file, free_since) in files.iter().zip(&mut free_since) {
            file.write_all_at(&bytes, end).doing("write")?;
            if load.is_synced {
                file.sync_data().doing("sync")?;
            }
            let now = Instant::now();
            record(now - started, now - *free_since);
            *free_since = now;
        }
        end += load.bytes;
    }
    Ok(())
}

fn by_threads(files: &[File], load: Load) -> Result<Latency, ExperimentError> {
    let latency = &Mutex::new(Latency::new());
    let share = files.len().div_ceil(THREADS_MAX);
    thread::scope(|scope| {
        let work = |files| {
            scope.spawn(move || {
                let mut taken = Vec::new();
                by_calls(files, load, |at, took| taken.push((at, took)))?;
                let mut latency = latency.lock().expect("nobody panics with it");
                taken.into_iter().for_each(|(at, took)| latency.record_at(at, took));
                Ok::<(), ExperimentError>(())
            })
        };
        let threads: Vec<_> = files.chunks(share).map(work).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("no thread panics"))
    })?;
    Ok(std::mem::take(&mut *latency.lock().expect("nobody panicked with it")))
}
