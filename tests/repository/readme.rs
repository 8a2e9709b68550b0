//! README.md and the pages behind it are true: their settings are those of the source, their
//! commands exist, their limits are named right.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use clap::Parser;
use uringlog::cli::args::CommandLine;
use uringlog::config::{common_markdown_table, markdown_table, tuning_markdown_table};

use crate::pages::{manual, read, top};

const EMBEDDED_BENCHMARK: &str = "cargo run --release -p bench-embedded --features peers -- ";
/// Set, the test writes the settings into their page instead of comparing them.
const RENEW: &str = "RENEW_README";
const SETTINGS_PAGE: &str = "docs/configuration.md";
const TUNING_PAGE: &str = "docs/dev/tuning.md";
const LIMITS_PAGE: &str = "docs/limits.md";
/// This page has whole scripts, which the cluster's `recovery::` cases run.
const SCRIPTS_PAGE: &str = "docs/cluster-recovery.md";
/// Programs that examples may use beside our own.
const FOREIGN: &[&str] = &[
    "kcat",
    "kafka-reassign-partitions.sh",
    "kafka-features.sh",
    "curl",
    "openssl",
    "grep",
    "find",
    "printf",
    "seq",
    "while",
    "echo",
    "ls",
    "tail",
    "export",
    "mkdir",
    "tar",
    "cd",
    "git",
    "xz",
    "apt",
    "rustup",
    "systemctl",
    "install",
    "docker",
    "sudo",
    "useradd",
    "cp",
    "scp",
    "rm",
    "helm",
    "kubectl",
    "until",
    "uuid()",
];

/// Compares the text between the marks `<!-- NAME: begin -->` and `<!-- NAME: end -->` of a page.
fn check_generated(page: &str, name: &str, generated: &str) {
    let text = read(page);
    let begin = format!("<!-- {name}: begin -->\n");
    let end = format!("<!-- {name}: end -->\n");
    let (before, rest) = text.split_once(&begin).expect("the first mark");
    let (table, after) = rest.split_once(&end).expect("the second mark");
    let expected = format!("\n{generated}\n");
    if std::env::var_os(RENEW).is_some() {
        let renewed = format!("{before}{begin}{expected}{end}{after}");
        // In one step: the other tests read the file at the same time.
        let new = top().join(page).with_extension("new");
        fs::write(&new, renewed).expect("the repository can be written");
        fs::rename(new, top().join(page)).expect("both are there");
        return;
    }
    assert!(table == expected, "{page} is out of date: {RENEW}=1 cargo test --test repository");
}

#[test]
fn the_settings_are_those_of_the_source() {
    check_generated(SETTINGS_PAGE, "common settings", &common_markdown_table());
    check_generated(SETTINGS_PAGE, "settings", &markdown_table());
    check_generated(TUNING_PAGE, "settings", &tuning_markdown_table());
}

/// The commands of all shell examples, pipelines and lists taken apart, continued lines joined.
fn commands(text: &str) -> Vec<Vec<String>> {
    let blocks = text.split("```sh\n").skip(1);
    let blocks = blocks.map(|rest| rest.split("```").next().expect("a split has a first part"));
    let lines = blocks.flat_map(|block| {
        let joined = block.replace("\\\n", " ").replace(" &&", " |");
        // A command in the background, or the condition of a loop, is checked like any other.
        let joined = joined.replace(" &\n", "\n").replace("\nuntil ", "\n");
        let joined = joined.replace("; do sleep 1; done", "");
        joined.lines().map(str::to_owned).collect::<Vec<_>>()
    });
    lines.flat_map(|line| pipeline(&line)).filter(|words| !words.is_empty()).collect()
}

/// Words as a shell takes them apart, for what the examples use: quotes, blanks, pipes, comments.
fn pipeline(line: &str) -> Vec<Vec<String>> {
    let mut all = Vec::new();
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quote = None;
    for character in line.chars() {
        match (quote, character) {
            (Some(open), _) if open == character => quote = None,
            (Some(_), _) => word.push(character),
            (None, '\'' | '"') => quote = Some(character),
            (None, '#') if word.is_empty() => break,
            (None, ' ' | '|') => {
                if !word.is_empty() {
                    words.push(std::mem::take(&mut word));
                }
                if character == '|' {
                    all.push(std::mem::take(&mut words));
                }
            }
            (None, _) => word.push(character),
        }
    }
    words.extend((!word.is_empty()).then_some(word));
    all.push(words);
    all
}

