//! `uringlog group reset`: plans a group's new offsets, shows their effects, and sets them.

use std::collections::BTreeMap;
use std::io::Write;

use serde_json::{Value, json};

use super::selection::{Selection, parse_plan};
use super::share;
use crate::cli::args::group::Reset;
use crate::cli::command::CommandError;
use crate::cli::forward::preview::{Backlogs, GivenUp};
use crate::cli::output::{self, Cell, Output, Table, Tone, left, right};
use crate::cli::{misspelt, topic};
use crate::client::{
    Asker, Client, ClientError, Committed, FoundOffset, GroupDescription, TopicPartition, timestamp,
};
use crate::internals::shell::shell_word;
use crate::query::time;
use crate::sorting::DynSort;

/// The place to which a partition is reset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Goal {
    Earliest,
    Latest,
    Current,
    Offset(i64),
    /// The first record of this time or later.
    Time(i64),
    Shift(i64),
}

/// The offsets of a partition from which its target follows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct PartitionOffsets {
    log_start: i64,
    high_watermark: i64,
    committed: Option<i64>,
    /// The offset of the first record at or after the goal's time, if there is such a record.
    by_time: Option<i64>,
}

/// The change of one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
struct PlannedReset {
    at: TopicPartition,
    before: Option<i64>,
    after: i64,
    /// The reason why the new offset differs from the goal. It is empty if they agree.
    note: &'static str,
    effect: Effect,
}

/// The effect of a reset on the records that a share group has finished.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Effect {
    /// The group is a consumer group, whose offset is its whole progress.
    OffsetOnly,
    /// The partition is left alone, and so keeps its finished records.
    Unchanged,
    /// At most this many finished records are delivered again. The protocol does not tell which
    /// they are.
    Repeats(i64),
    /// The group has no start offset, because it has never fetched or has lost its state.
    MayRepeat,
}

/// A group's progress before the reset.
#[derive(Default)]
struct Progress {
    is_share: bool,
    /// The partitions that the group lists, in the order of their topics.
    partitions: Vec<TopicPartition>,
    offsets: BTreeMap<TopicPartition, i64>,
    /// A share group's lags. Each counts the unfinished offsets from the start offset on.
    lags: BTreeMap<TopicPartition, i64>,
}

impl Progress {
    fn effect(&self, at: &TopicPartition, goal: Goal, end: i64, after: i64) -> Effect {
        if !self.is_share {
            return Effect::OffsetOnly;
        }
        let Some(&start) = self.offsets.get(at) else {
            let may_repeat = after < end && self.partitions.contains(at);
            return if may_repeat { Effect::MayRepeat } else { Effect::Repeats(0) };
        };
        if matches!(goal, Goal::Current | Goal::Shift(0)) && start <= end {
            return Effect::Unchanged;
        }
        let unfinished = self.lags.get(at).copied().unwrap_or(0);
        let done = (end - start).saturating_sub(unfinished).max(0);
        let rewound = (start - after).max(0);
        Effect::Repeats(rewound.saturating_add(done).min(end - after).max(0))
    }
}

impl PlannedReset {
    /// The greatest number of finished records that are delivered again, if it is known.
    fn repeated(&self) -> Option<i64> {
        match self.effect {
            Effect::Unchanged => Some(0),
            Effect::Repeats(records) => Some(records),
            Effect::OffsetOnly | Effect::MayRepeat => None,
        }
    }

    /// The note and the effect in words.
    fn remarks(&self) -> String {
        let effect = match self.effect {
            Effect::OffsetOnly | Effect::Repeats(0) => return self.note.to_owned(),
            Effect::Unchanged => "left as it is".to_owned(),
            Effect::Repeats(records) => format!("repeats up to {}", finished(records)),
            Effect::MayRepeat => "no progress is stored, so any finished records repeat".to_owned(),
        };
        if self.note.is_empty() { effect } else { format!("{}; {effect}", self.note) }
    }
}

fn finished(records: i64) -> String {
    if records == 1 {
        "1 finished record".to_owned()
    } else {
        format!("{records} finished records")
    }
}

const BELOW_START: &str = "wanted is below the log start";
const BEYOND_END: &str = "wanted is beyond the high watermark";
const NO_RECORD: &str = "no record is that young";
const NEVER_COMMITTED: &str = "nothing was committed";

