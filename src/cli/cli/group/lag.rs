//! `uringlog group describe`: shows a group's progress in each partition.
//!
//! A row has five offsets: the log start offset, the committed offset, the consumer's position, the
//! high watermark and the log end offset. A broker does not know positions between commits, so only
//! the consuming process has them: `consume --group --lag` shows them, and other commands show a
//! dash.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::cause::{self, Blocking};
use super::given_up;
use super::lost_state;
use super::unread;
use crate::cli::command::CommandError;
use crate::cli::output::{Cell, Table, Tone, left, right};
use crate::client::{
    Asker, Broker, Client, ClientError, Committed, GroupDescription, TopicPartition, timestamp,
};
use crate::coordinator::group::beyond_end::BeyondEnd;
use crate::coordinator::share::ShareGroupConfig;
use crate::monitor::diagnosis::{Cause, Diagnosis};
use crate::wire::share_client::PartitionOffset;
use crate::wire::share_offsets::STATE_LOST;

/// A partition that a group reads or has offsets of.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(in crate::cli) struct Lag {
    pub topic: String,
    pub partition: i32,
    pub log_start: Option<i64>,
    pub committed: Option<i64>,
    pub position: Option<i64>,
    pub high_watermark: Option<i64>,
    pub log_end: Option<i64>,
    pub last_stable: Option<i64>,
    pub transaction: Option<Blocking>,
    /// The id and the host of the member that reads the partition.
    pub reader: Option<(String, String)>,
    /// Present for a share group, whose start offset is in `committed`.
    pub share: Option<ShareLag>,
    /// The offsets that the coordinator has counted as deleted before the group read them.
    pub counted_unread: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(in crate::cli) struct ShareLag {
    /// The unfinished offsets from the start offset on, as the coordinator counts them.
    pub lag: Option<i64>,
    pub config: ShareGroupConfig,
    /// Whether an unfinished record blocks the partition's progress (see `slow_record`).
    pub is_held_up: bool,
    /// Whether the coordinator says that the stored state is lost.
    pub is_lost: bool,
    /// The records that were given up at their delivery limit, if the coordinator knows of any.
    pub given_up: Option<usize>,
}

impl Lag {
    /// Counts the readable records that the group hasn't committed.
    pub(in crate::cli) fn lag(&self) -> Option<i64> {
        let from = self.committed?.max(self.log_start.unwrap_or(0));
        let span = (self.high_watermark? - from).max(0);
        match &self.share {
            Some(share) => Some(share.lag?.min(span)),
            None => Some(span),
        }
    }

    /// The number of offsets after a share group's start offset that are finished or deleted.
    pub(super) fn done(&self) -> Option<i64> {
        self.share.as_ref()?;
        Some((self.high_watermark? - self.committed? - self.lag()?).max(0))
    }

    pub(super) fn at(&self) -> TopicPartition {
        TopicPartition::new(&self.topic, self.partition)
    }

    /// The committed offset and the log's end, if the first is beyond the second.
    pub(super) fn beyond_end(&self) -> Option<(i64, i64)> {
        let committed = self.committed?;
        let end = self.high_watermark.max(self.log_end)?;
        (end < committed).then_some((committed, end))
    }

    /// Whether an open transaction keeps `read_committed` consumers from reaching the end of the
    /// partition.
    pub(super) fn has_open_transaction(&self) -> bool {
        self.last_stable.is_some() && self.last_stable < self.high_watermark
    }

    fn finding(&self, group: &str) -> Option<BeyondEnd> {
        let (committed, end) = self.beyond_end()?;
        let partition = self.partition;
        let group = group.into();
        let topic = self.topic.as_str().into();
        Some(BeyondEnd { group, topic, partition, committed, end })
    }
}

/// The lag of a whole group.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(in crate::cli) struct Total {
    /// The sum over the partitions whose lag is known; `None` if there are none.
    pub known: Option<i64>,
    /// Whether all partitions with an unknown lag are empty.
    is_complete: bool,
    /// Whether an offset is beyond its log's end.
    pub is_beyond_end: bool,
}

impl Total {
    pub(in crate::cli) fn of(lags: &[Lag]) -> Total {
        let is_empty = |row: &Lag| row.log_start.is_some() && row.log_start == row.high_watermark;
        Total {
            known: lags.iter().filter_map(Lag::lag).reduce(i64::saturating_add),
            is_complete: lags.iter().all(|row| row.lag().is_some() || is_empty(row)),
            is_beyond_end: lags.iter().any(|row| row.beyond_end().is_some()),
        }
    }

