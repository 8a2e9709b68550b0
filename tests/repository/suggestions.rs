//! The commands in the server's messages have a form that the log and the status page complete.

use std::cell::RefCell;
use std::fs;

use clap::Parser;
use regex::Regex;
use uringlog::cli::args::CommandLine;
use uringlog::config::commands::edit_commands;

use crate::pages::top;
use crate::tidy::rust_files;

const SERVER_SOURCES: [&str; 4] =
    ["src/engine", "src/coordinator", "src/broker", "src/cli/forwarder"];
/// A string literal, or a comment or a character that could be taken for the start of one.
const LITERAL: &str = r#"(?s)//[^\n]*|'\\?"'|"((?:[^"\\]|\\.)*)""#;
/// `serve` and `restore` are left out, because a running server has no reason to suggest them.
const MENTION: &str = "uringlog (acl|backup|cluster|config|consume|doctor|dump|explain|forward|\
                       group|health|offsets|produce|quota|recover|remote|repair|top|topic|\
                       transaction|user|verify)\\b";

/// Says why a command in the text would not work as pasted.
fn fault(text: &str, mention: &Regex) -> Option<String> {
    let commands = RefCell::new(Vec::new());
    edit_commands(text, |command| commands.borrow_mut().push(command.words.clone()));
    let commands = commands.into_inner();
    if commands.len() != mention.find_iter(text).count() {
        return Some("put the command in backticks, or after a colon at the end".to_owned());
    }
    // The arguments of a format are not known here.
    let mut complete = commands.iter().filter(|words| !words.concat().contains('{'));
    complete.find_map(|words| Some(CommandLine::try_parse_from(words).err()?.to_string()))
}

#[test]
fn every_command_of_the_server_is_found_and_has_its_arguments() {
    let [literal, mention, continuation] =
        [LITERAL, MENTION, r"\\\n\s*"].map(|pattern| Regex::new(pattern).expect("it is valid"));
    for wrong in ["run `uringlog repair`", "see uringlog doctor", "run: uringlog group delete"] {
        assert!(fault(wrong, &mention).is_some(), "{wrong}");
    }

    let mut message_count = 0;
    let mut faults = Vec::new();
    for path in SERVER_SOURCES.iter().flat_map(|folder| rust_files(&top().join(folder))) {
        let source = fs::read_to_string(&path).expect("sources are readable");
        let code = source.split("#[cfg(test)]\nmod tests {").next().expect("a first part");
        for found in literal.captures_iter(code).filter_map(|captures| captures.get(1)) {
            let text = continuation.replace_all(found.as_str(), "");
            if mention.is_match(&text) {
                message_count += 1;
                let place = path.display();
                faults.extend(fault(&text, &mention).map(|why| format!("{place}: {text}\n{why}")));
            }
        }
    }
    assert!(40 < message_count, "only {message_count} messages were found");
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}
