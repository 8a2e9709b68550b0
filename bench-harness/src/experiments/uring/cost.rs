//! Computes the cost of a way at a point, and compares the ring with the best other way there. A
//! *way* is one implementation of an operation, and a *point* is one combination of parameters.

use std::time::{Duration, Instant};

use crate::failure::ExperimentError;
use crate::measure::{self, Traced, Traces, f64_of, u64_of};
use crate::record::{Better, Latency, Recorder, Table, Unit, unit};

/// The text in the column of losses when the ring finished no operation in a point's time.
const UNMEASURED: &str = "all: nothing was over in the time of the point";
/// The unit of counts per operation. They are reported, but neither direction counts as better.
const PER_OPERATION: Unit = Unit { name: "per operation", better: Better::None };

/// Which side a way is on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Side {
    /// The way uses the ring for the operation that is compared.
    Ring,
    /// The way uses the ring and a commit journal.
    RingWithJournal,
    /// The way gives the ring's guarantee without the ring.
    Other,
    /// The way uses a commit journal without the ring.
    OtherWithJournal,
    /// The way guarantees less than the rest, so it is shown but not compared.
    Aside,
}

/// An entry in a part's table of ways.
#[derive(Clone, Copy)]
pub struct Named<W> {
    pub way: W,
    pub name: &'static str,
    pub side: Side,
}

/// The measurements of one variant at one point.
pub struct Cost {
    pub operations: u64,
    pub bytes: u64,
    pub wall: Duration,
    pub cpu: Duration,
    pub traced: Traced,
    /// Kernel workers of the ring that were seen.
    pub workers: usize,
    pub latency: Latency,
}

/// The measures that ways are compared by.
#[derive(Clone, Debug)]
pub struct Outcome {
    pub way: String,
    pub side: Side,
    /// Bytes/s.
    pub throughput: f64,
    /// Nanoseconds.
    pub p99: f64,
    /// Seconds for 10^9 bytes.
    pub cpu: f64,
}

impl Outcome {
    /// Whether any operation finished within the point's time. If none did, there is no latency and
    /// the other measures mean nothing.
    fn is_measured(&self) -> bool {
        0.0 < self.throughput
    }
}

impl Cost {
    /// Measures `work`, which returns a latency for each operation. An operation moves `bytes`.
    pub fn of(
        traces: &Traces,
        bytes: u64,
        work: impl FnOnce() -> Result<Latency, ExperimentError>,
    ) -> Result<Cost, ExperimentError> {
        let cpu = measure::process_cpu();
        let traced = traces.start();
        let started = Instant::now();
        let latency = work()?;
        let wall = started.elapsed();
        let traced = traces.since(traced);
        let cpu = measure::process_cpu() - cpu;
        // Idle kernel workers stay for some seconds, so they can still be counted here.
        let workers = measure::kernel_workers();
        let operations = latency.total().len();
        Ok(Cost { operations, bytes: operations * bytes, wall, cpu, traced, workers, latency })
    }

    /// Measures one operation after the other, until the time is over or `count_max` are done.
    pub fn of_repeated(
        time: Duration,
        count_max: u64,
        bytes: u64,
        mut operation: impl FnMut() -> Result<(), ExperimentError>,
    ) -> Result<Cost, ExperimentError> {
        Cost::of(&Traces::of_this_thread(), bytes, || {
            let started = Instant::now();
            let mut latency = Latency::new();
            for _ in (0..count_max).take_while(|_| started.elapsed() < time) {
                let begun = Instant::now();
                operation()?;
                latency.record(begun.elapsed());
            }
            Ok(latency)
        })
    }

