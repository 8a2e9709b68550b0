//! A diagnosis in words and as JSON. Names are bounded; whoever shows them keeps them text.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::cause::catch_up_seconds;
use super::history::Reader;
use super::{Cause, Diagnosis, Member, Partition, sum};
use crate::coordinator::group::beyond_end::shell_word;
use crate::monitor::listing::{bounded, highest};

/// With a longer name no command is given: half of a quoted word is not safe to paste.
const COMMAND_NAME_BYTES_MAX: usize = 1_024;

/// One cause, told by the partition where it weighs most.
pub(super) struct Finding {
    pub explanation: String,
    pub remedy: &'static str,
    pub commands: Vec<String>,
}

type Caused<'a> = (&'a Partition<'a>, Option<Cause>);

impl<'a> Diagnosis<'a> {
    /// For a list of problems; `None` without a cause.
    pub fn sentence(&self) -> Option<String> {
        let cause = self.cause()?;
        let name = bounded(self.group.name);
        let finding = self.finding(cause)?;
        Some(format!("Group {name} lags: {}. {}", cause.label(), finding.explanation))
    }

    /// That sentence with its group and cause.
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
    pub fn summary(&self) -> Value {
        let group = self.group;
        let cause = self.cause();
        let known = group.partitions.iter().filter_map(Partition::lag).reduce(i64::saturating_add);
        let is_known =
            |it: &Partition<'_>| it.lag().is_some() || (it.log.is_some() && it.backlog() == 0);
        let slope = self.history.and_then(|it| it.trend.slope());
        let trend = slope.map(|slope| match slope {
            _ if 0.0 < slope => "rising",
            _ if slope < 0.0 => "falling",
            _ => "steady",
        });
        json!({
            "group": bounded(group.name),
            "share": group.share.is_some(),
            "state": group.state,
            "members": group.members.len(),
            "lag": known.filter(|_| group.partitions.iter().all(is_known)),
            "known_lag": known,
            "beyond_end": group.partitions.iter().any(|it| it.is_beyond_end),
            "cause": cause.map(Cause::name),
            "cause_label": cause.map(Cause::label),
            "trend": trend,
            "lag_per_second": slope,
            "last_commit_age_ms": group.partitions.iter().filter_map(|it| it.commit_age_ms).min(),
        })
    }

    /// Each cause that the group has, with its explanation and remedy.
    pub fn findings(&self) -> Value {
        Value::from_iter(Cause::ALL.into_iter().filter_map(|cause| {
            let Finding { explanation, remedy, commands } = self.finding(cause)?;
            Some(json!({
                "cause": cause.name(),
                "cause_label": cause.label(),
                "explanation": explanation,
                "remedy": remedy,
                "commands": commands,
            }))
        }))
    }

    /// The cause in each partition, in their order.
    pub fn causes(&self) -> &[Option<Cause>] {
        &self.causes
    }

    /// The summary and all details, with at most so many partitions and members, the worst first.
    pub fn details(&self, rows_max: usize) -> Value {
        let rank = |(it, cause): &Caused<'_>| (it.is_beyond_end, cause.is_some(), it.backlog());
        let (partitions, more_partitions) = highest(self.caused(), rows_max, rank);
        let mut own = BTreeMap::<&str, Vec<Caused<'_>>>::new();
        for one in self.caused() {
            own.entry(member_of(one.0).unwrap_or_default()).or_default().push(one);
        }
        let members = self.group.members.iter().enumerate();
        let members = members.map(|(at, it)| (at, own.get(it.id).map_or(&[][..], Vec::as_slice)));
        let (members, more_members) =
            highest(members, rows_max, |(_, own)| sum(own.iter().map(|it| it.0.backlog())));
        let points = self.history.into_iter().flat_map(|history| {
            let point =
                move |(at, lag): (i64, i64)| json!({"age_ms": history.now_ms - at, "lag": lag});
            history.trend.points().map(point)
        });
        let mut all = self.summary();
        all["findings"] = self.findings();
        all["remark"] = json!(self.cause().is_none().then(|| self.remark()));
        all["history"] = Value::from_iter(points);
        all["partitions"] = Value::from_iter(partitions.into_iter().map(partition));
        all["partitions_omitted"] = more_partitions.into();
        all["readers"] =
            Value::from_iter(members.into_iter().map(|(at, own)| self.member(at, own)));
        all["readers_omitted"] = more_members.into();
        all
    }

