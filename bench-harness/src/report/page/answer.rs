//! The top of the page: three sentences, and which engine to choose.

use super::loads::Loads;
use super::ratio::{Ratio, Verdict, tally};
use super::row::{CONTENDERS, DIRECT, PLAIN, RING, Row};
use crate::cell::EngineName;
use crate::report::chart::{factor, unique};
use crate::report::markdown::table;

pub fn of(loads: Option<&Loads>) -> String {
    let Some(loads) = loads else {
        return "The answer comes from the experiment `loads`, for which this run has no figures. \
                `bench-harness figures` runs all that the page needs.\n\n"
            .to_owned();
    };
    format!("1. {}\n2. {}\n3. {}\n\n{}", gain(loads), share(loads), cost(loads), choice(loads))
}

/// The options of `uringlog serve` that select an engine of the harness.
pub fn options(engine: &str) -> String {
    let settings = engine.parse().map_or(&[][..], EngineName::settings);
    let engine = if settings.is_empty() { engine } else { EngineName::PlainFile.name() };
    let settings = settings.iter().map(|(name, value)| format!(" --set {name}={value}"));
    format!("--engine {engine}{}", settings.collect::<String>())
}

/// How io_uring compares with a rival over all loads.
pub fn summed(rows: &[Row], rival: usize) -> String {
    let ratios: Vec<Ratio> = rows.iter().filter_map(|it| it.ratio(RING, rival)).collect();
    tally(&ratios).unwrap_or_else(|| "not known".to_owned())
}

fn gain(loads: &Loads) -> String {
    let p99 = loads.p99_finding().map_or_else(String::new, |it| format!("; at {it}"));
    format!(
        "**What it buys:** with every batch synced before its acknowledgement, and against plain \
         files through the page cache, io_uring's throughput is {}{p99}.",
        summed(&loads.throughput, PLAIN)
    )
}

/// The greatest gain is split into the step to direct I/O and the step from there to io_uring.
fn share(loads: &Loads) -> String {
    let won = loads.throughput.iter().filter(|it| it.loses(PLAIN, RING));
    let won = won.filter_map(|row| Some((row, row.ratio(RING, PLAIN)?.of.median)));
    let split = won.max_by(|one, other| one.1.total_cmp(&other.1)).and_then(|(row, gain)| {
        let (direct, ring) = (row.ratio(DIRECT, PLAIN)?, row.ratio(RING, DIRECT)?);
        let part = match [direct, ring].map(|it| it.verdict == Verdict::Higher) {
            [true, true] => {
                let [direct, ring] = [direct, ring].map(|it| it.of.median.ln());
                format!("about {:.0} %", 10.0 * (10.0 * direct / (direct + ring)).round())
            }
            [true, false] => "all that the rounds can show".to_owned(),
            [false, true] => "none that the rounds can show".to_owned(),
            [false, false] => "a part that the rounds can't determine".to_owned(),
        };
        Some(format!("of the greatest gain ({}×, {}), {part}", factor(gain), row.what))
    });
    let has_gain = loads.throughput.iter().any(|it| it.loses(PLAIN, RING));
    let none = if has_gain { "the rounds can't tell" } else { "no gain in throughput is shown" };
    format!(
        "**How much of that is direct I/O:** {}; against plain files that also write directly, \
         io_uring's throughput is {}.",
        split.unwrap_or_else(|| none.to_owned()),
        summed(&loads.throughput, DIRECT)
    )
}

fn cost(loads: &Loads) -> String {
    format!(
        "**What it costs:** against plain files through the page cache, its CPU time per GB is {}; \
         its memory is {}; and it needs Linux 5.19 and a sandbox that allows io_uring.",
        summed(&loads.cpu, PLAIN),
        summed(&loads.memory, PLAIN),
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
        ratios.iter().flatten().any(|it| it.verdict != Verdict::Open)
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
        "{}The choice goes by throughput, and by CPU time where that is level. These options of \
         `uringlog serve` select the engines:\n\n{named}\n",
        table(&["for", "choose", "where io_uring is refused"], rows.collect()),
    )
}
