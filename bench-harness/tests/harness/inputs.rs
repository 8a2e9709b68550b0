//! `report` and `compare` on copies of the published run, as people save, damage and use them.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use flate2::read::GzDecoder;
use tempfile::TempDir;

use crate::support::{PROGRAM, files, folder, harness, results, said, text};

/// Copies the published data, unpacked, and passes each file's text through `save`. The copy has
/// only the figures of segment rolling, because all of them take seconds to read.
fn copy_of_results(save: impl Fn(&str) -> String) -> TempDir {
    let copy = folder();
    for path in files(&results().join("data"), "") {
        let file = File::open(&path).expect("it was listed");
        let mut target = copy.path().join(path.strip_prefix(results()).expect("it is inside"));
        let content = if path.extension() == Some("gz".as_ref()) {
            target.set_extension("");
            io::read_to_string(GzDecoder::new(file))
        } else {
            io::read_to_string(file)
        };
        let mut content = content.expect("it is text");
        if target.ends_with("results.json") {
            let figures = content.lines().filter(|line| line.contains(r#""roll-by-size""#));
            let figures: Vec<&str> = figures.map(|line| line.trim_end_matches(',')).collect();
            content = format!("[\n{}\n]\n", figures.join(",\n"));
        }
        fs::create_dir_all(target.parent().expect("it has one")).expect("a folder");
        fs::write(target, save(&content)).expect("a file");
    }
    copy
}

fn first_file(folder: &Path, end: &str) -> PathBuf {
    files(folder, end).into_iter().min().expect(end)
}

#[test]
fn a_byte_order_mark_crlf_and_empty_lines_change_nothing() {
    let report = |copy: TempDir| {
        let output = harness(&["report", text(copy.path())]);
        assert!(output.status.success() && output.stderr.is_empty(), "{}", said(&output));
        fs::read_to_string(copy.path().join("report.html")).expect("a page")
    };
    let clean = copy_of_results(str::to_owned);
    let saved = copy_of_results(|content| format!("\u{feff}{}", content.replace('\n', "\r\n\r\n")));
    assert!(report(clean) == report(saved), "the pages differ");
}

#[test]
fn a_file_in_utf_16_is_named() {
    let copy = copy_of_results(str::to_owned);
    for name in ["noise.jsonl", "record.jsonl", "machine.json"] {
        let path = first_file(copy.path(), name);
        let content = fs::read_to_string(&path).expect("it is text");
        let marked = format!("\u{feff}{content}");
        let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        fs::write(&path, wide).expect("a file");
        let output = harness(&["report", text(copy.path())]);
        assert_eq!(output.status.code(), Some(1), "{name}");
        assert!(said(&output).contains(&format!("{name}: it is in UTF-16")), "{}", said(&output));
        fs::write(&path, content).expect("a file");
    }
}

#[test]
fn histograms_that_are_gone_or_cut_short_are_named() {
    let copy = copy_of_results(str::to_owned);
    let rolling = copy.path().join("data/roll-by-size");
    let gone = first_file(&rolling, ".hlog");
    fs::remove_file(&gone).expect("it was listed");
    let cut = first_file(&rolling, ".hlog");
    let content = fs::read(&cut).expect("it was listed");
    for length in [content.len() - 20, 0] {
        fs::write(&cut, &content[..length]).expect("a file");
        let output = harness(&["report", text(copy.path())]);
        let told = said(&output);
        assert!(output.status.success(), "{told}");
        assert!(told.contains(&format!("{}: No such file", gone.display())), "{told}");
        assert!(told.contains(&format!("{} is damaged", cut.display())), "{told}");
    }
}

#[test]
fn a_missing_record_is_named() {
    let copy = copy_of_results(str::to_owned);
    fs::remove_file(copy.path().join("data/retention/record.jsonl")).expect("it was copied");
    let told = said(&harness(&["report", text(copy.path())]));
    assert!(told.contains("data/retention/record.jsonl is missing"), "{told}");
    let page = fs::read_to_string(copy.path().join("report.md")).expect("a page");
    assert!(page.contains("`record.jsonl` is missing: retention."), "{page}");
}

#[test]
fn a_torn_last_line_is_named() {
    let copy = copy_of_results(str::to_owned);
    let path = copy.path().join("data/retention/record.jsonl");
    let content = fs::read_to_string(&path).expect("it was copied");
    fs::write(&path, &content[..content.len() - 5]).expect("a file");
    let told = said(&harness(&["report", text(copy.path())]));
    let last = content.lines().count();
    assert!(told.contains(&format!("record.jsonl: damaged lines are dropped: {last}\n")), "{told}");
}

/// A link to itself stands for a folder without permissions, which root could read.
#[test]
fn a_folder_that_cannot_be_read_matters_only_if_the_run_has_used_it() {
    let copy = copy_of_results(str::to_owned);
    let data = copy.path().join("data");
    fs::remove_dir_all(data.join("retention")).expect("it was copied");
    for (name, is_loaded) in [("lost+found", true), ("retention", false)] {
        symlink(name, data.join(name)).expect("a link");
        let output = harness(&["compare", text(&data), text(&data)]);
        assert_eq!(output.status.success(), is_loaded, "{}", said(&output));
    }
}

#[test]
fn a_closed_pipe_changes_no_exit_status_and_a_full_disk_is_named() {
    let copy = copy_of_results(str::to_owned);
    let data = copy.path().join("data");
    let cases: [(&[&str], i32); 3] =
        [(&["list"], 0), (&["compare", text(&data), text(&data)], 0), (&["report", "/nowhere"], 1)];
    for (arguments, status) in cases {
        let (reader, writer) = io::pipe().expect("a pipe");
        drop(reader);
        let mut command = Command::new(PROGRAM);
        command.args(arguments).stdout(writer.try_clone().expect("a descriptor")).stderr(writer);
        assert_eq!(command.status().expect("it starts").code(), Some(status), "{arguments:?}");
    }

    let full = File::create("/dev/full").expect("the device");
    let output = Command::new(PROGRAM).arg("list").stdout(full).output().expect("it starts");
    assert_eq!(output.status.code(), Some(1));
    assert!(said(&output).contains("standard output: No space left"), "{}", said(&output));
}

#[test]
fn compare_takes_a_published_set_and_fails_if_no_figure_is_in_both_runs() {
    let set = copy_of_results(str::to_owned);
    let compare = |other: &Path| harness(&["compare", text(set.path()), text(other)]);
    let same = compare(set.path());
    assert!(same.status.success() && !said(&same).contains(" in A, "), "{}", said(&same));

    let copy = copy_of_results(|content| {
        let content = content.replace(r#""processor": ""#, r#""processor": "Other "#);
        content.replace(r#""file_system":""#, r#""file_system":"other-"#)
    });
    let output = compare(copy.path());
    let told = said(&output);
    assert_eq!(output.status.code(), Some(1), "{told}");
    for part in ["the processors differ", "roll-by-size differs in --fs", "no figure in common"] {
        assert!(told.contains(part), "{part} is not in {told}");
    }
}
