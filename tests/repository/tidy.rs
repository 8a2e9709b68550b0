//! The style of the code, as a test. One line for each violation.

mod log_order;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Where sources lie.
const TOPS: &[&str] = &[
    "src",
    "tests",
    "examples",
    "bench-harness/src",
    "bench-harness/tests",
    "bench-harness/benches",
];
/// Ground floor first. A layer may use the layers before it, and nothing after.
const LAYERS: &[&str] = &[
    "units",
    "backoff",
    "sorting",
    "tasks",
    "logger",
    "threads",
    "sys",
    "format",
    "disk",
    "log",
    "ring",
    "shard",
    "store",
    "internals",
    "wire",
    "security",
    "bucket",
    "client",
    "coordinator",
    "replica",
    "forward",
    "tiered",
    "net",
    "config",
    "broker",
    "monitor",
    "server",
    "query",
    "inspect",
    "backup",
    "ingest",
    "rest",
    "forwarder",
    "cli",
    "benches",
];
/// The modules of `broker`, lowest layer first. Each may use those before it, and nothing after.
const BROKER_MODULES: &[&str] = &[
    "process_memory",
    "metadata",
    // A shard's state.
    "files",
    "clients",
    "listeners",
    "authorization",
    "coordinators",
    "state",
    // The services on it.
    "overtaking",
    "coordinator_routing",
    "lowering",
    "transactions",
    "background",
    "tiering",
    "control",
    "cluster",
    "declared_topics",
    "holds",
    "forward_status",
    "share_state",
    "share_groups",
    "shares",
    "backup",
    // The APIs.
    "api",
    "login",
    "service",
];
/// The folders of `shard`, lowest first, and the two files that assemble a shard from them. Each
/// may use those before it, and nothing after.
const SHARD_MODULES: &[&str] = &[
    "runtime",
    "directory",
    "partitions",
    "plans",
    "reading",
    "upkeep",
    "options",
    "core",
    "handles",
];
/// The exceptions to that order. A cell holds each higher folder's state of its partition, so that
/// no folder needs a second table of partitions, or a lookup in it for each read and append.
const SHARD_UPWARD_USES: &[(&str, &str)] = &[
    ("partitions/cell.rs", "plans::Pins;"),
    ("partitions/cell.rs", "reading::ReadState;"),
    ("partitions/cell.rs", "upkeep::UpkeepState;"),
];
/// Where `unsafe` may appear at all.
const UNSAFE_PLACES: &[&str] = &[
    "src/engine/ring/",
    "src/engine/sys/",
    "src/engine/disk/mmap.rs",
    "bench-harness/src/sys.rs",
    "bench-harness/src/sys/",
    "bench-harness/benches/wake.rs",
    // The only test that forks.
    "tests/log/embedded/forks.rs",
    // Allocators that count.
    "tests/fuzz/counting.rs",
    "tests/server/wire/allocations.rs",
];
/// The pure core: no clock, file, thread, random number or async.
const PURE_PLACES: &[&str] = &[
    "src/engine/format/",
    "src/metadata/",
    "src/engine/disk/plan.rs",
    "src/engine/disk/scheduler/window.rs",
    "src/engine/disk/scheduler/queue.rs",
    "src/engine/disk/scheduler/read_ahead.rs",
    "src/engine/disk/scheduler/speed.rs",
    "src/engine/disk/scheduler/depth.rs",
    "src/engine/disk/scheduler/burst.rs",
    "src/engine/disk/scheduler/bandwidth.rs",
    "src/engine/log/",
    "src/coordinator/coordinator/",
    "src/coordinator/replica/",
    "src/coordinator/forward/",
];
const IMPURE_WORDS: &[&str] = &[
    "std::fs",
    "std::net",
    "std::thread",
    "std::time",
    "SystemTime",
    "Instant::now",
    "async fn",
    "tokio",
    "crate::tasks",
    "rustix",
    "io_uring",
    "libc::",
    "random()",
    "rand::",
    "File::open",
    "std::env",
];
/// The code that works on a running server's data directory. It goes through `disk::fs`, which
/// stays in that directory if another one takes its name.
const DATA_DIRECTORY_PLACES: &[&str] = &[
    "src/engine/shard/",
    "src/broker/broker/files/",
    "src/broker/broker/background/",
    "src/broker/broker/control/",
    "src/broker/broker/cluster/",
    "src/broker/broker/backup/",
    "src/broker/broker/api/",
];
const BY_PATH_WORDS: &[&str] =
    &["std::fs", "std::{fs", "File::open(", "File::create", ".exists()", "rustix::fs::open("];