    /// Records the cost with `way` as the engine, in figures whose names begin with `operation`.
    pub fn record(
        &self,
        way: &str,
        side: Side,
        operation: &str,
        recorder: &mut Recorder,
    ) -> Outcome {
        recorder.as_engine(way);
        let name = |what: &str| format!("{operation}_{what}");
        let throughput = f64_of(self.bytes) / self.wall.as_secs_f64().max(1e-9);
        let cpu = self.cpu.as_secs_f64() / (f64_of(self.bytes.max(1)) / 1e9);
        recorder.figure(&name("throughput"), throughput.round(), unit::BYTES_PER_SECOND);
        recorder.figure(&name("cpu"), cpu, unit::CPU_SECONDS_PER_GB);
        let Traced { system_calls, punts } = self.traced;
        for (what, count) in [("system_calls", system_calls), ("punted", punts)] {
            if let Some(count) = count {
                self.per_operation(recorder, &name(what), count);
            }
        }
        recorder.figure(&name("workers"), u64_of(self.workers), unit::COUNT.told());
        recorder.latency(operation, &self.latency);
        let p99 = f64_of(self.latency.total().value_at_quantile(0.99));
        Outcome { way: way.to_owned(), side, throughput, p99, cpu }
    }

    /// Records a count as that of one operation.
    pub fn per_operation(&self, recorder: &mut Recorder, name: &str, count: u64) {
        recorder.figure(name, f64_of(count) / f64_of(self.operations.max(1)), PER_OPERATION);
    }
}

/// The points of a part, compared.
pub struct Ratios {
    table: Table,
    points: u64,
    lost: u64,
}

/// A way on the ring against the best others; above 1 is better for throughput, below 1 for the
/// rest.
#[derive(PartialEq, Debug)]
struct Ratio {
    throughput: f64,
    p99: f64,
    cpu: f64,
    best: String,
}

impl Ratios {
    /// Starts a comparison without any points.
    pub fn new(title: &str) -> Ratios {
        let columns =
            ["point", "ring", "throughput", "best other", "p99", "CPU", "the ring loses in"];
        let title = format!("{title}: the ring over the best other way at every point");
        Ratios { table: Table::new(&title, &columns), points: 0, lost: 0 }
    }

    /// Compares the ways at one point. The caller has set the point's parameters in the recorder.
    pub fn point(&mut self, recorder: &mut Recorder, label: &str, outcomes: &[Outcome]) {
        let is_ring =
            |outcome: &&Outcome| matches!(outcome.side, Side::Ring | Side::RingWithJournal);
        for ring in outcomes.iter().filter(is_ring) {
            let Some(ratio) = ratio(ring, outcomes) else { continue };
            recorder.as_engine(&ring.way);
            if !ring.is_measured() {
                self.points += 1;
                self.lost += 1;
                let cells = [label, &ring.way, "-", &ratio.best, "-", "-", UNMEASURED];
                self.table.row(cells.map(str::to_owned).to_vec());
                continue;
            }
            recorder.figure("throughput_to_best_other", ratio.throughput, unit::RATIO);
            recorder.figure("p99_to_best_other", ratio.p99, unit::RATIO);
            recorder.figure("cpu_to_best_other", ratio.cpu, unit::RATIO);
            let losses = ratio.losses();
            self.points += 1;
            self.lost += u64::from(!losses.is_empty());
            let mark = if losses.is_empty() { "-".to_owned() } else { losses.join(", ") };
            let [throughput, p99, cpu] = [ratio.throughput, ratio.p99, ratio.cpu].map(short);
            let way = ring.way.clone();
            let row = vec![label.to_owned(), way, throughput, ratio.best, p99, cpu, mark];
            self.table.row(row);
        }
        recorder.as_engine("none");
    }

    /// Records the table, and how many points were compared and lost.
    pub fn finish(self, recorder: &mut Recorder) {
        recorder.as_engine("none");
        recorder.figure("points_compared", self.points, unit::COUNT.told());
        recorder.figure("points_lost", self.lost, unit::COUNT.told());
        recorder.table(self.table);
    }
}

impl Ratio {
    /// Names the figures in which the ring is worse, beyond the digits that are shown.
    fn losses(&self) -> Vec<&'static str> {
        const SHOWN: f64 = 0.005;
        let all = [
            ("throughput", self.throughput < 1.0 - SHOWN),
            ("p99", 1.0 + SHOWN < self.p99),
            ("CPU", 1.0 + SHOWN < self.cpu),
        ];
        all.into_iter().filter(|pair| pair.1).map(|pair| pair.0).collect()
    }
}

