//! Says how far pauses of the machine have spoiled the runs, and what has caused them.

use super::row::amount;
use crate::record::turns::{PAUSED_GAPS, PAUSED_SHARE, PAUSED_STOLEN, PAUSED_THROTTLED};
use crate::record::{Figure, Place};
use crate::report::load::{LatencyFile, Run};

/// Returns the warning, if any turn was spoiled.
pub fn warning(runs: &[Run]) -> Option<String> {
    let named = |name: &'static str| {
        let figures = runs.iter().flat_map(|run| &run.figures);
        figures.filter(move |figure| figure.figure.ends_with(name))
    };
    let spoiled = |name| named(name).filter(|figure| figure.is_paused).filter_map(Figure::number);
    let most = amount(spoiled(PAUSED_SHARE).reduce(f64::max)?, "ratio");
    let [throttled, stolen, gaps]: [f64; 3] =
        [PAUSED_THROTTLED, PAUSED_STOLEN, PAUSED_GAPS].map(|name| spoiled(name).sum());
    // Gaps accompany the other two causes, so they decide only if those explain less than half.
    let cause = if 2.0 * throttled.max(stolen) < gaps {
        "A sleeping thread woke late, as it does when a host pauses its guest"
    } else if stolen < throttled {
        "The main cause is the CPU quota of a cgroup"
    } else {
        "The main cause is steal time: the host has withheld the cores"
    };
    Some(format!(
        "**The machine was paused** for over 2 % of the time in {} of {} measurements, and for \
         {most} at most. {cause}. Those measurements have a ‡ on their throughput, and \
         give no latency above the median, so a p99 may rest on fewer rounds or be missing.",
        spoiled(PAUSED_SHARE).count(),
        named(PAUSED_SHARE).count(),
    ))
}

/// Whether pauses have spoiled a measurement of this engine and round.
pub fn has_spoiled(run: &Run, place: &Place) -> bool {
    run.figures.iter().any(|figure| figure.is_paused && figure.place == *place)
}

/// Whether pauses have spoiled the turn in which a latency was measured.
pub fn has_spoiled_latency(file: &LatencyFile) -> bool {
    let median = format!("{}_p50", file.latency);
    let mut spoiled = file.run.figures.iter().filter(|figure| figure.is_paused);
    spoiled.any(|figure| {
        figure.figure == median
            && figure.place == *file.place
            && figure.parameters == *file.parameters
    })
}
