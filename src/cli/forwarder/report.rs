//! Tells the operator what the forwarder does. The log gets only changes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::trouble::Trouble;
use crate::broker::state::forwarding::{ForwardProblem, Forwarding};
use crate::client::TopicPartition;
use crate::config::{Exclusion, FORWARD_GROUP};
use crate::forward::{Contents, Loss, Verdict};
use crate::inspect::words::plural;
use crate::logger;
use crate::shard::now;
use crate::units::u64_of;

/// The log gets at most so many warnings in a period, however many partitions or records fail.
const WARNINGS_MAX: u32 = 20;
const PERIOD_MS: i64 = 60_000;

/// Two problems are the same if these parts are. Causes may name times and addresses that change.
type Identity = (Option<String>, Option<i32>, String);

pub(super) struct Report {
    status: Arc<Forwarding>,
    logged: BTreeSet<Identity>,
    period_start_ms: i64,
    warnings: u32,
}

impl Report {
    pub fn new(status: Arc<Forwarding>) -> Report {
        Report { status, logged: BTreeSet::new(), period_start_ms: 0, warnings: 0 }
    }

    pub fn forwarded(&self, batch: &Contents) {
        self.status.records.fetch_add(u64::from(batch.records.unsigned_abs()), Ordering::Relaxed);
        self.status.bytes.fetch_add(u64_of(batch.sent_bytes), Ordering::Relaxed);
        self.status.last_success_ms.store(now().0, Ordering::Relaxed);
    }

    pub fn skipped(&mut self, at: &TopicPartition, offset: i64, cause: &str) {
        self.status.skipped_records.fetch_add(1, Ordering::Relaxed);
        self.warn(
            at,
            &format!("skipped the record at offset {offset}, which the hub refuses: {cause}"),
        );
    }

    /// Reports that so many records from `offset` on may be at the hub twice, for this reason.
    pub fn possible_repeats(&mut self, at: &TopicPartition, offset: i64, records: i32, why: &str) {
        self.status.possible_repeats.fetch_add(records.unsigned_abs().into(), Ordering::Relaxed);
        let records = plural(records, "record");
        self.warn(at, &format!("the hub may get {records} from offset {offset} on twice: {why}"));
    }

    pub fn verdict(&mut self, at: &TopicPartition, verdict: Verdict) {
        match verdict {
            Verdict::Unproven(records @ 1..) => {
                self.status.lost_records.fetch_add(records.unsigned_abs(), Ordering::Relaxed);
                let text = format!(
                    "the hub may have lost the last {} or more; only with the right to read the \
                     topic could the forwarder tell, and send them again",
                    plural(records, "record")
                );
                self.warn(at, &text);
            }
            Verdict::Lost(Loss { kept, records, deleted, resume: Some(offset) }) => {
                let resent = records - deleted;
                let repeats = kept.possible_repeats;
                self.status.resent_records.fetch_add(resent.unsigned_abs(), Ordering::Relaxed);
                self.status.lost_records.fetch_add(deleted.unsigned_abs(), Ordering::Relaxed);
                self.status.possible_repeats.fetch_add(repeats.unsigned_abs(), Ordering::Relaxed);
                let mut text = format!(
                    "the hub has lost {} that it had acknowledged, so forwarding goes back to \
                     offset {offset}",
                    plural(records, "record")
                );
                if 0 < deleted {
                    text += &format!(". This server has deleted {deleted} of them too");
                }
                if 0 < repeats {
                    text += &format!(". The hub may get {repeats} twice");
                }
                self.warn(at, &text);
            }
            Verdict::Intact | Verdict::Unproven(_) | Verdict::Lost(_) => {}
        }
    }

    /// Names a topic that stays behind. `has_position` says that it was forwarded earlier.
    pub fn excluded(&self, topic: &str, exclusion: Exclusion, has_position: bool) {
        let remedy = exclusion.remedy();
        if has_position {
            logger::warn!(
                "the topic {topic} was forwarded earlier but is excluded now, so the hub gets no \
                 more of its records, and retention does not wait for them. To forward it, \
                 {remedy}. Otherwise give them up, which ends this warning: uringlog group \
                 delete-offsets {FORWARD_GROUP} --topic={topic}"
            );
        } else if exclusion == Exclusion::ToolState {
            logger::warn!(
                "the topic {topic} is not forwarded, because its name is that of a tool's own \
                 state. To forward it, {remedy}"
            );
        }
    }

    /// Replaces the problems, and logs those that are new or have ended.
    pub fn problems(&mut self, problems: Vec<ForwardProblem>) {
        let mut current = BTreeSet::new();
        for problem in &problems {
            let identity = (problem.topic.clone(), problem.partition, problem.remedy.clone());
            if current.insert(identity.clone()) && !self.logged.contains(&identity) {
                let text = format!("{}; {}", problem.cause, problem.remedy);
                self.log(&subject(problem.topic.as_deref(), problem.partition), &text);
            }
        }
        if current.is_empty() && !self.logged.is_empty() {
            logger::warn!("forwarding has no problem any more");
        }
        self.logged = current;
        self.status.report(problems);
    }

    pub fn warn(&mut self, at: &TopicPartition, text: &str) {
        self.log(&subject(Some(&at.topic), Some(at.partition)), text);
    }

    fn log(&mut self, subject: &str, text: &str) {
        let now_ms = now().0;
        if !(0..PERIOD_MS).contains(&(now_ms - self.period_start_ms)) {
            self.period_start_ms = now_ms;
            self.warnings = 0;
        }
        self.warnings = self.warnings.saturating_add(1);
        if self.warnings <= WARNINGS_MAX {
            logger::warn!("{subject}: {}", text.replace(char::is_control, " "));
        } else if self.warnings == WARNINGS_MAX + 1 {
            logger::warn!(
                "forwarding: further warnings are left out for a minute; the status page has all \
                 problems, and the metrics forward_* count all skipped, lost and repeated records"
            );
        }
    }
}

pub(super) fn problem(topic: Option<&str>, trouble: Trouble) -> ForwardProblem {
    let Trouble { cause, remedy, .. } = trouble;
    let topic = topic.map(str::to_owned);
    ForwardProblem { topic, partition: None, cause, remedy, obstacle: None }
}

fn subject(topic: Option<&str>, partition: Option<i32>) -> String {
    match (topic, partition) {
        (Some(topic), Some(partition)) => format!("forwarding {topic}-{partition}"),
        (Some(topic), None) => format!("forwarding topic {topic}"),
        (None, _) => "forwarding".to_owned(),
    }
}
