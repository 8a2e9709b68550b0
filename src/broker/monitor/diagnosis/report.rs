//! Puts a diagnosis into words and JSON. The names that clients chose are shortened here, but the
//! program that shows them must still treat them as plain text.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::cause::catch_up_seconds;
use super::history::{Abandoned, MemberHistory};
use super::{Cause, Diagnosis, Member, Partition, Transaction, saturating_sum, stall};
use crate::internals::shell::{fits_argument, shell_command};
use crate::monitor::listing::{and_more, bounded, highest};

/// No command is suggested for a longer name.
const COMMAND_NAME_BYTES_MAX: usize = 1_024;

/// The report on one cause. It is based on the partition with the largest backlog among those that
/// have the cause, or for a stall on the one in which the consumer is most likely stuck.
pub(super) struct Finding {
    pub explanation: String,
    pub remedy: &'static str,
    pub commands: Vec<String>,
}

/// A partition with the cause of the group's lag in it.
#[derive(Clone, Copy)]
struct DiagnosedPartition<'a> {
    partition: &'a Partition<'a>,
    cause: Option<Cause>,
}

impl<'a> Diagnosis<'a> {
    /// The sentence for a list of problems, or `None` if no cause is known.
    pub fn sentence(&self) -> Option<String> {
        let cause = self.cause()?;
        let name = bounded(self.group.name);
        let finding = self.finding(cause)?;
        Some(format!("Group {name} lags: {}. {}", cause.label(), finding.explanation))
    }

    /// The [sentence](Diagnosis::sentence) as JSON, with the group's name and the cause.
    pub fn problem(&self) -> Option<Value> {
        let cause = self.cause()?;
        Some(json!({
            "group": bounded(self.group.name),
            "cause": cause.name(),
            "cause_label": cause.label(),
            "problem": self.sentence(),
        }))
    }

    /// For a list of groups.
    /// The group's row in a list of groups.
    pub fn summary(&self) -> Value {
        let group = self.group;
        let partitions = &group.partitions;
        let cause = self.cause();

        let known_lag = partitions.iter().filter_map(Partition::lag).reduce(i64::saturating_add);
        let is_lag_complete = partitions.iter().all(|partition| {
            let is_empty = partition.log.is_some() && partition.backlog() == 0;
            partition.lag().is_some() || is_empty
        });
        let lag = if is_lag_complete { known_lag } else { None };
        let slope = self.history.and_then(|history| history.slope(group));
        let last_commit_age_ms =
            partitions.iter().filter_map(|partition| partition.commit_age_ms).min();
        json!({
            "group": bounded(group.name),
            "share": group.share.is_some(),
            "state": group.state,
            "members": group.members.len(),
            "lag": lag,
            "known_lag": known_lag,
            "beyond_end": partitions.iter().any(|partition| partition.is_beyond_end),
            "cause": cause.map(Cause::name),
            "cause_label": cause.map(Cause::label),
            "trend": slope.map(trend_name),
            "lag_per_second": slope,
            "last_commit_age_ms": last_commit_age_ms,
        })
    }

    /// Each cause that the group has, with its explanation and remedy.
    /// Each cause that the group has, with its explanation and remedy.
    pub fn findings(&self) -> Value {
        let mut findings = Vec::new();
        for cause in Cause::ALL {
            let Some(finding) = self.finding(cause) else { continue };
            findings.push(json!({
                "cause": cause.name(),
                "cause_label": cause.label(),
                "explanation": finding.explanation,
                "remedy": finding.remedy,
                "commands": finding.commands,
            }));
        }
        findings.into()
    }

    /// The cause in each partition, in the order of the group's partitions.
    pub fn causes(&self) -> &[Option<Cause>] {
        &self.causes
    }

