//! How does the library compare with other logs that a Rust program can embed?
//!
//! The program `bench-embedded` measures, so that the harness links none of those logs. This
//! experiment runs it and records its figures, with each of its rounds as a `turn`. The appends
//! run a second time, with the parameter `beside`, while all cores are busy.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use uringlog::ring::affinity::allowed_cores;

use super::busy_cores::{self, BusyCores};
use crate::cell::{Context, Experiment, Mode};
use crate::failure::{Doing, DoingTo, ExperimentError};
use crate::parameters::{Parameter, Scaled, number, same, scaled};
use crate::record::output::RESULTS_FILE;
use crate::record::{Figure, Recorder, unit};

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "embedded",
    question: "How does the library compare with okaywal and raft-engine?",
    parameters: PARAMETERS,
    engines: &[],
    modes: &[Mode::Device],
    file_systems: true,
    seconds: Scaled { quick: 70, normal: 370, full: 1100 },
    run,
};

const PARAMETERS: &[Parameter] = &[
    number("turns", scaled(1, 5, 15), 1..=1000, "", "of each contender with each load"),
    number("turn_seconds", same(1), 1..=60, "s", "of appends"),
];

/// Returns the path of `bench-embedded`, if it lies beside this program.
pub fn program() -> Option<PathBuf> {
    let path = std::env::current_exe().ok()?.with_file_name("bench-embedded");
    path.is_file().then_some(path)
}

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    let Some(program) = program() else {
        let remedy = "it needs `cargo build --release -p bench-embedded --features peers`";
        return Err(ExperimentError::Skipped(remedy.to_owned()));
    };
    measure(context, recorder, &program, &context.folder.join("idle"), &[])?;

    recorder.vary("beside", "busy cores");
    let busy_cores = BusyCores::start(&allowed_cores())?;
    measure(context, recorder, &program, &context.folder.join("busy"), &["--no-reads"])?;
    drop(busy_cores);

    recorder.note(&format!(
        "Each writer waits until its own append is durable. It is a thread, or a task on tokio's \
         multi-thread runtime. The contenders alternate, in {} rounds of {} s. okaywal keeps \
         nothing of these appends. The CPU time is that of the whole process.",
        context.parameters.number("turns"),
        context.parameters.number("turn_seconds"),
    ));
    recorder.note(busy_cores::METHOD);
    recorder.note(
        "A second set of records is reopened and read by one reader. All files are in the page \
         cache, except for the cold figures.",
    );
    Ok(())
}

/// Runs `bench-embedded` in `folder`, and records its figures.
fn measure(
    context: &Context,
    recorder: &mut Recorder,
    program: &Path,
    folder: &Path,
    options: &[&str],
) -> Result<(), ExperimentError> {
    let turns = context.parameters.number("turns");
    let seconds = context.parameters.number("turn_seconds");
    let mut command = Command::new(program);
    command.arg("--out").arg(folder).args(options);
    command.arg(format!("--rounds={turns}")).arg(format!("--seconds={seconds}"));
    let status = command.stdout(Stdio::null()).status().doing("start bench-embedded")?;
    context.check()?;
    if !status.success() {
        return Err(ExperimentError::Wrong(format!("bench-embedded has failed: {status}")));
    }

    let path = folder.join(RESULTS_FILE);
    let text = fs::read_to_string(&path).doing_to("read", &path)?;
    let figures: Vec<Figure> = serde_json::from_str(&text).doing_to("parse", &path)?;
    for figure in figures {
        recorder.as_engine(&figure.place.engine);
        recorder.vary("turn", figure.place.round);
        for (name, value) in figure.parameters {
            recorder.vary(&name, value);
        }
        let named = [unit::SECONDS, unit::RATIO].into_iter().find(|unit| unit.name == figure.unit);
        let unit = named.unwrap_or(unit::RECORDS_PER_SECOND);
        recorder.figure(&figure.figure, figure.value, unit);
    }
    Ok(())
}
