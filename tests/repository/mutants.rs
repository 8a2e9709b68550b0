//! A mutant that applies no more proves nothing, and nobody notices until all of them are run.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use regex::Regex;

#[test]
fn every_mutant_finds_the_lines_that_it_changes() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut hunks = 0;
    for entry in fs::read_dir(root.join("tests/data/mutants")).expect("they are there").flatten() {
        let patch = fs::read_to_string(entry.path()).expect("text");
        for of_file in patch.split("--- a/").skip(1) {
            let path = of_file.lines().next().expect("a name");
            let source = fs::read_to_string(root.join(path)).unwrap_or_default();
            for hunk in of_file.split("\n@@").skip(1) {
                let before = hunk.lines().skip(1).filter_map(|line| line.strip_prefix([' ', '-']));
                let before = Vec::from_iter(before).join("\n");
                assert!(source.contains(&before), "renew {:?}: {path} has changed", entry.path());
                hunks += 1;
            }
        }
    }
    assert!(29 <= hunks, "only {hunks} were found");
}

#[test]
fn the_table_of_apaches_faults_names_the_mutants_that_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let pattern = Regex::new("[a-z]+-KAFKA[0-9]+-").expect("the pattern is valid");
    let prefixes = |text: &str| {
        BTreeSet::from_iter(pattern.find_iter(text).map(|found| found.as_str().to_owned()))
    };
    let files = fs::read_dir(root.join("tests/data/mutants")).expect("they are there").flatten();
    let names = Vec::from_iter(files.map(|entry| entry.file_name().to_string_lossy().into_owned()));
    let page = fs::read_to_string(root.join("tests/data/mutants/README.md")).expect("text");
    assert_eq!(prefixes(&page), prefixes(&names.join(" ")));
}
