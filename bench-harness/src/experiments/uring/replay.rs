//! How long does it take to replay a full journal into the logs?
//!
//! A journal is filled until it takes no more, with nothing synced on its behalf, and everything is
//! dropped as it stands. Two crashes are made of it: of the process (the logs are whole, the replay
//! compares) and of the machine (the logs are cut to nothing, as if no byte of theirs had reached
//! the device, and the replay writes all of it). Each is replayed with the journal's pages in
//! memory and without.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use uringlog::Durability;
use uringlog::disk::plain::PlainDisk;
use uringlog::format::journal::{RECORDS_START, file_name};
use uringlog::format::properties::DirectoryId;
use uringlog::log::JournalReplay;
use uringlog::shard::JournalOptions;
use uringlog::shard::journals::replay_journals;

use super::plans::run::{self, Cell, Maker};
use super::plans::shard::{Shard, remove_logs};
use super::sizes;
use crate::experiments::page_cache;
use crate::failure::{Doing, ExperimentError};
use crate::machine::{self, FileSystem, Where};
use crate::measure::usize_of;
use crate::terminal::{Terminal, print_result};

const FILES_MAX: usize = 8192;

/// The options of `replay`.
#[derive(clap::Args, Clone)]
pub struct Options {
    /// `PATH=LABEL`: a folder on the file system under test, and what to call it; may be repeated.
    #[arg(long = "dir", required = true)]
    dirs: Vec<Where>,
    /// `PARTITIONSxBYTES`: what the journal is filled with.
    #[arg(long, value_delimiter = ',', default_value = "16x16k,1000x1k")]
    cells: Vec<Cell>,
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Length of the journal's file; the product's when not given.
    #[arg(long, value_parser = sizes::bytes)]
    journal_bytes: Option<u64>,
    /// The report, written anew.
    #[arg(long)]
    out: Option<PathBuf>,
}

/// The state in which a crash leaves the files.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Crash {
    Process,
    Machine,
}

impl Crash {
    fn name(self) -> &'static str {
        match self {
            Crash::Process => "process (logs whole)",
            Crash::Machine => "machine (logs lost)",
        }
    }
}

/// A filled journal, with copies of its head and of the logs to restore them before each replay.
struct Filled<'a> {
    root: &'a Path,
    batch_bytes: usize,
    journal: PathBuf,
    head: Vec<u8>,
    /// The logs as they were.
    logs: Vec<(PathBuf, Vec<u8>)>,
}

/// Fills and replays in every folder.
pub fn run(options: &Options) -> Result<(), ExperimentError> {
    uringlog::ring::limits::raise_nofile();
    let mut machines = Vec::new();
    let mut rows = Vec::new();
    for place in &options.dirs {
        machines.push(FileSystem::of(&place.path, &place.label)?);
        for cell in &options.cells {
            let root = tempfile::tempdir_in(&place.path).doing("make a folder for the logs")?;
            let filled = fill(root.path(), *cell, options)?;
            for (crash, is_cold) in [
                (Crash::Machine, true),
                (Crash::Machine, false),
                (Crash::Process, true),
                (Crash::Process, false),
            ] {
                let mut seconds = Vec::new();
                let mut last = JournalReplay::default();
                for _ in 0..options.rounds {
                    let (took, replayed) = filled.replay(crash, is_cold)?;
                    seconds.push(took.as_secs_f64());
                    last = replayed;
                }
                let row = row(&place.label, *cell, crash, is_cold, &last, &seconds);
                Terminal::new().tell(&row);
                rows.push(row);
            }
            remove_logs(root.path(), cell.partitions)?;
        }
    }
    let report = markdown(&machines, &rows, journal_bytes(options));
    print_result(&report)?;
    let Some(path) = &options.out else { return Ok(()) };
    std::fs::write(path, report).doing("write the report")
}

fn journal_bytes(options: &Options) -> u64 {
    options.journal_bytes.unwrap_or(JournalOptions::default().bytes.0)
}

/// Appends batches until the journal is full.
fn fill<'a>(root: &'a Path, cell: Cell, options: &Options) -> Result<Filled<'a>, ExperimentError> {
    let settings = run::journal_options(journal_bytes(options), u64::MAX);
    let file = run::prepare(root, settings)?;
    let disk = Box::new(PlainDisk::new(FILES_MAX, None));
    let mut shard = Shard::create(disk, root, cell.partitions, Durability::Device, Some(file))?;
    shard.keep_records();
    let mut maker = Maker::new(cell);
    while shard.journal_counters().full == 0 {
        maker.make();
        shard.turn(&mut maker.batches)?;
    }
    drop(shard);
    let journal = root.join(file_name(0));
    let mut head = vec![0; usize_of(RECORDS_START)];
    let file = File::open(&journal).doing("open the journal")?;
    file.read_exact_at(&mut head, 0).doing("read the journal's head")?;
    let logs = (0..cell.partitions).map(|number| {
        let path = root.join(format!("bench-{number}")).join("00000000000000000000.log");
        let bytes = std::fs::read(&path).doing("read a log")?;
        Ok((path, bytes))
    });
    let logs = logs.collect::<Result<_, ExperimentError>>()?;
    Ok(Filled { root, batch_bytes: cell.batch_bytes, journal, head, logs })
}

