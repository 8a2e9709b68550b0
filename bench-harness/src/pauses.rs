//! Measures how long the machine was *paused*: by its host, or by a cgroup's CPU quota. A latency
//! from such a time describes the pauses, and not the server.
//!
//! A host need not report its pauses as steal time, so a thread also looks for gaps in its sleep.

use std::fs;
use std::path::Path;
use std::sync::Once;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::sys::priority::punctually;

/// A measurement that has lost a greater share of its time is *spoiled*.
const SHARE_MAX: f64 = 0.02;
/// The thread sleeps this long at a time. Waking later by as much again is a gap.
const SLEEP: Duration = Duration::from_millis(4);
/// The unit of `/proc/stat`.
const TICK: Duration = Duration::from_millis(10);

static GAPS_US: AtomicU64 = AtomicU64::new(0);

/// The pauses in one or more periods. The three counts may each include the same pause.
#[derive(Clone, Copy, Default, Debug)]
pub struct Pauses {
    pub period: Duration,
    /// The steal time of the core that has lost the most.
    pub stolen: Duration,
    /// The throttling of the harness's cgroup and those above it, summed over the cores.
    pub throttled: Duration,
    pub gaps: Duration,
}

/// A measurement of pauses that has begun.
pub struct PauseMeter {
    started: Instant,
    stolen_ticks: Vec<u32>,
    throttled: Duration,
    gaps_us: u64,
}

impl PauseMeter {
    /// The first call starts the sleeping thread, which inherits the caller's cores.
    pub fn start() -> PauseMeter {
        static SLEEPER: Once = Once::new();
        SLEEPER.call_once(|| {
            std::thread::spawn(|| punctually(count_gaps));
        });
        PauseMeter {
            started: Instant::now(),
            stolen_ticks: stolen_ticks(&read("/proc/stat")),
            throttled: throttled(),
            gaps_us: GAPS_US.load(Ordering::Relaxed),
        }
    }

    pub fn stop(self) -> Pauses {
        let end = PauseMeter::start();
        let cores = end.stolen_ticks.iter().zip(self.stolen_ticks);
        let ticks = cores.map(|(after, before)| after.saturating_sub(before)).max().unwrap_or(0);
        Pauses {
            period: end.started - self.started,
            // The first tick may have accrued before the start.
            stolen: TICK * ticks.saturating_sub(1),
            throttled: end.throttled.saturating_sub(self.throttled),
            gaps: Duration::from_micros(end.gaps_us - self.gaps_us),
        }
    }
}

impl Pauses {
    /// Adds a further period.
    pub fn append(&mut self, later: Pauses) {
        self.period += later.period;
        self.stolen += later.stolen;
        self.throttled += later.throttled;
        self.gaps += later.gaps;
    }

    /// The share of the time that was lost, by the greatest of the three counts.
    pub fn share(&self) -> f64 {
        let lost = self.stolen.max(self.throttled).max(self.gaps);
        if lost.is_zero() { 0.0 } else { lost.div_duration_f64(self.period).min(1.0) }
    }

    pub fn is_spoiled(&self) -> bool {
        SHARE_MAX < self.share()
    }
}

fn count_gaps() {
    let mut woken = Instant::now();
    loop {
        std::thread::sleep(SLEEP);
        let due = woken + SLEEP;
        woken = Instant::now();
        let late = woken - due;
        if SLEEP < late {
            let late_us = u64::try_from(late.as_micros()).expect("an uptime");
            GAPS_US.fetch_add(late_us, Ordering::Relaxed);
        }
    }
}

/// Parses each core's steal time from `/proc/stat`, whose first line is their sum.
fn stolen_ticks(stat: &str) -> Vec<u32> {
    let cores = stat.lines().skip(1).take_while(|line| line.starts_with("cpu"));
    cores.filter_map(|line| line.split_whitespace().nth(8)?.parse().ok()).collect()
}

/// A quota may be that of any ancestor, and a container sees its own cgroup at the mount's root.
fn throttled() -> Duration {
    let mut total = Duration::ZERO;
    for line in read("/proc/self/cgroup").lines() {
        let [_id, controllers, path] = line.splitn(3, ':').collect::<Vec<_>>()[..] else {
            continue;
        };
        if !controllers.split(',').any(|name| name.is_empty() || name == "cpu") {
            continue;
        }
        let mount = Path::new("/sys/fs/cgroup").join(controllers);
        for cgroup in Path::new(path.trim_start_matches('/')).ancestors() {
            total += throttled_in(&read(mount.join(cgroup).join("cpu.stat"))).unwrap_or_default();
        }
    }
    total
}

/// Parses a `cpu.stat` of either version of cgroups.
fn throttled_in(stat: &str) -> Option<Duration> {
    stat.lines().find_map(|line| match line.split_once(' ')? {
        ("throttled_usec", count) => count.parse().ok().map(Duration::from_micros),
        ("throttled_time", count) => count.parse().ok().map(Duration::from_nanos),
        _ => None,
    })
}

/// A counter that the kernel does not show counts as zero.
fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_counters_are_read_in_their_units() {
        let stat =
            "cpu  1 1 1 1 1 1 1 12 0\ncpu0 1 1 1 1 1 1 1 5 0\ncpu1 1 1 1 1 1 1 1 7 0\nctxt 3";
        assert_eq!(stolen_ticks(stat), [5, 7]);
        for stat in ["nr_throttled 9\nthrottled_usec 2000\n", "throttled_time 2000000\n"] {
            assert_eq!(throttled_in(stat), Some(Duration::from_millis(2)));
        }
    }
}
