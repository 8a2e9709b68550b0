//! What the page asks of every run. The list is fixed beforehand, so no run picks its best sides.

/// What is compared.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Measure {
    Throughput,
    Median,
    P99,
    Cpu,
}

impl Measure {
    pub fn name(self) -> &'static str {
        match self {
            Measure::Throughput => "throughput",
            Measure::Median => "median latency",
            Measure::P99 => "p99 latency",
            Measure::Cpu => "CPU per GB",
        }
    }

    /// A number that is above zero where a ratio is in io_uring's favour.
    pub fn merit(self, ratio: f64) -> f64 {
        if self == Measure::Throughput { ratio.ln() } else { -ratio.ln() }
    }
}

/// Work that is done with io_uring and without.
#[derive(Clone, Copy)]
pub struct Question {
    pub work: &'static str,
    pub measure: Measure,
    pub experiment: &'static str,
    pub tier: &'static str,
    pub figure: &'static str,
    /// Parameters with the values that they must have.
    pub only: &'static [(&'static str, &'static str)],
    /// The parameter that varies, and what it counts. The verdict is of its middle point.
    pub sweep: Option<(&'static str, &'static str)>,
    /// The engine or way on the ring.
    pub ours: &'static str,
    /// Those without it; the best one counts.
    pub rivals: &'static [&'static str],
    /// Drawn, and not judged.
    pub beside: &'static [&'static str],
    /// The name of its picture; empty without one.
    pub picture: &'static str,
    /// Parameters that the picture's caption states, and the words around them.
    pub conditions: &'static str,
}

const AT_RATES: Option<(&str, &str)> = Some(("fixed_rate", "requests/s"));

const DURABLE: Question = Question {
    work: "Durable produce",
    measure: Measure::Throughput,
    experiment: "end-to-end",
    tier: "device",
    figure: "maximum_throughput",
    only: &[("load", "produce"), ("varied", "nothing")],
    sweep: None,
    ours: "uring",
    rivals: &["plain-file", "plain-pool"],
    beside: &["kafka"],
    picture: "",
    conditions: "Over the wire: batches of {batch_records} records of {record_bytes} bytes, \
                 {partitions} partitions, {connections} connections, acks={acks}.",
};
const CACHED: Question = Question { work: "Page-cache produce", tier: "page-cache", ..DURABLE };
const FETCH: Question = Question {
    work: "Warm fetch, device tier",
    only: &[("load", "fetch"), ("varied", "nothing")],
    conditions: "Over the wire: fetches of up to {fetch_bytes} bytes, {connections} connections.",
    ..DURABLE
};
const CACHED_FETCH: Question =
    Question { work: "Warm fetch, page-cache tier", tier: "page-cache", ..FETCH };
const JOURNAL: Question = Question {
    work: "Journalled appends",
    experiment: "uring",
    tier: "none",
    figure: "append_throughput",
    only: &[("sweep", "partitions")],
    sweep: Some(("partitions", "partitions")),
    ours: "journal",
    rivals: &["plain-journal", "pool-journal"],
    beside: &["linked", "pool"],
    conditions: "Storage alone: in each turn every partition gets {batch_bytes} bytes, made \
                 durable by the commit journal or by a sync for each file.",
    ..DURABLE
};
const LINKED: Question = Question {
    work: "A sync for each file",
    ours: "linked",
    rivals: &["pool", "serial", "pwrite"],
    ..JOURNAL
};
const UNSYNCED: Question = Question {
    work: "Appends without a sync, as chains",
    only: &[("sweep", "sync"), ("sync", "none")],
    rivals: &["serial", "pwrite"],
    ..LINKED
};
const COLD: Question = Question {
    work: "Cold reads",
    figure: "read_throughput",
    only: &[("sweep", "connections"), ("cache", "cold")],
    sweep: Some(("connections", "connections")),
    ours: "splice",
    rivals: &["sendfile", "read-send", "mmap-send"],
    beside: &[],
    conditions: "One thread sends from a file to all sockets, in answers of {answer_bytes} bytes; \
                 the page cache is {cache}.",
    ..JOURNAL
};
const WARM: Question =
    Question { work: "Warm reads", only: &[("sweep", "connections"), ("cache", "hot")], ..COLD };
const ROLLS: Question = Question {
    work: "Durable appends with rolls",
    experiment: "roll-by-size",
    figure: "rolling_throughput",
    only: &[],
    sweep: Some(("cost_partitions", "partitions")),
    beside: &[],
    ..DURABLE
};

/// Pictures are taken in this order until the page is full.
pub const QUESTIONS: &[Question] = &[
    DURABLE.drawn("durable-throughput"),
    DURABLE.at_rates(Measure::Median, "produce_latency_p50").drawn("durable-latency"),
    DURABLE.at_rates(Measure::P99, "produce_latency_p99"),
    DURABLE.at_rates(Measure::Cpu, "server_cpu_per_gb").drawn("durable-cpu"),
    DURABLE.cost("maximum_server_cpu_per_gb"),
    CACHED.drawn("page-cache-throughput"),
    JOURNAL.drawn("journal"),
    JOURNAL.cost("append_cpu"),
    LINKED,
    UNSYNCED,
    UNSYNCED.cost("append_cpu"),
    COLD.drawn("cold-reads"),
    WARM.drawn("warm-reads"),
    WARM.cost("read_cpu"),
    CACHED.at_rates(Measure::Median, "produce_latency_p50").drawn("page-cache-latency"),
    CACHED.at_rates(Measure::P99, "produce_latency_p99"),
    CACHED.at_rates(Measure::Cpu, "server_cpu_per_gb").drawn("page-cache-cpu"),
    CACHED.cost("maximum_server_cpu_per_gb"),
    FETCH.drawn("device-fetch"),
    CACHED_FETCH.drawn("page-cache-fetch"),
    ROLLS,
    Question { work: "Page-cache appends with rolls", tier: "page-cache", ..ROLLS },
];