    /// Returns the total, or `None` if a part is unknown: a partial sum could keep an alert quiet.
    pub(in crate::cli) fn exact(self) -> Option<i64> {
        if self.is_complete { self.known } else { None }
    }

    /// Formats the total as `60`, as `60+` for a lower bound, as a dash, or as `beyond-end`.
    pub(super) fn cell(self) -> Cell {
        match (self.known, self.is_complete) {
            _ if self.is_beyond_end => Cell::from("beyond-end").toned(Tone::Bad),
            (None, _) => Cell::known(None),
            (Some(0), true) => Cell::from(0).toned(Tone::Good),
            (Some(lag), true) => Cell::from(lag).toned(Tone::Warning),
            (Some(lag), false) => Cell::from(format!("{lag}+")).toned(Tone::Warning),
        }
    }
}

/// Returns a row with current offsets for each partition that the group reads or has committed.
///
/// # Errors
/// [`CommandError`].
pub(in crate::cli) async fn lags(
    client: &Client,
    group: &GroupDescription,
) -> Result<Vec<Lag>, CommandError> {
    let mut rows = ask_rows(client, group).await?;
    // The logs' offsets are fetched after the committed offsets. Otherwise a new commit could seem
    // to lie beyond an outdated log end.
    let partitions = with_leader(client, rows.iter().map(Lag::at).collect()).await?;
    for (target, asker, set) in OFFSET_QUERIES {
        let responses = client.lookup_offsets(&partitions, *target, *asker).await?;
        let responses: BTreeMap<_, _> = responses.into_iter().collect();
        for row in &mut rows {
            let offset = match responses.get(&row.at()) {
                Some(Ok(response)) if response.offset >= 0 => Some(response.offset),
                _ => None,
            };
            set(row, offset);
        }
    }
    Ok(rows)
}

/// Asks the coordinator for the rows of a group of any kind.
pub(super) async fn ask_rows(
    client: &Client,
    group: &GroupDescription,
) -> Result<Vec<Lag>, ClientError> {
    Ok(if group.is_share() {
        share_rows(group, &client.share_offsets(&group.id).await?)
    } else {
        rows(group, &client.committed_offsets(&group.id).await?)
    })
}

/// Like [`rows`], for a share group.
pub(super) fn share_rows(group: &GroupDescription, offsets: &[PartitionOffset]) -> Vec<Lag> {
    let mut rows = BTreeMap::new();
    for offset in offsets {
        let row = entry(&mut rows, &TopicPartition::new(&offset.topic, offset.key.index));
        row.committed = offset.start;
        let is_lost = offset.status.message.as_deref() == Some(STATE_LOST);
        let given_up = given_up::parse(offset);
        row.share = Some(ShareLag { lag: offset.lag, is_lost, given_up, ..ShareLag::default() });
    }
    with_readers(group, rows)
}

/// A sorted row for each committed or assigned partition, still without the log's offsets.
pub(super) fn rows(group: &GroupDescription, committed: &[Committed]) -> Vec<Lag> {
    let mut rows: BTreeMap<TopicPartition, Lag> = BTreeMap::new();
    for commit in committed {
        entry(&mut rows, &commit.at).committed = Some(commit.offset);
    }
    with_readers(group, rows)
}

fn with_readers(group: &GroupDescription, mut rows: BTreeMap<TopicPartition, Lag>) -> Vec<Lag> {
    for member in &group.members {
        for at in &member.assigned {
            entry(&mut rows, at).reader = Some((member.id.clone(), member.host.clone()));
        }
    }
    rows.into_values().collect()
}

/// A line for each lost state, each offset beyond its log's end, and each group that has given
/// records up.
pub(super) fn warnings(groups: &[(GroupDescription, Vec<Lag>)]) -> impl Iterator<Item = String> {
    let sentences = lost_state::sentences(groups).into_iter().chain(beyond_ends(groups));
    let given_up = groups.iter().filter_map(|(group, rows)| given_up::sentence(group, rows));
    sentences.chain(given_up).map(|sentence| format!("warning: {sentence}"))
}

/// A sentence for each committed offset that lies beyond its log's end.
pub(in crate::cli) fn beyond_ends(
    groups: &[(GroupDescription, Vec<Lag>)],
) -> impl Iterator<Item = String> {
    let found =
        groups.iter().flat_map(|(group, lags)| lags.iter().map(|row| row.finding(&group.id)));
    found.flatten().map(|finding| finding.sentence(usize::MAX))
}

