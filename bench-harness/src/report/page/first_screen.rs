//! The page's answer: one paragraph and one chart that compare io_uring with plain files.

use itertools::Itertools;

use super::contender::AGAINST_PLAIN;
use super::ratios::{self, Comparison};
use super::row::{Row, Scope};
use super::{Page, experiments, findings, keys};
use crate::report::intervals::Verdict;
use crate::report::markdown::plain;

const TITLE: &str = "What does io_uring gain? The same server with it and without it";
const REASONS: &str = "The two contenders are the same server with the same files, so they are \
    level where the disk or the network sets the pace. io_uring can gain where slow file \
    operations, such as deletions, run beside requests. But it has few system calls to save, \
    because many appends share one write anyway, and it can make more of them. It can also lose \
    where a request waits for a kernel worker.";

/// The figures of one disk that both contenders have.
struct Compared<'a> {
    disk: String,
    rows: Vec<Row<'a>>,
}

pub fn add(page: &mut Page, scope: Scope) {
    let comparisons = comparisons();
    let Some(mut chart) = ratios::chart(TITLE, scope, &comparisons) else { return };
    let mut disks = Vec::new();
    for disk in scope.disks() {
        let rows =
            comparisons.iter().flat_map(|comparison| comparison.measured(disk)).collect_vec();
        if !rows.is_empty() {
            disks.push(Compared { disk: plain(&disk.name()), rows });
        }
    }
    let mut sentences = vec![format!("**{}.**", answer(&disks))];
    sentences.extend(balance(&disks));
    sentences.extend(findings::sentences(&chart));
    sentences.push(REASONS.to_owned());
    let counts = disks.iter().map(Compared::counts).join("; on ");
    let counts = format!(
        "The chart has a fixed choice of figures, and the gains and losses named above are among \
         those. Of all that was measured on {counts}."
    );
    chart.tallies = disks.iter().map(Compared::tally).collect();
    page.paragraph(&sentences.join(" "));
    page.summarize(&sentences.join(" "));
    page.show_ratios("ring", &chart);
    page.paragraph(&counts);
    page.summarize(&counts);
}

fn comparisons() -> [Comparison; 3] {
    let pair = AGAINST_PLAIN;
    [
        Comparison { heading: "Producers", pair, rows: |disk| keys::rows(disk, &[&keys::WRITES]) },
        Comparison {
            heading: "Consumers",
            pair,
            rows: |disk| keys::rows(disk, &[&keys::READING, &keys::CATCHING_UP]),
        },
        Comparison {
            heading: "Rolling, the index and retention",
            pair,
            rows: experiments::latency_rows,
        },
    ]
}

/// States what holds for more than half of the figures of every disk.
fn answer(disks: &[Compared]) -> &'static str {
    let is_mostly = |verdicts: &[Verdict]| {
        disks.iter().all(|disk| {
            let count: usize = verdicts.iter().map(|verdict| disk.count(*verdict)).sum();
            disk.rows.len() < 2 * count
        })
    };
    if is_mostly(&[Verdict::Better]) {
        "In most figures, io_uring is better than ordinary system calls"
    } else if is_mostly(&[Verdict::Worse]) {
        "In most figures, io_uring is worse than ordinary system calls"
    } else if is_mostly(&[Verdict::Undecided]) {
        "Most figures need more rounds to decide"
    } else if is_mostly(&[Verdict::Level, Verdict::Undecided]) {
        "Most figures show no clear difference between io_uring and ordinary system calls"
    } else {
        "The result is mixed"
    }
}

/// Says whether the gains or the losses are more, if there are both.
fn balance(disks: &[Compared]) -> Option<String> {
    let count = |verdict| disks.iter().map(|disk| disk.count(verdict)).sum::<usize>();
    let better = count(Verdict::Better);
    let worse = count(Verdict::Worse);
    if better == 0 || worse == 0 || better == worse {
        return None;
    }
    let side = if better < worse { "worse" } else { "better" };
    Some(format!("Where there is a difference, io_uring is more often {side}."))
}

impl Compared<'_> {
    fn count(&self, verdict: Verdict) -> usize {
        let ratios = self.rows.iter().filter_map(|row| row.ratio(AGAINST_PLAIN));
        ratios.filter(|ratio| ratio.verdict == verdict).count()
    }

    fn tally(&self) -> String {
        let better = self.count(Verdict::Better);
        let worse = self.count(Verdict::Worse);
        format!("{better} better, {worse} worse, of {}", self.rows.len())
    }

    fn counts(&self) -> String {
        let [better, worse, level, undecided] = Verdict::ALL.map(|verdict| self.count(verdict));
        format!(
            "{}, io_uring is **better in {better} and worse in {worse}** of {} figures ({level} \
             level, {undecided} undecided)",
            self.disk,
            self.rows.len(),
        )
    }
}
