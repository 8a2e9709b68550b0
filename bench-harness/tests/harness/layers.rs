//! The harness's modules use only those that `main.rs` declares before them, and it cites
//! nothing that a reader does not have.

use std::fs;
use std::path::Path;

use crate::support::files;

const MAIN: &str = include_str!("../../src/main.rs");

fn layers() -> Vec<&'static str> {
    MAIN.lines().filter_map(|line| line.strip_prefix("mod ")?.strip_suffix(';')).collect()
}

/// The modules that code names by a path from the crate's root.
fn used_modules(code: &str) -> Vec<&str> {
    let mut used = Vec::new();
    for rest in code.split("crate::").skip(1) {
        let paths = match rest.strip_prefix('{') {
            Some(group) => group.split(';').next().unwrap_or_default().split(',').collect(),
            None => vec![rest],
        };
        let is_in_name = |letter: char| letter.is_alphanumeric() || letter == '_';
        used.extend(
            paths.iter().filter_map(|path| path.trim().split(|letter| !is_in_name(letter)).next()),
        );
    }
    used
}

/// The forbidden imports of a file, given by its path inside `src`.
fn violations(path: &str, text: &str) -> Vec<String> {
    let module = path.trim_end_matches(".rs").trim_end_matches("/mod");
    let layer = module.split('/').next().unwrap_or_default();
    // The same root by another name. Test modules are indented, and a level deeper.
    let root = format!("\nuse {}", "super::".repeat(module.split('/').count()));
    let lines = text.lines().map(|line| line.split("//").next().unwrap_or_default());
    let code = format!("\n{}", Vec::from_iter(lines).join("\n")).replace(&root, "\nuse crate::");
    let rank = |name: &str| layers().iter().position(|layer| *layer == name);
    let is_forbidden = |used: &&str| match *used {
        "experiments" => !["experiments", "registry"].contains(&layer),
        _ => rank(layer) < rank(used),
    };
    let forbidden = used_modules(&code).into_iter().filter(is_forbidden);
    forbidden.map(|used| format!("{path} may not use `{used}`")).collect()
}

#[test]
fn imports_point_downwards_and_only_the_registry_knows_the_experiments() {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("../src");
    let mut found = Vec::new();
    for file in files(&sources, ".rs").iter().filter(|file| !file.ends_with("src/main.rs")) {
        let path = file.strip_prefix(&sources).expect("it is inside").to_string_lossy();
        found.extend(violations(&path, &fs::read_to_string(file).expect("sources are text")));
    }
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn every_way_to_import_is_seen() {
    for (path, text, count) in [
        ("experiments/a.rs", "use crate::run::Options;", 1),
        ("experiments/a.rs", "use crate::{\n    cell,\n    registry::chosen,\n};", 1),
        ("experiments/a.rs", "use super::super::report;", 1),
        ("cell/mod.rs", "use super::engines;", 1),
        ("record/a.rs", "fn f() { crate::cell::f() }", 1),
        ("report/a.rs", "use crate::experiments::grid;", 1),
        ("registry.rs", "use crate::experiments::grid;", 0),
        ("experiments/a.rs", "use crate::cell::Context; // not crate::run", 0),
    ] {
        assert_eq!(violations(path, text).len(), count, "{path}: {text}");
    }
}

#[test]
fn nothing_cites_an_unnamed_source_or_a_goal() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut all = vec![root.join("README.md")];
    all.extend(
        ["src", "tests", "benches"].iter().flat_map(|folder| files(&root.join(folder), ".rs")),
    );
    let mut found = Vec::new();
    for file in all.iter().filter(|file| !file.ends_with("layers.rs")) {
        let name = file.strip_prefix(&root).expect("it is inside").display();
        let text = format!("{name} {}", fs::read_to_string(file).expect("sources are text"));
        for word in text.to_lowercase().split(|letter: char| !letter.is_alphabetic()) {
            if ["document", "programme", "goal"].contains(&word.trim_end_matches('s')) {
                found.push(format!("{name}: {word}"));
            }
        }
    }
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}
