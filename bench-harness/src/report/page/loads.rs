//! The experiment `loads`: throughput against p99, and CPU per GB, of the four contenders.

use serde_json::Value;

use super::Page;
use super::answer::summed;
use super::row::{CONTENDERS, KAFKA, PLAIN, RING, Rounds, Row, Source, amount, compared};
use crate::measure::{f64_of, u64_of};
use crate::report::chart::{Axis, Bar, Chart, Curve, Panel, Point, Scale, unique};
use crate::stats::middle_half;

/// Names in the figures, and on the page.
const LOADS: [(&str, &str); 7] = [
    ("keyed", "small keyed batches"),
    ("large", "1 MB batches"),
    ("tail-1", "one consumer at the tail"),
    ("tail-3", "three consumers at the tail"),
    ("backlog", "draining a backlog"),
    ("retention", "retention deleting"),
    ("keyed-all-shards", "small keyed batches on all shards"),
];
/// A server that takes less of the offered rate is saturated: its p99 grows with the run's length.
const ACHIEVED_MIN: f64 = 0.95;

/// Clients that are busier than this may be what limits the throughput.
pub const CLIENTS_BUSY_MAX: f64 = 0.9;

/// Each `Vec<Row>` has a row for each of [`LOADS`].
pub struct Loads<'a> {
    pub throughput: Vec<Row>,
    pub cpu: Vec<Row>,
    pub memory: Vec<Row>,
    pub memory_with_cache: Vec<Row>,
    machine_cpu: Vec<Row>,
    client_cores: Vec<Row>,
    /// Each offered rate, the lowest first, with the p99 and the generator's own.
    sweep: Vec<(f64, Row, Row)>,
    backlog_p99: Row,
    source: Source<'a>,
}

fn only(load: &str, rate: Value) -> [(String, Value); 2] {
    [("load".to_owned(), load.into()), ("rate".to_owned(), rate)]
}