    /// The summary and all details, with at most so many partitions and members, the worst first.
    /// The summary and all details. At most `rows_max` partitions and as many members are listed,
    /// the worst first.
    pub fn details(&self, rows_max: usize) -> Value {
        let (partitions, partitions_omitted) = highest(self.partitions(), rows_max, |diagnosed| {
            let partition = diagnosed.partition;
            (partition.is_beyond_end, diagnosed.cause.is_some(), partition.backlog())
        });
        let (members, members_omitted) = self.worst_members(rows_max);
        let remark = if self.cause().is_none() { Some(self.remark()) } else { None };

        let mut details = self.summary();
        details["findings"] = self.findings();
        details["remark"] = json!(remark);
        details["history"] = self.lag_history();
        details["partitions"] = partitions.into_iter().map(partition_json).collect();
        details["partitions_omitted"] = partitions_omitted.into();
        details["readers"] = members;
        details["readers_omitted"] = members_omitted.into();
        details
    }

    /// The recent lags, the oldest first.
    fn lag_history(&self) -> Value {
        let mut points = Vec::new();
        if let Some(history) = self.history {
            for point in history.trend.points() {
                points.push(json!({"age_ms": history.now_ms - point.time_ms, "lag": point.lag}));
            }
        }
        points.into()
    }

    /// Lists the `rows_max` members with the largest backlogs, and counts the others.
    fn worst_members(&self, rows_max: usize) -> (Value, usize) {
        let mut partitions_by_member = BTreeMap::<&str, Vec<DiagnosedPartition<'_>>>::new();
        for diagnosed in self.partitions() {
            let id = member_of(diagnosed.partition).unwrap_or_default();
            partitions_by_member.entry(id).or_default().push(diagnosed);
        }
        let partitions_of = |index: usize| {
            let partitions = partitions_by_member.get(self.group.members[index].id);
            partitions.map(Vec::as_slice).unwrap_or_default()
        };

        let (worst, omitted) = highest(0..self.group.members.len(), rows_max, |&index| {
            saturating_sum(
                partitions_of(index).iter().map(|diagnosed| diagnosed.partition.backlog()),
            )
        });
        let rows = worst.into_iter().map(|index| self.member_row(index, partitions_of(index)));
        (rows.collect(), omitted)
    }

    /// A share group's member has no lag of its own, and `own` has only its slow records.
    /// Describes the member at this index. In a share group a member has no lag of its own, and
    /// `partitions` has only those in which the member holds a slow record.
    fn member_row(&self, index: usize, partitions: &[DiagnosedPartition<'_>]) -> Value {
        let mut row = member_json(&self.group.members[index], partitions);
        if let Some(share) = &self.group.share {
            row["partition_count"] = json!(share.assigned.get(index));
            row["lag"] = Value::Null;
        }
        row
    }

    fn partitions(&self) -> impl Iterator<Item = DiagnosedPartition<'a>> {
        let partitions = self.group.partitions.iter().zip(&self.causes);
        partitions.map(|(partition, &cause)| DiagnosedPartition { partition, cause })
    }

    fn member_history(&self, partition: &Partition<'_>) -> Option<&MemberHistory> {
        self.history?.of_member(partition)
    }

    /// What can be said of a group without a cause.
    /// Describes the state of a group for which no cause is known.
    fn remark(&self) -> String {
        if self.group.is_forwarder() {
            return "It holds the forwarder's positions, and has no members. While the server \
                    forwards, the section Forwarding shows the backlog and any problem."
                .to_owned();
        }
        let partitions = &self.group.partitions;
        let longest_catch_up = partitions
            .iter()
            .filter_map(|partition| catch_up_seconds(self.member_history(partition)?))
            .reduce(f64::max);
        if let Some(seconds) = longest_catch_up
            && 0.0 < seconds
        {
            return format!("It is catching up, in about {:.0} min.", (seconds / 60.0).ceil());
        }

        let is_share = self.group.share.is_some();
        let lacks_offsets = partitions
            .iter()
            .any(|partition| partition.committed.is_none() && 0 < partition.backlog());
        let remark = if is_share && partitions.is_empty() {
            "It has no partitions. Its topics must exist, and so must __share_group_state."
        } else if partitions.is_empty() {
            "It has committed no offsets, so its lag is unknown."
        } else if partitions.iter().any(|partition| partition.is_beyond_end) {
            "It skips records: an offset is beyond the end."
        } else if partitions.iter().any(|partition| partition.log.is_none()) {
            "Some of its partitions do not answer."
        } else if partitions.iter().all(|partition| partition.backlog() == 0) {
            "It has no lag."
        } else if self.history.is_none() {
            "Its progress is not followed, so no cause is known."
        } else if is_share && lacks_offsets {
            "Some partitions have no start offset, because no member has fetched from them."
        } else if is_share {
            "Nothing is seen to hold it up. Its lag includes records in work."
        } else if lacks_offsets {
            "Some partitions have records and no commit yet. A consumer that starts at the end \
             commits after the next record."
        } else {
            "Nothing is seen to hold it up. Some lag between two commits is normal."
        };
        remark.to_owned()
    }

