//! Chains with two rings on one thread: what does a batch cost from socket to file?
//!
//! One thread runs a tokio-uring runtime that receives frames as long as Produce requests and
//! answers 60 bytes to each, and a second, raw ring that writes them to a log, an offset index
//! and a time index. Everything that arrived for a partition during one turn is one plan. A second
//! thread on the other core is the client; its CPU time is not counted, that of the kernel's
//! workers is.

use std::path::Path;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use super::Load;
use super::client::{self, Sent};
use super::server::{self, Served, Setup};
use super::storage::Variant;
use crate::experiments::uring::join;
use crate::failure::{Doing, Failure};
use crate::measure::{self, f64_of};
use crate::sys::TraceCount;

const SERVER_CORE: usize = 0;
const CLIENT_CORE: usize = 1;
/// A run ends early when it has sent this many bytes.
const RUN_BYTES_MAX: u64 = 512 << 20;

/// Figures of one run: their names, and their values.
pub fn measured(
    folder: &Path,
    load: Load,
    variant: Variant,
    run: Duration,
) -> Result<Vec<(&'static str, f64)>, Failure> {
    let folder = tempfile::tempdir_in(folder).doing("make a folder for the files")?;
    let setup = Setup { folder: folder.path().to_owned(), load, variant, core: SERVER_CORE };
    let (ready, when_ready) = mpsc::channel();
    let server = thread::spawn(move || server::serve(&setup, &ready));
    let Ok((address, thread)) = when_ready.recv() else {
        return Err(join(server).err().unwrap_or(Failure::Wrong("the server left".to_owned())));
    };
    let plan = client::Plan { address, load, core: CLIENT_CORE, run, bytes_max: RUN_BYTES_MAX };
    let (connected, when_connected) = mpsc::channel();
    let (go, when_told) = mpsc::channel();
    let client = thread::spawn(move || client::drive(&plan, &connected, &when_told));
    let Ok(()) = when_connected.recv() else {
        return Err(join(client).err().unwrap_or(Failure::Wrong("the client left".to_owned())));
    };
    thread::sleep(Duration::from_millis(20));
    let counts = Counts::start(thread);
    go.send(()).map_err(|_| Failure::Wrong("the client left".to_owned()))?;
    let sent = join(client)?;
    let figures = counts.stop(&sent);
    let served = join(server)?;
    Ok(with_plans(figures, load, &sent, &served))
}

/// Counters as they stood when the client was let go.
struct Counts {
    process: Duration,
    own: Duration,
    enters: Option<TraceCount>,
    punts: Option<TraceCount>,
}

impl Counts {
    fn start(server_thread: i32) -> Self {
        Self {
            enters: TraceCount::open("syscalls/sys_enter_io_uring_enter", server_thread),
            punts: TraceCount::open("io_uring/io_uring_queue_async_work", server_thread),
            own: measure::thread_cpu(),
            process: measure::process_cpu(),
        }
    }

    fn stop(self, sent: &Sent) -> Vec<(&'static str, f64)> {
        let process = measure::process_cpu() - self.process;
        let own = measure::thread_cpu() - self.own;
        let server = process.saturating_sub(own + sent.cpu);
        let per_batch = |count: f64| count / f64_of(sent.batches.max(1));
        let counted = |count: Option<TraceCount>| {
            count.and_then(|count| count.read()).map_or(f64::NAN, |count| per_batch(f64_of(count)))
        };
        vec![
            ("CPU us/batch", per_batch(server.as_secs_f64() * 1e6)),
            ("enters/batch", counted(self.enters)),
            ("punts/batch", counted(self.punts)),
        ]
    }
}

fn with_plans(
    mut figures: Vec<(&'static str, f64)>,
    load: Load,
    sent: &Sent,
    served: &Served,
) -> Vec<(&'static str, f64)> {
    let bytes = f64_of(sent.batches * measure::u64_of(load.frame_bytes));
    figures.push(("MB/s", bytes / sent.wall.as_secs_f64() / 1e6));
    figures.push(("batches/plan", f64_of(served.batches) / f64_of(served.plans.max(1))));
    figures
}
