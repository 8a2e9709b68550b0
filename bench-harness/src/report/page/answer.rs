//! The top of the page: three sentences, and which engine to choose.

use itertools::Itertools;

use super::loads::Loads;
use super::ratio::{Direction, listed, range, tally};
use super::row::{CONTENDERS, DIRECT, KAFKA, PLAIN, RING, Row};
use crate::cell::EngineName;
use crate::report::chart::unique;
use crate::report::markdown::table;

const SHOWN: &str = "that these rounds can show";

/// `latencies` are those of the three experiments.
pub fn of(loads: Option<&Loads>, latencies: &[Row]) -> String {
    let Some(loads) = loads else {
        return "The answer comes from the experiment `loads`, for which this run has no figures. \
                `bench-harness figures` runs all that the page needs.\n\n"
            .to_owned();
    };
    let latencies = latencies.iter().chain(loads.latencies()).collect();
    let [cpu, throughput, memory] =
        [&loads.cpu, &loads.throughput, &loads.memory].map(|it| it.iter().collect());
    let all = [cpu, throughput, latencies, memory];
    let kafka = summed(&loads.throughput, KAFKA).map_or_else(String::new, |it| {
        format!("Against Kafka with the same durability, io_uring's throughput is {it}.\n\n")
    });
    format!(
        "1. {}\n2. {}\n3. {}\n\n{}{kafka}",
        gain(&all),
        share(&all),
        cost(&all, loads),
        choice(loads)
    )
}

/// The options of `uringlog serve` that select an engine of the harness.
pub fn options(engine: &str) -> String {
    let settings = engine.parse().map_or(&[][..], EngineName::settings);
    let engine = if settings.is_empty() { engine } else { EngineName::PlainFile.name() };
    let settings = settings.iter().map(|(name, value)| format!(" --set {name}={value}"));
    format!("--engine {engine}{}", settings.collect::<String>())
}

/// How io_uring compares with a rival over all loads.
pub fn summed(rows: &[Row], rival: usize) -> Option<String> {
    let measured = rows.iter().filter(|it| it.get(RING).and(it.get(rival)).is_some());
    tally(&measured.map(|it| it.ratio(RING, rival)).collect_vec())
}

/// "more throughput (1.2× to 1.5×: 1 MB batches; …)", if the one loses to the other in any row.
fn difference(words: &str, rows: &[&Row], loser: usize, winner: usize) -> Option<String> {
    let found = rows.iter().filter(|it| it.loses(loser, winner)).collect_vec();
    let ratios = found.iter().filter_map(|it| it.ratio(RING, PLAIN));
    let size = range(&ratios.collect_vec())?;
    let count = rows.iter().filter(|it| it.ratio(RING, PLAIN).is_some()).count();
    let place = match found.len() {
        2.. if found.len() == count => format!(" in all {count} comparisons"),
        _ => format!(": {}", found.iter().map(|it| &it.what).join("; ")),
    };
    Some(format!("{words} ({size}{place})"))
}

/// Lists two contenders' differences in CPU time, throughput, latency and memory, using `words`.
fn differences(
    all: &[Vec<&Row>; 4],
    words: &[&str],
    loser: usize,
    winner: usize,
) -> Option<String> {
    listed(words.iter().zip(all).filter_map(|it| difference(it.0, it.1, loser, winner)).collect())
}

fn gain(all: &[Vec<&Row>; 4]) -> String {
    let words = ["less CPU time per GB", "more throughput", "less latency"];
    format!(
        "**What it buys:** against plain files through the page cache, with every batch synced \
         before its acknowledgement, io_uring has {}.",
        differences(all, &words, PLAIN, RING)
            .map_or_else(|| format!("no gain {SHOWN}"), |it| it + ", and shows no gain elsewhere")
    )
}

