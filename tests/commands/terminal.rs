//! What a person sees in a terminal of 80 columns.

use std::process::Command;

use crate::serving::{PROGRAM, Said, Serving, said};

pub fn shown(server: &Serving, line: &str, typed: &[u8]) -> String {
    typed_at(server, line, typed).fine()
}

pub fn typed_at(server: &Serving, line: &str, typed: &[u8]) -> Said {
    let mut command = Command::new("python3");
    command.args(["-c", include_str!("terminal.py"), "80", PROGRAM]).args(line.split_whitespace());
    command.env("URINGLOG_BOOTSTRAP", &server.address).env("NO_COLOR", "1");
    said(command, typed)
}

/// No line is too long, and each word is one of the output in full, or marked as shortened.
pub fn check_fits(server: &Serving, line: &str) {
    let narrow = shown(server, line, b"");
    let full = server.fine(line);
    let words: Vec<_> = full.split_whitespace().collect();
    for row in narrow.lines().filter(|row| row.contains("  ")) {
        assert!(row.chars().count() <= 80, "{narrow}");
        let is_whole = |word: &str| words.contains(&word) || word.contains('…');
        assert!(row.split_whitespace().all(is_whole), "{row}\n{full}");
    }
}

#[test]
fn tables_and_help_fit() {
    let topic = "flights.departures.new-york.v2";
    let server = Serving::with_topic(topic);
    server.feed(&format!("produce {topic}"), b"one\n");
    let config = format!("config describe topic/{topic} --all");
    for line in ["offsets", "offsets --at @0", "topic list", "cluster log-dirs -p", &config] {
        check_fits(&server, line);
        assert_eq!(shown(&server, &format!("{line} --wide"), b""), server.fine(line));
    }
    for line in ["--help", "consume --help", "produce -h", "serve --help", "group reset -h"] {
        check_fits(&server, line);
    }
}

#[test]
fn who_types_records_gets_a_prompt() {
    let server = Serving::with_topic("t");
    let text = shown(&server, "produce t", b"one\ntwo\n");
    assert!(text.contains("Ctrl-D ends\n> one\n> two\n> \n2 records, "), "{text}");
    assert_eq!(server.fine("consume t"), "one\ntwo\n");
}

#[test]
fn the_help_begins_with_what_the_product_is() {
    for option in ["-h", "--help"] {
        let mut help = std::process::Command::new(crate::serving::PROGRAM);
        help.arg(option);
        let text = crate::serving::said(help, b"").fine();
        assert_eq!(text.lines().next(), Some(env!("CARGO_PKG_DESCRIPTION")));
    }
}
