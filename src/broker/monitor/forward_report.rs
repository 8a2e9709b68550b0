//! The forwarder in `/metrics` and `/status`. No health check depends on it.

use std::collections::HashMap;
use std::sync::atomic::Ordering;

use serde_json::{Value, json};

use crate::broker::state::forwarding::{ForwardProblem, Forwarding};
use crate::config::ForwardConfig;
use crate::internals::text::is_unprintable;
use crate::monitor::Monitor;
use crate::monitor::backlog::{self, Backlog};
use crate::monitor::exposition::Exposition;
use crate::monitor::listing::highest;
use crate::monitor::survey::Survey;

/// `/status` names at most this many problems, and counts the others.
const PROBLEMS_MAX: usize = 10;
/// A longer text of a problem is cut, because the hub chooses a part of it.
const TEXT_CHARACTERS_MAX: usize = 2_000;

/// The forwarder at one moment.
pub struct ForwardReport<'a> {
    config: &'a ForwardConfig,
    counters: &'a Forwarding,
    /// The problems with the hub come first.
    problems: Vec<ForwardProblem>,
    backlogs: Vec<Backlog>,
}

impl<'a> ForwardReport<'a> {
    /// Returns `None` if the server forwards nothing.
    pub async fn of(monitor: &'a Monitor, survey: &Survey) -> Option<ForwardReport<'a>> {
        let config = monitor.shared.config.forward.as_ref()?;
        let backlogs = backlog::measure(monitor, survey, config).await;
        let counters = &*monitor.shared.forwarding;
        let (mut problems, of_topics): (Vec<_>, Vec<_>) =
            counters.problems().into_iter().partition(|problem| problem.topic.is_none());
        problems.extend(of_topics);
        Some(ForwardReport { config, counters, problems, backlogs })
    }

    pub fn write(&self, out: &mut Exposition) {
        let Forwarding { records, bytes, skipped_records, .. } = self.counters;
        for (name, help, counter) in [
            ("records", "Records that the hub has acknowledged.", records),
            ("bytes", "Bytes that the hub has acknowledged, as they were sent.", bytes),
            ("skipped_records", "Records that the hub refused, and were skipped.", skipped_records),
        ] {
            let count = counter.load(Ordering::Relaxed);
            out.single(&format!("uringlog_forward_{name}_total"), help, Some(count));
        }
        let help = "Reasons why records are not forwarded; the status page names them.";
        out.single("uringlog_forward_problems", help, Some(self.problems.len()));
        let help = "Age of the oldest record that is next to be forwarded; 0 without a backlog.";
        let age = self.age_ms().map(|ms| ms as f64 / 1_000.0);
        out.single("uringlog_forward_backlog_age_seconds", help, age);
    }

    /// The sentences for the list of problems.
    pub fn sentences(&self) -> Vec<String> {
        let mut sentences = Vec::new();
        for problem in self.problems.iter().take(PROBLEMS_MAX) {
            let subject = match (&problem.topic, problem.partition) {
                (Some(topic), Some(partition)) => format!("Forwarding of {topic}-{partition}"),
                (Some(topic), None) => format!("Forwarding of topic {topic}"),
                (None, _) => "Forwarding".to_owned(),
            };
            let cause = plain(problem.cause.trim_end_matches('.'));
            sentences.push(format!("{subject} waits: {cause}; {}", plain(&problem.remedy)));
        }
        if let omitted @ 1.. = self.problems.len().saturating_sub(PROBLEMS_MAX) {
            sentences.push(format!("Further problems of forwarding: {omitted}."));
        }
        sentences
    }

    /// The field `forward`. It lists at most `rows_max` of the partitions that `is_wanted` accepts:
    /// first those with a problem, and then those with the largest backlogs.
    pub fn json(&self, is_wanted: impl Fn(&Backlog) -> bool, rows_max: usize) -> Value {
        let mut problems = HashMap::new();
        for problem in &self.problems {
            problems.insert((problem.topic.as_deref(), problem.partition), problem);
        }
        let problem_of = |backlog: &Backlog| {
            let topic = Some(backlog.topic.as_str());
            let of_partition = problems.get(&(topic, Some(backlog.partition.0.cast_signed())));
            of_partition.or(problems.get(&(topic, None))).map(|problem| problem_json(problem))
        };
        let wanted = self.backlogs.iter().filter(|backlog| is_wanted(backlog));
        let (listed, omitted) =
            highest(wanted, rows_max, |backlog| (problem_of(backlog).is_some(), backlog.bytes));
        let row = |backlog: &Backlog| {
            json!({
                "topic": backlog.topic.as_str(),
                "partition": backlog.partition.0,
                "backlog_offsets": backlog.offsets,
                "backlog_bytes": backlog.bytes,
                "backlog_age_ms": backlog.age_ms,
                "problem": problem_of(backlog),
            })
        };

        let last_success_ms = self.counters.last_success_ms.load(Ordering::Relaxed);
        let bytes: Option<u64> = self.backlogs.iter().map(|backlog| backlog.bytes).sum();
        json!({
            "hub": self.config.bootstrap.join(","),
            "last_success_ms": (last_success_ms != 0).then_some(last_success_ms),
            "records": self.counters.records.load(Ordering::Relaxed),
            "bytes": self.counters.bytes.load(Ordering::Relaxed),
            "skipped_records": self.counters.skipped_records.load(Ordering::Relaxed),
            "backlog_bytes": bytes,
            "backlog_age_ms": self.age_ms(),
            "problem_count": self.problems.len(),
            "problems": Value::from_iter(self.problems.iter().take(PROBLEMS_MAX).map(problem_json)),
            "partition_count": self.backlogs.len(),
            "partitions": Value::from_iter(listed.into_iter().map(row)),
            "partitions_omitted": omitted,
        })
    }

    /// The largest known age. It is 0 only if all backlogs are known to be empty.
    fn age_ms(&self) -> Option<i64> {
        let oldest = self.backlogs.iter().filter_map(|backlog| backlog.age_ms).max().unwrap_or(0);
        let is_complete = self.backlogs.iter().all(|backlog| backlog.age_ms.is_some());
        (0 < oldest || is_complete).then_some(oldest)
    }
}

fn problem_json(problem: &ForwardProblem) -> Value {
    json!({
        "topic": problem.topic,
        "partition": problem.partition,
        "cause": plain(&problem.cause),
        "remedy": plain(&problem.remedy),
    })
}

/// Shortens a text, and escapes the characters that control a terminal or the text's direction.
fn plain(text: &str) -> String {
    let mut plain = String::new();
    for character in text.chars().take(TEXT_CHARACTERS_MAX) {
        if is_unprintable(character) {
            plain.extend(character.escape_default());
        } else {
            plain.push(character);
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_words_of_a_hub_are_short_and_control_no_terminal() {
        assert_eq!(plain("<b>出\n\u{1b}[2J\u{202e}"), r"<b>出\n\u{1b}[2J\u{202e}");
        assert_eq!(plain(&"出".repeat(9_000)).chars().count(), TEXT_CHARACTERS_MAX);
    }
}
