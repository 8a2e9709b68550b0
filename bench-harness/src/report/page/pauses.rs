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
    let causes = causes(throttled, stolen, gaps).join(" ");
    Some(format!(
        "**The machine was paused** for over 2 % of the time in {} of {} turns, and for \
         {most} at most. {causes} Those turns have a ‡ on their throughput, and \
         give no latency above the median, so a p99 may rest on fewer rounds or be missing.",
        spoiled(PAUSED_SHARE).count(),
        named(PAUSED_SHARE).count(),
    ))
}

/// Names every cause that has a part in the lost seconds, because on a busy machine they coincide.
fn causes(throttled: f64, stolen: f64, gaps: f64) -> Vec<&'static str> {
    let has_part = |seconds| throttled.max(stolen).max(gaps) <= 10.0 * seconds;
    let mut causes = Vec::new();
    if has_part(throttled) {
        causes.push("The harness was throttled by the CPU quota of a cgroup.");
    }
    if has_part(stolen) {
        causes.push("The kernel counted steal time: the host has withheld the cores.");
    }
    // Gaps accompany the other two causes, so they count only if those explain less than half.
    if 2.0 * throttled.max(stolen) < gaps {
        causes.push("A sleeping thread woke late, as it does when a host pauses its guest.");
    }
    causes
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_is_named_beside_greater_causes() {
        let named = |throttled, stolen, gaps| {
            let text = causes(throttled, stolen, gaps).concat();
            ["quota", "steal", "woke late"].map(|word| text.contains(word))
        };
        assert_eq!(named(1.0, 0.0, 1.0), [true, false, false]);
        assert_eq!(named(1.0, 2.0, 5.0), [true, true, true]);
        assert_eq!(named(0.0, 1.0, 1.5), [false, true, false]);
        assert_eq!(named(0.0, 0.01, 1.0), [false, false, true]);
    }
}
