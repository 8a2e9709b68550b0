//! The command `host`, as somebody runs it on their own machine.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::refusal::lacks_io_uring;
use crate::support::{PROGRAM, folder, said};

const WITHOUT_IO_URING: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/server/support/without_io_uring.py");

fn host(directory: &Path) -> Command {
    let mut command = Command::new(PROGRAM);
    command.args(["host", "--quick"]).arg(directory);
    command
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("a folder");
    let mut paths = Vec::from_iter(entries.map(|entry| entry.expect("an entry").path()));
    paths.sort();
    paths
}

#[track_caller]
fn assert_refused(output: &Output, cause: &str) {
    let text = said(output);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains(cause) && !text.contains("measuring"), "{text}");
}

#[test]
fn it_prints_its_findings_and_leaves_one_html_file() {
    if lacks_io_uring() {
        return;
    }
    let disk = folder();
    let current = folder();
    let own_file = disk.path().join("mine");
    fs::write(&own_file, "text").expect("a file");
    // The variable would stop a server that obeyed it.
    let mut command = host(disk.path());
    command.current_dir(current.path()).env("URINGLOG_CONFIG", "/nowhere");
    let output = command.output().expect("it starts");
    assert!(output.status.success(), "{}", said(&output));

    let findings = String::from_utf8_lossy(&output.stdout);
    let report = PathBuf::from(findings.lines().last().expect("a path"));
    let own_file = own_file.canonicalize().expect("it stays");
    assert_eq!(entries(&disk.path().canonicalize().expect("it stays")), [own_file, report.clone()]);
    assert!(entries(current.path()).is_empty());

    let html = fs::read_to_string(&report).expect("a report");
    for part in [
        "better in 0 and worse in 0",
        "4 kB batches, throughput",
        "a replay of many partitions, throughput",
        "TLS on two shards, CPU per request",
        "Segment rolling: ",
        "The sparse index: ",
        "Retention: ",
    ] {
        assert!(findings.contains(part) && html.contains(part), "{part} is not in {findings}");
    }
    for part in [
        "Contents: ",
        "a producer beside lagging consumers, p50",
        "a producer beside busy cores, p50",
        "a replay with TLS, CPU with clients",
        ">page cache and splice",
        ">the device's limit",
        ">direct plain files",
        ">buffered plain files",
        ">one-thread plain files",
    ] {
        assert!(html.contains(part), "{part}");
    }
    assert!(findings.contains("undecided: ") && !findings.contains("× ("), "{findings}");
    let progress = String::from_utf8_lossy(&output.stderr);
    assert_eq!(progress.matches("about ").count(), 1, "{progress}");
    assert!(html.contains(concat!("uringlog ", env!("CARGO_PKG_VERSION"))));
    assert_eq!(html.matches("src=\"data:").count(), 7);
    // A picture's Base64 text could hold any word.
    let prose = html.lines().filter(|line| !line.contains("src=\"data:"));
    for line in prose {
        for absent in ["Kafka", "Java", "floor", ".hlog"] {
            assert!(!line.contains(absent), "{line}");
        }
    }
}

#[test]
fn an_interrupt_or_a_hang_up_leaves_nothing() {
    if lacks_io_uring() {
        return;
    }
    let created = "which is removed at the end";
    let started = " measurements, about ";
    for (signal, moment) in [(Signal::INT, created), (Signal::INT, started), (Signal::HUP, started)]
    {
        let disk = folder();
        // Under `nohup` the harness would inherit an ignored SIGHUP.
        let mut command = Command::new("env");
        command.args(["--default-signal=HUP", PROGRAM, "host", "--quick"]).arg(disk.path());
        let mut child = command.stderr(Stdio::piped()).spawn().expect("it starts");
        let mut progress = BufReader::new(child.stderr.take().expect("it is piped")).lines();
        assert!(progress.any(|line| line.expect("text").contains(moment)));
        kill_process(Pid::from_child(&child), signal).expect("it runs");
        progress.for_each(drop);
        assert_eq!(child.wait().expect("it ends").code(), Some(1));
        assert!(entries(disk.path()).is_empty());
    }
}

#[test]
fn a_wrong_path_or_a_lack_of_java_is_named_before_the_start() {
    if lacks_io_uring() {
        return;
    }
    let disk = folder();
    let file = disk.path().join("file");
    fs::write(&file, "").expect("a file");
    let run = |command: &mut Command| command.output().expect("it starts");
    assert_refused(&run(&mut host(&disk.path().join("absent"))), "absent: No such file");
    assert_refused(&run(&mut host(&file)), "file is no directory");
    assert_refused(&run(&mut host(Path::new("/proc"))), "cannot write to /proc");
    let out = ["--out", "/proc/report.html"];
    assert_refused(&run(host(disk.path()).args(out)), "cannot write /proc/report.html");
    assert_refused(&run(host(disk.path()).arg("--kafka").env("PATH", "/nowhere")), "no java");
    assert_eq!(entries(disk.path()), [file]);
}

#[test]
fn a_path_that_kafka_would_misread_is_named_before_the_start() {
    if lacks_io_uring() {
        return;
    }
    let disk = folder();
    for name in ["données", "a,b", r"a\b", "a\nb"] {
        let directory = disk.path().join(name);
        fs::create_dir(&directory).expect("a folder");
        let output = host(&directory).arg("--kafka").output().expect("it starts");
        assert_refused(&output, "Kafka would misread the ");
    }
}

#[test]
fn a_java_that_cannot_run_kafka_is_named_before_the_start() {
    if lacks_io_uring() {
        return;
    }
    let disk = folder();
    let home = folder();
    let java = home.path().join("java");
    fs::write(&java, "#!/bin/sh\n[ \"$1\" = -version ] && echo 11\n").expect("a file");
    fs::set_permissions(&java, fs::Permissions::from_mode(0o755)).expect("it is ours");
    let jars = home.path().join("uringlog/kafka-0");
    fs::create_dir_all(&jars).expect("a folder");
    fs::write(jars.join(".complete"), "").expect("a file");

    let mut command = host(disk.path());
    command.arg("--kafka").env("PATH", format!("{}:/usr/bin:/bin", home.path().display()));
    command.env("XDG_CACHE_HOME", home.path()).env("KAFKA_VERSION", "0");
    assert_refused(&command.output().expect("it starts"), "Kafka does not run with this java");
    assert!(entries(disk.path()).is_empty());
}

#[test]
fn a_refusal_of_io_uring_is_named_before_the_start() {
    let disk = folder();
    let mut command = Command::new("python3");
    command.args([WITHOUT_IO_URING, PROGRAM, "host"]).arg(disk.path());
    assert_refused(&command.output().expect("it starts"), "io_uring cannot be used");
    assert!(entries(disk.path()).is_empty());
}

#[test]
fn a_disk_that_is_too_small_is_named_before_the_start() {
    if lacks_io_uring() {
        return;
    }
    let disk = folder();
    let in_namespace = |script: &str| {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-c", script, PROGRAM]).arg(disk.path());
        command.output()
    };
    let mount = r#"mount -t tmpfs -o size=250m none "$1""#;
    if !in_namespace(mount).is_ok_and(|output| output.status.success()) {
        return crate::skip::skip("it needs a mount namespace");
    }
    let output = in_namespace(&format!(r#"{mount} && "$0" host "$1""#)).expect("it starts");
    assert_refused(&output, "has 0.2 GB free, and the run needs 4 GB");
}
