//! `uringlog consume --group` into a pipe that is read slowly, or not at all for a while.

use std::io::{BufRead, BufReader};
use std::process::{Child, ChildStdout, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::serving::Serving;

/// So many records of 500 bytes are more than a pipe holds.
const RECORDS: usize = 1_000;

fn filled(options: &[&str]) -> Serving {
    let no_delay = ["--set", "group.initial.rebalance.delay.ms=0"];
    let server = Serving::with_options(&[&no_delay, options].concat());
    server.fine("topic create jobs --partitions 1");
    let lines: String = (0..RECORDS).map(|number| format!("{number:0499}\n")).collect();
    server.feed("produce jobs", lines.as_bytes());
    server
}

struct Consumer {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Consumer {
    /// Returns when the consumer has begun to print.
    fn start(server: &Serving, options: &str) -> Consumer {
        let mut command = server.command(&format!("consume jobs --group g {options}"));
        let mut child = command.stdout(Stdio::piped()).spawn().expect("the program is there");
        let mut output = BufReader::new(child.stdout.take().expect("it is piped"));
        output.fill_buf().expect("it prints");
        Consumer { child, output }
    }

    /// Reads to the end, and returns the records' numbers.
    fn finish(mut self) -> Vec<usize> {
        let numbers = numbers(self.output);
        assert!(self.child.wait().expect("it ends").success());
        numbers
    }
}

fn numbers(output: impl BufRead) -> Vec<usize> {
    output.lines().map(|line| line.expect("text").parse().expect("a number")).collect()
}

fn await_commit(server: &Serving) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while server.json("group describe g")[0]["lag"].is_null() {
        assert!(Instant::now() < deadline, "nothing is committed while the output is blocked");
        thread::sleep(Duration::from_millis(250));
    }
}

fn assert_each_once(server: &Serving, mut printed: Vec<usize>, options: &str) {
    printed.extend(numbers(server.fine(&format!("consume jobs --group g {options}")).as_bytes()));
    assert_eq!(printed, Vec::from_iter(0..RECORDS));
}

/// The first commit comes after 5 s, which is longer than the session lasts without heartbeats.
#[test]
fn a_blocked_member_stays_in_its_group_and_commits() {
    let server = filled(&[
        "--set=group.consumer.min.session.timeout.ms=4000",
        "--set=group.consumer.session.timeout.ms=4000",
        "--set=group.consumer.min.heartbeat.interval.ms=200",
        "--set=group.consumer.heartbeat.interval.ms=200",
    ]);
    let consumer = Consumer::start(&server, "--protocol consumer");
    await_commit(&server);
    let printed = consumer.finish();
    assert_eq!(printed.len(), RECORDS);
    assert_each_once(&server, printed, "--protocol consumer");
}

#[test]
fn an_interrupted_member_commits_exactly_what_the_pipe_has_taken() {
    let server = filled(&[]);
    let consumer = Consumer::start(&server, "--follow");
    await_commit(&server);
    kill_process(Pid::from_child(&consumer.child), Signal::INT).expect("it runs");
    assert_each_once(&server, consumer.finish(), "");
}

#[test]
fn records_of_a_batch_beyond_the_last_offset_are_not_committed() {
    let server = filled(&[]);
    let printed = Consumer::start(&server, "--until 7").finish();
    assert_eq!(printed.len(), 7);
    assert_each_once(&server, printed, "");
}
