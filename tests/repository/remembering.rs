//! Which stages `scripts/test` repeats after a change, and which it remembers.

use std::collections::BTreeSet;
use std::process::Command;

use crate::runner::Runner;

const PROJECT: &str = r#"
    mkdir -p docs src tests/system/clients
    echo /target >.gitignore
    echo 'PAGE = "docs/rest.md"' >tests/system/clients/rest.py
    touch README.md docs/rest.md docs/limits.md src/lib.rs
    git init -q"#;
const COMMIT: &str = "git add -A && git -c user.name=a -c user.email=a@b commit -qm change";

fn project(definitions: &str, allowed_skips: &str) -> Runner {
    let runner = Runner::new(definitions, allowed_skips);
    change(&runner, &format!("{PROJECT} && {COMMIT}"));
    runner
}

fn change(runner: &Runner, script: &str) {
    let mut shell = Command::new("sh");
    shell.args(["-c", script]).current_dir(runner.0.path());
    assert!(shell.status().expect("sh runs").success(), "{script}");
}

/// The names of the stages that a command runs, in sorted order.
fn stages_of(mut command: Command) -> String {
    let output = command.output().expect("it runs");
    let text = String::from_utf8(output.stdout).expect("text");
    let heads = text.lines().filter_map(|line| line.strip_prefix("== "));
    let names = BTreeSet::from_iter(heads.filter(|head| !head.ends_with("has passed before")));
    Vec::from_iter(names).join(" ")
}

fn stages(runner: &Runner, arguments: &str) -> String {
    stages_of(runner.command(&Vec::from_iter(arguments.split(' '))))
}

#[test]
fn a_change_to_the_manual_repeats_only_the_stages_that_read_it() {
    let runner = project("", "");
    assert!(stages(&runner, "full").contains("clusters"));
    assert_eq!(stages(&runner, "full"), "");
    change(&runner, &format!("echo more >docs/limits.md && {COMMIT}"));
    assert_eq!(stages(&runner, "full"), "compile docs examples text");
    change(&runner, "echo more >docs/rest.md");
    assert_eq!(stages(&runner, "full"), "build clients compile deps docs examples text");
}

#[test]
fn contents_and_settings_count_and_commits_do_not() {
    let runner = project("", "");
    assert_eq!(stages(&runner, "cargo"), "cargo");
    for edit in ["echo 1 >src/lib.rs", "touch untracked", "chmod +x src/lib.rs", "rm src/lib.rs"] {
        change(&runner, edit);
        assert_eq!(stages(&runner, "cargo"), "cargo", "{edit}");
        change(&runner, COMMIT);
        assert_eq!(stages(&runner, "cargo"), "", "{edit}");
    }
    for variable in ["TEST_SIZE", "PROPTEST_RNG_SEED", "RUSTFLAGS", "CI", "CI"] {
        let mut command = runner.command(&["cargo"]);
        command.env(variable, "7");
        assert_eq!(stages_of(command), "cargo", "{variable}");
    }
}

#[test]
fn an_outcome_that_proves_less_than_its_inputs_is_not_remembered() {
    let definitions = r#"
        stage_format() { false; }
        stage_python() { skip unlisted "no root"; }
        stage_lint() { skip listed "no root"; }
        stage_cargo() { echo edited >>src/lib.rs; }"#;
    let runner = project(definitions, "listed: no root\n");
    assert_eq!(stages(&runner, "format python lint cuts"), "cuts format lint python");
    // Without `binary`, `cuts` has tested whatever server was there.
    assert_eq!(stages(&runner, "format python lint binary cuts"), "binary cuts format python");
    runner.ends_with(&["lint", "cuts"], "\n1 passed, 0 failed, 1 skipped");
    assert_eq!(stages(&runner, "cuts cargo"), "cargo");
    change(&runner, "git checkout -q src/lib.rs");
    assert_eq!(stages(&runner, "cargo"), "cargo");
}

#[test]
fn full_and_release_have_every_stage_between_them() {
    let runner = project("stage_list() { compgen -A function stage_ >target/stages; }", "");
    stages(&runner, "list");
    let release = stages(&runner, "release");
    assert_eq!(release, "build containers deploy install interface kernels mutants");
    let run = format!("{release} {}", stages(&runner, "full"));
    let defined = std::fs::read_to_string(runner.0.path().join("target/stages")).expect("a list");
    let names = defined.lines().filter_map(|line| line.strip_prefix("stage_"));
    let others = names.filter(|name| !run.split(' ').any(|word| word == *name));
    // In `full`, `build` and `clusters` take the places of the first two.
    assert_eq!(Vec::from_iter(others), ["binary", "cluster", "list"]);
}