    /// Reports on a cause, or returns `None` if the group does not have it.
    fn finding(&self, cause: Cause) -> Option<Finding> {
        let affected: Vec<_> = self
            .partitions()
            .filter(|diagnosed| diagnosed.cause == Some(cause))
            .map(|diagnosed| diagnosed.partition)
            .collect();
        // `max_by_key` returns the last of equal items, so `rev` makes the first partition win.
        let Some(&worst) = affected.iter().rev().max_by_key(|partition| partition.backlog()) else {
            return if cause == Cause::NoMembers { self.abandoned_finding() } else { None };
        };

        let others = affected.len() - 1;
        let place = format!("{}-{}{}", worst.topic, worst.number, and_more(others));
        Some(match cause {
            Cause::NoMembers => self.no_members_finding(worst.topic, &place),
            Cause::SlowRecord => self.slow_record_finding(worst, others)?,
            Cause::OpenTransaction => open_transaction_finding(worst, &place),
            Cause::UnreadableBucket => Finding {
                explanation: format!("The broker cannot download the next records of {place}."),
                remedy: "The status page and the broker's log name the bucket's problem. The \
                         consumer goes on by itself once that is solved.",
                commands: Vec::new(),
            },
            Cause::StalledPartition => match &self.group.share {
                Some(share) => {
                    let history = self.history?;
                    let waited_ms = history.now_ms - history.of_partition(worst)?.waiting_since?;
                    share.stall_finding(&place, &format_duration(waited_ms))
                }
                None => stall::finding(self.group, self.history?, affected)?,
            },
            Cause::SlowConsumer => self.slow_consumer_finding(worst)?,
        })
    }

    /// Reports a partition that was stalled when the last member left. Only the history knows of
    /// it.
    fn abandoned_finding(&self) -> Option<Finding> {
        let Abandoned { topic, number, .. } = self.history?.abandoned.as_ref()?;
        let place = format!("{topic}-{number}, where the last member left without a commit");
        Some(self.no_members_finding(topic, &place))
    }

    fn no_members_finding(&self, topic: &str, place: &str) -> Finding {
        let name = self.group.name;
        let (remedy, command) = if self.group.members.is_empty() {
            (
                "Start a consumer of the group. If the group is no longer used, delete it.",
                shell_command("group delete", name, ""),
            )
        } else {
            (
                "Start a consumer that subscribes to the topic. If the group no longer reads it, \
                 delete its offsets there.",
                shell_command("group delete-offsets", name, &format!(" --topic={topic}")),
            )
        };
        let commands =
            Vec::from_iter(fits_argument(name, COMMAND_NAME_BYTES_MAX).then_some(command));
        Finding { explanation: format!("Nobody reads {place}."), remedy, commands }
    }

    fn slow_consumer_finding(&self, worst: &Partition<'_>) -> Option<Finding> {
        let member = self.member_history(worst)?;
        let speed = member.speed?;
        let consumer =
            worst.member.map_or("A consumer".into(), |id| format!("Member {}", bounded(id)));
        let outlook = match catch_up_seconds(member) {
            Some(seconds) if seconds < 7_200.0 => {
                format!("needs {:.0} min to catch up", seconds / 60.0)
            }
            Some(seconds) => format!("needs {:.1} hours to catch up", seconds / 3_600.0),
            None => "does not catch up".to_owned(),
        };
        let (subject, remedy) = match self.group.share {
            Some(_) => (
                "The group finishes".to_owned(),
                "Make its work on each record faster, or add consumers. If some of them get no \
                 records, lower their max.poll.records.",
            ),
            None => (
                format!("{consumer} commits"),
                "Make its work on each record faster, or add consumers: up to one for each \
                 partition.",
            ),
        };
        let explanation = format!(
            "{subject} {:.1} records/s while {:.1} arrive, and {outlook}.",
            speed.read, speed.arrived
        );
        Some(Finding { explanation, remedy, commands: Vec::new() })
    }
}

