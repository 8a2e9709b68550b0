//! The published set: the page, `figures.md`, and enough of a run's data to regenerate them.
//!
//! The folder may be anybody's, so a file is removed only if the last set lists it as its own.

use std::fs;
use std::io::Write;
use std::path::{Component, Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;

use super::load::Run;
use super::page::experiments::logs;
use crate::failure::{DoingTo, ExperimentError};
use crate::record::output::{MACHINE_FILE, NOISE_FILE, RECORD_FILE, RESULTS_FILE, RUN_FILE};
use crate::record::{Line, Output, figure, latency};

/// The set's folder for its run.
pub const DATA: &str = "data";
/// The set's folder for a later run of `cluster` alone.
pub const CLUSTER_DATA: &str = "data/three-brokers";
/// The file that lists the set's files, one a line.
const LIST: &str = "data/files.txt";
const TOP: [&str; 5] = ["report.md", "report.html", "figures.md", "pictures", DATA];

/// Whether a set can go into the folder.
///
/// # Errors
/// Something else has a name that the set needs.
pub fn check(out: &Path) -> Result<(), ExperimentError> {
    let own = listed(out);
    let is_foreign = |name: &&str| {
        let Ok(found) = out.join(name).symlink_metadata() else { return false };
        found.is_symlink() || !own.iter().any(|path| path.starts_with(name))
    };
    TOP.into_iter().find(is_foreign).map_or(Ok(()), |name| Err(in_the_way(&out.join(name))))
}

/// Makes the set of a run inside that run's folder, then puts it in place of the set in `out`.
/// A run of `cluster` alone keeps the old set's other data; any other run replaces everything.
///
/// # Errors
/// Files that are in the way, or can't be written.
pub fn replace(run: &Path, out: &Path, is_cluster: bool) -> Result<(), ExperimentError> {
    check(out)?;
    let new = tempfile::tempdir_in(run).doing_to("make a folder in", run)?;
    let new = new.path();
    let is_data = |path: &PathBuf| path.starts_with(DATA) && path != Path::new(LIST);
    let is_kept = |path: &PathBuf| is_cluster && is_data(path) && !path.starts_with(CLUSTER_DATA);
    for name in listed(out).into_iter().filter(is_kept) {
        put(&new.join(&name), &fs::read(out.join(&name)).doing_to("read", &name)?)?;
    }
    // A run of `cluster` goes into its own folder only if the set has another run.
    let is_apart = new.join(DATA).join(RUN_FILE).exists();
    condense(&Run::load(run)?, &new.join(if is_apart { CLUSTER_DATA } else { DATA }))?;
    super::write(&super::Options { folders: vec![new.to_owned()], ..Default::default() })?;
    let names = files(new, Path::new(""));
    let mut old = listed(out);
    if let Some(name) = names.iter().find(|path| out.join(path).exists() && !old.contains(path)) {
        return Err(in_the_way(&out.join(name)));
    }
    // Until all is in place the list has the old files too, so that a kill leaves none unlisted.
    old.retain(|path| path != Path::new(LIST));
    list(out, &[&old[..], &names].concat())?;
    for name in old {
        remove(out, &name)?;
    }
    for name in &names {
        let path = out.join(name);
        put(&path, &fs::read(new.join(name)).doing_to("read", name)?)?;
    }
    list(out, &names)
}

fn in_the_way(path: &Path) -> ExperimentError {
    let path = path.display();
    ExperimentError::Usage(format!(
        "{path} is no part of a published set; move it, or name another --out"
    ))
}

/// Copies what the page needs of a run: all figures, the first round's series, and the page's
/// histograms, each summed over its round.
fn condense(run: &Run, to: &Path) -> Result<(), ExperimentError> {
    for name in [MACHINE_FILE, NOISE_FILE] {
        let path = run.folder.join(name);
        put(&to.join(name), &fs::read(&path).doing_to("read", &path)?)?;
    }
    // The set keeps only a part of each cell's lines, and gzip's checksum shows their loss.
    let mut state = run.state.clone();
    for cell in &mut state.cells {
        cell.lines = None;
    }
    Output::reopen(to).write_state(&state)?;
    pack(&to.join(RESULTS_FILE), &figure::to_text(&run.figures))?;
    let logs = logs(run);
    for log in &logs {
        put(&to.join(log.path()), latency::summed_log(&log.slices(), log.latency).as_bytes())?;
    }
    for (experiment, lines) in &run.lines {
        let kept = lines.iter().filter(|line| match line {
            Line::Latency { file, .. } => logs.iter().any(|log| log.file == file),
            Line::Sample { place, .. } | Line::Event { place, .. } => {
                let is_drawn = logs.iter().any(|log| {
                    log.place.experiment == place.experiment
                        && log.place.file_system == place.file_system
                });
                is_drawn && place.round == 0
            }
            Line::Counter { .. } => false,
            Line::Check { .. } | Line::Table { .. } | Line::Note { .. } | Line::Picture { .. } => {
                true
            }
        });
        let text =
            kept.map(|line| serde_json::to_string(line).expect("it was read as JSON") + "\n");
        pack(&to.join(experiment).join(RECORD_FILE), &text.collect::<String>())?;
    }
    Ok(())
}

fn pack(path: &Path, text: &str) -> Result<(), ExperimentError> {
    let mut packed = GzEncoder::new(Vec::new(), Compression::best());
    let packed = packed.write_all(text.as_bytes()).and_then(|()| packed.finish());
    put(&path.with_added_extension("gz"), &packed.doing_to("compress", path)?)
}

/// Writes a file, with its folder.
pub fn put(path: &Path, bytes: &[u8]) -> Result<(), ExperimentError> {
    let folder = path.parent().expect("it was joined to one");
    fs::create_dir_all(folder).doing_to("make the folder", folder)?;
    fs::write(path, bytes).doing_to("write", path)
}

fn list(out: &Path, names: &[PathBuf]) -> Result<(), ExperimentError> {
    let lines = names.iter().map(|path| format!("{}\n", path.display()));
    put(&out.join(LIST), format!("{LIST}\n{}", lines.collect::<String>()).as_bytes())
}

/// The files of the last set. A list of ours names itself first.
fn listed(out: &Path) -> Vec<PathBuf> {
    let text = fs::read_to_string(out.join(LIST)).unwrap_or_default();
    let is_ours = text.lines().next() == Some(LIST);
    let is_inside = |path: &PathBuf| {
        TOP.iter().any(|top| path.starts_with(top))
            && path.components().all(|part| matches!(part, Component::Normal(_)))
    };
    text.lines().map(PathBuf::from).filter(|path| is_ours && is_inside(path)).collect()
}

/// The files below a folder of `top`, as paths from `top`. Links are not followed.
fn files(top: &Path, folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(top.join(folder)).into_iter().flatten().flatten() {
        let path = folder.join(entry.file_name());
        match entry.file_type() {
            Ok(kind) if kind.is_dir() => found.extend(files(top, &path)),
            Ok(kind) if kind.is_file() => found.push(path),
            _ => {}
        }
    }
    found.sort();
    found
}

/// Removes a file, and the folders that this leaves empty.
fn remove(out: &Path, name: &Path) -> Result<(), ExperimentError> {
    let path = out.join(name);
    if path.is_file() {
        fs::remove_file(&path).doing_to("remove", &path)?;
    }
    for folder in name.ancestors().skip(1).filter(|folder| !folder.as_os_str().is_empty()) {
        // This fails for a folder that is not empty, which is intended.
        drop(fs::remove_dir(out.join(folder)));
    }
    Ok(())
}
