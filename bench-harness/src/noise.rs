//! A calibration loop that does the same work before, between and after the cells. The variation of
//! its times shows the machine's noise, independently of the engines.

use std::fs::File;
use std::hint::black_box;
use std::io::Write;
use std::path::Path;
use std::time::Instant;

use serde::{Deserialize, Serialize};

use crate::failure::{DoingTo, ExperimentError};

/// The iterations of the arithmetic. They take a few milliseconds on a current processor.
const ROUNDS: u64 = 2_000_000;
/// The number of appends, each of which is followed by an fdatasync.
const SYNCS: usize = 5;
const SYNC_BYTES: usize = 4096;

/// One pass of the loop; a line of `noise.jsonl`.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Noise {
    /// `before`, `between` or `after`.
    pub when: String,
    /// Label of the file system that was synced to.
    pub file_system: String,
    /// Seconds since the run began.
    pub seconds: f64,
    /// The time of the fixed arithmetic, in nanoseconds.
    pub cpu_ns: u64,
    /// The median of a few appends of 4 KiB with an fdatasync each, in nanoseconds.
    pub sync_ns: u64,
}

/// The times of one pass, as [`Noise`] records them.
#[derive(Debug)]
pub struct PassTimes {
    pub cpu_ns: u64,
    pub sync_ns: u64,
}

/// Runs one pass in a folder on the file system under test.
pub fn measure(folder: &Path) -> Result<PassTimes, ExperimentError> {
    let started = Instant::now();
    let mut state = 1u64;
    for round in 0..ROUNDS {
        state = black_box(state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(round));
    }
    let cpu_ns = nanoseconds(started);

    let path = folder.join("calibration");
    let outcome = median_sync_ns(&path).doing_to("write and sync", &path);
    drop(std::fs::remove_file(&path));
    Ok(PassTimes { cpu_ns, sync_ns: outcome? })
}

fn median_sync_ns(path: &Path) -> std::io::Result<u64> {
    let mut file = File::create(path)?;
    let mut took = Vec::new();
    for _ in 0..SYNCS {
        let started = Instant::now();
        file.write_all(&[1; SYNC_BYTES])?;
        file.sync_data()?;
        took.push(nanoseconds(started));
    }
    took.sort_unstable();
    Ok(took[SYNCS / 2])
}

fn nanoseconds(started: Instant) -> u64 {
    u64::try_from(started.elapsed().as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_measures_both_and_leaves_nothing() {
        let folder = tempfile::tempdir().expect("a folder");
        let times = measure(folder.path()).expect("it can be written to");
        assert!(0 < times.cpu_ns && 0 < times.sync_ns);
        assert_eq!(std::fs::read_dir(folder.path()).expect("it").count(), 0);
        let refused = measure(&folder.path().join("none")).expect_err("no such folder");
        assert!(refused.to_string().contains("none"), "{refused}");
    }
}
