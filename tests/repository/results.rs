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

/// Returns the cells of a page's tables, by their row's name and their column's head.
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
                cells.insert((row[0], *head), *cell);
            }
        }
    }
    cells
}

#[test]
fn the_readme_quotes_the_published_figures_and_disk() {
    let [readme, report, figures] = ["README.md", "results/report.md", "results/figures.md"]
        .map(|path| read(path).replace("**", ""));
    let section =
        readme.split("\n## ").find(|section| section.starts_with("How fast")).expect("a section");
    let quoted = cells(section);
    let published = cells(&figures);
    assert!(20 <= quoted.len(), "{section}");
    for (place, cell) in quoted {
        assert_eq!(published.get(&place), Some(&cell), "{place:?}");
    }
    let (_, disk) = report.split_once("The disk has ").expect("a disk");
    let (disk, _) = disk.split_once(", where").expect("its speed");
    assert!(section.replace('\n', " ").contains(disk), "README.md needs: {disk}");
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
