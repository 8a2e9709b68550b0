//! `host`: compares the ring with plain files on the user's disk, and leaves one HTML file.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use super::cells::Choice;
use super::comparison::{PARTS, Part, Size, setting};
use super::options::Destination;
use super::{CELL_PREFIX, machine};
use crate::cell::{EngineName, Interrupt, Mode};
use crate::engines::server::{KAFKA_SCRIPT, script};
use crate::failure::{Doing, DoingTo, ExperimentError};
use crate::machine::{FileSystem, Where};
use crate::measure::{f64_of, file_system};
use crate::record::output::RUN_FILE;
use crate::terminal::Terminal;
use crate::{clock, noise, report};

/// The free space that a run needs, with a margin.
const SPACE_BYTES: u64 = 4_000_000_000;
const SPACE_BYTES_WITH_KAFKA: u64 = 5_000_000_000;
const SPACE_BYTES_IF_QUICK: u64 = 1_000_000_000;

/// The options of `host`.
#[derive(clap::Args)]
pub struct Options {
    /// A directory on the disk under test, with 4 GB free. Its files are not touched.
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// Also measure Apache Kafka, which takes about 50 minutes in all. It needs Java, and Maven to
    /// fetch Kafka into ~/.cache/uringlog.
    #[arg(long)]
    kafka: bool,
    /// The report [default: DIR/uringlog-report-DATE.html].
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    size: Size,
}

/// Measures, prints the findings, and writes the report.
///
/// # Errors
/// Fails before the run if the host lacks something. If a measurement fails, the report is written
/// first. An interrupted run leaves nothing.
pub fn run(options: &Options) -> Result<(), ExperimentError> {
    let terminal = Terminal::new();
    let directory = checked_directory(&options.dir)?;
    let report_path = checked_report_path(options, &directory)?;
    let disk = FileSystem::of(&directory, &file_system(&directory)?)?;
    check_space(options, &disk)?;
    check_io_uring()?;
    if options.kafka {
        check_path_for_kafka(&directory)?;
        install_kafka()?;
    }
    if disk.short_kind() == "tmpfs" {
        let name = directory.display();
        terminal.tell(&format!("{name} is in memory (tmpfs): the figures will not be of a disk"));
    }

    // From here on a signal must not end the process, because the folder would stay.
    let interrupt = Interrupt::listen()?;
    let work = tempfile::Builder::new().prefix(CELL_PREFIX).tempdir_in(&directory);
    let work = work.doing_to("make a folder in", &directory)?;
    let data = work.path().join("run");
    let name = work.path().display();
    terminal
        .tell(&format!("measuring {} in {name}, which is removed at the end", disk.short_kind()));
    let sync_ns = noise::measure(work.path())?.sync_ns;
    let place = Where { path: work.path().to_owned(), label: disk.label };
    let narrow = |choice: Choice| {
        let part = Part::of(&choice).expect("only the parts are chosen");
        part.narrow(choice, options.size)
    };
    let run_options = run_options(options, place, &data, sync_ns);
    let outcome = super::run_narrowed(run_options, &narrow, interrupt);
    let is_interrupted = matches!(outcome, Err(ExperimentError::Interrupted));
    if is_interrupted || !data.join(RUN_FILE).exists() {
        return outcome;
    }

    let report = report::single_file(&data)?;
    terminal.print(&format!("\n{}", report.findings));
    fs::write(&report_path, report.html).doing_to("write", &report_path)?;
    work.close().doing_to("remove the folder of the run in", &directory)?;
    terminal.print(&report_path.display().to_string());
    outcome
}

/// Returns the absolute path of a directory that the user may write to.
fn checked_directory(given: &Path) -> Result<PathBuf, ExperimentError> {
    let directory = given.canonicalize().doing_to("use the directory", given)?;
    if !directory.is_dir() {
        let name = given.display();
        let text = format!("{name} is no directory; name one on the disk under test");
        return Err(ExperimentError::Usage(text));
    }
    tempfile::tempfile_in(&directory).doing_to("write to", given)?;
    Ok(directory)
}