/// Layers that stand one above the other and still don't know each other.
const STRANGERS: &[(&str, &str)] = &[("ring", "log"), ("rest", "inspect")];
/// What stands at the root of the repository.
const ROOT: &[&str] = &[
    ".cargo",
    ".ci",
    ".github",
    ".gitignore",
    ".python-version",
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "Cargo.lock",
    "Cargo.toml",
    "LICENSE",
    "README.md",
    "bench-harness",
    "build.rs",
    "clippy.toml",
    "docs",
    "examples",
    "packaging",
    "results",
    "rust-toolchain.toml",
    "rustfmt.toml",
    "scripts",
    "src",
    "tests",
];
const LINE_COLUMNS_MAX: usize = 100;
const FUNCTION_LINES_MAX: usize = 100;

#[test]
fn tidy() {
    let mut errors = Vec::new();
    let mut files = 0;
    for top in TOPS {
        for path in rust_files(&Path::new(env!("CARGO_MANIFEST_DIR")).join(top)) {
            let inside = path.strip_prefix(env!("CARGO_MANIFEST_DIR")).expect("a file of ours");
            let text = fs::read_to_string(&path).expect("sources are readable");
            check(inside, &text, &mut errors);
            files += 1;
        }
    }
    assert!(10 < files, "only {files} files were found");
    assert!(errors.is_empty(), "\n{}", errors.join("\n"));
}

/// Notes and scratch files get committed by mistake. Sources that were unpacked without git's index
/// have none that could be.
#[test]
fn nothing_strays_at_the_root() {
    let root = env!("CARGO_MANIFEST_DIR");
    let listed = Command::new("git").args(["ls-files"]).current_dir(root).output();
    let listed = listed.ok().filter(|output| output.status.success()).map(|output| output.stdout);
    let text = String::from_utf8(listed.unwrap_or_default()).expect("names here are ASCII");
    let strays = strays(&text);
    assert!(strays.is_empty(), "at the root, and not in ROOT of this test: {strays:?}");
    assert_eq!(self::strays("src/a.rs\n.note\nnote/b"), [".note", "note"]);
}

/// The first components of those paths, one a line, that are not under an entry of [`ROOT`].
fn strays(paths: &str) -> Vec<&str> {
    let tops = paths.lines().filter_map(|path| path.split('/').next());
    tops.filter(|top| !ROOT.contains(top)).collect()
}