impl Filled<'_> {
    /// Crashes, replays, and checks that everything is there.
    fn replay(
        &self,
        crash: Crash,
        is_cold: bool,
    ) -> Result<(Duration, JournalReplay), ExperimentError> {
        let journal = File::options().write(true).open(&self.journal).doing("open the journal")?;
        journal.write_all_at(&self.head, 0).doing("write the journal's head")?;
        for (path, bytes) in &self.logs {
            match crash {
                Crash::Machine => File::create(path).map(drop),
                Crash::Process => std::fs::write(path, bytes),
            }
            .doing("write a log")?;
        }
        page_cache::sync_file_system(self.root)?;
        for path in self.logs.iter().map(|(path, _)| path).chain([&self.journal]) {
            if is_cold {
                page_cache::drop_file(path)?;
            } else {
                std::fs::read(path).doing("read a file")?;
            }
        }
        let started = Instant::now();
        let replayed = replay_journals(self.root, DirectoryId([0; 16]), 1);
        let took = started.elapsed();
        let replayed = replayed.map_err(|error| ExperimentError::Wrong(error.to_string()))?;
        self.check(&replayed)?;
        Ok((took, replayed))
    }

    fn check(&self, replayed: &JournalReplay) -> Result<(), ExperimentError> {
        if replayed.is_lossy() {
            return Err(ExperimentError::Wrong(replayed.to_string()));
        }
        for (path, bytes) in &self.logs {
            let found = std::fs::read(path).doing("read a log")?;
            // The batch of the last turn may have found the journal full.
            let is_there = bytes.len() <= found.len() + self.batch_bytes;
            if !is_there || !bytes.starts_with(&found) {
                return Err(ExperimentError::Wrong(format!("{} is not as it was", path.display())));
            }
        }
        Ok(())
    }
}

fn row(
    label: &str,
    cell: Cell,
    crash: Crash,
    is_cold: bool,
    last: &JournalReplay,
    seconds: &[f64],
) -> String {
    let pages = if is_cold { "cold" } else { "warm" };
    let mut written = 0;
    let mut present = 0;
    let mut records = 0;
    for journal in &last.journals {
        written += journal.written.0;
        present += journal.present.0;
        records += journal.records;
    }
    let crash = crash.name();
    let time = spread(seconds);
    format!("| {label} | {cell} | {crash} | {pages} | {records} | {written} | {present} | {time} |")
}

fn markdown(machines: &[FileSystem], rows: &[String], bytes: u64) -> String {
    let host = machine::host();
    let revision = machine::revision();
    let mut text = format!("# Replaying a full journal\n\n- {host}, revision {revision}\n");
    text.extend(machines.iter().map(|machine| machine.line() + "\n"));
    text += &format!("- journal of {bytes} bytes, filled\n- `{}`\n\n", machine::command());
    text += "| file system | filled with | crash of | pages | records | bytes written | \
             bytes in place | seconds |\n|---|---|---|---|---|---|---|---|\n";
    rows.iter().fold(text, |text, row| text + row + "\n")
}

/// The median, with the range if there is one.
fn spread(values: &[f64]) -> String {
    let Some(of) = crate::stats::spread(values) else { return "-".to_owned() };
    let [median, least, most] = [of.median, of.min, of.max].map(short);
    if least == most { median } else { format!("{median} ({least}..{most})") }
}

fn short(value: f64) -> String {
    match value.abs() {
        0.0 => "0".to_owned(),
        ..0.1 => format!("{value:.3}"),
        ..10.0 => format!("{value:.2}"),
        ..100.0 => format!("{value:.1}"),
        _ => format!("{value:.0}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_show_median_and_range() {
        assert_eq!(spread(&[3.0, 1.0, 200.0]), "3.00 (1.00..200)");
        assert_eq!((spread(&[]), spread(&[2.0])), ("-".to_owned(), "2.00".to_owned()));
    }

    #[test]
    fn a_filled_journal_brings_back_what_the_logs_have_lost() {
        let folder = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).expect("a folder");
        let place = Where { path: folder.path().into(), label: "here".to_owned() };
        let cell = Cell { partitions: 3, batch_bytes: 10_000 };
        let journal_bytes = Some(1 << 20);
        let out = None;
        let options =
            Options { dirs: vec![place], cells: vec![cell], rounds: 1, journal_bytes, out };
        let filled = fill(folder.path(), cell, &options).expect("a full journal");
        let bytes = |replayed: &JournalReplay| {
            let journal = &replayed.journals[0];
            (journal.written.0, journal.present.0)
        };
        let (_, lost) = filled.replay(Crash::Machine, true).expect("a replay");
        let (_, kept) = filled.replay(Crash::Process, false).expect("a replay");
        assert_eq!(bytes(&lost).1, 0);
        assert_eq!(bytes(&kept), (0, bytes(&lost).0));
        assert!(850_000 < bytes(&lost).0, "{lost}");
    }
}
