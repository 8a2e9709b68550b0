//! What the report draws of each part.

use crate::record::{Kind, Picture};

fn scaling(figure: &str, against: &str) -> Kind {
    Kind::scaling(&[figure], against)
}

fn bars(figure: &str, by: &str) -> Kind {
    Kind::bars(&[figure], by)
}

type Draw = fn(&str, &str) -> Kind;

/// A figure against the parameter that is swept, from the points of that sweep only.
fn of_sweep(name: &str, title: &str, see: &str, draw: Draw, figure: &str, sweep: &str) -> Picture {
    Picture::new(name, title, see, draw(figure, sweep)).only("sweep", sweep)
}

/// Sequential against random.
pub fn disk() -> Vec<Picture> {
    vec![Picture::new(
        "sequential-and-random",
        "Sequential and random writes against their size",
        "The distance between a way's two lines is what writing in order is worth on this device.",
        scaling("write_throughput", "block_bytes"),
    )]
}

/// The log's plans.
pub fn plans() -> Vec<Picture> {
    let latency = Picture::new(
        "append-latency",
        "How long a turn takes until all is acknowledged",
        "The time until all batches that came together are acknowledged.",
        Kind::percentiles(&["append"]),
    );
    let noise = Picture::new(
        "cpu-of-others",
        "Share of all cores that others took, point by point",
        "Low and level is good: a hill means that ways were measured under different conditions \
         there, the kernel's own threads included.",
        Kind::timeline(&["cpu_of_others"], &[]),
    );
    let mut pictures = sweeps_of_plans();
    pictures.extend([latency.only("sweep", "sync").only("sync", "fdatasync"), noise]);
    pictures
}

fn sweeps_of_plans() -> Vec<Picture> {
    vec![
        of_sweep(
            "appends-by-partitions",
            "Durable appends against partitions",
            "`serial` has one sync under way at a time, `linked` and `pool` have several, and the \
             journals make one write for all partitions.",
            scaling,
            "append_throughput",
            "partitions",
        ),
        of_sweep(
            "appends-by-batch",
            "Durable appends against bytes of a batch",
            "Throughput of each way. Higher is better.",
            scaling,
            "append_throughput",
            "batch_bytes",
        ),
        of_sweep(
            "append-cpu-by-batch",
            "CPU of durable appends against bytes of a batch",
            "CPU time of each way. Lower is better.",
            scaling,
            "append_cpu",
            "batch_bytes",
        ),
        of_sweep(
            "ring-to-best-other",
            "Throughput of the ring over the best other way",
            "Above 1 the ring wins, below 1 it loses.",
            scaling,
            "throughput_to_best_other",
            "partitions",
        ),
        of_sweep(
            "system-calls",
            "System calls for one batch, by partitions",
            "Counted by the kernel's tracepoints, and divided by the batches.",
            bars,
            "append_system_calls",
            "partitions",
        ),
        of_sweep(
            "group-commit",
            "Batches that come together: a plan for each, or one for all",
            "With group commit (true) the batches of a partition share a write and a sync.",
            bars,
            "append_throughput",
            "group_commit",
        ),
        of_sweep(
            "with-and-without-sync",
            "Appends that wait for a sync, and those that don't",
            "Without syncs (none) an append ends in the page cache.",
            bars,
            "append_throughput",
            "sync",
        ),
    ]
}

/// From socket to file.
pub fn socket() -> Vec<Picture> {
    vec![Picture::new(
        "frame-cpu",
        "CPU of the server from socket to file",
        "The difference between `chains` and `inline` is that of chains against system calls.",
        bars("server_cpu_per_gb", "in_flight"),
    )]
}

/// File ranges to sockets.
pub fn reads() -> Vec<Picture> {
    let sweeps =
        [("answer_bytes", "size", "their size"), ("connections", "connections", "connections")];
    let mut pictures = Vec::new();
    for cache in ["hot", "cold"] {
        for (sweep, name, against) in sweeps {
            let picture = Picture::new(
                &format!("reads-by-{name}-{cache}"),
                &format!("Answers from a {cache} file against {against}"),
                "One thread serves all connections, in a loop without the server.",
                scaling("read_throughput", sweep),
            );
            pictures.push(picture.only("sweep", sweep).only("cache", cache));
        }
    }
    let title = "CPU of answers from a hot file against their size";
    let draw = scaling("read_cpu", "answer_bytes");
    let cpu = Picture::new("read-cpu-hot", title, "Lower is better.", draw);
    pictures.push(cpu.only("sweep", "answer_bytes").only("cache", "hot"));
    pictures
}

/// Set-ups of a ring.
pub fn queues() -> Vec<Picture> {
    let of = |sync: &str, what: &str| {
        let name = format!("queue-depth-{what}").replace(' ', "-");
        let title = format!("Writes that are {what}, against the depth of the queue");
        let see = "The depth is the number of writes under way, each to a file of its own.";
        let draw = scaling("queued_write_throughput", "depth");
        Picture::new(&name, &title, see, draw).only("sync", sync)
    };
    vec![of("none", "not synced"), of("fdatasync", "synced")]
}

/// Ways to sync.
pub fn syncs() -> Vec<Picture> {
    vec![Picture::new(
        "ways-to-sync",
        "One durable append after the other, by way",
        "`sync_file_range` and `not-synced` are not durable; the other ways are.",
        scaling("synced_write_throughput", "synced_bytes"),
    )]
}

/// Index entries.
pub fn index() -> Vec<Picture> {
    vec![Picture::new(
        "index-entries",
        "Appends with index entries, written or mapped",
        "The distance to `log-only` is the price of the index.",
        bars("indexed_append_throughput", "sync"),
    )]
}
