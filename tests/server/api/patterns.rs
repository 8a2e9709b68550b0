//! Patterns of subscriptions and of ListTransactions, against the answers of Kafka's RE2/J.

use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, FindCoordinatorRequest, GroupId};
use uringlog::coordinator::pattern::{PATTERN_DEPTH_MAX, Pattern, PatternError, Subject};
use uringlog::wire::error::ErrorCode;

use crate::support::client::text;
use crate::support::process::Launch;
use crate::support::wait;

/// Written by `tests/data/patterns/Judge.java`, which describes the lines.
const ANSWERS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/patterns/re2j.txt");

fn verdict(text: &str, subject: Subject, names: &[&str]) -> String {
    let Ok(mut pattern) = Pattern::new(text, subject) else { return "refused".to_owned() };
    let mark = |name: &&str| if pattern.matches(name).expect("it is quick") { 'x' } else { '.' };
    names.iter().map(mark).collect()
}

#[test]
fn patterns_mean_what_they_mean_to_re2j() {
    let answers = std::fs::read_to_string(ANSWERS).expect("it is in the repository");
    let mut lines = answers.lines();
    let names: Vec<&str> = lines.next().expect("the names").split(' ').collect();
    let topics: Vec<&str> = names.iter().copied().take_while(|name| name.is_ascii()).collect();
    let mut differences = Vec::new();
    for line in lines {
        let (expected, text) = line.split_once(' ').expect("a verdict and a pattern");
        let for_topics = verdict(text, Subject::TopicName, &topics);
        let for_texts = verdict(text, Subject::Text, &names);
        if !expected.starts_with(&for_topics) || expected != for_texts {
            differences.push(format!("{line}\n{for_topics}\n{for_texts}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n\n"));
}

#[test]
fn large_counts_are_taken_for_topic_names() {
    let longest = "a".repeat(249);
    for (text, expected) in [
        (r"\pL{249}", "x."),
        (r"(a{1000}){1000}|b", ".x"),
        (r"(.{0,1000}){0,1000}", "xx"),
        (r"a{0,248}", ".."),
        (r"(\w{1,64}\.?){1,20}", "xx"),
    ] {
        assert_eq!(verdict(text, Subject::TopicName, &[&longest, "b"]), expected, "{text}");
    }
}

#[test]
fn size_depth_and_work_are_limited() {
    let refusal = |text: &str, subject| Pattern::new(text, subject).err();
    let nested = |depth| "(b|a".repeat(depth) + &")*".repeat(depth);
    assert_eq!(refusal(&nested(PATTERN_DEPTH_MAX), Subject::TopicName), None);
    for (text, subject) in [
        (nested(PATTERN_DEPTH_MAX + 1), Subject::TopicName),
        ("((a?){1000}){1000}".to_owned(), Subject::TopicName),
        (r"(?i)\p{Any}".repeat(2_000), Subject::Text),
        ("a".repeat(32_768), Subject::Text),
    ] {
        assert_eq!(refusal(&text, subject), Some(PatternError::TooLarge), "{text}");
    }
    // Each sequence of digits leads to a state of its own, which the many letters make large.
    let letters: String = ('a'..='z').chain('A'..='Z').chain('0'..='9').collect();
    let text = format!(".*1.{{24}}|{letters}");
    let mut pattern = Pattern::new(&text, Subject::TopicName).expect("it is small");
    let mut names = (0..5_000_u64).map(|number| format!("{:b}", number * 0x9e37_79b9_7f4b));
    assert!(names.any(|name| pattern.matches(&name) == Err(PatternError::TooSlow)));
}

#[test]
fn a_refused_pattern_is_logged_with_its_reason() {
    let broker = Launch::new("uring").set("offsets.topic.num.partitions=2").start();
    let mut client = broker.connect();
    let find = FindCoordinatorRequest::default().with_coordinator_keys(vec![text("g")]);
    wait::until("a coordinator", || client.call(&find, 4).coordinators[0].error_code == 0);
    let join = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text("g")))
        .with_member_id(text("m"))
        .with_rebalance_timeout_ms(10_000)
        .with_subscribed_topic_regex(Some(text("[a")))
        .with_topic_partitions(Some(Vec::new()));
    let refused = ErrorCode::InvalidRegularExpression.to_wire();
    wait::until("the refusal", || client.call(&join, 1).error_code == refused);
    let line = "group g: the pattern [a is refused: missing closing ]";
    wait::until("the log line", || broker.output().contains(line));
}
