//! What the report draws.

use crate::record::picture::names;
use crate::record::{Kind, Picture, Recorder};

fn scaling(figure: &str, against: &str) -> Kind {
    Kind::Scaling { figures: names(&[figure]), against: against.to_owned() }
}

fn bars(figure: &str, by: &str) -> Kind {
    Kind::Bars { figures: names(&[figure]), by: Some(by.to_owned()) }
}

fn declare(
    recorder: &mut Recorder,
    (name, title, see): (&str, &str, &str),
    draw: Kind,
    only: &[(&str, &str)],
) {
    let picture = Picture::new(name, title, see, draw);
    let picture = only.iter().fold(picture, |it, (name, value)| it.only(name, *value));
    recorder.picture(picture);
}

/// Sequential against random.
pub fn disk(recorder: &mut Recorder) {
    declare(
        recorder,
        (
            "sequential-and-random",
            "Sequential and random writes against their size",
            "The distance between a way's two lines is what writing in order is worth on this \
             device.",
        ),
        scaling("write_throughput", "block_bytes"),
        &[("part", "disk")],
    );
}

fn by(sweep: &'static str) -> [(&'static str, &'static str); 2] {
    [("part", "plans"), ("sweep", sweep)]
}

/// The log's plans.
pub fn plans(recorder: &mut Recorder) {
    appends(recorder);
    waiting(recorder);
}

/// Throughput and cost of appends.
fn appends(recorder: &mut Recorder) {
    declare(
        recorder,
        (
            "appends-by-partitions",
            "Durable appends against partitions",
            "`serial` has one sync under way at a time, `linked` and `pool` have several, and the \
             journals make one write for all partitions.",
        ),
        scaling("append_throughput", "partitions"),
        &by("partitions"),
    );
    declare(
        recorder,
        (
            "appends-by-batch",
            "Durable appends against bytes of a batch",
            "Throughput of each way. Higher is better.",
        ),
        scaling("append_throughput", "batch_bytes"),
        &by("batch_bytes"),
    );
    declare(
        recorder,
        (
            "append-cpu-by-batch",
            "CPU of durable appends against bytes of a batch",
            "CPU time of each way. Lower is better.",
        ),
        scaling("append_cpu", "batch_bytes"),
        &by("batch_bytes"),
    );
    declare(
        recorder,
        (
            "ring-to-best-other",
            "Throughput of the ring over the best other way",
            "Above 1 the ring wins, below 1 it loses.",
        ),
        scaling("throughput_to_best_other", "partitions"),
        &by("partitions"),
    );
    declare(
        recorder,
        (
            "system-calls",
            "System calls for one batch, by partitions",
            "Counted by the kernel's tracepoints, and divided by the batches.",
        ),
        bars("append_system_calls", "partitions"),
        &by("partitions"),
    );
}

/// What waits for whom: latency, group commit, no sync at all.
fn waiting(recorder: &mut Recorder) {
    declare(
        recorder,
        (
            "append-latency",
            "How long a turn takes until all is acknowledged",
            "The time until all batches that came together are acknowledged.",
        ),
        Kind::Percentiles { latencies: names(&["append"]) },
        &[("part", "plans"), ("sweep", "sync"), ("sync", "fdatasync")],
    );
    declare(
        recorder,
        (
            "group-commit",
            "Batches that come together: a plan for each, or one for all",
            "With group commit (true) the batches of a partition share a write and a sync.",
        ),
        bars("append_throughput", "group_commit"),
        &by("group_commit"),
    );
    declare(
        recorder,
        (
            "with-and-without-sync",
            "Appends that wait for a sync, and those that don't",
            "Without syncs (none) an append ends in the page cache.",
        ),
        bars("append_throughput", "sync"),
        &by("sync"),
    );
}

/// How noisy it was.
pub fn noise(recorder: &mut Recorder) {
    declare(
        recorder,
        (
            "cpu-of-others",
            "Share of all cores that others took, point by point",
            "Low and level is good: a hill means that ways were measured under different \
             conditions there, the kernel's own threads included.",
        ),
        Kind::Timeline { series: names(&["cpu_of_others"]), events: Vec::new() },
        &[("part", "plans")],
    );
}

/// From socket to file.
pub fn socket(recorder: &mut Recorder) {
    declare(
        recorder,
        (
            "frame-cpu",
            "CPU for one frame from socket to file",
            "What stands above the bar of `network` is the price of writing: chains against \
             system calls.",
        ),
        bars("frame_cpu", "in_flight"),
        &[("part", "socket")],
    );
}

/// File ranges to sockets.
pub fn reads(recorder: &mut Recorder) {
    let of = |sweep, cache| [("part", "reads"), ("sweep", sweep), ("cache", cache)];
    for cache in ["hot", "cold"] {
        let see = "One thread serves all connections, in a loop without the server.";
        let (name, title) = (
            format!("reads-by-size-{cache}"),
            format!("Answers from a {cache} file against their size"),
        );
        let draw = scaling("read_throughput", "answer_bytes");
        declare(recorder, (&name, &title, see), draw, &of("answer_bytes", cache));
        let (name, title) = (
            format!("reads-by-connections-{cache}"),
            format!("Answers from a {cache} file against connections"),
        );
        let draw = scaling("read_throughput", "connections");
        declare(recorder, (&name, &title, see), draw, &of("connections", cache));
    }
    declare(
        recorder,
        ("read-cpu-hot", "CPU of answers from a hot file against their size", "Lower is better."),
        scaling("read_cpu", "answer_bytes"),
        &of("answer_bytes", "hot"),
    );
}

/// Set-ups of a ring.
pub fn queues(recorder: &mut Recorder) {
    for (sync, what) in [("none", "not synced"), ("fdatasync", "synced")] {
        let name = format!("queue-depth-{what}").replace(' ', "-");
        let title = format!("Writes that are {what}, against the depth of the queue");
        let see = "The depth is the number of writes under way, each to a file of its own.";
        let draw = scaling("queued_write_throughput", "depth");
        declare(recorder, (&name, &title, see), draw, &[("part", "queues"), ("sync", sync)]);
    }
}

/// Ways to sync.
pub fn syncs(recorder: &mut Recorder) {
    declare(
        recorder,
        (
            "ways-to-sync",
            "One durable append after the other, by way",
            "`sync_file_range` and `not-synced` are not durable; the other ways are.",
        ),
        scaling("synced_write_throughput", "synced_bytes"),
        &[("part", "syncs")],
    );
}

/// Index entries.
pub fn index(recorder: &mut Recorder) {
    declare(
        recorder,
        (
            "index-entries",
            "Appends with index entries, written or mapped",
            "The distance to `log-only` is the price of the index.",
        ),
        bars("indexed_append_throughput", "sync"),
        &[("part", "index")],
    );
}