impl<'a> Loads<'a> {
    pub fn of(source: Source<'a>) -> Loads<'a> {
        let throughput = LOADS.map(|(load, what)| {
            let name = if load == "backlog" { "drain_throughput" } else { "throughput" };
            source.row(what, name, &only(load, Value::Null))
        });
        let like = |at: usize, what: &str, name: &str, rate: Value| {
            source.row_like(&throughput[at], what, name, &only(LOADS[at].0, rate))
        };
        let best = |name: &str| {
            Vec::from(LOADS.map(|(load, what)| source.row(what, name, &only(load, Value::Null))))
        };
        let each = |name: &str| {
            Vec::from_iter((0..LOADS.len()).map(|at| like(at, LOADS[at].1, name, Value::Null)))
        };
        let achieved = source.figures("achieved", &[("load".to_owned(), "keyed".into())]);
        let rates = unique(achieved.iter().filter_map(|it| it.parameters.get("rate")));
        let at_rate = |rate: &Value| {
            let offered = rate.as_f64()?;
            let what = format!("p99 at {}", amount(offered, "bytes/s"));
            let mut p99 = like(0, &what, "produce_p99", rate.clone());
            let achieved = source.row_like(&p99, "", "achieved", &only("keyed", rate.clone()));
            for (cell, achieved) in p99.cells.iter_mut().zip(&achieved.cells) {
                let is_saturated =
                    achieved.as_ref().is_none_or(|it| it.of.min < ACHIEVED_MIN * offered);
                if let Some(cell) = cell.as_mut().filter(|_| is_saturated) {
                    cell.doubt = Some("The offered rate was not reached in every round");
                }
            }
            Some((offered, p99, like(0, "", "generator_late_p99", rate.clone())))
        };
        let mut sweep: Vec<_> = rates.into_iter().filter_map(at_rate).collect();
        sweep.sort_by(|one, other| one.0.total_cmp(&other.0));
        let backlog_p99 = like(4, "producers' p99 beside the backlog", "produce_p99", Value::Null);
        let [cpu, machine_cpu, mut memory, mut memory_with_cache] =
            ["cpu_per_gb", "machine_cpu_per_gb", "memory", "memory_with_cache"].map(best);
        // Kafka's is the heap that the harness gave it.
        memory.iter_mut().chain(&mut memory_with_cache).for_each(|it| it.cells[KAFKA] = None);
        let client_cores = each("client_busy");
        Loads {
            throughput: throughput.into(),
            cpu,
            memory,
            memory_with_cache,
            machine_cpu,
            client_cores,
            sweep,
            backlog_p99,
            source,
        }
    }

    pub fn latencies(&self) -> impl Iterator<Item = &Row> {
        self.sweep.iter().map(|it| &it.1).chain([&self.backlog_p99])
    }

    /// The p99 at the highest rate at which two contenders can be compared.
    pub fn p99(&self, rival: usize) -> Option<&(f64, Row, Row)> {
        self.sweep.iter().rfind(|it| it.1.ratio(RING, rival).is_some())
    }

    /// What follows "at" in a sentence.
    fn p99_finding(&self) -> Option<String> {
        let (rate, row, _) = self.p99(PLAIN)?;
        let against = row.ratio(RING, PLAIN)?.against("that of plain files");
        Some(format!("{} of {}, io_uring's p99 is {against}", amount(*rate, "bytes/s"), LOADS[0].1))
    }

    pub fn sections(self, page: &mut Page) {
        let (setting, limited) = (super::setting(&self.source), self.limited_by_clients());
        page.text += "## Throughput against p99\n\n";
        let title =
            self.p99_finding().map_or("Throughput against p99".into(), |it| format!("At {it}"));
        let subtitle = format!("Median and middle half of the rounds; {setting}");
        let chart = Chart { title, subtitle, panels: vec![self.curves()] };
        if !chart.panels[0].is_empty() {
            let caption = "The rates are the same for all. A point is drawn only if its \
                           rate was reached in every round. Lower and further right is better. The \
                           generator's delay, taken beside io_uring, is how late it sent one \
                           request in a hundred: that is part of every p99, and includes times \
                           when the whole machine stood still.";
            page.show("throughput-p99", &chart, caption);
        }
        let mut latencies: Vec<Row> = self.sweep.into_iter().map(|it| it.1).collect();
        latencies.push(self.backlog_p99);
        page.text += &compared("latency", &latencies);
        page.rows.extend(latencies);
        add(page, "throughput", self.throughput);
        page.text += &limited;

        page.text += "## CPU per GB\n\n";
        let title = summed(&self.cpu, PLAIN).map_or("CPU time per GB".into(), |it| {
            format!("Against plain files, io_uring's CPU time is {it}")
        });
        let subtitle = format!("Median and range of the rounds; {setting}");
        let chart = Chart { title, subtitle, panels: vec![bars(&self.cpu)] };
        if !chart.panels[0].is_empty() {
            page.show("cpu-per-gb", &chart, "The server's CPU time. Further left is better.");
        }
        add(page, "CPU time", self.cpu);
        add(page, "CPU time with writeback and interrupts", self.machine_cpu);
        add(page, "resident memory", self.memory);
        page.text += "Resident memory is the peak; the next table is at a load's end.\n\n";
        add(page, "memory with page cache", self.memory_with_cache);
    }

    /// Two servers that both outrun the clients look level.
    fn limited_by_clients(&self) -> String {
        let cores = f64_of(u64_of(self.source.run.machine.cores_usable.max(2) - 1));
        // On all shards the clients have no cores of their own.
        let limited = self.client_cores[..LOADS.len() - 1].iter().filter_map(|row| {
            let is_limited =
                |at: &usize| row.get(*at).is_some_and(|it| CLIENTS_BUSY_MAX * cores < it.of.median);
            let who =
                Vec::from_iter((RING..=KAFKA).filter(is_limited).map(|at| CONTENDERS[at].name));
            (!who.is_empty()).then(|| format!("{} ({})", row.what, who.join("; ")))
        });
        let limited = limited.collect::<Vec<_>>().join("; ");
        let lead = "The clients were over 90 % busy, so the server may be able to do more, in";
        if limited.is_empty() { limited } else { format!("{lead}: {limited}.\n\n") }
    }

    fn curves(&self) -> Panel {
        let mut x = Axis::log("throughput", Scale::Throughput);
        let drawn =
            self.sweep.iter().filter(|it| (0..CONTENDERS.len()).any(|at| it.1.get(at).is_some()));
        x.marks = drawn.map(|it| (it.0, amount(it.0, "bytes/s"))).collect();
        let mut panel =
            Panel::new(x, Axis::log("p99 of the wait for an acknowledgement", Scale::Time));
        for (at, contender) in CONTENDERS.iter().enumerate() {
            let points = self.sweep.iter().filter_map(|it| point(it.0, it.1.get(at)?));
            let (label, engine) = (contender.name.to_owned(), contender.engines[0].to_owned());
            panel.curves.push(Curve { label, engine, points: points.collect() });
        }
        let late = self.sweep.iter().filter(|it| it.1.get(RING).is_some());
        let late = late.filter_map(|it| point(it.0, it.2.cells[RING].as_ref()?));
        let label = "the generator's delay".to_owned();
        panel.curves.push(Curve { label, engine: "none".to_owned(), points: late.collect() });
        panel
    }
}

fn point(rate: f64, rounds: &Rounds) -> Option<Point> {
    let of = middle_half(&Vec::from_iter(rounds.values.values().copied()))?;
    Some(Point { x: rate, low: of.min, y: of.median, high: of.max })
}

/// A table; afterwards its rows are named so that they can stand among others.
fn add(page: &mut Page, figure: &str, rows: Vec<Row>) {
    page.text += &compared(figure, &rows);
    page.rows
        .extend(rows.into_iter().map(|it| Row { what: format!("{figure}, {}", it.what), ..it }));
}

fn bars(rows: &[Row]) -> Panel {
    let y = Axis::log("CPU seconds per GB", Scale::Plain);
    let mut panel = Panel::new(Axis::linear("", Scale::Plain), y);
    for row in rows {
        for (at, contender) in CONTENDERS.iter().enumerate() {
            let Some(of) = row.get(at).map(|it| it.of) else { continue };
            let (label, engine) = (contender.name.to_owned(), contender.engines[0].to_owned());
            let (group, low, high) = (row.what.clone(), of.min, of.max);
            panel.bars.push(Bar { group, label, engine, low, value: of.median, high });
        }
    }
    panel
}
