//! The figures of servers under load, with their names on the page.

use super::device_use::DeviceUse;
use super::row::{ExperimentFigures, Row, Scope, only};

/// Selects a recorded figure, and names its row.
#[derive(Clone, Copy, PartialEq)]
pub struct Key {
    label: &'static str,
    pub experiment: &'static str,
    /// The value of the parameter `load`, if the experiment has several loads.
    pub load: Option<&'static str>,
    figure: &'static str,
    is_main: bool,
}

pub const ONE_HOST: &str = "one-host";
pub const READS: &str = "reads";
pub const CATCH_UP: &str = "catch-up";
pub const CLUSTER: &str = "cluster";

const OLD_RECORDS: &str = "reads of old records";
pub const LONE_WRITES: &str = "the writes of a lone producer";

/// The CPU time of the server's and the clients' cores, for a GB and for a response.
const TOTAL: &str = "total_cpu_per_gb";
const TOTAL_EACH: &str = "total_cpu_per_response";

pub const SMALL: Key = write("4 kB batches, throughput", "keyed", "throughput").main();
pub const LARGE: Key = write("1 MB batches, throughput", "large", "throughput");
pub const TAIL: Key = write("1 MB batches and a consumer, throughput", "tail", "throughput");
const WARM: Key = read("reads from memory, throughput", "warm", "throughput");
pub const COLD: Key = read("reads from disk, throughput", "cold", "throughput");
pub const REPLAY: Key =
    read("a replay of many partitions, throughput", "replay", "throughput").main();
const TINY: Key = write("TINY producers, throughput", "tiny", "throughput");
const FLEET: Key = write("FLEET producers, throughput", "fleet", "throughput");
const TLS: Key = write("TLS on two shards, throughput", "tls", "throughput");
pub const TLS_REPLAY: Key = read("a replay with TLS, throughput", "replay-tls", "throughput");
pub const THROUGHPUTS: [Key; 8] = [TINY, FLEET, TLS, SMALL, LARGE, WARM, REPLAY, TLS_REPLAY];

const TINY_CPU: Key = write("TINY producers, CPU per request", "tiny", "cpu_per_batch").main();
const FLEET_CPU: Key = write("FLEET producers, CPU per request", "fleet", "cpu_per_batch");
pub const TLS_CPU: Key = write("TLS on two shards, CPU per request", "tls", "cpu_per_batch").main();
pub const SMALL_CPU: Key = write("4 kB batches, CPU per batch", "keyed", "cpu_per_batch").main();
const LARGE_CPU: Key = write("1 MB batches, CPU per batch", "large", "cpu_per_batch").main();
const WARM_CPU: Key = read("reads from memory, CPU of the server", "warm", "cpu_per_gb");
const WARM_TOTAL: Key = read("reads from memory, CPU with clients", "warm", TOTAL);
const REPLAY_CPU: Key = read("a replay, CPU of the server", "replay", "cpu_per_gb");
pub const REPLAY_TOTAL: Key = read("a replay, CPU with clients", "replay", TOTAL);
const TLS_REPLAY_CPU: Key =
    read("a replay with TLS, CPU of the server", "replay-tls", "cpu_per_gb");
const TLS_REPLAY_TOTAL: Key = read("a replay with TLS, CPU with clients", "replay-tls", TOTAL);
const P50: Key = write("4 kB batches, p50 at RATE", "paced", "produce_p50");
pub const P99: Key = write("4 kB batches, p99 at RATE", "paced", "produce_p99").main();
pub const COSTS: [Key; 13] = [
    TINY_CPU,
    FLEET_CPU,
    TLS_CPU,
    SMALL_CPU,
    LARGE_CPU,
    WARM_CPU,
    WARM_TOTAL,
    REPLAY_CPU,
    REPLAY_TOTAL,
    TLS_REPLAY_CPU,
    TLS_REPLAY_TOTAL,
    P50,
    P99,
];

pub const REPLAYS: [Key; 6] =
    [REPLAY, REPLAY_CPU, REPLAY_TOTAL, TLS_REPLAY, TLS_REPLAY_CPU, TLS_REPLAY_TOTAL];