/// Compares a way on the ring with the best others. Returns `None` if there is no other way, or
/// none finished an operation.
fn ratio(ring: &Outcome, outcomes: &[Outcome]) -> Option<Ratio> {
    let may = |outcome: &&Outcome| match outcome.side {
        Side::Other => true,
        // A way with a journal is a rival only for a ring that has a journal too.
        Side::OtherWithJournal => ring.side == Side::RingWithJournal,
        Side::Ring | Side::RingWithJournal | Side::Aside => false,
    };
    let others: Vec<&Outcome> =
        outcomes.iter().filter(may).filter(|outcome| outcome.is_measured()).collect();
    let fastest = others.iter().max_by(|one, other| one.throughput.total_cmp(&other.throughput))?;
    let least =
        |of: fn(&Outcome) -> f64| others.iter().map(|outcome| of(outcome)).fold(f64::MAX, f64::min);
    Some(Ratio {
        throughput: ring.throughput / fastest.throughput,
        p99: ring.p99 / least(|outcome| outcome.p99).max(1.0),
        cpu: ring.cpu / least(|outcome| outcome.cpu).max(f64::MIN_POSITIVE),
        best: fastest.way.clone(),
    })
}

fn short(value: f64) -> String {
    if 100.0 <= value { format!("{value:.0}") } else { format!("{value:.2}") }
}

/// Records the notes that apply to every part.
pub fn notes(recorder: &mut Recorder) {
    let traced = Traces::of_this_thread().start();
    if traced.system_calls.is_none() || traced.punts.is_none() {
        recorder.note(
            "uring: the kernel's tracepoints are not permitted here (they need root, or a \
             perf_event_paranoid that allows them), so there are no counts of system calls and of \
             entries handed to kernel workers.",
        );
    }
    recorder.note(
        "uring: ratios are those of the ring to the best other way at the same point, which may \
         be another way for throughput, p99 and CPU. A way with a commit journal on the ring is \
         held against all others; one without it against those without. `the ring loses in` \
         names what is worse than there by more than half a percent in this round; whether that \
         is more than noise, the range over the rounds tells.",
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(way: &str, side: Side, throughput: f64, p99: f64, cpu: f64) -> Outcome {
        Outcome { way: way.to_owned(), side, throughput, p99, cpu }
    }

    #[test]
    fn the_best_other_is_found_for_each_measure() {
        let outcomes = [
            outcome("linked", Side::Ring, 100.0, 30.0, 2.0),
            outcome("journal", Side::RingWithJournal, 300.0, 10.0, 1.0),
            outcome("serial", Side::Other, 50.0, 20.0, 4.0),
            outcome("pool", Side::Other, 80.0, 60.0, 8.0),
            outcome("plain-journal", Side::OtherWithJournal, 400.0, 5.0, 0.5),
            outcome("none", Side::Aside, 9000.0, 0.1, 0.1),
        ];
        let linked = ratio(&outcomes[0], &outcomes).expect("there are others");
        assert_eq!(linked, Ratio { throughput: 1.25, p99: 1.5, cpu: 0.5, best: "pool".to_owned() });
        assert_eq!(linked.losses(), ["p99"]);
        let journal = ratio(&outcomes[1], &outcomes).expect("there are others");
        assert_eq!(
            journal,
            Ratio { throughput: 0.75, p99: 2.0, cpu: 2.0, best: "plain-journal".to_owned() }
        );
        assert_eq!(journal.losses(), ["throughput", "p99", "CPU"]);
        assert_eq!(ratio(&outcomes[0], &outcomes[..2]), None);
    }

    #[test]
    fn a_way_that_got_nothing_done_is_the_best_in_nothing() {
        let stalled = outcome("pool", Side::Other, 0.0, 0.0, 1e9);
        let outcomes = [
            outcome("linked", Side::Ring, 100.0, 30.0, 2.0),
            outcome("serial", Side::Other, 50.0, 20.0, 4.0),
            stalled.clone(),
        ];
        let linked = ratio(&outcomes[0], &outcomes).expect("there is another");
        assert_eq!((linked.p99, linked.best.as_str()), (1.5, "serial"));
        assert_eq!(ratio(&outcomes[0], &[stalled]), None);
    }
}