/// Resolves a goal to an offset between the log start offset and the high watermark. Returns the
/// offset with a note on any adjustment, or else the reason why there is no such offset.
fn target(goal: Goal, known: PartitionOffsets) -> Result<(i64, &'static str), &'static str> {
    let requested = match goal {
        Goal::Earliest => known.log_start,
        Goal::Latest => known.high_watermark,
        Goal::Current => match known.committed {
            Some(committed) => committed,
            // Kafka's tool also falls back to the end.
            None => return Ok((known.high_watermark, NEVER_COMMITTED)),
        },
        Goal::Offset(offset) => offset,
        Goal::Time(_) => match known.by_time {
            Some(offset) => offset,
            None => return Ok((known.high_watermark, NO_RECORD)),
        },
        Goal::Shift(by) => {
            let committed = known.committed.ok_or("there is no committed offset to shift")?;
            committed.saturating_add(by)
        }
    };
    Ok(if requested < known.log_start {
        (known.log_start, BELOW_START)
    } else if requested > known.high_watermark {
        (known.high_watermark, BEYOND_END)
    } else {
        (requested, "")
    })
}

/// Checks that a group has no members, so that a tool may set its offsets.
///
/// # Errors
/// [`CommandError::Usage`] if the group has members, whose commits would overwrite the new offsets.
pub(super) fn check_idle(group: &GroupDescription) -> Result<(), CommandError> {
    if !group.has_members() {
        return Ok(());
    }
    let id = &group.id;
    let state = &group.state;
    let members = match group.members.len() {
        1 => "a member".to_owned(),
        count => format!("{count} members"),
    };
    Err(CommandError::Usage(format!(
        "group {id:?} is {state}: it has {members} and would go on from where it is; stop them \
         first (`uringlog group members {}{}` shows them)",
        if id.starts_with('-') { "-- " } else { "" },
        shell_word(id)
    )))
}

/// Runs the command.
///
/// # Errors
/// [`CommandError`].
pub(super) async fn run<W: Write>(
    client: &Client,
    options: &Reset,
    output: &Output,
    out: &mut W,
) -> Result<(), CommandError> {
    let is_share = check_group(client, options).await?;
    let progress = if is_share {
        share_progress(client, options).await?
    } else {
        consumer_progress(client, &options.group).await?
    };
    let goals = goals(client, options, progress.partitions.clone()).await?;
    if goals.is_empty() {
        let text = format!(
            "group {:?} has no offsets, so there is nothing to reset; name topics with --topic",
            options.group
        );
        return Err(CommandError::Usage(text));
    }
    let planned = plan(client, &goals, &progress).await?;
    let changed = planned.iter().filter(|reset| reset.effect != Effect::Unchanged);
    let offsets: Vec<_> = changed.map(|reset| commit(&reset.at, reset.after)).collect();
    if options.execute && !offsets.is_empty() {
        if is_share {
            let outcome = client.alter_share_offsets(&options.group, &offsets).await;
            outcome.map_err(|error| share::advised(error.into(), &options.group))?;
        } else {
            client.commit_offsets(&options.group, &offsets).await?;
        }
    }
    let mut json = json(&options.group, &planned, options.execute);
    let backlogs = super::forward_backlogs(client, &options.group, !options.execute).await;
    tell_effect_on_hub(&planned, &backlogs, &mut json);
    if options.csv {
        warn_of_repeats(&planned);
        return output::print(out, &csv(&planned));
    }
    output.show(out, &table(&planned), &json)?;
    if !output.json {
        warn_of_repeats(&planned);
        output::say(&if options.execute {
            format!("{} set", output::plural(offsets.len(), "offset"))
        } else {
            "nothing was changed; add --execute to do it".to_owned()
        });
    }
    Ok(())
}

async fn share_progress(client: &Client, options: &Reset) -> Result<Progress, CommandError> {
    let named = &options.topic;
    let is_needed =
        |topic: &str| named.is_empty() || named.iter().any(|selection| selection.topic == topic);
    let offsets = client.checked_share_offsets(&options.group, &is_needed).await;
    let offsets = offsets.map_err(|error| share::advised(error.into(), &options.group))?;
    let mut progress = Progress { is_share: true, ..Progress::default() };
    for entry in offsets {
        let at = TopicPartition::new(&entry.topic, entry.key.index);
        if let Some(start) = entry.start {
            progress.offsets.insert(at.clone(), start);
        }
        if let Some(lag) = entry.lag {
            progress.lags.insert(at.clone(), lag);
        }
        progress.partitions.push(at);
    }
    Ok(progress)
}

async fn consumer_progress(client: &Client, group: &str) -> Result<Progress, ClientError> {
    let mut progress = Progress::default();
    for entry in client.committed_offsets(group).await? {
        progress.offsets.insert(entry.at.clone(), entry.offset);
        progress.partitions.push(entry.at);
    }
    Ok(progress)
}

/// Says how many records a reset of the forwarder's group gives up, and how many it sends again.
fn tell_effect_on_hub(planned: &[PlannedReset], backlogs: &Backlogs, json: &mut Value) {
    let mut given_up = GivenUp::default();
    let mut repeated = 0;
    for (index, reset) in planned.iter().enumerate() {
        let Some(backlog) = backlogs.get(&reset.at) else { continue };
        let row = &mut json["partitions"][index];
        given_up.add(row, [backlog.offsets_before(reset.after)]);
        let rewound = backlog.position.map(|position| (position - reset.after).max(0));
        row["repeated_records_max"] = rewound.into();
        repeated += rewound.unwrap_or(0);
    }
    given_up.warn();
    if repeated != 0 {
        let records = output::plural(repeated, "record");
        output::say(&format!("warning: this sends {records} to the hub again"));
    }
}

fn warn_of_repeats(planned: &[PlannedReset]) {
    let records = planned.iter().filter_map(PlannedReset::repeated).fold(0, i64::saturating_add);
    if records != 0 {
        let records = finished(records);
        output::say(&format!("warning: this reset delivers up to {records} again"));
    }
    let unknown = planned.iter().filter(|reset| reset.effect == Effect::MayRepeat).count();
    if unknown != 0 {
        output::say(&format!(
            "warning: no progress is stored for {}; if the group has accepted records there, \
             this reset delivers them again",
            output::plural(unknown, "partition")
        ));
    }
}

/// Fails unless the group can be reset, and returns whether it is, or will be, a share group.
async fn check_group(client: &Client, options: &Reset) -> Result<bool, CommandError> {
    let name = &options.group;
    let Some(group) = client.describe_group(name).await? else {
        // Offsets may be set for a group that does not exist yet, but the name may also be a typo.
        let hint = misspelt::group_hint(client, name).await;
        output::say(&format!("there is no group {name} yet{hint}"));
        if !options.share && client.check_share_support(name).await.is_ok() {
            output::say("it will be a consumer group; for a share group, add --share");
        }
        return Ok(options.share);
    };
    if options.share && !group.is_share() {
        return Err(CommandError::Usage(share::other_kind(name)));
    }
    check_idle(&group)?;
    Ok(group.is_share())
}

fn commit(at: &TopicPartition, offset: i64) -> Committed {
    Committed { at: at.clone(), offset, leader_epoch: -1, metadata: String::new() }
}

fn goal(options: &Reset, now: i64) -> Option<Goal> {
    crate::cli::output::hint(options.to_time.and_then(|when| when.unit_hint()));
    let time = options.to_time.map(|when| Goal::Time(when.ms(now)));
    let ago = options.by_duration.map(|span| Goal::Time(now.saturating_sub(span.0).max(0)));
    let flags = [
        (options.to_earliest, Goal::Earliest),
        (options.to_latest, Goal::Latest),
        (options.to_current, Goal::Current),
    ];
    let flag = flags.iter().find(|(is_set, _)| *is_set).map(|(_, goal)| *goal);
    let offset = options.to_offset.map(Goal::Offset);
    flag.or(offset).or(time).or(ago).or(options.shift_by.map(Goal::Shift))
}

/// The partitions with their goals, in order.
async fn goals(
    client: &Client,
    options: &Reset,
    group_partitions: Vec<TopicPartition>,
) -> Result<Vec<(TopicPartition, Goal)>, CommandError> {
    if let Some(path) = &options.from_file {
        let text = std::fs::read_to_string(path)
            .map_err(|source| CommandError::Input { name: path.display().to_string(), source })?;
        let plan = parse_plan(&text, &options.group)
            .map_err(|why| CommandError::Usage(format!("{}: {why}", path.display())))?;
        return Ok(plan.into_iter().map(|(at, offset)| (at, Goal::Offset(offset))).collect());
    }
    let goal = goal(options, time::now_ms()).expect("the command line asks for one of them");
    let mut partitions = group_partitions;
    if !options.topic.is_empty() {
        partitions = selected(client, &options.topic).await?;
    } else if !options.all_topics && topic_count(&partitions) > 1 {
        let text = "the group has offsets in several topics; name them with --topic, or say \
                    --all-topics";
        return Err(CommandError::Usage(text.to_owned()));
    }
    partitions.dyn_sort();
    partitions.dedup();
    Ok(partitions.into_iter().map(|at| (at, goal)).collect())
}

fn topic_count(partitions: &[TopicPartition]) -> usize {
    partitions.chunk_by(|at, next| at.topic == next.topic).count()
}

/// Expands the selections into partitions.
///
/// # Errors
/// [`CommandError`] for a topic or partition that isn't there.
pub(super) async fn selected(
    client: &Client,
    selections: &[Selection],
) -> Result<Vec<TopicPartition>, CommandError> {
    let mut selected = Vec::new();
    for selection in selections {
        let topic = topic::find(client, &selection.topic).await?;
        match &selection.partitions {
            None => selected.extend(topic::partitions_of(&topic, None)?),
            Some(partitions) => {
                for partition in partitions {
                    selected.extend(topic::partitions_of(&topic, Some(*partition))?);
                }
            }
        }
    }
    Ok(selected)
}

async fn plan(
    client: &Client,
    goals: &[(TopicPartition, Goal)],
    progress: &Progress,
) -> Result<Vec<PlannedReset>, CommandError> {
    check_topics(client, goals).await?;
    let requested: Vec<_> = goals.iter().map(|(at, _)| at.clone()).collect();
    let starts = offsets(client, &requested, timestamp::EARLIEST).await?;
    let ends = offsets(client, &requested, timestamp::LATEST).await?;
    let time = goals.iter().find_map(|(_, goal)| match goal {
        Goal::Time(time) => Some(*time),
        _ => None,
    });
    let by_time = match time {
        Some(time) => offsets(client, &requested, time).await?,
        None => BTreeMap::new(),
    };
    let mut planned = Vec::new();
    for (at, goal) in goals {
        let committed = progress.offsets.get(at).copied();
        let known = PartitionOffsets {
            log_start: starts.get(at).map_or(0, |found| found.offset),
            high_watermark: ends.get(at).map_or(0, |found| found.offset),
            committed,
            by_time: by_time.get(at).map(|found| found.offset).filter(|offset| *offset >= 0),
        };
        let (after, note) = target(*goal, known).map_err(|why| {
            let topic = &at.topic;
            let partition = at.partition;
            CommandError::Usage(format!("partition {partition} of topic {topic}: {why}"))
        })?;
        let effect = progress.effect(at, *goal, known.high_watermark, after);
        planned.push(PlannedReset { at: at.clone(), before: committed, after, note, effect });
    }
    Ok(planned)
}

/// Fails for a topic or partition that doesn't exist. Otherwise the lookup of its offsets would be
/// retried until the timeout.
async fn check_topics(
    client: &Client,
    goals: &[(TopicPartition, Goal)],
) -> Result<(), CommandError> {
    for of_topic in goals.chunk_by(|(at, _), (next, _)| at.topic == next.topic) {
        let (first, _) = &of_topic[0];
        let topic = topic::find(client, &first.topic).await?;
        for (at, _) in of_topic {
            topic::partitions_of(&topic, Some(at.partition))?;
        }
    }
    Ok(())
}

async fn offsets(
    client: &Client,
    requested: &[TopicPartition],
    target: i64,
) -> Result<BTreeMap<TopicPartition, FoundOffset>, CommandError> {
    let mut found = BTreeMap::new();
    for (at, result) in client.lookup_offsets(requested, target, Asker::Consumer).await? {
        found.insert(at, result?);
    }
    Ok(found)
}

fn csv(planned: &[PlannedReset]) -> String {
    let line = |reset: &PlannedReset| {
        format!("{},{},{}\n", reset.at.topic, reset.at.partition, reset.after)
    };
    planned.iter().map(line).collect()
}

fn table(planned: &[PlannedReset]) -> Table {
    let mut table = Table::new(&[
        left("TOPIC"),
        right("PARTITION"),
        right("BEFORE"),
        right("AFTER"),
        right("CHANGE").optional(1),
        left("NOTE"),
    ]);
    for reset in planned {
        let change = reset.before.map(|before| reset.after - before);
        let shown = match change {
            Some(0) => Cell::from("0").toned(Tone::Dim),
            Some(change) => Cell::from(format!("{change:+}")),
            None => Cell::known(None),
        };
        table.row([
            Cell::from(reset.at.topic.as_str()),
            Cell::from(reset.at.partition),
            Cell::known(reset.before),
            Cell::from(reset.after),
            shown,
            Cell::from(reset.remarks()).toned(Tone::Warning),
        ]);
    }
    table
}

fn json(group: &str, planned: &[PlannedReset], executed: bool) -> Value {
    let partition = |reset: &PlannedReset| {
        let remarks = reset.remarks();
        json!({
            "topic": reset.at.topic,
            "partition": reset.at.partition,
            "before": reset.before,
            "after": reset.after,
            "note": (!remarks.is_empty()).then_some(remarks),
            "repeated_records_max": reset.repeated(),
        })
    };
    json!({
        "group": group,
        "executed": executed,
        "partitions": planned.iter().map(partition).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::GroupMember;

    const KNOWN: PartitionOffsets = PartitionOffsets {
        log_start: 10,
        high_watermark: 100,
        committed: Some(40),
        by_time: Some(70),
    };

    #[test]
    fn goals_are_moved_into_what_there_is() {
        for (goal, expected) in [
            (Goal::Earliest, (10, "")),
            (Goal::Latest, (100, "")),
            (Goal::Current, (40, "")),
            (Goal::Offset(50), (50, "")),
            (Goal::Offset(10), (10, "")),
            (Goal::Offset(100), (100, "")),
            (Goal::Offset(9), (10, BELOW_START)),
            (Goal::Offset(101), (100, BEYOND_END)),
            (Goal::Time(5), (70, "")),
            (Goal::Shift(-5), (35, "")),
            (Goal::Shift(60), (100, "")),
            (Goal::Shift(-31), (10, BELOW_START)),
            (Goal::Shift(i64::MAX), (100, BEYOND_END)),
            (Goal::Shift(i64::MIN), (10, BELOW_START)),
        ] {
            assert_eq!(target(goal, KNOWN), Ok(expected), "{goal:?}");
        }
    }

    #[test]
    fn what_was_never_committed_or_is_not_there_yet() {
        let never = PartitionOffsets { committed: None, by_time: None, ..KNOWN };
        assert_eq!(target(Goal::Current, never), Ok((100, NEVER_COMMITTED)));
        assert_eq!(target(Goal::Time(5), never), Ok((100, NO_RECORD)));
        target(Goal::Shift(1), never).expect_err("nothing to shift");
    }

    #[test]
    fn a_group_with_members_is_left_alone() {
        let member = GroupMember {
            id: "m".to_owned(),
            instance: None,
            client_id: "c".to_owned(),
            host: "h".to_owned(),
            assigned: Vec::new(),
        };
        let group = |members| GroupDescription {
            id: "g".to_owned(),
            kind: "classic",
            state: "Stable".to_owned(),
            assignor: "range".to_owned(),
            coordinator: "h:1".to_owned(),
            members,
        };
        check_idle(&group(Vec::new())).expect("nobody is there");
        let error = check_idle(&group(vec![member])).expect_err("somebody is there").to_string();
        assert!(error.contains("Stable: it has a member and") && error.contains("stop them"));
    }

    #[test]
    fn plans_are_shown_and_can_be_read_again() {
        let reset = |partition, before, after, note| PlannedReset {
            at: TopicPartition::new("t", partition),
            before,
            after,
            note,
            effect: Effect::OffsetOnly,
        };
        let planned =
            [reset(0, Some(40), 10, ""), reset(1, None, 100, NO_RECORD), reset(2, Some(7), 7, "")];
        let expected = "\
TOPIC  PARTITION  BEFORE  AFTER  CHANGE  NOTE
t              0      40     10     -30
t              1       -    100       -  no record is that young
t              2       7      7       0
";
        assert_eq!(table(&planned).render(false, None), expected);
        let read = parse_plan(&csv(&planned), "g").expect("it reads what it writes");
        let expected: Vec<_> =
            planned.iter().map(|reset| (reset.at.clone(), reset.after)).collect();
        assert_eq!(read, expected);
    }
}