pub const MEMORY: [Key; 4] = [
    write("memory with 4 kB batches", "keyed", "memory"),
    // Only with a consumer does the write cache grow to its full size.
    write("memory with 1 MB batches and a consumer", "tail", "memory"),
    write("memory with TLS on two shards", "tls", "memory"),
    read("memory in a replay of many partitions", "replay", "memory"),
];

pub const WRITES: [Key; 17] = [
    TINY,
    TINY_CPU,
    FLEET,
    FLEET_CPU,
    TLS,
    TLS_CPU,
    SMALL,
    SMALL_CPU,
    P50,
    P99,
    write("4 kB batches, CPU per batch at RATE", "paced", "cpu_per_batch"),
    LARGE,
    LARGE_CPU,
    TAIL,
    write("1 MB batches and a consumer, CPU per batch", "tail", "cpu_per_batch"),
    write("4 kB batches, the whole machine's CPU", "keyed", "machine_cpu_per_gb"),
    write("1 MB batches, the whole machine's CPU", "large", "machine_cpu_per_gb"),
];

pub const READING: [Key; 19] = [
    WARM,
    WARM_CPU,
    WARM_TOTAL,
    COLD,
    read("reads from disk, CPU of the server", "cold", "cpu_per_gb"),
    read("reads from disk, CPU with clients", "cold", TOTAL),
    read("reads from disk after a restart, throughput", "restarted", "throughput"),
    read("small fetches, p50", "small", "fetch_p50"),
    read("small fetches, p99", "small", "fetch_p99"),
    read("small fetches, CPU per fetch", "small", "cpu_per_response"),
    read("small fetches, CPU with clients", "small", TOTAL_EACH),
    read("producer to many consumers, p50", "fanout", "end_to_end_p50"),
    read("producer to many consumers, p99", "fanout", "end_to_end_p99"),
    read("many consumers, CPU per fetch", "fanout", "cpu_per_response"),
    read("many consumers, CPU with clients", "fanout", TOTAL_EACH),
    read("producer to a consumer of many partitions, p50", "wide", "end_to_end_p50"),
    read("producer to a consumer of many partitions, p99", "wide", "end_to_end_p99"),
    read("a consumer of many partitions, CPU per fetch", "wide", "cpu_per_response"),
    read("a consumer of many partitions, CPU with clients", "wide", TOTAL_EACH),
];

pub const CATCHING_UP: [Key; 7] = [
    catch_up("a lone producer, p50", "producer", "produce_p50"),
    catch_up("a lone producer, p99", "producer", "produce_p99"),
    catch_up("a producer beside busy cores, p50", "busy", "produce_p50").main(),
    catch_up("a producer beside busy cores, p99", "busy", "produce_p99"),
    catch_up("a producer beside lagging consumers, p50", "both", "produce_p50"),
    catch_up("a producer beside lagging consumers, p99", "both", "produce_p99").main(),
    catch_up("lagging consumers and a producer, throughput", "both", "throughput"),
];

pub const THREE_BROKERS: [Key; 4] = [
    cluster("three brokers, throughput", "throughput"),
    cluster("three brokers, CPU", "cpu_per_gb"),
    cluster("three brokers, p50 at RATE", "paced_p50"),
    cluster("three brokers, p99 at RATE", "paced_p99"),
];

pub const fn write(label: &'static str, load: &'static str, figure: &'static str) -> Key {
    Key { label, experiment: ONE_HOST, load: Some(load), figure, is_main: false }
}

pub const fn read(label: &'static str, load: &'static str, figure: &'static str) -> Key {
    Key { label, experiment: READS, load: Some(load), figure, is_main: false }
}

pub const fn catch_up(label: &'static str, load: &'static str, figure: &'static str) -> Key {
    Key { label, experiment: CATCH_UP, load: Some(load), figure, is_main: false }
}

pub const fn cluster(label: &'static str, figure: &'static str) -> Key {
    Key { label, experiment: CLUSTER, load: None, figure, is_main: false }
}

