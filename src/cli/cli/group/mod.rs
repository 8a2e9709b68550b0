//! `uringlog group`: consumer groups and share groups, their members, offsets and lag.

pub(super) mod lag;

pub(super) mod cause;

pub(super) mod listed;

mod reset;

pub mod selection;

pub(super) mod share;

mod lost_state;

mod unread;

mod given_up;
pub(super) mod slow_record;

use std::collections::HashMap;
use std::io::Write;
use std::time::Duration;

use serde_json::{Value, json};

use self::lag::Total;
use super::args::clients::Deletion;
use super::command::CommandError;
use super::forward::preview::{self, Backlogs};
use super::output::{self, Cell, Output, Table, Tone, left, right};
use super::{args, misspelt};
use crate::broker::forward_status::backlog::Backlog;
use crate::cli::suggestion::with_connection;
use crate::client::{
    Broker, Client, ClientError, GroupDescription, GroupListing, GroupMember, TopicPartition,
};
use crate::config::FORWARD_GROUP;
use crate::monitor::diagnosis::Diagnosis;
use crate::sorting::DynSort;
use crate::wire::error::ErrorCode;

const NOT_FOUND: i16 = ErrorCode::GroupIdNotFound.to_wire();
/// The time that `group list` waits for one response about lags.
const LAG_WAIT: Duration = Duration::from_secs(5);
/// The most warnings of one kind that follow a list. Further ones are only counted.
const WARNINGS_MAX: usize = 10;

/// Runs the command.
///
/// # Errors
/// [`CommandError`].
pub async fn run(action: &args::Group, out: &mut impl Write) -> Result<(), CommandError> {
    use args::Group as Action;
    let server = server_of(action);
    let output = server.output();
    let client = server.server.connect().await?;
    match action {
        Action::List { state, .. } => list(&client, state.as_deref(), &output, out).await,
        Action::Describe { groups, .. } => describe(&client, groups, &output, out).await,
        Action::Members { group, .. } => {
            let description = find(&client, group).await?;
            if !output.json {
                output::print(out, &heading(&description))?;
            }
            output.show(
                out,
                &members_table(&description),
                &members_json(&description, &brokers(&client).await?),
            )
        }
        Action::Reset(options) => reset::run(&client, options, &output, out).await,
        Action::Delete { groups, deletion, .. } => {
            for group in groups {
                if deletion.dry_run {
                    check_empty(&find(&client, group).await?)?;
                } else {
                    let outcome = client.delete_group(group).await;
                    misspelt::advised(&client, group, outcome).await?;
                }
                let line = format!("{} group {group}", deletion.verb());
                let mut json = json!({"group": group, "deleted": !deletion.dry_run});
                let backlogs = forward_backlogs(&client, group, deletion.dry_run).await;
                preview::tell(&mut json, backlogs.values().map(Backlog::offsets_lost_with_commit));
                output.line(out, &line, &json)?;
            }
            Ok(())
        }
        Action::DeleteOffsets { group, topic, deletion, .. } => {
            let partitions = reset::selected(&client, topic).await?;
            let deleted = match client.describe_group(group).await {
                Ok(Some(description)) if description.is_share() => {
                    share::delete_offsets(&client, &description, topic, *deletion).await?;
                    Ok(partitions.into_iter().map(|at| (at, 0)).collect())
                }
                _ if deletion.dry_run => Ok(deletable(&find(&client, group).await?, partitions)),
                _ => client.delete_offsets(group, &partitions).await,
            };
            let deleted = misspelt::advised(&client, group, deleted).await?;
            let backlogs = forward_backlogs(&client, group, deletion.dry_run).await;
            show_deleted(group, &deleted, &backlogs, *deletion, &output, out)
        }
    }
}

/// The backlogs for a dry run that concerns the forwarder's group, and otherwise none.
async fn forward_backlogs(client: &Client, group: &str, is_dry_run: bool) -> Backlogs {
    preview::backlogs(client, is_dry_run && group == FORWARD_GROUP).await
}

/// For a dry run, returns the error that the broker gives for deleting a group with members.
fn check_empty(group: &GroupDescription) -> Result<(), ClientError> {
    let code = if group.has_members() { ErrorCode::NonEmptyGroup } else { ErrorCode::None };
    ClientError::check(code.to_wire(), || format!("delete group {:?}", group.id))
}