fn check_command(words: &[String]) -> Result<(), String> {
    let (program, rest) = words.split_first().ok_or("an empty command")?;
    if program == "uringlog" {
        let parsed = CommandLine::try_parse_from(words);
        return parsed.map(drop).map_err(|error| error.to_string());
    }
    if program == "scripts/serve" {
        let line = ["uringlog", "serve"].into_iter().chain(rest.iter().map(String::as_str));
        CommandLine::try_parse_from(line).map_err(|error| error.to_string())?;
    }
    if program == "scripts/kafka" {
        let script = fs::read_to_string(top().join(program)).map_err(|error| error.to_string())?;
        let tool = rest.first().ok_or("scripts/kafka without a tool")?;
        let forms = [format!("\n    {tool}) echo "), format!("\n#   scripts/kafka {tool} ")];
        if !forms.iter().any(|form| script.contains(form)) {
            return Err(format!("scripts/kafka knows no {tool}"));
        }
    }
    if program.starts_with("scripts/") {
        return check_script(Path::new(program));
    }
    if program == "cargo"
        && let [run, flag, name] = rest
        && (run.as_str(), flag.as_str()) == ("run", "--example")
    {
        let example = top().join("examples").join(format!("{name}.rs"));
        return example.exists().then_some(()).ok_or(format!("{} is absent", example.display()));
    }
    if program == "cargo"
        && let [run, release, package, name, end, command, ..] = rest
        && [run, release, package, end] == ["run", "--release", "-p", "--"]
    {
        return check_member(name, command);
    }
    if let ("bench-harness" | "./bench-harness", [command, ..]) = (program.as_str(), rest) {
        return check_member("bench-harness", command);
    }
    if let Some(options) = words.join(" ").strip_prefix(EMBEDDED_BENCHMARK) {
        let source = read("bench-harness/embedded/src/main.rs");
        let mut flags = options.split(' ').filter_map(|word| word.strip_prefix("--"));
        let unknown = flags.find(|flag| !source.contains(&format!("\n    {flag}: ")));
        return unknown.map_or(Ok(()), |flag| Err(format!("there is no option --{flag}")));
    }
    if program == "cargo"
        && let [install, .., flag, path] = rest
        && [install, flag] == ["install", "--path"]
    {
        let is_crate = top().join(path).join("Cargo.toml").exists();
        return is_crate.then_some(()).ok_or(format!("{path} is no crate"));
    }
    if let Some(triple) = words.join(" ").strip_prefix("cargo build --locked --release --target ") {
        return check_target(triple);
    }
    if program == "PYTHONPATH=tests"
        && let [_python, _flag, module, ..] = rest
    {
        let file = top().join("tests").join(module.replace('.', "/") + ".py");
        return file.exists().then_some(()).ok_or(format!("{module} is no module"));
    }
    // `.ci/run` calls the README's test command as it is written there.
    if words == ["cargo", "test"] {
        let is_called = read(".ci/run").contains("\ncargo test\n");
        return is_called.then_some(()).ok_or("CI does not call it".to_owned());
    }
    // tests/system/packaging/install/run tries this one.
    if words == ["cargo", "install", "--locked", "--git", "URL"] {
        return Ok(());
    }
    if FOREIGN.contains(&program.as_str()) { Ok(()) } else { Err("unknown".to_owned()) }
}

/// A program of the workspace, and a command that its `enum Command` has.
fn check_member(name: &str, command: &str) -> Result<(), String> {
    let cli = top().join(name).join("src/cli.rs");
    let source = fs::read_to_string(&cli).map_err(|error| format!("{}: {error}", cli.display()))?;
    let (first, rest) = command.split_at(1);
    let variant = format!("\n    {}{rest}", first.to_uppercase());
    let is_known = [",", "("].iter().any(|end| source.contains(&format!("{variant}{end}")));
    is_known.then_some(()).ok_or(format!("{name} has no command {command}"))
}

