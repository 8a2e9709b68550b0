//! Measures one contender under one load.

use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::contender::{AnyError, Contender, Purpose};
use crate::load::{Load, Until};

const WARM_UP: Duration = Duration::from_millis(250);

/// The figures of one contender, load and round.
pub struct Sample {
    pub contender: &'static str,
    pub load: Load,
    pub round: u32,
    pub appends_per_second: f64,
    pub reopen_seconds: f64,
    pub reads_per_second: f64,
}

/// Works in temporary directories under `parent`, and removes them.
pub fn measure<C: Contender>(
    parent: &Path,
    load: Load,
    duration: Duration,
    round: u32,
) -> Result<Sample, AnyError> {
    let appends_per_second = append_rate::<C>(parent, load, duration)?;

    // Every contender reopens and reads the same number of records, however fast it appends.
    let directory = TempDir::new_in(parent)?;
    let writing = C::open(directory.path(), load, Purpose::Keep)?;
    let records = writing.append(Until::Records(load.kept_per_writer))?;
    writing.close()?;
    sync_file_system(parent)?;

    let began = Instant::now();
    let mut reopened = C::open(directory.path(), load, Purpose::Keep)?;
    let reopen_seconds = began.elapsed().as_secs_f64();

    let began = Instant::now();
    let bytes = reopened.read_all()?;
    let reads_per_second = records as f64 / began.elapsed().as_secs_f64();
    reopened.close()?;
    assert_eq!(bytes, records as usize * load.record_bytes, "{} must return all records", C::NAME);

    let contender = C::NAME;
    Ok(Sample { contender, load, round, appends_per_second, reopen_seconds, reads_per_second })
}

fn append_rate<C: Contender>(
    parent: &Path,
    load: Load,
    duration: Duration,
) -> Result<f64, AnyError> {
    let directory = TempDir::new_in(parent)?;
    let contender = C::open(directory.path(), load, Purpose::Append)?;
    sync_file_system(parent)?;
    contender.append(Until::Time(Instant::now() + WARM_UP))?;

    let began = Instant::now();
    let records = contender.append(Until::Time(began + duration))?;
    let rate = records as f64 / began.elapsed().as_secs_f64();
    contender.close()?;
    Ok(rate)
}

/// Finishes earlier writes and deletions, which would otherwise slow the next measurement.
fn sync_file_system(directory: &Path) -> Result<(), AnyError> {
    Ok(rustix::fs::syncfs(File::open(directory)?)?)
}