fn trend_name(slope: f64) -> &'static str {
    if 0.0 < slope {
        "rising"
    } else if slope < 0.0 {
        "falling"
    } else {
        "steady"
    }
}

fn open_transaction_finding(worst: &Partition<'_>, place: &str) -> Finding {
    let subject = match worst.transaction {
        Some(Transaction { id, producer_id, age_ms }) => {
            let age = format_duration(age_ms);
            match id {
                Some(id) => format!("Transaction {}, open for {age},", bounded(id)),
                None => format!("A transaction of producer {producer_id}, open for {age},"),
            }
        }
        None => "A transaction".to_owned(),
    };
    let stable = worst.log.map_or(0, |log| log.stable);
    let explanation =
        format!("{subject} stops read_committed consumers at offset {stable} in {place}.");

    let commands = match worst.transaction.and_then(|transaction| transaction.id) {
        Some(id) if fits_argument(id, COMMAND_NAME_BYTES_MAX) => vec![
            shell_command("transaction describe", id, ""),
            shell_command("transaction abort", id, ""),
        ],
        _ => vec!["uringlog transaction list".to_owned()],
    };
    let remedy = "Let its producer commit, wait for the transaction's timeout, or abort it, which \
                  discards its records.";
    Finding { explanation, remedy, commands }
}

fn partition_json(diagnosed: DiagnosedPartition<'_>) -> Value {
    let DiagnosedPartition { partition, cause } = diagnosed;
    let transaction = partition.transaction.map(|transaction| {
        json!({
            "id": transaction.id.map(bounded),
            "producer_id": transaction.producer_id,
            "age_ms": transaction.age_ms,
        })
    });
    json!({
        "topic": partition.topic,
        "partition": partition.number,
        "member": member_of(partition).map(bounded),
        "committed_offset": partition.committed,
        "done_count": partition.done,
        "last_stable_offset": partition.log.map(|log| log.stable),
        "high_watermark": partition.log.map(|log| log.end),
        "lag": partition.lag(),
        "beyond_end": partition.is_beyond_end,
        "last_commit_age_ms": partition.commit_age_ms,
        "transaction": transaction,
        "cause": cause.map(Cause::name),
        "cause_label": cause.map(Cause::label),
    })
}

/// The member that a partition is assigned to, or that has its slow record.
fn member_of<'a>(partition: &Partition<'a>) -> Option<&'a str> {
    partition.member.or(partition.slow_lock.map(|slow_lock| slow_lock.member))
}

fn member_json(member: &Member<'_>, partitions: &[DiagnosedPartition<'_>]) -> Value {
    let cause = partitions.iter().filter_map(|diagnosed| diagnosed.cause).min();
    let lags = partitions.iter().filter_map(|diagnosed| diagnosed.partition.lag());
    let commit_ages_ms =
        partitions.iter().filter_map(|diagnosed| diagnosed.partition.commit_age_ms);
    json!({
        "member": bounded(member.id),
        "client_id": bounded(member.client_id),
        "host": bounded(member.host),
        "partition_count": partitions.len(),
        "lag": lags.reduce(i64::saturating_add),
        "last_commit_age_ms": commit_ages_ms.min(),
        "cause": cause.map(Cause::name),
        "cause_label": cause.map(Cause::label),
    })
}

/// Formats a duration in the largest unit that fits into it at least twice.
pub(super) fn format_duration(ms: i64) -> String {
    for (unit_ms, unit) in [(86_400_000, "d"), (3_600_000, "h"), (60_000, "min")] {
        if 2 * unit_ms <= ms {
            return format!("{} {unit}", ms / unit_ms);
        }
    }
    format!("{} s", ms / 1_000)
}