fn check_target(triple: &str) -> Result<(), String> {
    let script = read("tests/system/kernels/cross-build");
    let is_tested = script.contains(&format!("\ntriple={triple}\n"));
    is_tested.then_some(()).ok_or(format!("no test builds for {triple}"))
}

fn check_script(script: &Path) -> Result<(), String> {
    let found = fs::metadata(top().join(script)).map_err(|error| error.to_string())?;
    let is_executable = found.permissions().mode() & 0o111 != 0;
    if is_executable { Ok(()) } else { Err("not executable".to_owned()) }
}

fn whole_manual() -> String {
    manual().iter().map(read).collect()
}

#[test]
fn every_command_exists() {
    let scripts = read(SCRIPTS_PAGE);
    let mut all = commands(&whole_manual().replace(&scripts, ""));
    all.extend(commands(&scripts).into_iter().filter(|words| words[0] == "uringlog"));
    assert!(10 < all.len(), "only {} commands were found", all.len());
    for words in all {
        check_command(&words).unwrap_or_else(|error| panic!("{}: {error}", words.join(" ")));
    }
}

/// Code in the running text that is a command of ours.
#[test]
fn every_command_in_the_text_exists() {
    let text = whole_manual();
    let prose: String = text.split("```").step_by(2).collect();
    let spans = prose.split('`').skip(1).step_by(2).map(|span| span.replace('\n', " "));
    let mut found = 0;
    for span in spans {
        let words = pipeline(&span).concat();
        let Some(program) = words.first() else { continue };
        if program == "uringlog" && words.len() > 1 {
            let help = [program.as_str(), &words[1], "--help"];
            let shown = CommandLine::try_parse_from(help).expect_err("help is no command");
            assert_eq!(shown.kind(), clap::error::ErrorKind::DisplayHelp, "{span}");
            found += 1;
        } else if program.starts_with("scripts/") {
            check_script(Path::new(program)).unwrap_or_else(|error| panic!("{span}: {error}"));
            found += 1;
        }
    }
    assert!(3 < found, "only {found} were found");
}

#[test]
fn a_wrong_command_is_found() {
    for line in ["uringlog topic make t", "scripts/absent", "scripts/kafka nothing", "shred x"] {
        let words = pipeline(line).concat();
        assert!(check_command(&words).is_err(), "{line}");
    }
    let taken = pipeline(r#"a 'b | c' | d "e f" # g | h"#);
    assert_eq!(taken, [vec!["a", "b | c"], vec!["d", "e f"]]);
}

#[test]
fn every_limit_has_its_name() {
    let text = [read(LIMITS_PAGE), read("docs/dev/limits.md")].join("\n");
    let sources = sources(&top().join("src"));
    let settings = [common_markdown_table(), markdown_table(), tuning_markdown_table()].concat();
    let lists = settings.split("\n\n").filter(|block| block.starts_with("As in Kafka:"));
    let lists: String = lists.collect();
    let tables = text.split("\n\n").filter(|block| block.starts_with('|'));
    let rows = tables.flat_map(|table| table.lines().skip(2));
    let mut count = 0;
    for row in rows {
        let name = row.rsplit('`').nth(1).expect("a name in code");
        let is_known = if name.contains('.') {
            settings.contains(&format!("| `{name}` |")) || lists.contains(&format!("`{name}`"))
        } else {
            sources.contains(&format!("const {name}: "))
        };
        assert!(is_known, "{name}");
        count += 1;
    }
    assert!(10 < count, "only {count} rows were found");
}

#[test]
fn users_see_no_constants_among_the_limits() {
    let visible = regex::Regex::new("[^-]`[A-Z]+(_[A-Z]+)+`").expect("the pattern is valid");
    let text = read(LIMITS_PAGE);
    let found = visible.find(&text).map(|found| found.as_str());
    assert_eq!(found, None, "put the name in a comment: <!--`NAME`-->");
}

fn sources(directory: &Path) -> String {
    let entries = fs::read_dir(directory).expect("sources are readable");
    let paths = entries.map(|entry| entry.expect("readable").path());
    let text = |path: PathBuf| match path.is_dir() {
        true => sources(&path),
        false => fs::read_to_string(&path).expect("sources are text"),
    };
    paths.map(text).collect()
}
