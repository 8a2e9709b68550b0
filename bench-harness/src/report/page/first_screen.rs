//! The page's answer: a few paragraphs and one chart that compare io_uring with plain files.

use itertools::Itertools;

use super::contender::{AGAINST_PLAIN, MAIN, PLAIN_FILES, URINGLOG};
use super::findings::Finding;
use super::ratios::{self, Comparison};
use super::row::{Row, Scope};
use super::{Page, experiments, findings, keys, setup};
use crate::report::chart::factor;
use crate::report::intervals::Verdict;
use crate::report::markdown::plain;

const TITLE: &str = "What does io_uring gain? The same server with it and without it";
const ALL_ROWS: &str =
    "The chart has a fixed choice of rows. This list covers all rows of this page's tables:";
const REASONS: &str = "The two contenders are the same server with the same files, so they are \
    level where the disk or the network sets the pace. io_uring can save CPU time with many small \
    requests, because it needs fewer system calls for them. It can also gain where slow \
    file operations, such as deletions, run beside requests. It can lose where a request waits for \
    a kernel worker.";

/// The figures of one disk that both contenders have.
struct Compared<'a> {
    disk: String,
    rows: Vec<Row<'a>>,
    /// The rows that have no verdict, because the load generator was too busy.
    limited: Vec<Row<'a>>,
}

pub fn add(page: &mut Page, scope: Scope) {
    let comparisons = comparisons();
    let Some(mut chart) = ratios::chart(TITLE, scope, &comparisons) else { return };
    let mut disks = Vec::new();
    for disk in scope.disks() {
        let mut rows =
            comparisons.iter().flat_map(|comparison| comparison.measured(disk)).collect_vec();
        rows.retain(|row| !row.is_set_by_device(&MAIN));
        let mut limited =
            comparisons.iter().flat_map(|comparison| (comparison.rows)(disk)).collect_vec();
        limited.retain(|row| row.is_limited_by_generator(AGAINST_PLAIN));
        if !rows.is_empty() {
            disks.push(Compared { disk: plain(&disk.name()), rows, limited });
        }
    }
    let opponent = setup::opponent(scope.runs);
    let found = disks.iter().flat_map(Compared::findings).collect_vec();
    let mut sentences = vec![findings::answer(&found)];
    sentences.extend(findings::extremes(&found));
    sentences.push(format!("The opponent is one fixed configuration: {opponent}."));
    chart.tallies = disks.iter().map(Compared::tally).collect();
    chart.notes.insert(0, format!("The opponent is {opponent}."));
    page.paragraph(&sentences.join(" "));
    page.summarize(&sentences.join(" "));
    page.show_ratios("ring", &chart);

    let mut details = Vec::new();
    for disk in &disks {
        details.push(disk.counts());
        details.extend(disk.without_verdict());
        details.extend(disk.better_configurations());
    }
    let list = details.iter().map(|sentence| format!("- {sentence}")).join("\n");
    for paragraph in [ALL_ROWS, &list, REASONS] {
        page.paragraph(paragraph);
        page.summarize(paragraph);
    }
}

fn comparisons() -> [Comparison; 3] {
    let pair = AGAINST_PLAIN;
    [
        Comparison { heading: "Producers", pair, rows: |disk| rows_of(disk, &[keys::ONE_HOST]) },
        Comparison {
            heading: "Consumers, and a producer beside other work",
            pair,
            rows: |disk| rows_of(disk, &[keys::READS, keys::CATCH_UP]),
        },
        Comparison {
            heading: "Rolling, the index and retention",
            pair,
            rows: experiments::median_rows,
        },
    ]
}

/// Returns the rows of the page's tables that come from these experiments.
fn rows_of<'a>(disk: Scope<'a>, experiments: &[&str]) -> Vec<Row<'a>> {
    let all = [&keys::THROUGHPUTS[..], &keys::COSTS, &keys::CATCHING_UP].concat();
    let own = all.iter().filter(|key| experiments.contains(&key.experiment));
    own.map(|key| key.row(disk)).collect()
}

impl Compared<'_> {
    fn findings(&self) -> impl Iterator<Item = Finding<'_>> {
        self.rows.iter().filter_map(|row| Finding::of(row, &self.disk))
    }

    fn count(&self, verdict: Verdict) -> usize {
        self.findings().filter(|finding| finding.verdict == verdict).count()
    }

    fn tally(&self) -> String {
        let better = self.count(Verdict::Better);
        let worse = self.count(Verdict::Worse);
        format!("{better} better, {worse} worse, of {}", self.rows.len())
    }

    fn counts(&self) -> String {
        let [better, worse, level, undecided] = Verdict::ALL.map(|verdict| self.count(verdict));
        let mut text = format!(
            "On {}, io_uring is **better in {better} and worse in {worse}** of {} comparisons \
             ({level} level, {undecided} undecided).",
            self.disk,
            self.rows.len(),
        );
        for verdict in [Verdict::Better, Verdict::Worse] {
            let alike = self.findings().filter(|finding| finding.verdict == verdict);
            let name =
                |finding: Finding| format!("*{}* ({}×)", finding.row.label, factor(finding.factor));
            let rows = alike.map(name).join("; ");
            if !rows.is_empty() {
                text += &format!(" It is {} in {rows}.", verdict.word());
            }
        }
        text
    }

    fn without_verdict(&self) -> Option<String> {
        let rows = self.limited.iter().map(|row| format!("*{}*", row.label)).join("; ");
        let disk = &self.disk;
        (!rows.is_empty())
            .then(|| format!("On {disk}, the load generator was too busy for a verdict in {rows}."))
    }

    /// Returns a sentence for each further configuration of plain files that beats io_uring in a
    /// row.
    fn better_configurations(&self) -> Vec<String> {
        if self.rows.iter().all(|row| row.configuration_count() < 2) {
            return vec![format!("On {}, no other configuration was measured.", self.disk)];
        }
        let mut sentences = Vec::new();
        for configuration in PLAIN_FILES {
            let loss = |row: &Row| {
                let ratio = row.ratio(URINGLOG.against(configuration))?;
                let is_further = row.opponent() != Some(configuration);
                let times = factor(ratio.spread.median.recip());
                (is_further && ratio.verdict == Verdict::Worse)
                    .then(|| format!("*{}* ({times}× in {} rounds)", row.label, ratio.rounds))
            };
            let rows = self.rows.iter().filter_map(loss).join("; ");
            if !rows.is_empty() {
                let (disk, label) = (&self.disk, configuration.label);
                sentences.push(format!(
                    "On {disk}, {label} are clearly better than io_uring in {rows}."
                ));
            }
        }
        sentences
    }
}
