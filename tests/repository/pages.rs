//! The manual can be taken in: every page can be found from README.md, and no link leads nowhere.

use std::fs;
use std::path::{Path, PathBuf};

use pulldown_cmark::{BrokenLink, Event, LinkType, Options, Parser, Tag, TagEnd};

const LINE_COLUMNS_MAX: usize = 120;

pub fn top() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

pub fn read(page: impl AsRef<Path>) -> String {
    let path = top().join(page);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The pages that are written rather than generated, README.md first.
pub fn manual() -> Vec<PathBuf> {
    let entries = [
        "README.md",
        "ARCHITECTURE.md",
        "CHANGELOG.md",
        "CONTRIBUTING.md",
        "scripts/README.md",
        "src/engine/README.md",
        "bench-harness/README.md",
    ];
    let docs = files(&top().join("docs")).into_iter().filter(|path| is_page(path));
    let suites = linked(&top().join("docs/dev/testing.md"));
    let suites = suites.into_iter().filter(|path| path.ends_with("README.md"));
    entries.iter().map(|name| top().join(name)).chain(docs).chain(suites).collect()
}

pub fn is_page(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "md")
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("the repository is readable");
    let paths = entries.map(|entry| entry.expect("readable").path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// The files of the repository that a page links or shows, by their canonical paths.
pub fn linked(page: &Path) -> Vec<PathBuf> {
    targets(&read(page)).iter().filter_map(|target| follow(page, target)).collect()
}

pub fn dead_links(page: &Path) -> Vec<String> {
    targets(&read(page)).into_iter().filter(|target| follow(page, target).is_none()).collect()
}

/// Targets of links and pictures, but for those on the web. A reference without a definition
/// yields its label in brackets, which names no file.
fn targets(text: &str) -> Vec<String> {
    let undefined = |link: BrokenLink<'_>| {
        let is_meant = link.link_type != LinkType::Shortcut;
        is_meant.then(|| (format!("[{}]", link.reference).into(), "".into()))
    };
    let events =
        Parser::new_with_broken_link_callback(text, Options::ENABLE_TABLES, Some(undefined));
    let all = events.filter_map(|event| match event {
        Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => Some(dest_url),
        _ => None,
    });
    all.filter(|target| !target.contains("://")).map(|target| target.to_string()).collect()
}

fn follow(page: &Path, target: &str) -> Option<PathBuf> {
    let (name, anchor) = target.split_once('#').unwrap_or((target, ""));
    let file = if name.is_empty() { page.to_owned() } else { page.parent()?.join(name) };
    let file = file.canonicalize().ok()?;
    (anchor.is_empty() || anchors(&read(&file)).iter().any(|heading| heading == anchor))
        .then_some(file)
}

/// As GitHub makes them of headings: lower case, without punctuation, hyphens for blanks.
fn anchors(text: &str) -> Vec<String> {
    let mut anchors = Vec::new();
    let mut title = String::new();
    for event in Parser::new_ext(text, Options::ENABLE_TABLES) {
        match event {
            Event::Start(Tag::Heading { .. }) => title.clear(),
            Event::Text(words) | Event::Code(words) => title.push_str(&words),
            Event::End(TagEnd::Heading(_)) => {
                title.retain(|letter| letter.is_alphanumeric() || " -_".contains(letter));
                anchors.push(title.to_lowercase().replace(' ', "-"));
            }
            _ => {}
        }
    }
    anchors
}

#[test]
fn links_lead_somewhere() {
    let pages = manual().into_iter().map(|page| (dead_links(&page), page));
    let broken: Vec<_> = pages.filter(|(dead, _)| !dead.is_empty()).collect();
    assert!(broken.is_empty(), "dead links: {broken:#?}");
}

#[test]
fn dead_links_of_every_kind_are_found() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let other = "### What `io_uring` can't do\n\n```sh\n# comment\n```\n";
    fs::write(directory.path().join("other.md"), other).expect("it can be written");
    let text = "# Here\n\n\
        [a](#here) [b](other.md#what-io_uring-cant-do) [c](https://example.org) `[d](code)` [...]\n\
        [e](#there) [f](gone.md) [g](other.md#comment) ![h][picture] [i][undefined]\n\n\
        [picture]: gone.svg\n";
    let page = directory.path().join("page.md");
    fs::write(&page, text).expect("it can be written");
    let dead = ["#there", "gone.md", "other.md#comment", "gone.svg", "[undefined]"];
    assert_eq!(dead_links(&page), dead);
}

#[test]
fn the_developers_index_lists_every_page() {
    let index = top().join("docs/dev/README.md");
    let listed = linked(&index);
    for page in files(&top().join("docs/dev")).iter().filter(|page| **page != index) {
        let page = page.canonicalize().expect("it was listed");
        assert!(listed.contains(&page), "add {} to the index", page.display());
    }
}

#[test]
fn every_page_is_within_two_clicks_of_the_readme() {
    let near = linked(&top().join("README.md"));
    let far: Vec<_> =
        near.iter().filter(|page| is_page(page)).flat_map(|page| linked(page)).collect();
    for page in &manual()[1..] {
        let page = page.canonicalize().expect("it was listed");
        assert!(near.contains(&page) || far.contains(&page), "link {}", page.display());
    }
}

/// Tables and examples can't be broken; the rest fits a window.
#[test]
fn lines_are_short() {
    let mut long = Vec::new();
    for page in manual() {
        let mut is_example = false;
        for (number, line) in read(&page).lines().enumerate() {
            is_example ^= line.starts_with("```");
            let is_fixed = is_example || line.starts_with('|') || line.starts_with("    ");
            if !is_fixed && LINE_COLUMNS_MAX < line.chars().count() {
                long.push(format!("{}:{}", page.display(), number + 1));
            }
        }
    }
    assert!(long.is_empty(), "longer than {LINE_COLUMNS_MAX} columns: {long:#?}");
}

#[test]
fn the_files_of_each_way_through_the_code_exist() {
    let map = read("ARCHITECTURE.md");
    let ways = Vec::from_iter(map.lines().filter(|line| line.contains(".rs` → ")));
    assert!(!ways.is_empty(), "the search finds nothing");
    for file in ways.iter().flat_map(|way| way.split('`').skip(1).step_by(2)) {
        assert!(top().join("src").join(file).exists(), "{file}");
    }
}
