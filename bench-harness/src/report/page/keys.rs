//! The figures of servers under load, with their names on the page.

use super::row::{Row, Scope, only};
use super::verdict::Headline;

/// Selects a recorded figure, and names its row.
#[derive(Clone, Copy, PartialEq)]
pub struct Key {
    label: &'static str,
    pub experiment: &'static str,
    /// The value of the parameter `load`, if the experiment has several loads.
    load: Option<&'static str>,
    figure: &'static str,
}

pub const ONE_HOST: &str = "one-host";
pub const READS: &str = "reads";
pub const CATCH_UP: &str = "catch-up";
pub const CLUSTER: &str = "cluster";

pub const SMALL: Key = write("small batches, throughput", "keyed", "throughput");
pub const SMALL_CPU: Key = write("small batches, CPU per batch", "keyed", "cpu_per_batch");
pub const SMALL_P50: Key = write("small batches, p50 at RATE", "paced", "produce_p50");
pub const LARGE: Key = write("1 MB batches, throughput", "large", "throughput");
pub const LARGE_CPU: Key = write("1 MB batches, CPU per batch", "large", "cpu_per_batch");
pub const TAIL: Key = write("1 MB batches and a consumer, throughput", "tail", "throughput");
pub const WARM: Key = read("warm reads, throughput", "warm", "throughput");
pub const COLD: Key = read("cold reads, throughput", "cold", "throughput");
pub const FANOUT_P50: Key = read("producer to many consumers, p50", "fanout", "end_to_end_p50");
const BESIDE_P99: Key = catch_up("a light producer beside catching up, p99", "both", "produce_p99");
pub const THREE: Key = cluster("three brokers, throughput", "throughput");

pub const WRITES: [Key; 9] = [
    SMALL,
    SMALL_CPU,
    SMALL_P50,
    write("small batches, p99 at RATE", "paced", "produce_p99"),
    write("small batches, CPU per batch at RATE", "paced", "cpu_per_batch"),
    LARGE,
    LARGE_CPU,
    TAIL,
    write("1 MB batches and a consumer, CPU per batch", "tail", "cpu_per_batch"),
];

/// The page shows these only where io_uring loses. The appendix has them all.
pub const FURTHER_WRITES: [Key; 2] = [
    write("small batches, the whole machine's CPU", "keyed", "machine_cpu_per_gb"),
    write("1 MB batches, the whole machine's CPU", "large", "machine_cpu_per_gb"),
];

pub const MAIN_READS: [Key; 6] = [
    WARM,
    COLD,
    read("small fetches, p50", "small", "fetch_p50"),
    FANOUT_P50,
    read("many consumers, CPU per fetch", "fanout", "cpu_per_response"),
    read("producer to a consumer of many partitions, p50", "wide", "end_to_end_p50"),
];

/// The page shows these only where io_uring loses. The appendix has them all.
pub const FURTHER_READS: [Key; 7] = [
    read("warm reads, the whole machine's CPU", "warm", "machine_cpu_per_gb"),
    read("cold reads, the whole machine's CPU", "cold", "machine_cpu_per_gb"),
    read("small fetches, CPU per fetch", "small", "cpu_per_response"),
    read("small fetches, p99", "small", "fetch_p99"),
    read("producer to many consumers, p99", "fanout", "end_to_end_p99"),
    read("a consumer of many partitions, CPU per fetch", "wide", "cpu_per_response"),
    read("producer to a consumer of many partitions, p99", "wide", "end_to_end_p99"),
];

pub const CATCHING_UP: [Key; 6] = [
    catch_up("a light producer alone, p50", "producer", "produce_p50"),
    catch_up("a light producer alone, p99", "producer", "produce_p99"),
    catch_up("a light producer beside catching up, p50", "both", "produce_p50"),
    BESIDE_P99,
    catch_up("catching up alone, throughput", "consumers", "throughput"),
    catch_up("catching up beside a light producer, throughput", "both", "throughput"),
];

pub const THREE_BROKERS: [Key; 4] = [
    THREE,
    cluster("three brokers, CPU", "cpu_per_gb"),
    cluster("three brokers, p50 at RATE", "paced_p50"),
    cluster("three brokers, p99 at RATE", "paced_p99"),
];

pub const fn write(label: &'static str, load: &'static str, figure: &'static str) -> Key {
    Key { label, experiment: ONE_HOST, load: Some(load), figure }
}

pub const fn read(label: &'static str, load: &'static str, figure: &'static str) -> Key {
    Key { label, experiment: READS, load: Some(load), figure }
}

pub const fn catch_up(label: &'static str, load: &'static str, figure: &'static str) -> Key {
    Key { label, experiment: CATCH_UP, load: Some(load), figure }
}

pub const fn cluster(label: &'static str, figure: &'static str) -> Key {
    Key { label, experiment: CLUSTER, load: None, figure }
}

impl Key {
    pub fn row(self, scope: Scope<'_>) -> Row<'_> {
        let Some(source) = scope.experiment(self.experiment) else { return Row::default() };
        let Some(load) = self.load else { return source.row(self.label, self.figure, &[]) };
        let of_load = only("load", load);
        // A file system in memory has no cold reads.
        let device_reads = source.figures("read_bytes", &of_load);
        let is_cold = load == "cold" || self.experiment == CATCH_UP;
        if is_cold && device_reads.iter().any(|figure| figure.number() == Some(0.0)) {
            return Row::default();
        }
        source.row(self.label, self.figure, &of_load)
    }

    /// Returns the key of another figure of the same load.
    pub fn with_figure(self, figure: &'static str) -> Key {
        Key { figure, ..self }
    }

    fn headline<'a>(
        self,
        scope: Scope<'a>,
        situation: &str,
        measure: &'static str,
    ) -> Headline<'a> {
        Headline { situation: situation.to_owned(), measure, row: self.row(scope) }
    }
}

/// Returns the rows of several lists of keys, in order.
pub fn rows<'a>(scope: Scope<'a>, lists: &[&[Key]]) -> Vec<Row<'a>> {
    lists.concat().iter().map(|key| key.row(scope)).collect()
}

pub fn write_headlines(scope: Scope<'_>) -> [Headline<'_>; 3] {
    [
        SMALL.headline(scope, "With small batches at full speed", ""),
        SMALL_P50.headline(scope, "With small batches under a light load", "in the median"),
        LARGE.headline(scope, "With 1 MB batches", ""),
    ]
}

pub fn read_headlines(scope: Scope<'_>) -> [Headline<'_>; 4] {
    [
        WARM.headline(scope, "Reading from memory", ""),
        COLD.headline(scope, "Reading from the disk", ""),
        FANOUT_P50.headline(scope, "From a producer to many consumers", "in the median"),
        BESIDE_P99.headline(scope, "For a producer beside consumers that catch up", "at p99"),
    ]
}

pub fn cluster_headline(scope: Scope<'_>) -> Headline<'_> {
    THREE.headline(scope, "With three brokers and three replicas", "")
}
