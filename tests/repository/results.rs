//! `results/` stays light, by the rule of docs/dev/bench-harness.md. Only what git tracks counts:
//! runs leave their raw data there, ignored.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use crate::pages::{dead_links, is_page, linked, manual, read, top};

const BYTES_MAX: u64 = 2_000_000;

/// Sources that were unpacked without git's index have nothing that could be committed.
fn tracked() -> Vec<PathBuf> {
    let listed =
        Command::new("git").args(["ls-files", "-z", "results"]).current_dir(top()).output();
    let names = listed.map(|output| output.stdout).unwrap_or_default();
    let names = String::from_utf8(names).expect("names here are text");
    names.split_terminator('\0').filter_map(|name| top().join(name).canonicalize().ok()).collect()
}

#[test]
fn results_are_light() {
    let bytes: u64 = tracked().iter().map(|path| path.metadata().expect("it is there").len()).sum();
    assert!(bytes < BYTES_MAX, "results/ has {bytes} bytes; see docs/dev/bench-harness.md");
}

/// Returns the cells of a page's tables, by their row's name and their column's head. Of
/// several such cells the first counts, which in the report is that of the first disk.
fn cells(page: &str) -> BTreeMap<(&str, &str), &str> {
    let mut cells = BTreeMap::new();
    for table in page.split("\n\n").filter(|block| block.starts_with('|')) {
        let mut rows =
            table.lines().map(|line| Vec::from_iter(line.split('|').skip(1).map(str::trim)));
        let heads = rows.next().expect("a table has a head");
        // The second line only separates the head from the rows.
        for row in rows.skip(1) {
            for (head, cell) in heads.iter().zip(&row).skip(1).filter(|(_, cell)| !cell.is_empty())
            {
                cells.entry((row[0], *head)).or_insert(*cell);
            }
        }
    }
    cells
}

#[test]
fn the_readme_quotes_the_published_figures_and_disk() {
    let readme = read("README.md");
    let report = read("results/report.md");
    let section =
        readme.split("\n## ").find(|section| section.starts_with("How fast")).expect("a section");
    let quoted = cells(section);
    let published = cells(&report);
    assert!((1..=15).contains(&quoted.len()), "{section}");
    for (place, cell) in quoted {
        assert_eq!(published.get(&place), Some(&cell), "{place:?}");
    }

    let machine = read("results/data/machine.json");
    let machine: serde_json::Value = serde_json::from_str(&machine).expect("it is JSON");
    let mut facts = vec![&machine["version"]];
    let disks = machine["file_systems"].as_array().expect("a list");
    facts.extend(disks.iter().map(|disk| &disk["kind"]));
    let prose = section.replace('\n', " ");
    for fact in facts {
        let text = fact.as_str().expect("a text");
        let without_options = text.split(" (").next().unwrap_or_default();
        assert!(prose.contains(without_options), "README.md needs: {without_options}");
    }
    assert_eq!(prose.contains("model"), disks.iter().any(|disk| disk["model"].is_string()));
    let position = |name| prose.find(&format!("](results/pictures/{name}.svg)")).expect(name);
    assert!(position("against-kafka") < position("ring"));
}

#[test]
fn links_of_reports_lead_somewhere() {
    for report in tracked().iter().filter(|path| is_page(path)) {
        assert_eq!(dead_links(report), [""; 0], "{}", report.display());
    }
}

#[test]
fn every_picture_is_shown() {
    let (reports, others): (Vec<_>, Vec<_>) = tracked().into_iter().partition(|path| is_page(path));
    let shown: Vec<_> = manual().iter().chain(&reports).flat_map(|page| linked(page)).collect();
    for picture in
        others.iter().filter(|path| path.extension().is_some_and(|extension| extension == "svg"))
    {
        assert!(shown.contains(picture), "no page shows {}", picture.display());
    }
}
