//! Scripts that CI does not run, and the choice of tests.

use std::fs;
use std::io::Write;
use std::process::{Command, Stdio};

use crate::pages::{read, top};

#[test]
fn every_test_program_that_a_script_names_exists() {
    let search = ["-rhoIE", "--", r#"--test("?, "| )[a-z_]+"#, "scripts", "tests/clients", "docs"];
    let found = Command::new("grep").args(search).current_dir(top()).output().expect("grep");
    let found = String::from_utf8(found.stdout).expect("text");
    let names: Vec<_> = found.lines().filter_map(|it| it.rsplit([' ', '"']).next()).collect();
    assert!(names.contains(&"log"), "the search finds nothing");
    for name in names {
        assert!(top().join("tests").join(name).join("main.rs").exists(), "--test {name}");
    }
}

fn affected(paths: &str) -> String {
    let mut script = Command::new(top().join("scripts/affected"));
    let mut child = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it runs");
    child.stdin.take().expect("it is piped").write_all(paths.as_bytes()).expect("it reads");
    let output = child.wait_with_output().expect("it ends");
    assert!(output.status.success(), "{paths}");
    String::from_utf8(output.stdout).expect("text").trim_end().replace('\n', " ")
}

#[test]
fn a_change_selects_the_tests_that_it_can_affect() {
    assert_eq!(affected("CHANGELOG.md\n"), "");
    assert_eq!(affected("tests/cluster/admin.py\n"), "cluster python");
    assert_eq!(affected("src/cli/topic.rs\n"), "commands docs harness lib lint memory server");
    assert_eq!(affected("docs/tour.md\ntests/log/ring.rs\n"), "commands docs lint log");
}

/// A new test program that is missing from these lists would never run.
#[test]
fn every_test_program_is_run_and_affected_by_the_log() {
    let (script, of_log) = (read(top().join("scripts/test")), affected("src/log/append.rs\n"));
    let listed = script.lines().find_map(|it| it.strip_prefix("programs=(")).expect("a list");
    for entry in fs::read_dir(top().join("tests")).expect("the repository is readable") {
        let entry = entry.expect("readable");
        let name = entry.file_name().into_string().expect("a plain name");
        if entry.path().join("main.rs").exists() && name != "repository" {
            assert!(listed.split([' ', ')']).any(|it| it == name), "scripts/test lacks {name}");
            assert!(of_log.split(' ').any(|it| it == name), "scripts/affected lacks {name}");
        }
    }
}
