//! What background syncs cost: the same load on new servers with them and without, in turns.
//!
//! Without syncs a short load of the page-cache mode writes nothing, and a virtual disk that works
//! takes CPU time from the machine's cores. So such a load has a third case, `direct`: no syncs,
//! but a thread of the harness writes as many bytes past the page cache. That is the cost of the
//! device alone, whoever writes.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::mpsc::{self, Receiver};
use std::time::Instant;

use memmap2::MmapMut;

use super::startup::{fresh, load};
use crate::cell::rounds::order;
use crate::cell::{Context, Mode};
use crate::experiments::warm::{self, Warm};
use crate::failure::{DoingTo, ExperimentError};
use crate::measure::{f64_of, machine_stolen, machine_written, u64_of};
use crate::record::{Recorder, Table, unit};
use crate::stats::median_of_sorted;

const CASES: [&str; 3] = ["with", "without", "direct"];
const DIRECT_BYTES: usize = 1 << 20;

/// The measurements of one load.
#[derive(Clone, Copy)]
struct Measured {
    bytes_per_second: f64,
    p99_ns: f64,
    /// The bytes that the machine wrote meanwhile, as a share of the load.
    written: f64,
    /// Cores that the host took meanwhile.
    stolen: f64,
}

/// Measures each case with a load of `bytes` bytes over `partitions` partitions.
pub fn run(
    context: &Context,
    partitions: u32,
    bytes: u64,
    recorder: &mut Recorder,
) -> Result<(), ExperimentError> {
    if context.engine().is_none_or(|engine| engine.of_library().is_none()) {
        return Err(ExperimentError::Skipped("only uringlog syncs in the background".to_owned()));
    }
    let is_short = context.parameters.number("syncs_warm_up_bytes") == 0;
    let has_direct = is_short && context.mode() == Some(Mode::PageCache);
    let case_count = if has_direct { CASES.len() } else { CASES.len() - 1 };
    let mut runs_by_case = vec![Vec::new(); case_count];
    let repeats = context.parameters.length("startup_repeats");
    for (repeat, number) in (0..u64_of(repeats)).zip(context.round..) {
        if 1 < repeats {
            recorder.vary("repeat", repeat);
        }
        for at in order(runs_by_case.len(), number) {
            recorder.vary("case", CASES[at]);
            runs_by_case[at].push(measure(context, partitions, bytes, CASES[at], recorder)?);
        }
    }
    recorder.forget("case");
    recorder.forget("repeat");
    recorder.table(table(partitions, bytes, &runs_by_case));
    Ok(())
}

fn measure(
    context: &Context,
    partitions: u32,
    bytes: u64,
    case: &str,
    recorder: &mut Recorder,
) -> Result<Measured, ExperimentError> {
    let settings = if case == "with" { &[][..] } else { &[("uringlog.sync.interval.ms", "0")] };
    let server = fresh(context, partitions, settings)?;
    warm::rest(context);
    // Before the warm-up: a pause behind it would let the device catch up.
    let warm = Warm::touch(bytes);
    let warm_up = context.parameters.number("syncs_warm_up_bytes");
    let rate = context.parameters.number("syncs_rate");
    let path = server.data.with_extension("direct");
    let (sender, receiver) = mpsc::channel();
    let (latency, measured) = std::thread::scope(|scope| {
        let direct = (case == "direct").then(|| scope.spawn(|| write_directly(&path, receiver)));
        let sent = move |bytes| {
            warm.used(bytes);
            // Nobody listens in the other cases.
            let _ = sender.send(bytes);
        };
        load(context, &server, partitions, warm_up, 0, &|_| {})?;
        let began = Instant::now();
        let written = machine_written();
        let stolen = machine_stolen();
        let latency = load(context, &server, partitions, bytes, rate, &sent)?;
        let took = began.elapsed();
        let measured = Measured {
            bytes_per_second: f64_of(bytes) / took.as_secs_f64(),
            p99_ns: f64_of(latency.total().value_at_quantile(0.99)),
            written: f64_of(machine_written().saturating_sub(written)) / f64_of(bytes),
            stolen: machine_stolen().saturating_sub(stolen).div_duration_f64(took),
        };
        drop(sent);
        if let Some(thread) = direct {
            thread.join().expect("it doesn't panic")?;
        }
        Ok::<_, ExperimentError>((latency, measured))
    })?;
    recorder.latency("load", &latency);
    recorder.figure("load_rate", measured.bytes_per_second, unit::BYTES_PER_SECOND);
    recorder.figure("written_share", measured.written, unit::RATIO);
    recorder.figure("stolen_cores", measured.stolen, unit::RATIO);
    server.discard()?;
    Ok(measured)
}

/// Grows a file with direct writes to each length that it receives, and removes it at the end.
fn write_directly(path: &Path, lengths: Receiver<u64>) -> Result<(), ExperimentError> {
    let mut piece = MmapMut::map_anon(DIRECT_BYTES).doing_to("find memory for", path)?;
    piece.fill(1);
    let opened =
        File::options().write(true).create_new(true).custom_flags(libc::O_DIRECT).open(path);
    let mut file = opened.doing_to("open for direct writes", path)?;
    let mut length = 0;
    for target_length in lengths {
        while length < target_length {
            file.write_all(&piece).doing_to("write", path)?;
            length += u64_of(DIRECT_BYTES);
        }
    }
    fs::remove_file(path).doing_to("remove", path)
}

fn table(partitions: u32, bytes: u64, runs_by_case: &[Vec<Measured>]) -> Table {
    let title = format!("background syncs: {bytes} bytes, partitions: {partitions}");
    let columns = ["case", "MB/s", "to without", "p99 µs", "to without", "written", "stolen cores"];
    let mut table = Table::new(&title, &columns);
    let without_syncs = &runs_by_case[1];
    for (case, runs) in CASES.into_iter().zip(runs_by_case) {
        let median = |of: fn(&Measured) -> f64| median_of_sorted(&sorted(runs.iter().map(of)));
        let ratio = |of: fn(&Measured) -> f64| {
            let pairs = runs.iter().zip(without_syncs);
            with_interval(&sorted(pairs.map(|(run, baseline)| of(run) / of(baseline))))
        };
        table.row(vec![
            case.to_owned(),
            format!("{:.0}", median(|turn| turn.bytes_per_second) / 1e6),
            ratio(|turn| turn.bytes_per_second),
            format!("{:.0}", median(|turn| turn.p99_ns) / 1e3),
            ratio(|turn| turn.p99_ns),
            format!("{:.2}", median(|turn| turn.written)),
            format!("{:.2}", median(|turn| turn.stolen)),
        ]);
    }
    table
}

fn sorted(values: impl Iterator<Item = f64>) -> Vec<f64> {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values
}

/// The median and its interval of about 95 %: the ranks within two standard deviations of a fair
/// coin's count. A stall of the machine moves neither.
fn with_interval(sorted: &[f64]) -> String {
    let outside = (sorted.len() / 2).saturating_sub(sorted.len().isqrt() + 1);
    let low = sorted[outside];
    let high = sorted[sorted.len() - 1 - outside];
    format!("{:.2} ({low:.2} to {high:.2})", median_of_sorted(sorted))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interval_of_a_median_has_the_ranks_of_the_sign_test() {
        let of = |count: u32| with_interval(&sorted((1..=count).rev().map(f64::from)));
        assert_eq!(of(1), "1.00 (1.00 to 1.00)");
        assert_eq!(of(20), "10.50 (6.00 to 15.00)");
        assert_eq!(of(100), "50.50 (40.00 to 61.00)");
    }
}
