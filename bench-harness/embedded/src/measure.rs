//! Measures one contender under one load.

use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};
use tempfile::TempDir;

use crate::contender::{AnyError, Contender, Purpose};
use crate::device;
use crate::load::{Load, Until};
use crate::page_cache::Cache;

const WARM_UP_MAX: Duration = Duration::from_millis(250);

/// One load in one round.
#[derive(Clone, Copy)]
pub struct Trial<'a> {
    /// Temporary directories are created and removed in this one.
    pub parent: &'a Path,
    pub load: Load,
    pub round: u32,
    pub duration: Duration,
}

/// One figure of one contender, load and round.
pub struct Sample {
    pub contender: &'static str,
    pub load: Load,
    pub round: u32,
    pub figure: Figure,
    pub value: f64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Figure {
    AppendRate,
    /// The rate from the opening to the closing, which includes all prefilling and deferred writes.
    OverallRate,
    /// The CPU time of the whole process for one append.
    AppendCpu,
    /// The bytes that the device wrote for each byte of a value, without those of the opening.
    WriteAmplification,
    ReopenTime(Cache),
    ReadRate(Cache),
}

/// Returns no samples if the contender cannot run the load.
pub fn appends<C: Contender>(trial: Trial) -> Result<Vec<Sample>, AnyError> {
    if !trial.suits::<C>() {
        return Ok(Vec::new());
    }
    let directory = TempDir::new_in(trial.parent)?;
    sync_file_system(trial.parent)?;

    let opening_began = Instant::now();
    let contender = C::open(directory.path(), trial.load, Purpose::Append)?;
    let written_before = device::written_bytes(trial.parent);
    let warm_up = WARM_UP_MAX.min(trial.duration / 4);
    let warm_up_records = contender.append(Until::Time(Instant::now() + warm_up))? as f64;

    let cpu_before = cpu_seconds();
    let began = Instant::now();
    let records = contender.append(Until::Time(began + trial.duration))? as f64;
    let rate = records / began.elapsed().as_secs_f64();
    let cpu = (cpu_seconds() - cpu_before) / records;

    contender.close()?;
    let all_records = warm_up_records + records;
    let overall_rate = all_records / opening_began.elapsed().as_secs_f64();
    let mut samples = vec![
        trial.sample::<C>(Figure::AppendRate, rate),
        trial.sample::<C>(Figure::OverallRate, overall_rate),
        trial.sample::<C>(Figure::AppendCpu, cpu),
    ];

    sync_file_system(trial.parent)?;
    if let Some((before, after)) = written_before.zip(device::written_bytes(trial.parent)) {
        let stored_bytes = all_records * trial.load.record_bytes as f64;
        let amplification = after.saturating_sub(before) as f64 / stored_bytes;
        samples.push(trial.sample::<C>(Figure::WriteAmplification, amplification));
    }
    Ok(samples)
}

/// Every contender reopens and reads the same number of records, however fast it appends.
pub fn reads<C: Contender>(trial: Trial) -> Result<Vec<Sample>, AnyError> {
    if !trial.suits::<C>() {
        return Ok(Vec::new());
    }
    let directory = TempDir::new_in(trial.parent)?;
    let writing = C::open(directory.path(), trial.load, Purpose::Keep)?;
    let records = writing.append(Until::Records(trial.load.kept_per_writer))?;
    let written_bytes = records as usize * trial.load.record_bytes;
    writing.close()?;
    sync_file_system(trial.parent)?;

    let mut samples = Vec::new();
    for cache in [Cache::Warm, Cache::Cold] {
        cache.prepare(directory.path())?;
        let began = Instant::now();
        let mut reopened = C::open(directory.path(), trial.load, Purpose::Keep)?;
        samples.push(trial.sample::<C>(Figure::ReopenTime(cache), began.elapsed().as_secs_f64()));

        // The contenders have read different parts of their files while they opened.
        reopened.prepare_read()?;
        cache.prepare(directory.path())?;
        let began = Instant::now();
        let bytes = reopened.read_all()?;
        let rate = records as f64 / began.elapsed().as_secs_f64();
        reopened.close()?;
        assert_eq!(bytes, written_bytes, "{} must return all records", C::NAME);
        samples.push(trial.sample::<C>(Figure::ReadRate(cache), rate));
    }
    Ok(samples)
}

impl Trial<'_> {
    fn suits<C: Contender>(&self) -> bool {
        self.load.in_flight == 1 || C::CAN_PIPELINE
    }

    fn sample<C: Contender>(&self, figure: Figure, value: f64) -> Sample {
        Sample { contender: C::NAME, load: self.load, round: self.round, figure, value }
    }
}

fn cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

/// Finishes earlier writes and deletions, which would otherwise slow the next measurement.
fn sync_file_system(directory: &Path) -> Result<(), AnyError> {
    Ok(rustix::fs::syncfs(File::open(directory)?)?)
}