/// A ListOffsets query: its timestamp, its kind of requester, and a function that stores the
/// resulting offset in a row.
pub(super) type Question = (i64, Asker, fn(&mut Lag, Option<i64>));

pub(super) const OFFSET_QUERIES: &[Question] = &[
    (timestamp::EARLIEST, Asker::Consumer, |lag, offset| lag.log_start = offset),
    (timestamp::LATEST, Asker::Consumer, |lag, offset| lag.high_watermark = offset),
    (timestamp::LATEST, Asker::Debugger, |lag, offset| lag.log_end = offset),
    // The last stable offset is fetched after the high watermark, so that records which arrive in
    // between are not mistaken for an open transaction.
    (timestamp::LATEST, Asker::Committed, |lag, offset| {
        lag.last_stable = offset.min(lag.high_watermark)
    }),
];

fn entry<'a>(rows: &'a mut BTreeMap<TopicPartition, Lag>, at: &TopicPartition) -> &'a mut Lag {
    let new = || Lag { topic: at.topic.clone(), partition: at.partition, ..Lag::default() };
    rows.entry(at.clone()).or_insert_with(new)
}

/// Keeps the partitions that have a leader. A topic may be gone while the group still has its
/// offsets.
pub(super) async fn with_leader(
    client: &Client,
    partitions: Vec<TopicPartition>,
) -> Result<Vec<TopicPartition>, ClientError> {
    let mut names: Vec<&str> = partitions.iter().map(|at| at.topic.as_str()).collect();
    names.dedup();
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let led = led_partitions(client, &names).await?;
    Ok(partitions.into_iter().filter(|at| led.contains(at)).collect())
}

/// The partitions of these topics that have a leader.
pub(super) async fn led_partitions(
    client: &Client,
    topics: &[&str],
) -> Result<BTreeSet<TopicPartition>, ClientError> {
    let cluster = client.metadata(Some(topics)).await?;
    let mut led = BTreeSet::new();
    for topic in &cluster.topics {
        for partition in &topic.partitions {
            if partition.leader >= 0 {
                led.insert(TopicPartition::new(&topic.name, partition.index));
            }
        }
    }
    Ok(led)
}

/// The table of one group or of several.
pub(in crate::cli) fn table(groups: &[(GroupDescription, Vec<Lag>)]) -> Table {
    let has_positions = groups.iter().flat_map(|(_, rows)| rows).any(|row| row.position.is_some());
    let has_transactions = groups.iter().flat_map(|(_, rows)| rows).any(Lag::has_open_transaction);
    let mut columns = vec![
        left("GROUP"),
        left("TOPIC"),
        right("PARTITION"),
        right("LOG-START").optional(6),
        right("COMMITTED").optional(1),
        right("POSITION").optional(if has_positions { 3 } else { 8 }),
        right("HIGH-WATERMARK").optional(2),
        right("LOG-END").optional(7),
        right("LAG"),
        left("MEMBER").optional(4).shortened(),
        left("HOST").optional(5),
    ];
    // This column comes last, so that the other columns keep their places.
    if has_transactions {
        columns.push(right("LAST-STABLE").optional(3));
    }
    let mut table = Table::new(&columns);
    for (group, lags) in groups {
        for row in lags {
            let (member, host) = row.reader.clone().unwrap_or(("-".to_owned(), "-".to_owned()));
            let mut cells = vec![
                Cell::from(group.id.as_str()),
                Cell::from(row.topic.as_str()),
                Cell::from(row.partition),
                Cell::known(row.log_start),
                Cell::known(row.committed),
                Cell::known(row.position),
                Cell::known(row.high_watermark),
                Cell::known(row.log_end),
                Total::of(std::slice::from_ref(row)).cell(),
                Cell::from(member),
                Cell::from(host),
            ];
            if has_transactions {
                cells.push(Cell::known(row.last_stable));
            }
            table.row(cells);
        }
    }
    table
}

