//! What does io_uring buy on this host, and where does it lose?
//!
//! The experiment compares *ways* of doing the same work. A way stands where other experiments
//! have the engine: in figures, histograms and pictures. `part` says what is compared:
//!
//! | part | question | operation |
//! |---|---|---|
//! | [`disk`] | sequential against random writes | `write` |
//! | [`plans`] | the log's own plans as linked chains and in seven other ways | `append` |
//! | [`socket`] | batches through the server into files, chains against calls | - |
//! | [`reads`] | file ranges to sockets in five ways | `read` |
//! | [`queues`] | set-ups of a ring, registration, depth of the queue | `queued_write` |
//! | [`syncs`] | ways to make one append durable | `synced_write` |
//! | [`index`] | index entries by a write or by a store into mapped memory | `indexed_append` |
//!
//! The last three can't run the log's plans, so they are loops of their own; each says what
//! differs. [`journal`] is a preset of `plans`.
//!
//! # Figures
//!
//! Each operation and way has these figures:
//!
//! | figure | is |
//! |---|---|
//! | `OPERATION_throughput` | bytes/s of what was asked for, without rewritten and index bytes |
//! | `OPERATION_cpu` | CPU seconds for 10^9 bytes, kernel workers and other threads included |
//! | `OPERATION_system_calls` | for one operation, by the kernel's tracepoint, where permitted |
//! | `OPERATION_punted` | ring entries handed to a kernel worker for one operation, likewise |
//! | `OPERATION_workers` | kernel workers of the ring that were seen |
//! | `OPERATION_p50` ... `OPERATION_max`, `OPERATION_count` | its latency |
//!
//! Each way on the ring is compared with the best other way at each point, which may differ by
//! measure: `throughput_to_best_other`, `p99_to_best_other`, `cpu_to_best_other`. Each part has,
//! with way `none`, `points_compared` and `points_lost`. A point is lost if the ring has less
//! throughput than the best other way, more latency, or more CPU.
//!
//! Further, by part:
//!
//! | figure | is |
//! |---|---|
//! | `sequential_to_random` | disk: throughput in order over that in disorder |
//! | `append_syncs` | plans: syncs and durable writes handed over for one batch |
//! | `append_chains`, `append_entries`, `append_enters` | plans, on the ring: of one batch |
//! | `throughput`, `server_cpu_per_gb` | socket: see [`grid`](super::loads::grid) |
//! | `read_enters` | reads: calls that enter the ring, for one response |
//! | `device_bytes_read` | reads: what the device gave; nothing when hot, all of it when cold |
//! | `rewritten_bytes` | syncs: of the block at the log's end, for one append |
//!
//! What isn't a parameter of the command line and yet varies: `sweep` (what is varied in plans and
//! reads), `pattern` (disk), `sync`, `batches` (of a partition in a turn), `group_commit`, `cache`
//! (`hot`, `cold`). The series `cpu_of_others` says how disturbed plans were, and the counter
//! `bytes_appended` how much each way appended at a point.

mod cost;
mod disk;
mod index;
pub mod journal;
mod parameters;
mod pictures;
mod plans;
mod queues;
mod reads;
pub mod replay;
mod sizes;
mod socket;
mod syncs;

use std::fs::File;
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::mpsc::Receiver;
use std::thread::JoinHandle;
use std::time::Duration;

use crate::cell::{Context, Experiment, rounds};
use crate::failure::{DoingTo, ExperimentError};
use crate::parameters::Scaled;
use crate::record::{Picture, Recorder};
use crate::sys::Ring;

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "uring",
    question: "What does io_uring buy on this host, against system calls and pools of threads, \
               and where does it lose?",
    parameters: parameters::PARAMETERS,
    // It compares ways of its own, each with and without syncs.
    engines: &[],
    modes: &[],
    file_systems: true,
    seconds: Scaled { quick: 10, normal: 180, full: 1500 },
    run,
};

type Thread<T> = JoinHandle<Result<T, ExperimentError>>;

fn join<T>(thread: Thread<T>) -> Result<T, ExperimentError> {
    thread.join().unwrap_or_else(|_| Err(ExperimentError::Wrong("a thread panicked".to_owned())))
}

/// Returns a server's message that it is ready, or the reason why it has ended before.
fn when_ready<T, R>(
    server: Thread<T>,
    told: &Receiver<R>,
) -> Result<(Thread<T>, R), ExperimentError> {
    match told.recv() {
        Ok(ready) => Ok((server, ready)),
        Err(_) => join(server).and(Err(ExperimentError::Wrong("the server left".to_owned()))),
    }
}

type Part = fn(&Context, &mut Recorder) -> Result<(), ExperimentError>;
type Pictures = fn() -> Vec<Picture>;

const PARTS: [(&str, Part, Pictures); 7] = [
    ("disk", disk::run, pictures::disk),
    ("plans", plans::run, pictures::plans),
    ("socket", socket::run, pictures::socket),
    ("reads", reads::run, pictures::reads),
    ("queues", queues::run, pictures::queues),
    ("syncs", syncs::run, pictures::syncs),
    ("index", index::run, pictures::index),
];

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    uringlog::ring::limits::raise_nofile();
    let asked = context.parameters.choice("part");
    for (name, part, pictures) in PARTS.iter().filter(|known| asked == "all" || asked == known.0) {
        context.check()?;
        if *name != "disk" {
            need_ring()?;
        }
        restore(context, recorder);
        recorder.vary("part", *name);
        part(context, recorder)?;
        pictures().into_iter().for_each(|picture| recorder.picture(picture.only("part", *name)));
    }
    restore(context, recorder);
    cost::notes(recorder);
    Ok(())
}

/// Skips the cell where io_uring is refused.
fn need_ring() -> Result<(), ExperimentError> {
    let skipped = |error| ExperimentError::Skipped(format!("io_uring is refused here: {error}"));
    Ring::new(8).map(drop).map_err(skipped)
}

/// All parameters as they were given, and no way.
fn restore(context: &Context, recorder: &mut Recorder) {
    recorder.as_engine("none");
    for (name, value) in context.parameters.values() {
        recorder.vary(name, value.clone());
    }
    for name in ["sweep", "pattern", "sync", "group_commit", "cache", "batches"] {
        recorder.forget(name);
    }
}

/// How long each way is measured at each point.
fn point_time(context: &Context) -> Duration {
    Duration::from_millis(context.parameters.number("point_ms"))
}

/// The ways in the order in which this round takes them: none always follows the same other one.
fn in_turn<T: Copy>(context: &Context, ways: &[T]) -> Vec<T> {
    rounds::order(ways.len(), context.round).into_iter().map(|at| ways[at]).collect()
}

/// Both ends of a connection on loopback: the client's, and the server's, which doesn't block.
fn connection() -> std::io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let client = TcpStream::connect(listener.local_addr()?)?;
    let (server, _) = listener.accept()?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    server.set_nonblocking(true)?;
    Ok((client, server))
}

/// A new file to be read and written.
fn new_file(path: &Path) -> Result<File, ExperimentError> {
    let opened = File::options().read(true).write(true).create_new(true).open(path);
    opened.doing_to("make", path)
}

fn remove(path: &Path) -> Result<(), ExperimentError> {
    std::fs::remove_file(path).doing_to("remove", path)
}
