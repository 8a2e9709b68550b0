//! Resumes a run that was interrupted or killed. Finished cells are kept, and the others run again.

use std::fs;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;

use super::CELL_PREFIX;
use crate::failure::{DoingTo, ExperimentError};
use crate::noise::Noise;
use crate::record::input::{
    experiment_folders, optional, tell_dropped, tell_missing_records, whole,
};
use crate::record::machine::MachineRecord;
use crate::record::output::{
    MACHINE_FILE, NOISE_FILE, RECORD_FILE, RESULTS_FILE, RUN_FILE, RunState, SERIES_FILE, State,
};
use crate::record::{Figure, Line, Output, Place};

/// The option that resumes a run. It is ignored when command lines are compared.
pub const OPTION: &str = "--resume";

/// Leaves in the folder of an incomplete run only what belongs to finished cells, and returns those
/// cells and their figures.
///
/// # Errors
/// Fails if the run is complete, or was begun by another command, machine, revision or build.
pub fn reopen(
    output: &Output,
    now: &MachineRecord,
) -> Result<(RunState, Vec<Figure>), ExperimentError> {
    let folder = output.folder();
    let refuse = |why: String| Err(ExperimentError::Usage(format!("{}: {why}", folder.display())));
    let mut state: RunState = whole(&folder.join(RUN_FILE))?;
    let before: MachineRecord = whole(&folder.join(MACHINE_FILE))?;
    if state.state == State::Complete {
        return refuse("the run is complete; there is nothing to go on with".to_owned());
    }
    if without_option(&state.command) != without_option(&now.command) {
        return refuse(format!("{OPTION} wants the command of before: {}", state.command));
    }
    let must_match = [
        (&before.host, &now.host),
        (&before.kernel, &now.kernel),
        (&before.processor, &now.processor),
        (&before.revision, &now.revision),
        (&before.build, &now.build),
    ];
    if let Some((then, now)) = must_match.iter().find(|(then, now)| then != now) {
        return refuse(format!(
            "it was begun on {then}, and this is {now}: figures of both can't stand in one run; \
             begin a new one"
        ));
    }

    state.cells.retain(|cell| cell.state == "done" || cell.state == "skipped");
    state.state = State::Running;
    let kept: Vec<&Place> = state.cells.iter().map(|cell| &cell.place).collect();
    let mut figures: Vec<Figure> = whole(&folder.join(RESULTS_FILE))?;
    figures.retain(|figure| is_of(&figure.place, &kept));
    tell_missing_records(folder, &state.cells);
    prune(output, &experiment_folders(folder, &state.cells)?, &kept)?;
    mend_noise(output)?;
    remove_cells(folder)?;
    output.write_figures(&figures)?;
    Ok((state, figures))
}

/// Checks that the folder holds a run to resume.
pub fn check(folder: &Path) -> Result<(), ExperimentError> {
    if folder.join(RUN_FILE).is_file() {
        return Ok(());
    }
    let folder = folder.display();
    Err(ExperimentError::Usage(format!(
        "{folder}: there is no run to go on with; leave {OPTION} out"
    )))
}

/// Returns the command line without `--resume`.
pub fn without_option(command: &str) -> String {
    command.split(' ').filter(|word| *word != OPTION).collect::<Vec<_>>().join(" ")
}

fn is_of(place: &Place, cells: &[&Place]) -> bool {
    cells.iter().any(|cell| place.is_of(cell))
}

/// Removes the lines and histograms of the cells that will run again, which would otherwise appear
/// twice.
fn prune(output: &Output, folders: &[PathBuf], kept: &[&Place]) -> Result<(), ExperimentError> {
    for path in folders {
        for name in [RECORD_FILE, SERIES_FILE] {
            if optional(&path.join(name))?.is_empty() {
                continue;
            }
            let mut lines = String::new();
            for (line, text) in sound_lines::<Line>(&path.join(name))? {
                if line.place().is_none_or(|place| is_of(place, kept)) {
                    lines += &text;
                } else if let Line::Latency { file, .. } = line {
                    for end in ["hlog", "hgrm"] {
                        // The file may be gone already.
                        drop(fs::remove_file(path.join(format!("{file}.{end}"))));
                    }
                }
            }
            let folder = path.file_name().unwrap_or_default().to_string_lossy();
            output.write(&format!("{folder}/{name}"), &lines)?;
        }
    }
    Ok(())
}

/// Drops the damaged lines of the calibration loop, at which the report would fail after the run.
fn mend_noise(output: &Output) -> Result<(), ExperimentError> {
    let lines = sound_lines::<Noise>(&output.folder().join(NOISE_FILE))?;
    output.write(NOISE_FILE, &lines.into_iter().map(|(_, text)| text).collect::<String>())
}

/// Returns the value and the text of each line that can be parsed, and names the other lines.
fn sound_lines<T: DeserializeOwned>(path: &Path) -> Result<Vec<(T, String)>, ExperimentError> {
    let bytes = optional(path)?;
    let mut sound = Vec::new();
    let mut damaged = Vec::new();
    for (number, text) in (1..).zip(String::from_utf8_lossy(&bytes).lines()) {
        if text.trim().is_empty() {
            continue;
        }
        match serde_json::from_str(text) {
            Ok(value) => sound.push((value, format!("{text}\n"))),
            Err(_) => damaged.push(number),
        }
    }
    tell_dropped(path, &damaged);
    Ok(sound)
}

/// Removes the working folders that killed cells have left in the output folder.
fn remove_cells(folder: &Path) -> Result<(), ExperimentError> {
    for entry in fs::read_dir(folder).doing_to("list", folder)?.flatten() {
        if entry.file_name().to_string_lossy().starts_with(CELL_PREFIX) {
            fs::remove_dir_all(entry.path()).doing_to("remove", &entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_is_the_same_with_the_option_and_without() {
        let command = "bench-harness run all --resume --out x";
        assert_eq!(without_option(command), "bench-harness run all --out x");
    }

    #[test]
    fn variants_belong_to_the_cell_that_compared_them() {
        let place = Place::example;
        let whole = place("none", 0);
        let engine = place("uring", 0);
        assert!(is_of(&place("linked", 0), &[&whole]));
        assert!(!is_of(&place("linked", 1), &[&whole]));
        assert!(is_of(&place("uring", 0), &[&engine]));
        assert!(is_of(&place("uring, held", 0), &[&engine]));
        assert!(!is_of(&place("plain-file", 0), &[&engine]));
    }
}
