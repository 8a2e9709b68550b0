//! Reads the files of a run. They may have passed through an editor, so a byte order mark, CRLF and
//! empty lines change nothing.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use flate2::read::GzDecoder;
use itertools::Itertools;
use serde::de::DeserializeOwned;

use super::latency::{self, Slice};
use super::output::{CellState, RECORD_FILE};
use crate::failure::{DoingTo, ExperimentError};
use crate::terminal::Terminal;

const UTF_8_MARK: &[u8] = b"\xef\xbb\xbf";
const UTF_16_MARKS: [&[u8]; 2] = [b"\xff\xfe", b"\xfe\xff"];

/// Lists the folders of a run that may hold an experiment's files. An entry that cannot be listed,
/// such as `lost+found`, is left out unless one of the `cells` has written to it.
pub fn experiment_folders(
    run: &Path,
    cells: &[CellState],
) -> Result<Vec<PathBuf>, ExperimentError> {
    let mut folders = Vec::new();
    for entry in fs::read_dir(run).doing_to("list", run)? {
        let path = entry.doing_to("list", run)?.path();
        let is_used = cells.iter().any(|cell| path.ends_with(&cell.place.experiment));
        if is_used || fs::read_dir(&path).is_ok() {
            folders.push(path);
        }
    }
    Ok(folders)
}

/// Names the experiments that have a finished cell, but no record file.
pub fn missing_records<'a>(run: &Path, cells: &'a [CellState]) -> Vec<&'a str> {
    let finished = cells.iter().filter(|cell| cell.state == "done");
    let is_missing = |experiment: &&str| {
        let path = run.join(experiment).join(RECORD_FILE);
        !path.exists() && !path.with_added_extension("gz").exists()
    };
    finished.map(|cell| cell.place.experiment.as_str()).unique().filter(is_missing).collect()
}

/// Tells the user of each record file that is missing.
pub fn tell_missing_records(run: &Path, cells: &[CellState]) {
    for experiment in missing_records(run, cells) {
        let path = run.join(experiment).join(RECORD_FILE);
        let path = path.display();
        Terminal::new().tell(&format!("{path} is missing, and with it checks, notes and pictures"));
    }
}

/// Reads a file that holds one JSON value.
pub fn whole<T: DeserializeOwned>(path: &Path) -> Result<T, ExperimentError> {
    let bytes = read(path).doing_to("read", path)?;
    serde_json::from_slice(&bytes).map_err(|error| damaged(path, &error.to_string()))
}

/// Reads a file with one JSON value a line. An absent file has no lines. The last line may be torn
/// by a kill, and is then left out with a warning.
pub fn each_line<T: DeserializeOwned>(path: &Path) -> Result<Vec<T>, ExperimentError> {
    let bytes = optional(path)?;
    let mut parsed = Vec::new();
    for (number, line) in (1u64..).zip(bytes.split_inclusive(|byte| *byte == b'\n')) {
        if line.trim_ascii().is_empty() {
            continue;
        }
        match serde_json::from_slice(line.trim_ascii_end()) {
            Ok(value) => parsed.push(value),
            Err(_) if !line.ends_with(b"\n") => tell_dropped(path, &[number]),
            Err(error) => {
                // The parser has seen only this line, and so calls it the first.
                let cause = error.to_string().replace(" at line 1 column ", " at column ");
                return Err(damaged(path, &format!("line {number}: {cause}")));
            }
        }
    }
    Ok(parsed)
}

/// Tells the user the numbers of the lines that are left out of a file.
pub fn tell_dropped(path: &Path, lines: &[u64]) {
    const NAMED_MAX: usize = 10;
    if lines.is_empty() {
        return;
    }
    let mut numbers = lines.iter().take(NAMED_MAX).join(", ");
    if NAMED_MAX < lines.len() {
        numbers += &format!(" and {} more", lines.len() - NAMED_MAX);
    }
    Terminal::new().tell(&format!("{}: damaged lines are dropped: {numbers}", path.display()));
}

/// Reads a histogram log.
pub fn histograms(path: &Path) -> Result<Vec<Slice>, ExperimentError> {
    let bytes = read(path).doing_to("read", path)?;
    let mut text = String::new();
    for line in String::from_utf8_lossy(&bytes).lines().filter(|line| !line.trim().is_empty()) {
        text += line;
        text.push('\n');
    }
    // Even a log without latencies has its comments.
    match latency::parse_log(&text) {
        Some(slices) if !text.is_empty() => Ok(slices),
        _ => Err(damaged(path, "it is not a complete histogram log")),
    }
}

/// Reads a file that may be absent, and is empty then.
pub fn optional(path: &Path) -> Result<Vec<u8>, ExperimentError> {
    match read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        bytes => bytes.doing_to("read", path),
    }
}

/// Reads a file, or its `.gz` form if it is absent: a published set compresses its large files.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    match File::open(path.with_added_extension("gz")) {
        Ok(packed) if !path.exists() => {
            GzDecoder::new(packed).read_to_end(&mut bytes)?;
        }
        _ => bytes = fs::read(path)?,
    }
    if UTF_16_MARKS.iter().any(|mark| bytes.starts_with(mark)) {
        return Err(io::Error::other("it is in UTF-16; save it as UTF-8"));
    }
    if bytes.starts_with(UTF_8_MARK) {
        bytes.drain(..UTF_8_MARK.len());
    }
    Ok(bytes)
}

fn damaged(path: &Path, cause: &str) -> ExperimentError {
    ExperimentError::Wrong(format!("{} is damaged: {cause}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_torn_last_line_is_left_out_and_a_damaged_one_is_not() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("noise.jsonl");
        // The kill has cut a character in two.
        fs::write(&path, b"1\n2\n{\"\xc3").expect("a file");
        assert_eq!(each_line::<u64>(&path).expect("lines"), [1, 2]);
        fs::write(&path, "1\nx\n2\n").expect("a file");
        let damaged = each_line::<u64>(&path).expect_err("not a number").to_string();
        let end = "noise.jsonl is damaged: line 2: expected value at column 1";
        assert!(damaged.ends_with(end), "{damaged}");
        assert!(each_line::<u64>(&folder.path().join("none")).expect("no lines").is_empty());
    }
}