#[test]
fn every_rule_finds_its_violation() {
    let long = "x".repeat(LINE_COLUMNS_MAX + 1);
    let body = "    let a = 1;\n".repeat(FUNCTION_LINES_MAX);
    let cases: &[(&str, &str, &str)] = &[
        ("src/engine/log/a.rs", "use crate::shard::Engine;\n", "may not use"),
        ("src/engine/log/a.rs", "use crate::{shard::Engine, units};\n", "may not use"),
        ("src/engine/log/a.rs", "use crate::ring::Ring;\n", "may not use"),
        ("src/engine/ring/a.rs", "use crate::log::Cursors;\n", "don't know each other"),
        ("src/broker/broker/state/a.rs", "use crate::broker::control::opener;\n", "may not use"),
        (
            "src/broker/broker/files/a.rs",
            "use crate::broker::{\n    metadata, state,\n};\n",
            "may not use",
        ),
        ("src/broker/broker/files/a.rs", "use super::super::state::Shared;\n", "may not use"),
        ("src/broker/broker/login.rs", "fn f() { super::service::g() }\n", "may not use"),
        ("src/broker/broker/api/a.rs", "use crate::broker::Server;\n", "re-export"),
        ("src/broker/broker/api/a.rs", "impl BrokerShard {\n    pub fn f() {}\n}\n", "method"),
        ("src/broker/broker/elsewhere.rs", "", "no layer"),
        ("src/engine/shard/plans/a.rs", "use crate::shard::upkeep::Upkeep;\n", "may not use"),
        ("src/engine/shard/reading/a.rs", "use super::super::core::Core;\n", "may not use"),
        ("src/engine/shard/partitions/cell.rs", "use crate::shard::plans::A;\n", "may not use"),
        ("src/engine/shard/plans/a.rs", "use crate::shard::Engine;\n", "re-export"),
        ("src/engine/shard/plans/a.rs", "use crate::Engine;\n", "re-export"),
        ("src/engine/shard/upkeep/a.rs", "use crate::shard::plans::A;\nimpl A {\n", "methods"),
        ("src/engine/shard/elsewhere.rs", "", "no layer"),
        ("src/engine/log/reads/a.rs", "use crate::log::plans::route::Route;\n", "may not use"),
        ("src/engine/log/reads/a.rs", "use super::super::manager::Logs;\n", "may not use"),
        ("src/engine/log/reads/mod.rs", "use super::Logs;\n", "re-export"),
        ("src/engine/log/reads/a.rs", "use crate::Durability;\n", "re-export"),
        ("src/engine/log/reads/a.rs", "impl PartitionLog {\n    self\n  .stop(a)\n}\n", "member"),
        ("src/engine/log/reads/a.rs", "let a = old_log.housekeeping.b;\n", "member"),
        ("src/engine/log/state.rs", "let a = log.replication;\n", "member"),
        ("src/engine/log/reads/a.rs", "use crate::log::segments::A;\nimpl A {\n", "methods"),
        ("src/engine/log/partition.rs", "fn f() {}\n", "only assembles"),
        ("src/engine/log/elsewhere.rs", "", "no layer"),
        ("src/engine/log/a.rs", "unsafe { f() }\n", "unsafe"),
        ("src/engine/log/a.rs", "fn f() { std::fs::read(p) }\n", "pure"),
        ("src/engine/shard/a.rs", "fn f() { std::fs::read(p) }\n", "by path"),
        ("src/engine/disk/plan.rs", "async fn f() {}\n", "pure"),
        ("src/protocol/wire/a.rs", "let a = b as usize;\n", "as"),
        ("src/protocol/wire/a.rs", "let a = b.unwrap();\n", "unwrap"),
        ("tests/a.rs", "let a = b.map(|it| 1);\n", "name the thing"),
        ("tests/a.rs", "let a = b.filter(|_| c);\n", "use `if`"),
        ("src/protocol/wire/a.rs", "    /// Of a batch.\n", "subject"),
        (
            "src/broker/broker/mod.rs",
            "pub use crate::{
    config, monitor,
};
",
            "may not use",
        ),
        (
            "src/engine/log/a.rs",
            "use crate::{
    disk::{Plan, Step},
    shard,
};
",
            "may not use",
        ),
        (
            "src/engine/log/a.rs",
            "tracing::warn!(\"text\");
",
            "logger",
        ),
        ("src/protocol/wire/a.rs", &long, "columns"),
        ("src/protocol/wire/a.rs", &format!("fn f() {{\n{body}}}\n"), "function"),
        ("src/engine/elsewhere/a.rs", "", "no layer"),
        ("src/protocol/wire/a.rs", "#[allow(dead_code)]\n", "expect"),
    ];
    for (path, text, expected) in cases {
        let mut errors = Vec::new();
        check(Path::new(path), text, &mut errors);
        let found = errors.iter().any(|error| error.contains(expected));
        assert!(found, "{path}: {text:.60} gave {errors:?}");
    }
}

