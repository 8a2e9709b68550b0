//! Clean starts and stops with very many sealed segments in one partition (pitfalls C10 and E4).
//!
//! The harness writes the segments itself: rolling so often would take 100 GB.

use std::fs;
use std::path::Path;
use std::time::Instant;

use uringlog::now;

use super::scene::TOPIC;
use super::startup::{drop_cache, fresh, stored, timed_start};
use crate::aged::History;
use crate::cell::Context;
use crate::engines::server::Server;
use crate::engines::usage::Usage;
use crate::experiments::page_cache::sync_file_system;
use crate::failure::{DoingTo, ExperimentError};
use crate::measure::f64_of;
use crate::record::{Recorder, Table, unit};

/// One kind of timed start.
#[derive(Clone, Copy)]
struct Start {
    name: &'static str,
    /// Whether the page cache is dropped first.
    is_cold: bool,
    /// Whether the producer snapshots are removed first.
    lacks_snapshots: bool,
}

const STARTS: [Start; 3] = [
    Start { name: "warm", is_cold: false, lacks_snapshots: false },
    Start { name: "cold", is_cold: true, lacks_snapshots: false },
    Start { name: "no-snapshots", is_cold: false, lacks_snapshots: true },
];

const VALUE_BYTES: usize = 100;

const FIGURES: [&str; 5] = ["all_ready", "first_ack", "stop", "memory_per_segment", "descriptors"];

/// Times each kind of start `startup_repeats` times.
pub fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    let sealed = context.parameters.number("startup_segments");
    let server = fresh(context, 1, &[])?;
    let address = server.address.clone();
    let folder = server.data.join(format!("{TOPIC}-0"));
    let start = || timed_start(context, &address, 0);
    server.stop()?;
    let (server, _) = start()?;
    let bare = usage(&server)?;
    server.stop()?;
    write_segments(&folder, sealed)?;
    let title = format!("a clean start with {sealed} sealed segments: seconds, bytes, count");
    let mut table = Table::new(&title, &[&["case"][..], &FIGURES].concat());
    let repeats = context.parameters.number("startup_repeats");
    let starts =
        STARTS.into_iter().flat_map(|start| (0..repeats).map(move |repeat| (repeat, start)));
    for (end, (repeat, kind)) in (sealed + 2..).zip(starts) {
        let Start { name: case, is_cold, lacks_snapshots } = kind;
        if is_cold {
            drop_cache(context, &folder)?;
        }
        if lacks_snapshots {
            remove_snapshots(&folder)?;
        }
        recorder.vary("case", case);
        recorder.vary("repeat", repeat);
        let (server, [first_ack, ready, ..]) = start()?;
        recorder.expect("log_end", stored(&server, 1)?, end, "each start appends one record");
        let used = usage(&server)?;
        let began = Instant::now();
        server.stop()?;
        let memory = used.memory_bytes.saturating_sub(bare.memory_bytes) / sealed;
        let times =
            [ready, first_ack, began.elapsed()].map(|time| (time.as_secs_f64(), unit::SECONDS));
        let held = [(memory, unit::BYTES), (used.descriptors, unit::COUNT)];
        let figures =
            times.into_iter().chain(held.map(|(amount, unit)| (f64_of(amount), unit.told())));
        let mut row = vec![case.to_owned()];
        for (name, (value, unit)) in FIGURES.into_iter().zip(figures) {
            recorder.figure(name, value, unit);
            row.push(format!("{value:.3}").trim_end_matches(".000").to_owned());
        }
        table.row(row);
    }
    recorder.forget("case");
    recorder.forget("repeat");
    recorder.table(table);
    let (server, _) = start()?;
    server.discard()
}

fn usage(server: &Server) -> Result<Usage, ExperimentError> {
    Usage::of(server.pid()).ok_or_else(|| ExperimentError::Wrong("the server has ended".to_owned()))
}

/// Replaces the log with `sealed` segments and an active one, each with one record.
fn write_segments(folder: &Path, sealed: u64) -> Result<(), ExperimentError> {
    let history = History {
        sealed_segments: sealed,
        segment_batches: 1,
        active_batches: 1,
        value_bytes: VALUE_BYTES,
        began: now(),
        step_ms: 0,
    };
    history.write(folder).doing_to("write", folder)?;
    sync_file_system(folder)
}

fn remove_snapshots(folder: &Path) -> Result<(), ExperimentError> {
    for entry in fs::read_dir(folder).doing_to("list", folder)? {
        let path = entry.doing_to("list", folder)?.path();
        if path.extension().is_some_and(|extension| extension == "snapshot") {
            fs::remove_file(&path).doing_to("remove", &path)?;
        }
    }
    Ok(())
}