/// Predicts, for a dry run, the error code with which the broker would respond for each partition.
fn deletable(
    group: &GroupDescription,
    partitions: Vec<TopicPartition>,
) -> Vec<(TopicPartition, i16)> {
    let response = |at: TopicPartition| {
        let is_read = group
            .members
            .iter()
            .flat_map(|member| &member.assigned)
            .any(|assigned| assigned.topic == at.topic);
        (at, if is_read { ErrorCode::GroupSubscribedToTopic.to_wire() } else { 0 })
    };
    partitions.into_iter().map(response).collect()
}

fn server_of(action: &args::Group) -> &args::Server {
    use args::Group as Action;
    match action {
        Action::Reset(reset) => &reset.server,
        Action::List { server, .. }
        | Action::Describe { server, .. }
        | Action::Members { server, .. }
        | Action::Delete { server, .. }
        | Action::DeleteOffsets { server, .. } => server,
    }
}

/// The group, or an error with Kafka's code for one that isn't there.
async fn find(client: &Client, group: &str) -> Result<GroupDescription, CommandError> {
    found(client, group, client.describe_group(group).await?).await
}

/// Turns a missing description into an error with advice.
async fn found(
    client: &Client,
    group: &str,
    described: Option<GroupDescription>,
) -> Result<GroupDescription, CommandError> {
    let what = || format!("describe group {group:?}");
    let absent = || ClientError::check(NOT_FOUND, what).expect_err("not 0");
    misspelt::advised(client, group, described.ok_or_else(absent)).await
}

async fn brokers(client: &Client) -> Result<Vec<Broker>, ClientError> {
    Ok(client.metadata(Some(&[])).await?.brokers)
}

fn coordinator_id(group: &GroupDescription, brokers: &[Broker]) -> Option<i32> {
    brokers.iter().find(|broker| broker.address == group.coordinator).map(|broker| broker.id)
}

async fn list<W: Write>(
    client: &Client,
    state: Option<&str>,
    output: &Output,
    out: &mut W,
) -> Result<(), CommandError> {
    let mut groups = client.list_groups().await?;
    groups.retain(|listing| state.is_none_or(|state| listing.state.eq_ignore_ascii_case(state)));
    let described = listed::lags(client, &groups, LAG_WAIT).await;
    let totals = described.groups.iter().map(|(group, lags)| (group.id.as_str(), Total::of(lags)));
    let totals: HashMap<_, _> = totals.collect();
    let with_total = |listing: GroupListing| {
        let total = totals.get(listing.id.as_str()).copied().unwrap_or_default();
        (listing, total)
    };
    let groups: Vec<_> = groups.into_iter().map(with_total).collect();
    // Only the form that is shown is built: there may be 100,000 groups.
    if output.json {
        output.line(out, "", &groups_json(&groups, &brokers(client).await?))?;
    } else {
        output.show(out, &groups_table(&groups), &Value::Null)?;
    }
    warn(described.failures.iter().map(|error| format!("warning: a lag is unknown: {error}")));
    warn(lag::warnings(&described.groups));
    Ok(())
}

fn warn(mut lines: impl Iterator<Item = String>) {
    for line in lines.by_ref().take(WARNINGS_MAX) {
        output::say(&line);
    }
    if let more @ 1.. = lines.count() {
        output::say(&format!("warning: {more} more like these"));
    }
}

fn groups_table(groups: &[(GroupListing, Total)]) -> Table {
    let mut table = Table::new(&[
        left("GROUP"),
        left("STATE"),
        left("TYPE").optional(1),
        left("PROTOCOL").optional(2),
        right("COORDINATOR").optional(3),
        right("LAG"),
    ]);
    let or_dash = |text: &str| Cell::from(if text.is_empty() { "-" } else { text });
    for (listing, total) in groups {
        table.row([
            Cell::from(listing.id.as_str()),
            or_dash(&listing.state).toned(tone(&listing.state)),
            or_dash(&listing.kind),
            or_dash(&listing.protocol_type),
            Cell::from(listing.coordinator),
            total.cell(),
        ]);
    }
    table
}

fn tone(state: &str) -> Tone {
    match state {
        "Stable" => Tone::Good,
        "Empty" | "Dead" => Tone::Dim,
        _ => Tone::Warning,
    }
}