/// Gains multiply, so their logarithms are what can be shared out.
fn share(all: &[Vec<&Row>; 4]) -> String {
    let won = all[..2].iter().flatten().filter(|it| it.loses(PLAIN, RING));
    let (mut whole, mut direct, mut beaten, mut count) = (0.0, 0.0, 0, 0);
    for row in won {
        let [Some(ours), Some(theirs)] = [RING, DIRECT].map(|it| row.ratio(it, PLAIN)) else {
            continue;
        };
        let [ours, theirs] = [ours, theirs].map(|it| it.of.median.ln());
        (whole, direct) = (whole + ours.abs(), direct + theirs * ours.signum());
        (beaten, count) = (beaten + usize::from(row.loses(DIRECT, RING)), count + 1);
    }
    let head = "**How much of that is direct I/O:**";
    if count == 0 {
        return format!("{head} this run can't tell.");
    }
    let part = match (10.0 * direct / whole).round() {
        ..1.0 => "none".to_owned(),
        10.0.. => "all".to_owned(),
        tenths => format!("about {} %", 10.0 * tenths),
    };
    format!(
        "{head} plain files that write directly from a pool of threads get {part} of these gains \
         in CPU time and throughput too; io_uring is ahead of them in {beaten} of the {count} \
         cases."
    )
}

fn cost(all: &[Vec<&Row>; 4], loads: &Loads) -> String {
    let total = summed(&loads.memory_with_cache, PLAIN).map_or_else(String::new, |it| {
        format!("; with the page cache counted, its memory is {it}")
    });
    let words = ["more CPU time per GB", "less throughput", "more latency", "more resident memory"];
    format!(
        "**What it costs:** it needs Linux 5.19 and a sandbox that allows it, and against plain \
         files through the page cache it has {}{total}.",
        differences(all, &words, RING, PLAIN).unwrap_or_else(|| format!("no loss {SHOWN}"))
    )
}

/// Those that no other beats in throughput, and among them those that no other beats in CPU.
fn best(among: &[usize], [throughput, cpu]: [&Row; 2]) -> String {
    let mut left: Vec<usize> = among.to_vec();
    left.retain(|it| throughput.get(*it).is_some());
    for row in [throughput, cpu] {
        let rivals = left.clone();
        left.retain(|one| rivals.iter().all(|other| !row.loses(*one, *other)));
    }
    let named = left.iter().filter_map(|it| throughput.get(*it));
    named.map(|it| format!("`{}`", it.engine)).collect::<Vec<_>>().join(" or ")
}

fn choice(loads: &Loads) -> String {
    let is_judged = |row: &Row| {
        let ratios = [PLAIN, DIRECT].map(|it| row.ratio(RING, it));
        ratios.iter().flatten().any(|it| it.direction != Direction::Open)
    };
    let judged = loads.throughput.iter().zip(&loads.cpu).filter(|it| is_judged(it.0));
    let among: [&[usize]; 2] = [&[RING, PLAIN, DIRECT], &[PLAIN, DIRECT]];
    let all: Vec<_> = judged.map(|it| (&it.0.what, among.map(|of| best(of, it.into())))).collect();
    if all.is_empty() {
        return "These rounds are not enough to recommend an engine.\n\n".to_owned();
    }
    let rows = unique(all.iter().map(|it| &it.1)).into_iter().map(|chosen| {
        let loads: Vec<_> = all.iter().filter(|it| it.1 == *chosen).map(|it| &**it.0).collect();
        [&[loads.join("; ")][..], chosen].concat()
    });
    let engines = CONTENDERS[..=DIRECT].iter().flat_map(|it| it.engines);
    let named = engines.filter(|it| all.iter().any(|of| of.1.concat().contains(*it)));
    let named: String = named.map(|it| format!("- `{it}`: `{}`\n", options(it))).collect();
    format!(
        "{}The choice goes by throughput, and by CPU time where that is level; *or* means that the \
         rounds show no winner. These options of `uringlog serve` select the engines:\n\n{named}\n",
        table(&["for", "choose", "where io_uring is refused"], rows.collect()),
    )
}