const PRODUCE_SIZES: &[(&str, &str)] = &[("load", "produce"), ("varied", "batch_records")];
const PRODUCE_WIDTHS: &[(&str, &str)] = &[("load", "produce"), ("varied", "partitions")];
const FETCH_SIZES: &[(&str, &str)] = &[("load", "fetch"), ("varied", "batch_records")];
const FETCH_WIDTHS: &[(&str, &str)] = &[("load", "fetch"), ("varied", "partitions")];
const SIZES: Option<(&str, &str)> = Some(("batch_records", "records a batch"));
const WIDTHS: Option<(&str, &str)> = Some(("partitions", "partitions"));

/// Sweeps that are judged at each of their points.
pub const GRID: &[Question] = &[
    Question { only: PRODUCE_SIZES, sweep: SIZES, ..DURABLE },
    Question { only: PRODUCE_WIDTHS, sweep: WIDTHS, ..DURABLE },
    Question { only: PRODUCE_SIZES, sweep: SIZES, ..CACHED },
    Question { only: PRODUCE_WIDTHS, sweep: WIDTHS, ..CACHED },
    Question { only: FETCH_SIZES, sweep: SIZES, ..FETCH },
    Question { only: FETCH_WIDTHS, sweep: WIDTHS, ..FETCH },
    Question { only: FETCH_SIZES, sweep: SIZES, ..CACHED_FETCH },
    Question { only: FETCH_WIDTHS, sweep: WIDTHS, ..CACHED_FETCH },
];

const IN_TURNS: Question = Question {
    experiment: "grid",
    figure: "throughput",
    only: &[("load", "produce")],
    sweep: SIZES,
    ..DURABLE
};
const TRIPS_IN_TURNS: Question =
    Question { work: "Durable round trips", only: &[("load", "round-trip")], ..IN_TURNS };
const FETCH_IN_TURNS: Question =
    Question { work: FETCH.work, only: &[("load", "fetch")], ..IN_TURNS };

/// The same, once for each number of partitions.
pub const GRID_IN_TURNS: &[Question] = &[
    IN_TURNS,
    TRIPS_IN_TURNS,
    FETCH_IN_TURNS,
    Question { work: CACHED.work, tier: CACHED.tier, ..IN_TURNS },
    Question { work: "Page-cache round trips", tier: CACHED.tier, ..TRIPS_IN_TURNS },
    Question { work: CACHED_FETCH.work, tier: CACHED.tier, ..FETCH_IN_TURNS },
];

impl Question {
    const fn drawn(self, picture: &'static str) -> Question {
        Question { picture, ..self }
    }

    const fn at_rates(self, measure: Measure, figure: &'static str) -> Question {
        Question { measure, figure, sweep: AT_RATES, ..self }
    }

    pub const fn cost(self, figure: &'static str) -> Question {
        Question { measure: Measure::Cpu, figure, ..self }
    }

    /// The same at shares of each engine's maximum, for a run without fixed rates. That is good for
    /// a picture, and no ground for a verdict.
    pub fn at_shares(self) -> Option<Question> {
        let figure = match self.measure {
            Measure::Median => "produce_latency_p50_at_rate",
            Measure::P99 => "produce_latency_p99_at_rate",
            Measure::Cpu => "server_cpu_per_gb_at_rate",
            Measure::Throughput => return None,
        };
        let sweep = Some(("rate", "requests/s"));
        let beside = &["plain-file", "plain-pool", "kafka"];
        (self.sweep == AT_RATES).then_some(Question { figure, sweep, rivals: &[], beside, ..self })
    }

    /// What is drawn below a median.
    pub fn tail(self) -> Option<Question> {
        let tail = self.at_rates(Measure::P99, "produce_latency_p99");
        let tail = if self.sweep == AT_RATES { Some(tail) } else { tail.at_shares() };
        tail.filter(|_| self.measure == Measure::Median)
    }

    pub fn engines(&self) -> Vec<&'static str> {
        [&[self.ours], self.rivals, self.beside].concat()
    }
}

/// An engine or way, for somebody who doesn't know the harness.
pub fn called(engine: &str) -> &str {
    match engine {
        "uring" => "io_uring",
        "plain-file" => "plain files",
        "plain-pool" => "plain files + pool",
        "kafka" => "Kafka",
        "journal" => "io_uring + journal",
        "plain-journal" => "plain files + journal",
        "pool-journal" => "threads + journal",
        "linked" => "io_uring, linked syncs",
        "pool" => "syncing threads",
        "serial" => "pwritev",
        "splice" => "io_uring splice",
        "read-send" => "read + send",
        "mmap-send" => "mmap + send",
        other => other,
    }
}