impl Key {
    pub fn row(self, scope: Scope<'_>) -> Row<'_> {
        let Some(source) = scope.experiment(self.experiment) else { return Row::default() };
        let of_load = self.load.map(|load| only("load", load).to_vec()).unwrap_or_default();
        // A file system in memory has no reads from disk.
        let device_reads = source.figures("read_bytes", &of_load);
        let is_cold = matches!(self.load, Some("cold" | "restarted" | "replay" | "replay-tls"))
            || self.experiment == CATCH_UP;
        if is_cold && device_reads.iter().any(|figure| figure.number() == Some(0.0)) {
            return Row::default();
        }
        // The process of a modelled disk runs on the same cores, and a real disk has none.
        let is_model = source.disk().is_some_and(|disk| disk.model.is_some());
        if is_model && [TOTAL, TOTAL_EACH].contains(&self.figure) {
            return Row::default();
        }
        let mut row = source.row(self.label, self.figure, &of_load);
        row.is_main = self.is_main;
        row.work = self.work();
        if self.figure == "throughput" && row.value().is_some() {
            row.device = self.device_use(&source);
        }
        row
    }

    /// The number of cores that a server has in this load.
    pub fn server_cores(self) -> u32 {
        if self.load == TLS.load { 2 } else { 1 }
    }

    /// Returns the key of another figure of the same load.
    pub fn with_figure(self, figure: &'static str) -> Key {
        Key { figure, ..self }
    }

    /// Puts the figure into a chart. The first one has room for nine besides the experiments.
    pub const fn main(self) -> Key {
        Key { is_main: true, ..self }
    }

    /// Names the kind of work for a reader who has not seen the loads yet.
    fn work(self) -> &'static str {
        match (self.experiment, self.load.unwrap_or_default()) {
            (ONE_HOST, "large") => "large writes",
            (ONE_HOST, _) => "small writes from many producers",
            (READS, "warm") => "reads from memory",
            (READS, _) => OLD_RECORDS,
            (_, "both") if self.figure == "throughput" => OLD_RECORDS,
            (_, "busy") => "writes beside busy cores",
            (_, "both") => "writes beside lagging consumers",
            _ => LONE_WRITES,
        }
    }

    fn device_use(self, source: &ExperimentFigures) -> DeviceUse {
        match self.experiment {
            ONE_HOST => DeviceUse::of_writes(source, &only("load", self.load)),
            CLUSTER => DeviceUse::of_writes(source, &only("load", "full speed")),
            _ if self == WARM => DeviceUse::default(),
            _ => DeviceUse::of_reads(source),
        }
    }
}

/// Returns the page's name for a recorded load.
pub fn load_label<'a>(experiment: &str, load: &'a str) -> &'a str {
    match (experiment, load) {
        (ONE_HOST, "keyed") => "4 kB batches",
        (ONE_HOST, "paced") => "4 kB batches at the fixed rate",
        (ONE_HOST, "large") => "1 MB batches",
        (ONE_HOST, "tail") => "1 MB batches and a consumer",
        (ONE_HOST, "tiny") => "single records from hundreds of producers",
        (ONE_HOST, "fleet") => "single records from thousands of producers",
        (ONE_HOST, "tls") => "single records with TLS on two shards",
        (READS, "replay") => "a replay of many partitions",
        (READS, "replay-tls") => "a replay with TLS",
        (READS, "restarted") => "reads from disk after a restart",
        (READS, "warm") => "reads from memory",
        (READS, "cold") => "reads from disk",
        (READS, "small") => "small fetches",
        (READS, "fanout") => "many consumers",
        (READS, "wide") => "a consumer of many partitions",
        (CATCH_UP, "producer") => "a lone producer",
        (CATCH_UP, "busy") => "a producer beside busy cores",
        (CATCH_UP, "consumers") => "lagging consumers alone",
        (CATCH_UP, "both") => "lagging consumers and a producer",
        _ => load,
    }
}

/// Returns the rows of several lists of keys, in order.
pub fn rows<'a>(scope: Scope<'a>, lists: &[&[Key]]) -> Vec<Row<'a>> {
    lists.concat().iter().map(|key| key.row(scope)).collect()
}
