//! What users read is free of the code's own words, which only ARCHITECTURE.md defines, and of the
//! project's goals. Names of settings and metrics keep them, so code spans are not searched.

use std::fs;

use clap::Command;
use pulldown_cmark::{Event, Options, Parser};
use regex::Regex;
use uringlog::cli::Version;
use uringlog::cli::args::CommandLine;

use crate::pages::{is_page, read, top};

/// "Turn" counts only as a noun: a setting may turn something off.
const INTERNAL: &str = r"(?ix) \b(
    plans? | chains? | errands? | doors? | lanes? | tiers? | goals?
    | (a | the | one | each | every | per | its | their | of) \s+ turns?
    | (the | its | their) \s+ rings?
    | plain \s+ forms? | durable \s+ points?
)\b";

fn internal_words(text: &str) -> Vec<String> {
    let pattern = Regex::new(INTERNAL).expect("the pattern is valid");
    pattern.find_iter(text).map(|found| found.as_str().to_owned()).collect()
}

/// The text of a page and of its examples, without code spans and link targets.
fn prose(markdown: &str) -> String {
    let events = Parser::new_ext(markdown, Options::ENABLE_TABLES);
    let texts = events.map(|event| match event {
        Event::Text(text) => text.into_string(),
        Event::SoftBreak => " ".to_owned(),
        _ => "|".to_owned(),
    });
    texts.collect()
}

/// The help of a command and of all commands below it.
fn help(command: &mut Command) -> String {
    let own = command.render_long_help().to_string();
    command.get_subcommands_mut().map(help).chain([own]).collect()
}

#[test]
fn the_users_pages_have_no_internal_words() {
    let entries = fs::read_dir(top().join("docs")).expect("the repository is readable");
    let docs = entries.map(|entry| entry.expect("readable").path()).filter(|path| is_page(path));
    let pages = docs.chain(["README.md", "CHANGELOG.md"].map(|name| top().join(name)));
    let found = pages.map(|page| (internal_words(&prose(&read(&page))), page));
    let found: Vec<_> = found.filter(|(words, _)| !words.is_empty()).collect();
    assert!(found.is_empty(), "say it in Kafka's or Linux's terms: {found:#?}");
}

#[test]
fn the_help_has_no_internal_words() {
    let text = help(&mut CommandLine::definition(Version::default()));
    assert!(text.contains("--to-earliest"), "the commands below others are missing");
    assert_eq!(internal_words(&text), [""; 0]);
}

#[test]
fn words_are_found_in_prose_only() {
    let page = "Plans of a\nturn turn `journal.plan.bytes.max` off; [explain](goals.md) the goal.";
    assert_eq!(internal_words(&prose(page)), ["Plans", "a turn", "goal"]);
}
