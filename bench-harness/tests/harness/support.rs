//! What the tests of the harness share: running it, and reading what it leaves.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::Value;

pub const PROGRAM: &str = env!("CARGO_BIN_EXE_bench-harness");

pub fn harness(arguments: &[&str]) -> Output {
    Command::new(PROGRAM).args(arguments).output().expect("the program starts")
}

pub fn said(output: &Output) -> String {
    let out = &output.stdout;
    let err = &output.stderr;
    format!("{}{}", String::from_utf8_lossy(out), String::from_utf8_lossy(err))
}

/// On the file system that the sources lie on: /tmp may be memory, where O_DIRECT is not to be had.
pub fn folder() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a folder")
}

pub fn text(path: &Path) -> &str {
    path.to_str().expect("a path of ours")
}

/// The published set.
pub fn results() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../results")
}

/// Runs experiments into a new folder.
pub fn run(folder: &Path, arguments: &[&str]) -> (PathBuf, Output) {
    let out = folder.join("out");
    let text = out.to_str().expect("a path of ours");
    let whole: Vec<&str> =
        ["run"].iter().chain(arguments).copied().chain(["--out", text]).collect();
    let output = harness(&whole);
    (out, output)
}

pub fn json(path: &Path) -> Value {
    let text = fs::read_to_string(path).unwrap_or_else(|error| panic!("{path:?}: {error}"));
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{path:?}: {error}"))
}

/// Reads a file of JSON lines as a list.
pub fn json_lines(path: &Path) -> Value {
    let text = fs::read_to_string(path).unwrap_or_else(|error| panic!("{path:?}: {error}"));
    text.lines().map(|line| serde_json::from_str::<Value>(line).expect("a line of JSON")).collect()
}

/// Values of a figure, those whose parameters agree.
pub fn values(results: &Value, figure: &str, parameters: &[(&str, Value)]) -> Vec<Value> {
    let list = results.as_array().expect("results are a list").iter();
    let is_it = |entry: &&Value| {
        entry["figure"] == figure
            && parameters.iter().all(|(name, value)| entry["parameters"][name] == *value)
    };
    list.filter(is_it).map(|entry| entry["value"].clone()).collect()
}

/// The appendix and the page as one text.
pub fn whole_report(out: &Path) -> String {
    let mut pages = files(out, ".md");
    pages.sort();
    pages.iter().map(|path| fs::read_to_string(path).expect("a page")).collect()
}

/// Files below a folder with this ending.
pub fn files(folder: &Path, end: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            found.extend(files(&path, end));
        } else if path.to_string_lossy().ends_with(end) {
            found.push(path);
        }
    }
    found
}

/// Reads a quantile from the histogram whose file name begins so. Unlike the figure, the histogram
/// is there even if the machine was paused.
pub fn quantile(out: &Path, name: &str, quantile: f64) -> f64 {
    let path =
        files(out, ".hgrm").into_iter().find(|path| text(path).contains(&format!("/{name}")));
    let table = fs::read_to_string(path.expect(name)).expect("it is text");
    let value = table.lines().find_map(|line| {
        let mut numbers = line.split_whitespace().map_while(|word| word.parse::<f64>().ok());
        let value = numbers.next()?;
        (quantile <= numbers.next()?).then_some(value)
    });
    value.expect("the table ends with all values")
}

/// Whether pauses of the machine have cost a run tail latencies, and the pictures of those.
pub fn was_paused(out: &Path) -> bool {
    let results = json(&out.join("results.json"));
    results.as_array().expect("a list").iter().any(|figure| figure["paused"] == true)
}
