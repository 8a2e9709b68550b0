//! The real binary does its main job: it stores records, serves a group, and survives a kill.

use std::io::{BufRead, BufReader, Write};
use std::ops::Range;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

use rustix::process::{Pid, Signal, kill_process};

/// A server on a free port, which ends with the test.
struct Server {
    child: Child,
    address: String,
}

impl Server {
    fn start(directory: &Path, engine: &str) -> Server {
        let mut serve = uringlog("serve --listen 127.0.0.1:0 --shards 2 --set journal.bytes=4MiB");
        serve.args(["--engine", engine, "--dir"]).arg(directory);
        let mut child = serve.stdout(Stdio::piped()).spawn().expect("the program is built");
        let output = BufReader::new(child.stdout.take().expect("it is piped"));
        let mut lines = output.lines().map_while(Result::ok);
        let ready = lines.find(|line| line.starts_with("ready: ")).unwrap_or_default();
        let address = ready.split([' ', ',']).find(|word| word.starts_with("127.0.0.1:"));
        let server = Server { child, address: address.unwrap_or_default().to_owned() };
        assert!(!server.address.is_empty(), "the server has not become ready");
        server
    }

    /// Runs a command against the server, and returns its sorted lines.
    fn run(&self, arguments: &str, input: &[String]) -> Vec<String> {
        let mut command = uringlog(arguments);
        command.args(["--bootstrap", &self.address]);
        lines_of(command, input)
    }

    fn end(mut self, signal: Signal) -> ExitStatus {
        kill_process(Pid::from_child(&self.child), signal).expect("it is ours");
        self.child.wait().expect("it ends")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.child.kill().expect("it is ours");
        self.child.wait().expect("it ends");
    }
}

/// The developer's variables and default profile must not reach the program.
fn uringlog(arguments: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_uringlog"));
    command.args(arguments.split(' ')).env_clear();
    command.env("URINGLOG_PROFILE", "").env("RUST_LOG", "error");
    command
}

fn lines_of(mut command: Command, input: &[String]) -> Vec<String> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("the program is built");
    let mut pipe = child.stdin.take().expect("it is piped");
    for line in input {
        writeln!(pipe, "{line}").expect("the command reads its input");
    }
    drop(pipe);
    let output = child.wait_with_output().expect("it ends");
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).expect("text");
    let mut lines: Vec<_> = text.lines().map(str::to_owned).collect();
    lines.sort();
    lines
}

/// Lines of a key and a value, in sorted order.
fn records(numbers: Range<u32>) -> Vec<String> {
    numbers.map(|number| format!("key-{number:04}:value-{number}")).collect()
}

fn check(engine: &str) {
    const PRODUCE: &str = "produce events --key-separator :";
    const AS_GROUP: &str = r"consume events --group readers --format %k:%s\n";
    const WITH_OFFSETS: &str = r"consume events --format %k:%s/%p/%o\n";
    let directory = tempfile::tempdir().expect("a temporary directory");

    let server = Server::start(directory.path(), engine);
    server.run("topic create events --partitions 3", &[]);
    server.run(PRODUCE, &records(0..1_000));
    assert_eq!(server.run(AS_GROUP, &[]), records(0..1_000));
    server.run(PRODUCE, &records(1_000..1_500));
    let stored = server.run(WITH_OFFSETS, &[]);
    assert_eq!(stored.len(), 1_500);
    assert!(!server.end(Signal::KILL).success());

    let server = Server::start(directory.path(), engine);
    assert_eq!(server.run(WITH_OFFSETS, &[]), stored);
    assert_eq!(server.run(AS_GROUP, &[]), records(1_000..1_500), "the group keeps its offsets");
    server.run(PRODUCE, &records(1_500..1_600));
    assert_eq!(server.run(AS_GROUP, &[]), records(1_500..1_600));
    assert!(server.end(Signal::TERM).success());

    let mut verify = uringlog("verify");
    verify.arg(directory.path());
    lines_of(verify, &[]);
}

/// The default engine is io_uring, unless the host refuses it.
#[test]
fn records_and_a_groups_offsets_survive_a_kill() {
    check("auto");
}

#[test]
fn records_and_a_groups_offsets_survive_a_kill_with_plain_files() {
    check("plain-file");
}