/// The groups and their lags as JSON.
pub(in crate::cli) fn json(groups: &[(GroupDescription, Vec<Lag>)], brokers: &[Broker]) -> Value {
    let partition = |group: &str, (row, cause): (&Lag, &Option<Cause>)| {
        json!({
            "topic": row.topic,
            "partition": row.partition,
            "log_start_offset": row.log_start,
            "committed_offset": row.committed,
            "position": row.position,
            "high_watermark": row.high_watermark,
            "log_end_offset": row.log_end,
            "last_stable_offset": row.last_stable,
            "lag": row.lag(),
            "cause": cause.map(Cause::name),
            "beyond_end": row.beyond_end().is_some(),
            "state_lost": lost_state::is_lost(row),
            "given_up": given_up::of_row(row),
            "unread_offsets_deleted": unread::of_row(row),
            "reset_command": row.finding(group).and_then(|finding| finding.command()),
            "member": row.reader.as_ref().map(|(member, _)| member),
            "host": row.reader.as_ref().map(|(_, host)| host),
        })
    };
    let group = |(group, lags): &(GroupDescription, Vec<Lag>)| {
        let observed = cause::group(group, lags);
        let diagnosis = Diagnosis::of(&observed, None);
        let partitions = lags.iter().zip(diagnosis.causes()).map(|row| partition(&group.id, row));
        json!({
            "group": group.id,
            "type": group.kind,
            "state": group.state,
            "assignor": group.assignor,
            "coordinator": group.coordinator,
            "coordinator_id": super::coordinator_id(group, brokers),
            "coordinator_address": group.coordinator,
            "members": group.members.len(),
            "lag": Total::of(lags).exact(),
            "known_lag": Total::of(lags).known,
            "beyond_end": Total::of(lags).is_beyond_end,
            "given_up": given_up::total(lags),
            "unread_offsets_deleted": unread::total(lags),
            "cause": diagnosis.cause().map(Cause::name),
            "findings": diagnosis.findings(),
            "partitions": Value::from_iter(partitions),
        })
    };
    groups.iter().map(group).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lag(log_start: i64, committed: Option<i64>, high_watermark: i64) -> Lag {
        Lag {
            topic: "t".to_owned(),
            log_start: Some(log_start),
            committed,
            high_watermark: Some(high_watermark),
            log_end: Some(high_watermark + 1),
            ..Lag::default()
        }
    }

    #[test]
    fn lag_is_what_is_still_to_be_read() {
        assert_eq!(lag(0, Some(40), 100).lag(), Some(60));
        assert_eq!(lag(0, Some(100), 100).lag(), Some(0));
        // What was deleted meanwhile can't be read any more.
        assert_eq!(lag(90, Some(40), 100).lag(), Some(10));
        // A log that is shorter than what was committed: cut, or made anew.
        assert_eq!(lag(0, Some(140), 100).lag(), Some(0));
        assert_eq!(lag(0, None, 100).lag(), None);
        assert_eq!(Lag { committed: Some(4), ..Lag::default() }.lag(), None);
    }

    #[test]
    fn a_total_is_exact_or_says_that_it_is_not() {
        let check = |lags: &[Lag], exact, shown: &str| {
            assert_eq!(Total::of(lags).exact(), exact);
            assert_eq!(Total::of(lags).cell().toned(Tone::Plain), Cell::from(shown));
        };
        check(&[], None, "-");
        check(&[lag(0, None, 10)], None, "-");
        check(&[lag(0, Some(4), 10), lag(0, Some(1), 2)], Some(7), "7");
        check(&[lag(0, Some(4), 10), lag(3, None, 3)], Some(6), "6");
        check(&[lag(0, Some(10), 10), lag(0, None, 3)], None, "0+");
        check(&[lag(0, Some(10), 10), Lag::default()], None, "0+");
    }

    #[test]
    fn five_offsets_stand_side_by_side() {
        let group = GroupDescription {
            id: "g".to_owned(),
            kind: "classic",
            state: "Empty".to_owned(),
            assignor: String::new(),
            coordinator: "h:1".to_owned(),
            members: Vec::new(),
        };
        let reader = Some(("m-1".to_owned(), "h".to_owned()));
        let read = Lag { reader, position: Some(42), ..lag(5, Some(40), 100) };
        let groups = [(group, vec![read, Lag { partition: 1, ..lag(0, None, 7) }])];
        let shown = table(&groups).render(false, None);
        let lines: Vec<Vec<&str>> =
            shown.lines().map(|line| line.split_whitespace().collect()).collect();
        let names = "GROUP TOPIC PARTITION LOG-START COMMITTED POSITION HIGH-WATERMARK LOG-END LAG";
        assert_eq!(lines[0].join(" "), format!("{names} MEMBER HOST"));
        assert_eq!(lines[1].join(" "), "g t 0 5 40 42 100 101 60 m-1 h");
        assert_eq!(lines[2].join(" "), "g t 1 0 - - 7 8 - - -");
        let json = json(&groups, &[]);
        assert_eq!(json[0]["lag"], Value::Null);
        assert_eq!(json[0]["known_lag"], 60);
        assert_eq!(json[0]["partitions"][0]["log_end_offset"], 101);
        assert_eq!(json[0]["partitions"][1]["committed_offset"], Value::Null);
    }
}
