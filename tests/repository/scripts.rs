//! Scripts that CI does not run, and the choice of tests.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::net::TcpListener;
use std::process::{Command, Stdio};

use crate::pages::{read, top};

#[test]
fn every_test_program_that_a_script_names_exists() {
    let search = ["-rhoIE", "--", r#"--test("?, "| )[a-z_]+"#, "scripts", "tests", "docs"];
    let found = Command::new("grep").args(search).current_dir(top()).output().expect("grep");
    let found = String::from_utf8(found.stdout).expect("text");
    let names: Vec<_> = found.lines().filter_map(|line| line.rsplit([' ', '"']).next()).collect();
    assert!(names.contains(&"log"), "the search finds nothing");
    for name in names {
        let exists = |folder: &str| top().join(folder).join(name).join("main.rs").exists();
        assert!(exists("tests") || exists("bench-harness/tests"), "--test {name}");
    }
}

/// Runs a shell command in a copy of `scripts` whose status page has the given port. The copy
/// builds nothing. Its server prints the page's address, and then runs `SECOND` as a child.
fn serve(page_port: u16, command: &str) -> String {
    let prepare = r#"mkdir scripts debug && PATH=$PWD/scripts:$PATH
        sed "s/^page_port=.*/page_port=$1/" "$0" >scripts/serve
        echo 'top=$PWD; need_rust() { :; }; build_server() { :; }' >scripts/lib.sh
        echo 'target_dir() { pwd; }' >>scripts/lib.sh
        printf '#!/bin/sh\necho ${URINGLOG_HTTP:-none}\n' >debug/uringlog
        echo 'unset URINGLOG_HTTP; SECOND= $SECOND' >>debug/uringlog
        chmod +x scripts/serve debug/uringlog && eval "$2""#;
    let copy = tempfile::tempdir().expect("a temporary directory");
    let mut shell = Command::new("sh");
    shell.env_clear().env("PATH", "/usr/bin:/bin").current_dir(copy.path());
    shell.args(["-c", prepare]).arg(top().join("scripts/serve")).arg(page_port.to_string());
    let output = shell.arg(command).output().expect("sh runs");
    String::from_utf8(output.stdout).expect("text").trim_end().to_owned()
}

#[test]
fn serve_adds_the_status_page_unless_its_port_is_configured_or_busy() {
    let cases = [
        ("serve", "127.0.0.1:0"),
        ("serve --rest 8082 --dir http --set uringlog.rest.origins=http://a", "127.0.0.1:0"),
        ("echo '# http = 1' >file; serve --config file", "127.0.0.1:0"),
        ("SECOND=serve serve", "127.0.0.1:0\nnone"),
        ("URINGLOG_HTTP=a:1 serve", "a:1"),
        ("URINGLOG_HTTP_TOKEN=secret serve", "none"),
        ("serve --http a:1", "none"),
        ("serve --set=uringlog.http=a:1", "none"),
        ("serve --rest 9644", "none"),
        ("echo 'http = 1' >file; serve --config=file", "none"),
        ("echo 'uringlog.http a:1' >file; URINGLOG_CONFIG=file serve", "none"),
        ("echo | serve --config /dev/stdin", "none"),
    ];
    for (command, address) in cases {
        assert_eq!(serve(0, command), address, "{command}");
    }
    let busy = TcpListener::bind("127.0.0.1:0").expect("a free port");
    assert_eq!(serve(busy.local_addr().expect("it is bound").port(), "serve"), "none");
}

#[test]
fn every_suite_has_its_module() {
    let script = read("scripts/dev/suite");
    let modules = script.split_whitespace().filter_map(|word| word.strip_prefix("module="));
    let files = Vec::from_iter(modules.map(|module| format!("{}.py", module.replace('.', "/"))));
    assert!(!files.is_empty(), "the search finds nothing");
    for file in files {
        assert!(top().join("tests/system").join(&file).exists(), "{file}");
    }
}

fn affected(paths: &str) -> String {
    let mut script = Command::new(top().join("scripts/dev/affected"));
    let mut child = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it runs");
    child.stdin.take().expect("it is piped").write_all(paths.as_bytes()).expect("it reads");
    let output = child.wait_with_output().expect("it ends");
    assert!(output.status.success(), "{paths}");
    String::from_utf8(output.stdout).expect("text").trim_end().replace('\n', " ")
}

#[test]
fn a_change_selects_the_tests_that_it_can_affect() {
    assert_eq!(affected("CHANGELOG.md\n"), "");
    assert_eq!(affected("tests/system/cluster/admin.py\n"), "cluster python");
    assert_eq!(affected("src/cli/cli/topic.rs\n"), "commands docs fuzz harness lib lint server");
    assert_eq!(affected("docs/tour.md\ntests/log/ring.rs\n"), "docs examples lint log");
}

/// A new test program that is missing from these lists would never run.
#[test]
fn every_test_program_is_run_and_affected_by_the_log() {
    let script = read(top().join("scripts/test"));
    let of_log = affected("src/engine/log/appends/as_leader.rs\n");
    let listed = script.lines().find_map(|line| line.strip_prefix("programs=(")).expect("a list");
    let added = script.lines().find_map(|line| line.strip_prefix("added_programs=("));
    let added = added.expect("a list of those that `cargo test` leaves out");
    let manifest = read("Cargo.toml");
    for entry in fs::read_dir(top().join("tests")).expect("the repository is readable") {
        let entry = entry.expect("readable");
        let name = entry.file_name().into_string().expect("a plain name");
        if entry.path().join("main.rs").exists() && name != "repository" {
            assert!(listed.split([' ', ')']).any(|word| word == name), "scripts/test lacks {name}");
            let is_left_out = manifest.contains(&format!("name = \"{name}\"\ntest = false\n"));
            assert_eq!(added.split([' ', ')']).any(|word| word == name), is_left_out, "{name}");
            assert!(
                of_log.split(' ').any(|word| word == name),
                "scripts/dev/affected lacks {name}"
            );
        }
    }
}

/// With another feature of any dependency, all crates above it would be compiled a second time.
#[test]
fn the_harness_shares_the_build_of_cargo_test() {
    let features = |selection: &[&str]| {
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(["tree", "--locked", "--prefix=none", "--format={p} {f}"]).args(selection);
        let output = cargo.current_dir(top()).output().expect("cargo runs");
        assert!(output.status.success(), "{output:?}");
        let text = String::from_utf8(output.stdout).expect("text");
        BTreeSet::from_iter(text.lines().map(|line| line.trim_end_matches(" (*)").to_owned()))
    };
    let plain = features(&[]);
    assert!(100 < plain.len(), "{plain:?}");
    assert_eq!(Vec::from_iter(plain.difference(&features(&["--workspace"]))), [""; 0]);
}