pub fn rust_files(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("readable").path()).collect();
    paths.sort();
    let mut files = Vec::new();
    for path in paths {
        if path.is_dir() && !path.ends_with("examples/raft-log/target") {
            files.extend(rust_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files
}

fn check(path: &Path, text: &str, errors: &mut Vec<String>) {
    let place = path.to_str().expect("our names are ASCII");
    let mut say = |line: usize, what: String| errors.push(format!("{place}:{line}: {what}"));
    let is_tidy = place.ends_with("tests/repository/tidy.rs");
    for (index, line) in text.lines().enumerate() {
        if LINE_COLUMNS_MAX < line.chars().count() {
            say(index + 1, format!("the line is longer than {LINE_COLUMNS_MAX} columns"));
        }
        if !is_tidy {
            words(place, line).into_iter().for_each(|what| say(index + 1, what));
        }
    }
    if DATA_DIRECTORY_PLACES.iter().any(|prefix| place.starts_with(prefix)) {
        for (index, line) in text.lines().take_while(|line| *line != "#[cfg(test)]").enumerate() {
            let line = line.split("fs::with_path(").next().unwrap_or_default();
            for word in BY_PATH_WORDS.iter().filter(|word| line.contains(**word)) {
                say(index + 1, format!("`{word}` goes by path: use `disk::fs`"));
            }
        }
    }
    for (line, length) in functions(text) {
        if FUNCTION_LINES_MAX < length {
            say(line, format!("the function is {length} lines long"));
        }
    }
    let in_crate = place.strip_prefix("src/").and_then(|rest| rest.split_once('/'));
    if let Some((_crate, inside)) = in_crate {
        layers(inside, text).into_iter().for_each(|(line, what)| say(line, what));
    }
    if let Some(inside) = place.strip_prefix("src/broker/broker/").filter(|file| *file != "mod.rs")
    {
        broker_layers(inside, text).into_iter().for_each(|(line, what)| say(line, what));
    }
    if let Some(inside) = place.strip_prefix("src/engine/shard/").filter(|file| *file != "mod.rs") {
        shard_layers(inside, text).into_iter().for_each(|(line, what)| say(line, what));
    }
    if let Some(inside) = place.strip_prefix(log_order::PLACE).filter(|file| *file != "mod.rs") {
        log_order::violations(inside, text).into_iter().for_each(|(line, what)| say(line, what));
    }
}

/// What a line may not contain. Strings are judged too: a rule that is easy to see beats one that
/// parses Rust.
fn words(place: &str, line: &str) -> Vec<String> {
    let code = line.split("//").next().unwrap_or_default();
    let mut found = Vec::new();
    let allowed = UNSAFE_PLACES.iter().any(|prefix| place.starts_with(prefix));
    if !allowed && has_word(code, "unsafe") {
        found.push("unsafe belongs in ring, sys and the mmap module".to_owned());
    }
    if PURE_PLACES.iter().any(|prefix| place.starts_with(prefix)) {
        for word in IMPURE_WORDS.iter().filter(|word| code.contains(**word)) {
            found.push(format!("`{word}` in the pure core"));
        }
    }
    let doc = ["/// ", "//! "].iter().find_map(|marker| line.trim_start().strip_prefix(marker));
    if doc.is_some_and(|text| text.starts_with("Of ") || text.starts_with("The same")) {
        found.push("a doc comment names its subject".to_owned());
    }
    let levels = ["error", "warn", "info", "debug", "trace"];
    let logs_directly = levels.iter().any(|level| code.contains(&format!("tracing::{level}!")));
    if place.starts_with("src/") && logs_directly {
        found.push("the target would name the crate: use `logger`".to_owned());
    }
    // Clippy's `disallowed-names` does not look at tests.
    if ["|it|", "|it:", "|it,", "|&it|"].iter().any(|form| code.contains(form)) {
        found.push("`it`: name the thing".to_owned());
    }
    if code.contains(".filter(|_|") {
        found.push("a filter that ignores its item: use `if`".to_owned());
    }
    if code.contains(".unwrap()") {
        found.push("`unwrap`: say with `expect` what makes it safe".to_owned());
    }
    if code.contains("#[allow(") || code.contains("#![allow(") {
        found.push("`allow`: use `expect` with a reason".to_owned());
    }
    if place.starts_with("src/") && place != "src/engine/units.rs" {
        let integers = ["usize", "u64", "u32", "u16", "u8", "i64", "i32", "i16", "i8", "isize"];
        for integer in integers.iter().filter(|integer| code.contains(&format!(" as {integer}"))) {
            found.push(format!("`as {integer}` outside units.rs"));
        }
    }
    for word in ["FIXME", "XXX", "dbg!(", "todo!(", "unimplemented!(", "#[ignore"] {
        if line.contains(word) {
            found.push(format!("`{word}` left behind"));
        }
    }
    found
}

fn has_word(code: &str, word: &str) -> bool {
    code.split(|letter: char| !letter.is_alphanumeric() && letter != '_').any(|part| part == word)
}

/// Line and length of each function, found by indentation as rustfmt lays it out.
fn functions(text: &str) -> Vec<(usize, usize)> {
    let mut open: Vec<(usize, usize)> = Vec::new();
    let mut found = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let indent = line.len() - line.trim_start().len();
        let code = line.trim();
        let head = code.split('(').next().unwrap_or_default();
        let is_function = head.split_whitespace().any(|part| part == "fn") && code.contains('(');
        if is_function && !code.starts_with("//") && !code.ends_with(';') && !code.ends_with('}') {
            open.push((index, indent));
        }
        if code == "}" && open.last().is_some_and(|(_, at)| *at == indent) {
            let (start, _) = open.pop().expect("just looked at");
            found.push((start + 1, index - start + 1));
        }
    }
    found
}

/// Uses of layers that stand above, or that are strangers.
fn layers(inside: &str, text: &str) -> Vec<(usize, String)> {
    // The macros of `logger` name themselves by the path that other crates see.
    if inside == "lib.rs" || inside == "logger.rs" {
        return Vec::new();
    }
    let layer = inside.split('/').next().unwrap_or_default().trim_end_matches(".rs");
    let Some(rank) = LAYERS.iter().position(|known| *known == layer) else {
        return vec![(1, format!("`{layer}` is no layer"))];
    };
    let mut found = Vec::new();
    let code = without_comments(text).join("\n");
    for (at, root) in code.match_indices("crate::") {
        let line = code[..at].matches('\n').count() + 1;
        for used in first_segments(&code[at + root.len()..]) {
            let used_rank = LAYERS.iter().position(|name| *name == used);
            if STRANGERS.contains(&(layer, used)) {
                found.push((line, format!("`{layer}` and `{used}` don't know each other")));
            } else if Some(rank) < used_rank {
                found.push((line, format!("`{layer}` is below `{used}` and may not use it")));
            }
        }
    }
    found
}

fn without_comments(text: &str) -> Vec<&str> {
    text.lines().map(|line| line.split("//").next().unwrap_or_default()).collect()
}

/// Uses of a module of `broker` that stands above this file's.
fn broker_layers(inside: &str, text: &str) -> Vec<(usize, String)> {
    let code = without_comments(text);
    let mut found = upward_uses("crate::broker::", BROKER_MODULES, inside, &code.join("\n"));
    if module_of(inside) != "state" {
        found.extend(exported_methods(&code));
    }
    found
}

/// Uses of a folder of `shard` that stands above this file's. A unit test may start a whole shard.
fn shard_layers(inside: &str, text: &str) -> Vec<(usize, String)> {
    let mut code = product_code(text);
    for (_, path) in SHARD_UPWARD_USES.iter().filter(|(file, _)| *file == inside) {
        code = code.replace(&format!("use crate::shard::{path}"), "");
    }
    let mut found = upward_uses("crate::shard::", SHARD_MODULES, inside, &code);
    found.extend(root_re_exports(&code));
    found.extend(foreign_methods("crate::shard::", inside, &code));
    found
}

/// A file without its comments and its unit tests.
fn product_code(text: &str) -> String {
    let product = text.split("\n#[cfg(test)]\nmod tests").next().unwrap_or_default();
    without_comments(product).join("\n")
}

/// Uses of a name from the crate's root, which hides the module that it comes from.
fn root_re_exports(code: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    for (at, root) in code.match_indices("crate::") {
        let used = first_segments(&code[at + root.len()..]);
        if used.iter().any(|name| !LAYERS.contains(name)) {
            found.push((line_at(code, at), "name the module, not a re-export".to_owned()));
        }
    }
    found
}

/// Methods that a file adds to a type of another folder. That folder could call them without any
/// import.
fn foreign_methods(root: &str, inside: &str, code: &str) -> Vec<(usize, String)> {
    let import_start = format!("use {root}");
    let imports = code.split(&import_start).skip(1);
    let imports = imports.filter(|import| first_segments(import) != [module_of(inside)]);
    let imports: Vec<&str> = imports.filter_map(|import| import.split(';').next()).collect();
    let mut found = Vec::new();
    for (index, line) in code.lines().enumerate() {
        let Some(name) = line.strip_prefix("impl ").and_then(|rest| rest.strip_suffix(" {")) else {
            continue;
        };
        if imports.iter().any(|import| has_word(import, name)) {
            found.push((index + 1, format!("the methods of `{name}` belong in its own folder")));
        }
    }
    found
}

/// Uses of those `modules` under the path `root` that stand above the file `inside` it.
fn upward_uses(root: &str, modules: &[&str], inside: &str, code: &str) -> Vec<(usize, String)> {
    let rank_of = |name: &str| modules.iter().position(|known| *known == name);
    let module = module_of(inside);
    let Some(rank) = rank_of(module) else {
        return vec![(1, format!("`{module}` is in no layer of `{root}`"))];
    };
    let upwards = "super::".repeat(inside.trim_end_matches("/mod.rs").split('/').count());
    let mut found = Vec::new();
    for root in [root, &upwards] {
        for (at, _) in code.match_indices(root) {
            for used in first_segments(&code[at + root.len()..]) {
                let what = match rank_of(used) {
                    Some(used_rank) if rank < used_rank => "is below it and may not use it",
                    // In a file's own tests, `super::` ends one module earlier.
                    None if root != upwards => "must name its module, not a re-export",
                    _ => continue,
                };
                found.push((line_at(code, at), format!("`{used}`: `{module}` {what}")));
            }
        }
    }
    found
}

fn module_of(path: &str) -> &str {
    path.split('/').next().unwrap_or_default().trim_end_matches(".rs")
}

fn line_at(code: &str, at: usize) -> usize {
    code[..at].matches('\n').count() + 1
}

/// The first name of a path, or of each path in a group like `{a::b, c}`.
fn first_segments(path: &str) -> Vec<&str> {
    fn name(text: &str) -> &str {
        let mut names =
            text.trim_start().split(|letter: char| !letter.is_alphanumeric() && letter != '_');
        names.next().unwrap_or_default()
    }
    if !path.starts_with('{') {
        return vec![name(path)];
    }
    let mut names = Vec::new();
    let mut depth = 0;
    for (at, sign) in path.char_indices() {
        depth += i32::from(sign == '{') - i32::from(sign == '}');
        match (depth, sign) {
            (0, _) => break,
            (1, '{' | ',') => names.push(name(&path[at + 1..])),
            _ => {}
        }
    }
    names.retain(|name| !name.is_empty());
    names
}

/// A lower layer could call such a method without any import.
fn exported_methods(code: &[&str]) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let mut is_inside = false;
    for (index, line) in code.iter().enumerate() {
        is_inside =
            ["impl BrokerShard {", "impl Shared {"].contains(line) || is_inside && *line != "}";
        if is_inside && line.starts_with("    pub") {
            found.push((index + 1, "outside `state`, a method of the state is private".to_owned()));
        }
    }
    found
}
