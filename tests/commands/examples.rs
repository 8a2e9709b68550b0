//! The manual's examples print what the manual says.
//!
//! The `sh` blocks of a page run in their order, in one shell, against a new server. A `text` block
//! right after one is its output, where `[...]` stands for anything within a line or, alone, for
//! any further lines. Lines may come in any order, as partitions do.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

use regex::Regex;

use crate::serving::{PROGRAM, Serving, said};

const TOP: &str = env!("CARGO_MANIFEST_DIR");
const ANYTHING: &str = "[...]";
const END_OF_EXAMPLE: &str = "end of the example";
/// Blocks with other programs are not run: those may be absent.
const PROGRAMS: &[&str] = &["uringlog", "printf", "echo", "mkdir", "tar", "cd"];
/// Nor are blocks that never end, or that name a broker of their own.
const WORDS_NOT_RUN: &[&str] = &["serve", "--follow", "-b", "--bootstrap", "--bootstrap-server"];

struct Example<'a> {
    commands: &'a str,
    shown: Option<&'a str>,
}

#[test]
fn the_readme_prints_what_it_shows() {
    check("README.md", 1);
}

#[test]
fn the_tour_prints_what_it_shows() {
    check("docs/tour.md", 4);
}

#[test]
fn the_command_line_prints_what_it_shows() {
    check("docs/command-line.md", 4);
}

#[test]
fn the_offline_tools_print_what_they_show() {
    check("docs/kafka-directories.md", 4);
}

#[test]
fn config_check_prints_what_it_shows() {
    check("docs/server-properties.md", 1);
}

#[test]
fn acls_print_what_they_show() {
    check_with(&Serving::with_authorizer(), "docs/acls.md", 2);
}

#[test]
fn other_output_is_noticed() {
    assert!(agree("a [...].\nb\n", "b\na 17.\n"));
    assert!(agree("a\n[...]\n", "a\nb\nc\n"));
    for printed in ["a 17.\n", "a 17.\nb\nb\n", "a 17!\nb\n", "a 17.\nbb\n"] {
        assert!(!agree("a [...].\nb\n", printed), "{printed}");
    }
}

/// `compared_min` keeps a page from passing because nothing of it was run.
fn check(page: &str, compared_min: usize) {
    check_with(&Serving::start(), page, compared_min);
}

fn check_with(server: &Serving, page: &str, compared_min: usize) {
    let text = fs::read_to_string(Path::new(TOP).join(page)).expect("the page is there");
    let examples = examples(&text);
    let compared = examples.iter().filter(|it| it.shown.is_some()).count();
    assert!(compared_min <= compared, "{page}: only {compared} outputs are compared");
    let outputs = run(server, &examples);
    assert_eq!(outputs.len(), examples.len(), "{page}: the shell ended early: {outputs:#?}");
    for (Example { commands, shown }, printed) in examples.iter().zip(outputs) {
        let Some(shown) = shown else { continue };
        assert!(agree(shown, &printed), "{page}:\n{commands}shows\n{shown}but prints\n{printed}");
    }
}

fn examples(text: &str) -> Vec<Example<'_>> {
    let blocks = text.split("```sh\n").skip(1).filter_map(|rest| rest.split_once("```\n"));
    let examples = blocks.map(|(commands, rest)| Example {
        commands,
        shown: rest.strip_prefix("\n```text\n").and_then(|it| it.split("```").next()),
    });
    examples.filter(|it| can_run(it.commands)).collect()
}

fn can_run(commands: &str) -> bool {
    let joined = commands.replace("\\\n", " ");
    let mut programs = joined.split(['\n', '|']).filter_map(|it| it.split_whitespace().next());
    programs.all(|it| PROGRAMS.contains(&it))
        && !joined.split([' ', '=', '\n']).any(|it| WORDS_NOT_RUN.contains(&it))
}

/// What each prints on both streams, with the default address in place of the server's.
fn run(server: &Serving, examples: &[Example<'_>]) -> Vec<String> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let here = directory.path();
    let mut script = "exec 2>&1\nuringlog() { \"$PROGRAM\" \"$@\"; }\n".to_owned();
    for example in examples {
        script += &without_zstd(example.commands, here).replace("/tmp/", "\"$HERE\"/");
        script += &format!("printf '{END_OF_EXAMPLE}'\n");
    }
    let mut shell = Command::new("sh");
    shell.args(["-c", &script]).current_dir(here).env_clear();
    shell.env("PATH", env::var_os("PATH").unwrap_or_default());
    shell.env("PROGRAM", PROGRAM).env("HERE", here).env("URINGLOG_BOOTSTRAP", &server.address);
    let printed = said(shell, b"").fine().replace(&server.address, "127.0.0.1:9092");
    printed.split_terminator(END_OF_EXAMPLE).map(str::to_owned).collect()
}

/// Puts the archives that the commands name into their directory, decompressed: `tar --zstd` calls
/// a program that may be absent.
fn without_zstd(commands: &str, directory: &Path) -> String {
    for name in commands.split_whitespace().filter(|it| it.ends_with(".tar.zst")) {
        let packed = fs::File::open(Path::new(TOP).join(name)).expect("the archive is there");
        let copy = directory.join(name.trim_end_matches(".zst"));
        fs::create_dir_all(copy.parent().expect("it was joined")).expect("a directory");
        zstd::stream::copy_decode(packed, fs::File::create(copy).expect("a file")).expect("zstd");
    }
    commands.replace("tar --zstd", "tar").replace(".tar.zst", ".tar")
}

fn agree(shown: &str, printed: &str) -> bool {
    let mut left: Vec<_> = printed.lines().map(str::trim_end).collect();
    for line in shown.lines().filter(|line| *line != ANYTHING) {
        let parts: Vec<_> = line.split(ANYTHING).map(regex::escape).collect();
        let pattern = Regex::new(&format!("^{}$", parts.join(".*"))).expect("parts are escaped");
        let Some(at) = left.iter().position(|it| pattern.is_match(it)) else { return false };
        left.remove(at);
    }
    left.is_empty() || shown.lines().any(|line| line == ANYTHING)
}