fn groups_json(groups: &[(GroupListing, Total)], brokers: &[Broker]) -> Value {
    let known = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let group = |(listing, total): &(GroupListing, Total)| {
        let coordinator = brokers.iter().find(|broker| broker.id == listing.coordinator);
        json!({
            "group": listing.id,
            "state": known(&listing.state),
            "type": known(&listing.kind),
            "protocol_type": known(&listing.protocol_type),
            "coordinator": listing.coordinator,
            "coordinator_id": listing.coordinator,
            "coordinator_address": coordinator.map(|broker| &broker.address),
            "lag": total.exact(),
            "known_lag": total.known,
            "beyond_end": total.is_beyond_end,
        })
    };
    groups.iter().map(group).collect()
}

async fn describe<W: Write>(
    client: &Client,
    names: &[String],
    output: &Output,
    out: &mut W,
) -> Result<(), CommandError> {
    let mut groups = Vec::new();
    if names.is_empty() {
        let all = client.list_groups().await?;
        let described = listed::lags(client, &all, client.options().timeout).await;
        if let Some(error) = described.failures.into_iter().next() {
            return Err(error.into());
        }
        groups = described.groups;
    }
    for name in names {
        let described = match client.describe_group(name).await? {
            None => unread::group_without_offsets(client, name).await,
            described => described,
        };
        let group = found(client, name, described).await?;
        let lags = lag::lags(client, &group).await?;
        groups.push((group, lags));
    }
    cause::add_transactions(client, &mut groups).await;
    share::add_configs(client, &mut groups).await;
    slow_record::mark(client, &mut groups).await;
    let uncounted = unread::add_counts(client, &mut groups).await;
    if !output.json && !names.is_empty() {
        let headings: String = groups.iter().map(|(group, _)| heading(group)).collect();
        output::print(out, &headings)?;
    }
    let mut json = lag::json(&groups, &brokers(client).await?);
    unread::add_to_json(&mut json, &uncounted);
    output.show(out, &lag::table(&groups), &json)?;
    if output.json {
        return Ok(());
    }
    let mut lines = match &groups[..] {
        [(group, lags)] => {
            cause::lines(&Diagnosis::of(&cause::group(group, lags), None).findings())
        }
        several => several
            .iter()
            .filter_map(|(group, lags)| Diagnosis::of(&cause::group(group, lags), None).sentence())
            .collect(),
    };
    lines.extend(unread::warnings(&groups, &uncounted));
    if names.is_empty() {
        // Scripts read this form as one table, and many groups have no members.
        for line in lines.drain(..) {
            output::say(&output::printable(&line));
        }
    }
    lines.extend(lag::warnings(&groups));
    let text: String =
        lines.iter().map(|line| output::printable(&with_connection(line)) + "\n").collect();
    output::print(out, &text)
}

fn heading(group: &GroupDescription) -> String {
    let id = output::printable(&group.id);
    let state = &group.state;
    let kind = group.kind;
    let members = output::plural(group.members.len(), "member");
    let assignor = match group.assignor.as_str() {
        "" => String::new(),
        assignor => format!(", assignor {}", output::printable(assignor)),
    };
    let coordinator = &group.coordinator;
    format!("group {id} ({kind}): {state}, {members}{assignor}, coordinator {coordinator}\n")
}

fn members_table(group: &GroupDescription) -> Table {
    let mut table = Table::new(&[
        left("MEMBER").shortened(),
        left("INSTANCE").optional(3),
        left("CLIENT").optional(2),
        left("HOST").optional(1),
        right("PARTITIONS").optional(4),
        left("ASSIGNED"),
    ]);
    for member in &group.members {
        table.row([
            Cell::from(member.id.as_str()),
            Cell::from(member.instance.as_deref().unwrap_or("-")),
            Cell::from(member.client_id.as_str()),
            Cell::from(member.host.as_str()),
            Cell::from(member.assigned.len()),
            Cell::from(partition_ranges(&member.assigned)),
        ]);
    }
    table
}

/// Formats partitions as ranges, such as `flights:0-2,5 weather:0`.
fn partition_ranges(partitions: &[TopicPartition]) -> String {
    let mut sorted = partitions.to_vec();
    sorted.dyn_sort();
    let topics = sorted.chunk_by(|at, next| at.topic == next.topic);
    let topic = |of_topic: &[TopicPartition]| {
        let runs = of_topic.chunk_by(|at, next| at.partition + 1 == next.partition);
        let run = |run: &[TopicPartition]| match run {
            [at] => at.partition.to_string(),
            [first, .., last] => format!("{}-{}", first.partition, last.partition),
            [] => String::new(),
        };
        format!("{}:{}", of_topic[0].topic, runs.map(run).collect::<Vec<_>>().join(","))
    };
    topics.map(topic).collect::<Vec<_>>().join(" ")
}

