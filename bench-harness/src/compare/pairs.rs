//! Runs two builds alternately (A B, B A, A B), so that other load on the machine affects both.
//!
//! Each turn is an ordinary run of one round, which any version of the harness can do. `OUT/a` and
//! `OUT/b` gather the figures of the whole pairs so far, as runs of their own.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::cell::Interrupt;
use crate::clock;
use crate::failure::{DoingTo, ExperimentError};
use crate::record::Output;
use crate::record::output::{MACHINE_FILE, NOISE_FILE, State, json_line};
use crate::report::load::Run;
use crate::terminal::Terminal;

/// Two runs are paired if this file has the same content in both.
const PAIRS_FILE: &str = "pairs.txt";
const SIDES: [&str; 2] = ["a", "b"];

/// The options of `pairs`.
#[derive(clap::Args)]
pub struct Options {
    /// The bench-harness program before the change.
    #[arg(value_name = "PROGRAM_A")]
    before: PathBuf,
    /// The one after it.
    #[arg(value_name = "PROGRAM_B")]
    after: PathBuf,
    /// How many pairs.
    #[arg(long, value_name = "N", default_value_t = 12)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: u32,
    /// A new folder for both runs [default: results/run-DATE].
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Judge only figures whose name holds this text; may be repeated.
    #[arg(long, value_name = "TEXT")]
    only: Vec<String>,
    /// Experiments and options, as `run` takes them.
    #[arg(last = true, required = true, value_name = "RUN")]
    run: Vec<String>,
}

/// Whether the two were measured by one `pairs`.
pub fn are_paired(before: &Path, after: &Path) -> bool {
    let before = fs::read(before.join(PAIRS_FILE)).ok();
    let after = fs::read(after.join(PAIRS_FILE)).ok();
    before.is_some() && before == after
}

/// Runs the pairs, then compares.
///
/// # Errors
/// Fails for bad options, if a turn fails, or if there is a regression.
pub fn run(options: &Options) -> Result<(), ExperimentError> {
    let stamp = clock::stamp();
    let out = options.out.clone().unwrap_or_else(|| format!("results/run-{stamp}").into());
    check(options, &out)?;
    let folders = SIDES.map(|side| out.join(side));
    let interrupt = Interrupt::listen()?;
    let terminal = Terminal::new();
    let mark = format!("pairs begun {stamp} by process {}\n", std::process::id());
    let programs = [&options.before, &options.after];
    let mut merged_runs = [None, None];
    for round in 0..options.rounds {
        let round_folder = |side: usize| folders[side].join(format!("round-{round}"));
        let order = if round % 2 == 0 { [0, 1] } else { [1, 0] };
        for side in order {
            if interrupt.is_set() {
                return Err(ExperimentError::Interrupted);
            }
            terminal.tell(&format!("pair {} of {}: {}", round + 1, options.rounds, SIDES[side]));
            run_turn(programs[side], &options.run, &round_folder(side))?;
        }
        for (side, so_far) in merged_runs.iter_mut().enumerate() {
            let turn = Run::load(&round_folder(side))?;
            let merged = merge(so_far.take(), turn, round, options.rounds);
            write(&merged, &Output::reopen(&folders[side]), &mark)?;
            *so_far = Some(merged);
        }
    }
    super::run(&folders[0], &folders[1], &options.only)
}

fn check(options: &Options, out: &Path) -> Result<(), ExperimentError> {
    let mut names = options.run.iter().filter_map(|option| option.split('=').next());
    if let Some(name) = names.find(|name| ["--rounds", "--out", "--resume"].contains(name)) {
        let text = format!("{name} can't follow `--`: each turn is a new run of one round");
        return Err(ExperimentError::Usage(text));
    }
    if fs::read_dir(out).is_ok_and(|mut entries| entries.next().is_some()) {
        let text = format!("{} holds files; name a new folder with --out", out.display());
        return Err(ExperimentError::Usage(text));
    }
    for program in [&options.before, &options.after] {
        let version = command(program).arg("--version").output().doing_to("start", program)?;
        if !version.stdout.starts_with(b"bench-harness") {
            return Err(ExperimentError::Usage(format!(
                "{} is no bench-harness",
                program.display()
            )));
        }
    }
    Ok(())
}

/// Looks for a bare program name in the current folder, since `PATH` may hold another build.
fn command(program: &Path) -> Command {
    Command::new(Path::new(".").join(program))
}

fn run_turn(program: &Path, run: &[String], out: &Path) -> Result<(), ExperimentError> {
    let mut command = command(program);
    command.arg("run").args(run).args(["--rounds", "1", "--out"]).arg(out).stdout(Stdio::null());
    match command.status().doing_to("start", program)? {
        status if status.success() => Ok(()),
        status => Err(ExperimentError::Wrong(format!(
            "{} ended with {status}; `compare` takes the pairs before this one, if any",
            program.display()
        ))),
    }
}

/// Adds `turn`, a run of one round, to the earlier turns as round number `round` of `rounds`.
fn merge(so_far: Option<Run>, mut turn: Run, round: u32, rounds: u32) -> Run {
    let cells = turn.state.cells.iter_mut().map(|cell| &mut cell.place);
    for place in cells.chain(turn.figures.iter_mut().map(|figure| &mut figure.place)) {
        place.round = round;
    }
    turn.state.planned *= usize::try_from(rounds).expect("at most 1000");
    turn.state.state = if round + 1 == rounds { State::Complete } else { State::Partial };
    turn.state.command = crate::machine::command();
    turn.machine.rounds = rounds;
    // A run records the revision of the folder that it starts in, which is the same for both.
    "unknown".clone_into(&mut turn.machine.revision);

    let Some(mut merged) = so_far else { return turn };
    merged.figures.extend(turn.figures);
    merged.noise.extend(turn.noise);
    merged.state.cells.extend(turn.state.cells);
    merged.state.state = turn.state.state;
    merged.state.ended = turn.state.ended;
    merged
}

fn write(run: &Run, output: &Output, mark: &str) -> Result<(), ExperimentError> {
    output.write(NOISE_FILE, &run.noise.iter().map(json_line).collect::<String>())?;
    output.write_json(MACHINE_FILE, &run.machine)?;
    output.write(PAIRS_FILE, mark)?;
    output.write_figures(&run.figures)?;
    output.write_state(&run.state)
}
