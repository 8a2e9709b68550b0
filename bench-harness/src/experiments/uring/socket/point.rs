//! Chains with two rings on one thread: what does a batch cost from socket to file?
//!
//! One thread runs a tokio-uring runtime that receives frames as long as Produce requests and
//! answers 60 bytes to each, and a second, raw ring that writes them to a log, an offset index
//! and a time index. Everything that arrived during one turn is one plan. A second
//! thread on the other core is the client; its CPU time is not counted, that of the kernel's
//! workers is.

use std::path::Path;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use super::storage::Variant;
use super::{FRAME_BYTES, client, server};
use crate::experiments::uring::{connection, join, when_ready};
use crate::failure::{Doing, Failure};
use crate::measure::{self, f64_of, u64_of};
use crate::sys::TraceCount;

/// The values of [`super::FIGURES`] for one run. Those of tracepoints may be missing.
pub fn measured(
    folder: &Path,
    (variant, in_flight): (Variant, usize),
    time: Duration,
) -> Result<[Option<f64>; 5], Failure> {
    let folder = tempfile::tempdir_in(folder).doing("make a folder for the files")?;
    let path = folder.path().to_owned();
    let (stream, socket) = connection().doing("connect")?;
    let (ready, told) = mpsc::channel();
    let server = thread::spawn(move || server::serve(socket, (&path, variant), &ready));
    let (server, server_thread) = when_ready(server, &told)?;
    // The server's start is not to be counted.
    thread::sleep(Duration::from_millis(20));
    let events = ["syscalls/sys_enter_io_uring_enter", "io_uring/io_uring_queue_async_work"];
    let counts = events.map(|event| TraceCount::open(event, server_thread));
    let (own, process) = (measure::thread_cpu(), measure::process_cpu());
    let sending = stream.try_clone().doing("share the socket")?;
    let sent = join(thread::spawn(move || client::drive(&sending, in_flight, time)))?;
    let (process, own) = (measure::process_cpu() - process, measure::thread_cpu() - own);
    let per_frame = |count: f64| count / f64_of(sent.frames.max(1));
    let [enters, punts] = counts.map(|count| Some(per_frame(f64_of(count?.read()?))));
    // Closing is the server's sign to stop.
    drop(stream);
    let plans = join(server)?;
    let rate = f64_of(sent.frames * u64_of(FRAME_BYTES)) / sent.wall.as_secs_f64() / 1e6;
    let cpu = per_frame(process.saturating_sub(own + sent.cpu).as_secs_f64() * 1e6);
    Ok([Some(rate), Some(cpu), enters, punts, Some(f64_of(sent.frames) / f64_of(plans.max(1)))])
}