fn members_json(group: &GroupDescription, brokers: &[Broker]) -> Value {
    let partition = |at: &TopicPartition| json!({"topic": at.topic, "partition": at.partition});
    let member = |member: &GroupMember| {
        json!({
            "member": member.id,
            "instance": member.instance,
            "client": member.client_id,
            "host": member.host,
            "assigned": member.assigned.iter().map(partition).collect::<Vec<_>>(),
        })
    };
    json!({
        "group": group.id,
        "type": group.kind,
        "state": group.state,
        "assignor": group.assignor,
        "coordinator": group.coordinator,
        "coordinator_id": coordinator_id(group, brokers),
        "coordinator_address": group.coordinator,
        "members": group.members.iter().map(member).collect::<Vec<_>>(),
    })
}

/// Prints the partitions whose offsets were deleted, or fails with the first refusal.
fn show_deleted<W: Write>(
    group: &str,
    deleted: &[(TopicPartition, i16)],
    backlogs: &Backlogs,
    deletion: Deletion,
    output: &Output,
    out: &mut W,
) -> Result<(), CommandError> {
    for (at, code) in deleted {
        ClientError::check(*code, || {
            format!("delete the offset of partition {} of topic {:?}", at.partition, at.topic)
        })?;
    }
    let all: Vec<_> = deleted.iter().map(|(at, _)| at.clone()).collect();
    let json: Vec<_> =
        all.iter().map(|at| json!({"topic": at.topic, "partition": at.partition})).collect();
    let line = format!("{} offsets of group {group}: {}", deletion.verb(), partition_ranges(&all));
    let field = if deletion.dry_run { "would_delete" } else { "deleted" };
    let mut json = json!({"group": group, field: json});
    let affected = all.iter().filter_map(|at| backlogs.get(at));
    preview::tell(&mut json, affected.map(Backlog::offsets_lost_with_commit));
    output.line(out, &line, &json)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_listed_with_what_is_known() {
        let listing = |id: &str, state: &str, kind: &str| GroupListing {
            id: id.to_owned(),
            protocol_type: "consumer".to_owned(),
            state: state.to_owned(),
            kind: kind.to_owned(),
            coordinator: 1,
        };
        let groups = [listing("flights", "Stable", "classic"), listing("old", "", "")];
        let groups = groups.map(|listing| (listing, Total::default()));
        let expected = "\
GROUP    STATE   TYPE     PROTOCOL  COORDINATOR  LAG
flights  Stable  classic  consumer            1    -
old      -       -        consumer            1    -
";
        assert_eq!(groups_table(&groups).render(false, None), expected);
        assert_eq!(groups_json(&groups, &[])[1]["state"], Value::Null);
    }

    #[test]
    fn assignments_are_short() {
        let all = [("b", 1), ("a", 5), ("a", 0), ("a", 1), ("a", 2)];
        let all = all.map(|(topic, partition)| TopicPartition::new(topic, partition));
        assert_eq!(partition_ranges(&all), "a:0-2,5 b:1");
        assert_eq!(partition_ranges(&[]), "");
    }

    #[test]
    fn members_and_what_they_read() {
        let member = |id: &str, instance: Option<&str>, partitions: &[i32]| GroupMember {
            id: id.to_owned(),
            instance: instance.map(str::to_owned),
            client_id: "app".to_owned(),
            host: "10.0.0.1".to_owned(),
            assigned: partitions.iter().map(|at| TopicPartition::new("t", *at)).collect(),
        };
        let group = GroupDescription {
            id: "g".to_owned(),
            kind: "classic",
            state: "Stable".to_owned(),
            assignor: "range".to_owned(),
            coordinator: "h:1".to_owned(),
            members: vec![member("m-1", None, &[0, 1]), member("m-2", Some("i"), &[])],
        };
        let expected = "\
MEMBER  INSTANCE  CLIENT  HOST      PARTITIONS  ASSIGNED
m-1     -         app     10.0.0.1           2  t:0-1
m-2     i         app     10.0.0.1           0
";
        assert_eq!(members_table(&group).render(false, None), expected);
        let head = "group g (classic): Stable, 2 members, assignor range, coordinator h:1\n";
        assert_eq!(heading(&group), head);
    }
}
