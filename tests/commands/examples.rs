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
fn the_page_on_files_prints_what_it_shows() {
    check("docs/input-files.md", 1);
}

#[test]
fn the_offline_tools_print_what_they_show() {
    check("docs/data-directory.md", 4);
}

#[test]
fn config_check_prints_what_it_shows() {
    check("docs/compatibility.md", 1);
}

/// This page makes a certificate and starts a server of its own, here on a free port. Its clients
/// are sent to that port.
#[test]
fn the_security_page_prints_what_it_shows() {
    let page = "docs/security.md";
    let text = read(page);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let here = directory.path().to_owned();
    save_properties(&text, &here);
    let admin = fs::read_to_string(here.join("admin.properties")).expect("the page has it");
    fs::write(here.join("ada.properties"), admin.replace("admin", "ada")).expect("a file");

    let all = examples(&text);
    let at = all.iter().position(|example| example.commands.starts_with("uringlog serve "));
    let (before, rest) = all.split_at(at.expect("the page starts a server"));
    let (start, after) = rest.split_first().expect("it was found");
    compare(page, before, &run(shell(&here), &script(before, &here)));

    let mut serve = Command::new(PROGRAM);
    serve.args(start.commands.split_whitespace().skip(1)).args(["--listen", "localhost:0"]);
    serve.current_dir(&here).env_clear();
    let server = Serving::spawn(serve, directory);
    let (_, port) = server.address.rsplit_once(':').expect("an address has a port");
    let script = script(after, &here).replace("-b localhost ", "-b localhost:9092 ");
    let script = script.replace("localhost:9092", &format!("localhost:{port}"));
    let mut shell = shell(&here);
    shell.env("URINGLOG_BOOTSTRAP", &server.address).env("URINGLOG_NEW_PASSWORD", "ada-secret");
    assert!(10 <= after.len(), "only {} commands are run", after.len());
    compare(page, after, &run(shell, &script).replace(&format!(":{port}"), ":9092"));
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
    let server = Serving::start();
    let text = read(page);
    let mut examples = examples(&text);
    examples.retain(|example| can_run(example.commands));
    let compared = examples.iter().filter(|example| example.shown.is_some()).count();
    assert!(compared_min <= compared, "{page}: only {compared} outputs are compared");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut shell = shell(directory.path());
    shell.env("URINGLOG_BOOTSTRAP", &server.address);
    let printed = run(shell, &script(&examples, directory.path()));
    compare(page, &examples, &printed.replace(&server.address, "127.0.0.1:9092"));
}

fn read(page: &str) -> String {
    fs::read_to_string(Path::new(TOP).join(page)).expect("the page is there")
}

/// Writes each `properties` block to the file that the text before it names: "Save this as `NAME`".
fn save_properties(text: &str, directory: &Path) {
    for rest in text.split("Save this as `").skip(1) {
        let (name, rest) = rest.split_once('`').expect("a name in code");
        let (_, rest) = rest.split_once("```properties\n").expect("a block follows");
        let (content, _) = rest.split_once("```").expect("the block ends");
        fs::write(directory.join(name), content).expect("a file");
    }
}

fn compare(page: &str, examples: &[Example<'_>], printed: &str) {
    let outputs: Vec<_> = printed.split_terminator(END_OF_EXAMPLE).collect();
    assert_eq!(outputs.len(), examples.len(), "{page}: the shell ended early: {outputs:#?}");
    for (Example { commands, shown }, printed) in examples.iter().zip(outputs) {
        let Some(shown) = shown else { continue };
        assert!(agree(shown, printed), "{page}:\n{commands}shows\n{shown}but prints\n{printed}");
    }
}

fn examples(text: &str) -> Vec<Example<'_>> {
    let blocks = text.split("```sh\n").skip(1).filter_map(|rest| rest.split_once("```\n"));
    let examples = blocks.map(|(commands, rest)| Example {
        commands,
        shown: rest.strip_prefix("\n```text\n").and_then(|block| block.split("```").next()),
    });
    examples.collect()
}

fn can_run(commands: &str) -> bool {
    let joined = commands.replace("\\\n", " ");
    let mut programs =
        joined.split(['\n', '|']).filter_map(|command| command.split_whitespace().next());
    programs.all(|program| PROGRAMS.contains(&program))
        && !joined.split([' ', '=', '\n']).any(|word| WORDS_NOT_RUN.contains(&word))
}

/// The examples as one script, which marks the end of each one's output.
fn script(examples: &[Example<'_>], here: &Path) -> String {
    let mut script = "exec 2>&1\nuringlog() { \"$PROGRAM\" \"$@\"; }\n".to_owned();
    for example in examples {
        script += &without_zstd(example.commands, here).replace("/tmp/", "\"$HERE\"/");
        script += &format!("printf '{END_OF_EXAMPLE}'\n");
    }
    script
}

fn shell(here: &Path) -> Command {
    let mut shell = Command::new("sh");
    shell.current_dir(here).env_clear().env("PATH", env::var_os("PATH").unwrap_or_default());
    shell.env("PROGRAM", PROGRAM).env("HERE", here);
    shell
}

/// What the script prints on both streams.
fn run(mut shell: Command, script: &str) -> String {
    shell.args(["-c", script]);
    said(shell, b"").fine()
}

/// Puts the archives that the commands name into their directory, decompressed: `tar --zstd` calls
/// a program that may be absent.
fn without_zstd(commands: &str, directory: &Path) -> String {
    for name in commands.split_whitespace().filter(|word| word.ends_with(".tar.zst")) {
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
        let Some(at) = left.iter().position(|line| pattern.is_match(line)) else { return false };
        left.remove(at);
    }
    left.is_empty() || shown.lines().any(|line| line == ANYTHING)
}
