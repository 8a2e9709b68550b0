//! `results/` stays light, by the rule of bench-harness/README.md. Only what git tracks counts:
//! runs leave their raw data there, ignored.

use std::path::PathBuf;
use std::process::Command;

use crate::pages::{dead_links, is_page, linked, manual, read, top};

const BYTES_MAX: u64 = 2_000_000;

/// Sources that were unpacked without git's index have nothing that could be committed.
fn tracked() -> Vec<PathBuf> {
    let listed =
        Command::new("git").args(["ls-files", "-z", "results"]).current_dir(top()).output();
    let names = listed.map(|it| it.stdout).unwrap_or_default();
    let names = String::from_utf8(names).expect("names here are text");
    names.split_terminator('\0').filter_map(|name| top().join(name).canonicalize().ok()).collect()
}

#[test]
fn results_are_light() {
    let bytes: u64 = tracked().iter().map(|it| it.metadata().expect("it is there").len()).sum();
    assert!(bytes < BYTES_MAX, "results/ has {bytes} bytes; see bench-harness/README.md");
}

#[test]
fn the_readme_quotes_the_published_headline_and_disk() {
    let (readme, figures) = (read("README.md"), read("results/figures.md"));
    let table = figures.split("\n\n").find(|it| it.starts_with('|')).expect("a table");
    assert!(readme.contains(table), "README.md needs this table:\n{table}");
    let (_, disk) = figures.split_once("The disk has ").expect("a disk");
    let (disk, _) = disk.split_once(" (").expect("its range");
    assert!(readme.replace('\n', " ").contains(disk), "README.md needs: {disk}");
}

#[test]
fn links_of_reports_lead_somewhere() {
    for report in tracked().iter().filter(|it| is_page(it)) {
        assert_eq!(dead_links(report), [""; 0], "{}", report.display());
    }
}

#[test]
fn every_picture_is_shown() {
    let (reports, others): (Vec<_>, Vec<_>) = tracked().into_iter().partition(|it| is_page(it));
    let shown: Vec<_> = manual().iter().chain(&reports).flat_map(|page| linked(page)).collect();
    for picture in others.iter().filter(|it| it.extension().is_some_and(|it| it == "svg")) {
        assert!(shown.contains(picture), "no page shows {}", picture.display());
    }
}