/// Returns the absolute path of the report. A path that cannot be written is refused now, and not
/// after the run.
fn checked_report_path(options: &Options, directory: &Path) -> Result<PathBuf, ExperimentError> {
    let given = options.out.as_deref().unwrap_or(directory);
    let mut path = std::path::absolute(given).doing_to("find", given)?;
    if path.is_dir() {
        path.push(format!("uringlog-report-{}.html", clock::stamp()));
    }
    if path.exists() {
        fs::File::options().write(true).open(&path).doing_to("write", &path)?;
    } else {
        fs::File::create_new(&path).doing_to("write", &path)?;
        fs::remove_file(&path).doing_to("remove", &path)?;
    }
    Ok(path)
}

fn check_space(options: &Options, disk: &FileSystem) -> Result<(), ExperimentError> {
    let needed = if options.size.quick {
        SPACE_BYTES_IF_QUICK
    } else if options.kafka {
        SPACE_BYTES_WITH_KAFKA
    } else {
        SPACE_BYTES
    };
    if needed <= disk.free_bytes {
        return Ok(());
    }
    // The free space is rounded down, so that it never looks sufficient.
    let free_gigabytes = f64_of(disk.free_bytes / 100_000_000) / 10.0;
    Err(ExperimentError::Usage(format!(
        "the disk is too small: {} has {free_gigabytes} GB free, and the run needs {} GB",
        options.dir.display(),
        needed / 1_000_000_000,
    )))
}

fn check_io_uring() -> Result<(), ExperimentError> {
    match uringlog::ring::probe::probe().ring {
        Ok(_) => Ok(()),
        Err(cause) => Err(ExperimentError::Usage(format!(
            "there is nothing to compare plain files with, because io_uring cannot be used: {cause}"
        ))),
    }
}

/// Kafka reads its `log.dirs` as a comma-separated list in Latin-1, with escapes. It would take
/// some paths for others, and leave its files outside the directory.
fn check_path_for_kafka(directory: &Path) -> Result<(), ExperimentError> {
    let name = directory.to_string_lossy();
    let is_misread = |character: &char| {
        !character.is_ascii() || character.is_control() || matches!(character, ',' | '\\')
    };
    match name.chars().find(is_misread) {
        None => Ok(()),
        Some(character) => Err(ExperimentError::Usage(format!(
            "--kafka: Kafka would misread the {character:?} in {name}; name another directory"
        ))),
    }
}

/// Fetches Kafka unless the cache has it, and runs one of its tools. A Kafka that failed later
/// would cost the figures of all servers that take turns with it.
fn install_kafka() -> Result<(), ExperimentError> {
    let refusal = |why: &str| ExperimentError::Usage(format!("--kafka: {why}"));
    if machine::java() == "none" {
        return Err(refusal("there is no java in the path; install Java 17 or newer"));
    }
    let script = script(KAFKA_SCRIPT).map_err(|error| match error {
        ExperimentError::Skipped(why) => refusal(&why),
        other => other,
    })?;
    let run_script = |arguments: &[&str]| {
        let mut command = Command::new(&script);
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null());
        command.status().doing("start scripts/kafka")
    };
    if !run_script(&["install"])?.success() {
        return Err(refusal("Kafka could not be fetched; see the message above"));
    }
    if !run_script(&["storage", "random-uuid"])?.success() {
        return Err(refusal("Kafka does not run with this java; it needs Java 17 or newer"));
    }
    Ok(())
}

/// Translates the options of `host` into those of `run`. `sync_ns` is the time of a sync there.
fn run_options(options: &Options, place: Where, data: &Path, sync_ns: u64) -> super::Options {
    let mut engines = EngineName::KNOWN.to_vec();
    if !options.kafka {
        engines.retain(|engine| *engine != EngineName::Kafka);
    }
    let mut set = options.size.settings(Duration::from_nanos(sync_ns));
    set.push(setting("one-host.with_floor=false"));
    super::Options {
        names: PARTS.iter().map(|part| part.experiment.to_owned()).collect(),
        engines,
        durability: vec![Mode::Device],
        fs: vec![place],
        quick: options.size.quick,
        full: false,
        rounds: Some(options.size.main_rounds()),
        out: Some(data.to_owned()),
        resume: false,
        seed: 1,
        set,
        is_resized: false,
        destination: Destination::SingleFile,
    }
}
