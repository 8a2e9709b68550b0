//! Commands that stand for a `run` of one experiment: `journal`, `chains` and `splice`.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

use clap::Parser;

use super::Options;
use super::options::Destination;
use crate::failure::{Doing, DoingTo, ExperimentError};
use crate::machine::Where;
use crate::measure::file_system;
use crate::record::output::json_line;
use crate::registry::journal;
use crate::report::load::Run;
use crate::terminal::{Terminal, print_result};

/// Runs the experiment `journal`, prints its report, and writes the files that `--out` names.
pub fn journal(given: &journal::Options) -> Result<(), ExperimentError> {
    let settings = given.settings().into_iter().map(|setting| format!("--set={setting}"));
    let words = ["journal".to_owned(), format!("--rounds={}", given.rounds)];
    temporary(words.into_iter().chain(settings), given.dirs.clone(), |folder, figures| {
        let page = |name| fs::read_to_string(folder.join("appendix").join(name));
        let pages = ["journal.md", "runs.md"].map(|name| page(name).unwrap_or_default());
        let report = pages.concat().replace("(runs.md)", "(#runs)");
        print_result(&report)?;
        let Some(path) = &given.out else { return Ok(()) };
        fs::write(path, report).doing("write the report")?;
        fs::write(path.with_extension("jsonl"), figures).doing("write the raw figures")
    })
}

/// Runs the part of `uring` that replaces `command`, with those arguments that have an equivalent.
pub fn replaced(command: &str, part: &str, arguments: &[String]) -> Result<(), ExperimentError> {
    let terminal = Terminal::new();
    terminal
        .tell(&format!("`{command}` is replaced by `bench-harness run uring --set part={part}`"));
    let mut words = vec!["uring".to_owned(), format!("--set=part={part}")];
    let mut dir = ".";
    let mut label = None;
    let mut out = None;
    let mut in_flight = Vec::new();
    // An option may have the form `--name=value`, which is split into two words.
    let pieces = |word: &str| if word.starts_with("--") { 2 } else { 1 };
    let mut rest = arguments.iter().flat_map(|word| word.splitn(pieces(word), '=')).peekable();
    while let Some(option) = rest.next() {
        let value = rest.next_if(|word| !word.starts_with('-'));
        match (option, value) {
            ("--help" | "-h", _) => return Ok(()),
            ("--quick", None) => words.push(option.to_owned()),
            ("--rounds", Some(value)) => words.push(format!("--rounds={value}")),
            ("--run-ms", Some(value)) => words.push(format!("--set=point_ms={value}")),
            ("--answer-bytes", Some(value)) => words.push(format!("--set=answer_bytes={value}")),
            ("--dir", Some(value)) => dir = value,
            ("--name", Some(value)) => label = Some(value.to_owned()),
            ("--out", Some(value)) => out = Some(Path::new(value)),
            ("--load", Some(value)) => {
                let used = "only the third number, the requests in flight, is used";
                terminal.tell(&format!("--load {value}: {used}"));
                in_flight.extend(value.split(':').nth(2));
                words.push(format!("--set=in_flight={}", in_flight.join(",")));
            }
            _ => terminal.tell(&format!("{option} has no equivalent there, and is ignored")),
        }
    }

    let label = match label {
        Some(label) => label,
        None => file_system(Path::new(dir))?,
    };
    temporary(words.into_iter(), vec![Where { path: dir.into(), label }], |_, figures| {
        let Some(path) = out else { return Ok(()) };
        let file = File::options().create(true).append(true).open(path);
        file.and_then(|mut file| file.write_all(figures.as_bytes())).doing_to("write to", path)
    })
}

/// Makes a run with these arguments in a temporary folder. `keep` gets the folder and the figures
/// as JSON lines, even if the run was interrupted or a cell failed.
fn temporary(
    words: impl Iterator<Item = String>,
    fs: Vec<Where>,
    keep: impl FnOnce(&Path, &str) -> Result<(), ExperimentError>,
) -> Result<(), ExperimentError> {
    let options = Options::parse_from(["bench-harness run".to_owned()].into_iter().chain(words));
    let top = tempfile::tempdir().doing("make a folder for the run")?;
    let folder = top.path().join(&options.names[0]);
    let out = Some(folder.clone());
    let outcome = super::run(Options { fs, out, destination: Destination::Command, ..options });
    let kept = Run::load(&folder).and_then(|run| {
        keep(&folder, &run.figures.iter().map(json_line).collect::<String>())?;
        let skipped = run.state.cells.into_iter().find(|cell| cell.state == "skipped");
        match skipped {
            Some(cell) => Err(ExperimentError::Skipped(cell.reason.unwrap_or_default())),
            None => Ok(()),
        }
    });
    outcome.and(kept)
}