    /// A share group's member has no lag of its own, and `own` has only its slow records.
    fn member(&self, at: usize, own: &[Caused<'_>]) -> Value {
        let mut row = member(&self.group.members[at], own);
        if let Some(share) = &self.group.share {
            row["partition_count"] = json!(share.assigned.get(at));
            row["lag"] = Value::Null;
        }
        row
    }

    fn caused(&self) -> impl Iterator<Item = Caused<'a>> {
        self.group.partitions.iter().zip(self.causes.iter().copied())
    }

    fn reader(&self, partition: &Partition<'_>) -> Option<&Reader> {
        self.history?.reader(partition)
    }

    /// What can be said of a group without a cause.
    fn remark(&self) -> String {
        let all = &self.group.partitions;
        let waits = all.iter().filter_map(|it| catch_up_seconds(self.reader(it)?));
        let any = |is_so: fn(&Partition<'_>) -> bool| all.iter().any(is_so);
        if let Some(seconds) = waits.reduce(f64::max).filter(|it| 0.0 < *it) {
            return format!("It is catching up, in about {:.0} min.", (seconds / 60.0).ceil());
        }
        let is_share = self.group.share.is_some();
        let lacks_offsets = any(|it| it.committed.is_none() && 0 < it.backlog());
        let remark = match () {
            () if is_share && all.is_empty() => {
                "It has no partitions. Its topics must exist, and so must __share_group_state."
            }
            () if all.is_empty() => "It has committed no offsets, so its lag is unknown.",
            () if any(|it| it.is_beyond_end) => "It skips records: an offset is beyond the end.",
            () if any(|it| it.log.is_none()) => "Some of its partitions do not answer.",
            () if !any(|it| 0 < it.backlog()) => "It has no lag.",
            () if self.history.is_none() => "Its progress is not followed, so no cause is known.",
            () if is_share && lacks_offsets => {
                "Some partitions have no start offset, because no member has fetched from them."
            }
            () if is_share => "Nothing is seen to hold it up. Its lag includes records in work.",
            () if lacks_offsets => {
                "Some partitions have records and no commit yet. A consumer that starts at the end \
                 commits after the next record."
            }
            () => "Nothing is seen to hold it up. Some lag between two commits is normal.",
        };
        remark.to_owned()
    }

    fn finding(&self, cause: Cause) -> Option<Finding> {
        let all = Vec::from_iter(self.caused().filter(|it| it.1 == Some(cause)).map(|it| it.0));
        let Some(&worst) = all.iter().rev().max_by_key(|it| it.backlog()) else {
            let left = self.history?.abandoned.as_ref().filter(|_| cause == Cause::NoMembers)?;
            let topic = &left.topic;
            let number = left.number;
            let place = format!("{topic}-{number}, where the last member left without a commit");
            return Some(self.no_members(&place));
        };
        let mut place = format!("{}-{}", worst.topic, worst.number);
        if 1 < all.len() {
            place += &format!(" and {} more", all.len() - 1);
        }
        Some(match cause {
            Cause::NoMembers => self.no_members(&place),
            Cause::SlowRecord => self.slow_record(worst, all.len() - 1)?,
            Cause::OpenTransaction => open_transaction(worst, &place),
            Cause::UnreadableBucket => Finding {
                explanation: format!("The broker cannot download the next records of {place}."),
                remedy: "The status page and the broker's log name the bucket's problem. The \
                         consumer goes on by itself once that is solved.",
                commands: Vec::new(),
            },
            Cause::StalledPartition => self.stalled(worst, &place)?,
            Cause::SlowConsumer => self.slow(worst)?,
        })
    }

    fn no_members(&self, place: &str) -> Finding {
        let remedy = match self.group.members.is_empty() {
            true => {
                "Start a consumer of the group. If it is no longer used, `uringlog group delete` \
                     removes it."
            }
            false => {
                "Start a consumer that subscribes to the topic. If the group no longer reads it, \
                      `uringlog group delete-offsets` removes its offsets."
            }
        };
        Finding { explanation: format!("Nobody reads {place}."), remedy, commands: Vec::new() }
    }

    fn stalled(&self, worst: &Partition<'_>, place: &str) -> Option<Finding> {
        let history = self.history?;
        let waited = span(history.now_ms - history.track(worst)?.waiting_since?);
        if let Some(share) = &self.group.share {
            return Some(share.stalled(place, &waited));
        }
        let (explanation, remedy) = match worst.committed {
            Some(offset) => (
                format!(
                    "Records have waited for {waited} in {place}; the offset stays at {offset}."
                ),
                "Its consumer has paused the partition, is stuck on a record, or does not commit. \
                 Look at that consumer's log, then resume or restart it.",
            ),
            None => (
                format!("Records have waited for {waited} in {place}; nothing was ever committed."),
                "Its consumer has paused the partition, is stuck on its first record, does not \
                 commit, or began at the end. Look at that consumer's log and settings.",
            ),
        };
        Some(Finding { explanation, remedy, commands: Vec::new() })
    }

    fn slow(&self, worst: &Partition<'_>) -> Option<Finding> {
        let reader = self.reader(worst)?;
        let speed = reader.speed?;
        let who = worst.member.map_or("A consumer".into(), |id| format!("Member {}", bounded(id)));
        let outlook = match catch_up_seconds(reader) {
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
                format!("{who} commits"),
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

fn open_transaction(worst: &Partition<'_>, place: &str) -> Finding {
    let which = worst.transaction.map_or("A transaction".to_owned(), |it| {
        let age = span(it.age_ms);
        match it.id {
            Some(id) => format!("Transaction {}, open for {age},", bounded(id)),
            None => format!("A transaction of producer {}, open for {age},", it.producer_id),
        }
    });
    let stable = worst.log.map_or(0, |it| it.stable);
    let explanation =
        format!("{which} stops read_committed consumers at offset {stable} in {place}.");
    let id = worst.transaction.and_then(|it| it.id);
    let id = id.filter(|it| it.len() <= COMMAND_NAME_BYTES_MAX && !it.contains('\0'));
    let commands = match id {
        Some(id) => {
            // A word that begins with a hyphen would be taken for an option.
            let word =
                format!("{}{}", if id.starts_with('-') { "-- " } else { "" }, shell_word(id));
            ["describe", "abort"].map(|verb| format!("uringlog transaction {verb} {word}")).into()
        }
        None => vec!["uringlog transaction list".to_owned()],
    };
    let remedy = "Let its producer commit, wait for the transaction's timeout, or abort it, which \
                  discards its records.";
    Finding { explanation, remedy, commands }
}

fn partition((it, cause): Caused<'_>) -> Value {
    let transaction = it.transaction.map(
        |it| json!({"id": it.id.map(bounded), "producer_id": it.producer_id, "age_ms": it.age_ms}),
    );
    json!({
        "topic": it.topic,
        "partition": it.number,
        "member": member_of(it).map(bounded),
        "committed_offset": it.committed,
        "done_count": it.done,
        "last_stable_offset": it.log.map(|log| log.stable),
        "high_watermark": it.log.map(|log| log.end),
        "lag": it.lag(),
        "beyond_end": it.is_beyond_end,
        "last_commit_age_ms": it.commit_age_ms,
        "transaction": transaction,
        "cause": cause.map(Cause::name),
        "cause_label": cause.map(Cause::label),
    })
}

/// The member that a partition is assigned to, or that has its slow record.
fn member_of<'a>(partition: &Partition<'a>) -> Option<&'a str> {
    partition.member.or(partition.holder.map(|it| it.member))
}

fn member(member: &Member<'_>, own: &[Caused<'_>]) -> Value {
    let cause = own.iter().filter_map(|it| it.1).min();
    json!({
        "member": bounded(member.id),
        "client_id": bounded(member.client_id),
        "host": bounded(member.host),
        "partition_count": own.len(),
        "lag": own.iter().filter_map(|it| it.0.lag()).reduce(i64::saturating_add),
        "last_commit_age_ms": own.iter().filter_map(|it| it.0.commit_age_ms).min(),
        "cause": cause.map(Cause::name),
        "cause_label": cause.map(Cause::label),
    })
}

/// In the largest unit of which it has two.
pub(super) fn span(ms: i64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "min")];
    let (length, name) = units.into_iter().find(|it| 2 * it.0 <= ms).unwrap_or((1_000, "s"));
    format!("{} {name}", ms / length)
}
