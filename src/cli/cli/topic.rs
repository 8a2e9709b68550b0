//! `uringlog topic`: list, create, describe, alter, trim, delete.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use serde_json::{Value, json};

use super::args::clients::Deletion;
use super::command::{self, CommandError};
use super::consume::From;
use super::forward::preview::{self, GivenUp};
use super::output::{self, Cell, Output, Table, Tone, left, right};
use super::transaction::coordinated;
use super::transaction::partitions::{self, Oldest, Stability};
use super::{args, internal_topics, misspelt};
use crate::client::{
    Alteration, Asker, Client, ClientError, ClientOptions, Lookup, NewTopic, Resource, Setting,
    Topic, TopicPartition, timestamp,
};
use crate::format::names::TopicName;
use crate::query::bounds::in_range;
use crate::query::time;
use crate::sorting::DynSort;
use crate::wire::error::ErrorCode;

/// Runs one subcommand and prints its result.
///
/// # Errors
/// [`CommandError`].
pub async fn run(action: &args::Topic, out: &mut impl Write) -> Result<(), CommandError> {
    use args::Topic as Action;
    let server = server_of(action);
    let output = server.output();
    let client = server.server.connect().await?;
    match action {
        Action::Create(create) => {
            for name in &create.names {
                create_one(&client, name, create, &output, out).await?;
            }
            Ok(())
        }
        Action::List { internal, .. } => list(&client, *internal, &output, out).await,
        Action::Describe { names, .. } => describe(&client, names, &output, out).await,
        Action::Delete { names, if_exists, yes, deletion, .. } => {
            internal_topics::warn_and_confirm(names, *deletion, *yes)?;
            for name in names {
                delete_one(&client, name.as_str(), *if_exists, *deletion, &output, out).await?;
            }
            Ok(())
        }
        Action::AddPartitions { name, total, .. } => {
            add_partitions(&client, name.as_str(), *total).await?;
            let count = output::plural(*total, "partition");
            let line = format!("topic {name} has {count}");
            output.line(out, &line, &json!({"topic": name.as_str(), "partitions": total}))
        }
        Action::Alter { name, set, unset, .. } => {
            alter(&client, name, set, unset).await?;
            let line = format!("altered topic {name}");
            output.line(out, &line, &json!({"topic": name.as_str(), "altered": true}))
        }
        Action::Trim { name, partition, before, yes, deletion, .. } => {
            internal_topics::warn_and_confirm(std::slice::from_ref(name), *deletion, *yes)?;
            let partition = partition.map(super::wire_number);
            trim(&client, name.as_str(), partition, *before, *deletion, &output, out).await
        }
    }
}

fn server_of(action: &args::Topic) -> &args::Server {
    use args::Topic as Action;
    match action {
        Action::Create(create) => &create.server,
        Action::List { server, .. }
        | Action::Describe { server, .. }
        | Action::Delete { server, .. }
        | Action::AddPartitions { server, .. }
        | Action::Alter { server, .. }
        | Action::Trim { server, .. } => server,
    }
}

async fn create_one<W: Write>(
    client: &Client,
    name: &TopicName,
    create: &args::clients::CreateTopic,
    output: &Output,
    out: &mut W,
) -> Result<(), CommandError> {
    let topic = NewTopic {
        name: name.to_string(),
        partitions: create.partitions.unwrap_or(-1),
        replication_factor: create.replication_factor.unwrap_or(-1),
        configs: super::config::without_units(&create.config)?,
    };
    let (line, id) = match client.create_topic(&topic).await {
        Ok(id) => {
            client.await_topic(name.as_str(), topic.partitions).await;
            (format!("created topic {name} ({id})"), Some(id.to_string()))
        }
        Err(error)
            if create.if_not_exists && error.code() == Some(ErrorCode::TopicAlreadyExists) =>
        {
            (format!("topic {name} exists"), None)
        }
        Err(error) => return Err(advise_name(error.into())),
    };
    output.line(out, &line, &json!({"topic": name.as_str(), "created": id.is_some(), "id": id}))
}

/// Adds advice if the broker refuses a topic's name. The syntax of a name is checked before it is
/// sent, so the only cause left is a collision with an existing name.
fn advise_name(error: CommandError) -> CommandError {
    let advice = "choose another name; two names must differ in more than '.' against '_'";
    command::advise(error, ErrorCode::InvalidTopicException, advice.to_owned())
}

async fn delete_one<W: Write>(
    client: &Client,
    name: &str,
    if_exists: bool,
    deletion: Deletion,
    output: &Output,
    out: &mut W,
) -> Result<(), CommandError> {
    let result = if deletion.dry_run {
        look_up(client, name).await.map(drop)
    } else {
        client.delete_topic(name).await
    };
    let (line, deleted) = match result {
        Err(error) if if_exists && error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
            (format!("there is no topic {name}"), false)
        }
        result => {
            misspelt::advised(client, name, result).await?;
            (format!("{} topic {name}", deletion.verb()), !deletion.dry_run)
        }
    };
    let mut json = json!({"topic": name, "deleted": deleted});
    let backlogs = preview::backlogs(client, deletion.dry_run).await;
    let of_topic = backlogs.values().filter(|backlog| backlog.topic == name);
    preview::tell(&mut json, of_topic.map(|backlog| backlog.backlog_offsets));
    output.line(out, &line, &json)
}

async fn add_partitions(client: &Client, name: &str, total: i32) -> Result<(), CommandError> {
    let present = find(client, name).await?.partitions.len();
    let Err(error) = client.add_partitions(name, total).await else {
        client.await_topic(name, total).await;
        return Ok(());
    };
    if usize::try_from(total).is_ok_and(|total| total > present) {
        return Err(error.into());
    }
    let advice = "partitions can be added, not taken away; ask for more than there are";
    Err(command::advise(error.into(), ErrorCode::InvalidPartitions, advice.to_owned()))
}

async fn alter(
    client: &Client,
    name: &TopicName,
    set: &[(String, String)],
    unset: &[String],
) -> Result<(), CommandError> {
    let set = super::config::without_units(set)?;
    let set = set.into_iter().map(|(name, value)| Alteration::Set(name, value));
    let unset = unset.iter().map(|name| Alteration::Unset(name.clone()));
    let alterations: Vec<_> = set.chain(unset).collect();
    super::config::alter(client, &Resource::Topic(name.to_string()), &alterations, false).await
}

async fn list<W: Write>(
    client: &Client,
    internal: bool,
    output: &Output,
    out: &mut W,
) -> Result<(), CommandError> {
    let mut topics = client.metadata(None).await?.topics;
    topics.retain(|topic| internal || !is_internal(&topic.name));
    topics.dyn_sort_by(|first, second| first.name.cmp(&second.name));
    output.show(out, &topics_table(&topics), &topics.iter().map(summary).collect())
}

/// Whether the topic is the broker's own.
pub(super) fn is_internal(name: &str) -> bool {
    TopicName::new(name).is_ok_and(|name| name.is_internal())
}

fn replicas(topic: &Topic) -> usize {
    topic.partitions.iter().map(|partition| partition.replicas.len()).max().unwrap_or(0)
}

fn topics_table(topics: &[Topic]) -> Table {
    let mut table = Table::new(&[
        left("TOPIC"),
        right("PARTITIONS"),
        right("REPLICAS").optional(2),
        left("ID").optional(4),
    ]);
    for topic in topics {
        table.row([
            Cell::from(topic.name.as_str()),
            Cell::from(topic.partitions.len()),
            Cell::from(replicas(topic)),
            Cell::from(topic.id.to_string()).toned(Tone::Dim),
        ]);
    }
    table
}

fn summary(topic: &Topic) -> Value {
    json!({
        "topic": topic.name,
        "id": topic.id.to_string(),
        "partitions": topic.partitions.len(),
        "replication_factor": replicas(topic),
        "internal": is_internal(&topic.name),
    })
}

async fn describe<W: Write>(
    client: &Client,
    names: &[TopicName],
    output: &Output,
    out: &mut W,
) -> Result<(), CommandError> {
    let mut described = Vec::new();
    for name in names {
        let topic = find(client, name.as_str()).await?;
        let resource = Resource::Topic(name.to_string());
        let mut settings = client.settings(&resource).await?;
        settings.retain(|setting| setting.source == "DYNAMIC_TOPIC_CONFIG");
        let mut ends = ends(client, &topic).await?;
        if settings.iter().any(enables_tiering) {
            add_tiered_ends(client, &topic, &mut ends).await?;
        }
        described.push((topic, settings, ends));
    }
    if output.json {
        let json = described.iter().map(|(topic, settings, ends)| detail(topic, settings, ends));
        return output.show(out, &Table::new(&[]), &json.collect());
    }
    for (topic, settings, ends) in &described {
        let head = heading(topic, settings);
        let table = partitions_table(topic, ends).render(output.colour, output.width);
        output::print(out, &format!("{head}{table}"))?;
        if ends.iter().any(|ends| ends.error == Some(ErrorCode::KafkaStorageError)) {
            output::say("hint: the broker's log and status page say why a partition is offline");
        }
    }
    Ok(())
}

/// The offsets of a partition, as its leader reports them.
#[derive(Default)]
struct Ends {
    log_start: Option<i64>,
    /// The leader's error, if the lookup of the log start offset has failed.
    error: Option<ErrorCode>,
    stability: Option<Stability>,
    transaction: Option<Oldest>,
    /// `local_start` and `last_tiered` are looked up only for a tiered topic.
    local_start: Option<i64>,
    last_tiered: Option<i64>,
}

impl Ends {
    /// Whether an open transaction hides records from `read_committed` consumers.
    fn is_blocked(&self) -> bool {
        self.stability.is_some_and(Stability::is_blocked)
    }

    fn transaction_age_ms(&self) -> Option<i64> {
        coordinated::age_ms(self.transaction.as_ref()?.owner.as_ref()?)
    }
}

/// Looks up the offsets of each partition, in the order of `topic.partitions`.
async fn ends(client: &Client, topic: &Topic) -> Result<Vec<Ends>, CommandError> {
    let led_partitions = partitions::led(std::slice::from_ref(topic));
    let starts = log_starts(client, &led_partitions).await?;
    let stability = partitions::stability(client, &led_partitions).await?;
    let blocked =
        stability.iter().filter(|(_, stability)| stability.is_blocked()).map(|(at, _)| at.clone());
    let blocked: Vec<_> = blocked.collect();
    let mut oldest = partitions::oldest(client, &blocked).await;

    let mut all_ends = Vec::new();
    for partition in &topic.partitions {
        let at = TopicPartition::new(&topic.name, partition.index);
        let mut ends = Ends {
            stability: stability.get(&at).copied(),
            transaction: oldest.remove(&at),
            ..Ends::default()
        };
        match starts.iter().find(|(start_at, _)| start_at.partition == partition.index) {
            Some((_, Ok(start))) => ends.log_start = Some(start.offset),
            Some((_, Err(error))) => ends.error = error.code(),
            None => {}
        }
        all_ends.push(ends);
    }
    Ok(all_ends)
}

/// Looks up the log start offsets. It waits briefly for a leader that is changing, and not at all
/// for a partition that is offline.
async fn log_starts(
    client: &Client,
    led_partitions: &[TopicPartition],
) -> Result<Vec<Lookup>, ClientError> {
    const TRIES: u32 = 20;
    const PAUSE: Duration = Duration::from_millis(100);
    let ask = async || {
        client.try_lookup_offsets(led_partitions, timestamp::EARLIEST, Asker::Consumer).await
    };
    let is_transient = |error: &ClientError| {
        error.is_retriable() && error.code() != Some(ErrorCode::KafkaStorageError)
    };
    for _ in 1..TRIES {
        let result = ask().await;
        let is_waiting = match &result {
            Ok(starts) => starts.iter().any(|(_, start)| start.as_ref().is_err_and(is_transient)),
            Err(error) => is_transient(error),
        };
        if !is_waiting {
            return result;
        }
        // The response replaces the leaders that the client remembers.
        let topics: Vec<_> = led_partitions.iter().take(1).map(|at| &*at.topic).collect();
        client.metadata(Some(&topics)).await?;
        tokio::time::sleep(PAUSE).await;
    }
    ask().await
}

fn enables_tiering(setting: &Setting) -> bool {
    setting.name == "remote.storage.enable"
        && setting.value.as_ref().is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// Adds each partition's first local offset and last tiered offset. An older broker refuses these
/// lookups, which leaves the offsets unknown.
async fn add_tiered_ends(
    client: &Client,
    topic: &Topic,
    ends: &mut [Ends],
) -> Result<(), ClientError> {
    let led_partitions = partitions::led(std::slice::from_ref(topic));
    let find = async |target| -> Result<BTreeMap<i32, i64>, ClientError> {
        let results = client.try_lookup_offsets(&led_partitions, target, Asker::Consumer).await?;
        let mut offsets = BTreeMap::new();
        for (at, result) in results {
            if let Ok(listed) = result
                && 0 <= listed.offset
            {
                offsets.insert(at.partition, listed.offset);
            }
        }
        Ok(offsets)
    };
    let local = find(timestamp::EARLIEST_LOCAL).await?;
    let tiered = find(timestamp::LATEST_TIERED).await?;
    for (partition, ends) in topic.partitions.iter().zip(ends) {
        ends.local_start = local.get(&partition.index).copied();
        ends.last_tiered = tiered.get(&partition.index).copied();
    }
    Ok(())
}

fn heading(topic: &Topic, settings: &[Setting]) -> String {
    let count = output::plural(topic.partitions.len(), "partition");
    let mut text = format!("topic {} ({}), {count}\n", topic.name, topic.id);
    for setting in settings {
        let value = output::printable(setting.value.as_deref().unwrap_or("(hidden)"));
        text.push_str(&format!("  {}={value}\n", setting.name));
    }
    text
}

/// Builds the table of partitions. The columns for transactions, tiering and errors appear only if
/// some partition has a value for them.
fn partitions_table(topic: &Topic, ends: &[Ends]) -> Table {
    let mut columns = vec![
        right("PARTITION"),
        right("LEADER"),
        right("EPOCH").optional(3),
        left("REPLICAS").optional(2),
        left("IN-SYNC").optional(1),
        right("LOG-START"),
        right("HIGH-WATERMARK"),
    ];
    if ends.iter().any(Ends::is_blocked) {
        columns.extend([right("LAST-STABLE"), right("TRANSACTION-AGE")]);
    }
    let columns_before_tiered = columns.len();
    if ends.iter().any(|ends| ends.local_start.is_some()) {
        columns.extend([right("LOCAL-START"), right("LAST-TIERED")]);
    }
    let columns_before_state = columns.len();
    if ends.iter().any(|ends| ends.error.is_some()) {
        columns.push(left("STATE"));
    }
    let mut table = Table::new(&columns);
    for (partition, ends) in topic.partitions.iter().zip(ends) {
        let has_leader = partition.leader >= 0;
        let all_in_sync = partition.in_sync.len() == partition.replicas.len();
        let cells = [
            Cell::from(partition.index),
            if has_leader {
                Cell::from(partition.leader)
            } else {
                Cell::from("none").toned(Tone::Bad)
            },
            Cell::known((partition.leader_epoch >= 0).then_some(i64::from(partition.leader_epoch))),
            Cell::from(numbers(&partition.replicas)),
            Cell::from(numbers(&partition.in_sync)).toned(if all_in_sync {
                Tone::Plain
            } else {
                Tone::Warning
            }),
            Cell::known(ends.log_start),
            Cell::known(ends.stability.map(|stability| stability.high_watermark)),
            Cell::known(ends.stability.map(|stability| stability.last_stable)),
            match ends.transaction_age_ms() {
                Some(ms) => Cell::from(coordinated::short_span(ms)),
                None if ends.is_blocked() => Cell::from("unknown").toned(Tone::Warning),
                None => Cell::known(None),
            },
        ];
        let tiered = [ends.local_start, ends.last_tiered].map(Cell::known);
        let state = match ends.error {
            Some(ErrorCode::KafkaStorageError) => Cell::from("offline").toned(Tone::Bad),
            Some(code) => Cell::from(code.name()).toned(Tone::Bad),
            None => Cell::known(None),
        };
        // Each `take` drops the cells of a group of columns that is not shown.
        let cells = cells.into_iter().take(columns_before_tiered);
        let cells = cells.chain(tiered).take(columns_before_state);
        table.row(cells.chain([state]).take(columns.len()));
    }
    table
}

fn numbers(ids: &[i32]) -> String {
    ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}

fn detail(topic: &Topic, settings: &[Setting], ends: &[Ends]) -> Value {
    let transaction = |oldest: &Oldest| {
        json!({
            "transactional_id": oldest.owner.as_ref().map(|owner| owner.id.as_str()),
            "producer_id": oldest.open.producer_id,
            "first_offset": oldest.open.first_offset,
        })
    };
    let partition_json = |(partition, ends): (&crate::client::Partition, &Ends)| {
        json!({
            "partition": partition.index,
            "leader": partition.leader,
            "leader_epoch": partition.leader_epoch,
            "replicas": partition.replicas,
            "in_sync": partition.in_sync,
            "error": ends.error.map(ErrorCode::name),
            "log_start_offset": ends.log_start,
            "local_start_offset": ends.local_start,
            "last_tiered_offset": ends.last_tiered,
            "high_watermark": ends.stability.map(|stability| stability.high_watermark),
            "last_stable_offset": ends.stability.map(|stability| stability.last_stable),
            "oldest_open_transaction_age_ms": ends.transaction_age_ms(),
            "oldest_open_transaction": ends.transaction.as_ref().map(transaction),
        })
    };
    let configs: serde_json::Map<String, Value> =
        settings.iter().map(|setting| (setting.name.clone(), json!(setting.value))).collect();
    json!({
        "topic": topic.name,
        "id": topic.id.to_string(),
        "configs": configs,
        "partitions": topic.partitions.iter().zip(ends).map(partition_json).collect::<Vec<_>>(),
    })
}

/// Where a partition is to be trimmed, and the offsets that it has.
struct Cut {
    at: TopicPartition,
    /// The first offset that stays; -1 means the high watermark.
    offset: i64,
    first: i64,
    end: i64,
}

async fn trim<W: Write>(
    client: &Client,
    name: &str,
    partition: Option<i32>,
    before: From,
    deletion: Deletion,
    output: &Output,
    out: &mut W,
) -> Result<(), CommandError> {
    let topic = find(client, name).await?;
    if let From::Time(when) = before {
        output::hint(when.unit_hint());
    }
    let mut table = Table::new(&[left("TOPIC"), right("PARTITION"), right("LOG-START")]);
    let mut json = Vec::new();
    let mut total = 0;
    let mut cuts = Vec::new();
    // No partition is trimmed unless the offset suits all of them.
    for at in partitions_of(&topic, partition)? {
        let find = async |target| client.list_offsets(name, at.partition, target).await;
        let first = find(timestamp::EARLIEST).await?.offset;
        let offset = match before {
            From::Earliest => first,
            From::Latest => -1,
            From::Offset(offset) => offset,
            // If no record is that recent, the lookup returns -1, and all records are deleted.
            From::Time(when) => find(when.ms(time::now_ms())).await?.offset,
        };
        let end = find(timestamp::LATEST).await?.offset;
        if first < offset {
            in_range(offset, at.partition, first, end)
                .map_err(|why| CommandError::Usage(why.to_string()))?;
        }
        cuts.push(Cut { at, offset, first, end });
    }
    let backlogs = preview::backlogs(client, deletion.dry_run).await;
    let mut given_up = GivenUp::default();
    for Cut { at, offset, first, end } in cuts {
        let start = if !deletion.dry_run {
            client.delete_records(&at, offset).await?
        } else if offset == -1 {
            end
        } else {
            offset.max(first)
        };
        total += start - first;
        table.row([Cell::from(name), Cell::from(at.partition), Cell::from(start)]);
        let mut row = json!({"topic": name, "partition": at.partition, "log_start_offset": start});
        given_up.add(&mut row, backlogs.get(&at).map(|backlog| backlog.offsets_before(start)));
        json.push(row);
    }
    given_up.warn();
    output.show(out, &table, &Value::Array(json))?;
    if !output.json {
        // The total counts offsets, not records, since compaction leaves gaps.
        let count = output::plural(total, "offset");
        output::say(&format!("{} the records at {count}", deletion.verb()));
    }
    Ok(())
}

/// All partitions of a topic, or the one that is asked for.
///
/// # Errors
/// [`CommandError::Usage`] when the topic doesn't have it.
pub(super) fn partitions_of(
    topic: &Topic,
    only: Option<i32>,
) -> Result<Vec<TopicPartition>, CommandError> {
    let indexes = topic.partitions.iter().map(|partition| partition.index);
    let indexes = indexes.filter(|index| only.is_none_or(|only| only == *index));
    let selected: Vec<_> = indexes.map(|index| TopicPartition::new(&topic.name, index)).collect();
    match only {
        Some(partition) if selected.is_empty() => {
            let count = output::plural(topic.partitions.len(), "partition");
            let text = format!("topic {} has {count}, none is {partition}", topic.name);
            Err(CommandError::Usage(text))
        }
        _ => Ok(selected),
    }
}

/// A topic with its partitions.
///
/// # Errors
/// [`CommandError`]; [`ErrorCode::UnknownTopicOrPartition`] when there is no such topic.
pub(super) async fn find(client: &Client, name: &str) -> Result<Topic, CommandError> {
    misspelt::advised(client, name, look_up(client, name).await).await
}

async fn look_up(client: &Client, name: &str) -> Result<Topic, ClientError> {
    let cluster = client.metadata(Some(&[name])).await?;
    let what = || format!("look for topic {name:?}");
    let found = cluster.topics.into_iter().find(|topic| topic.name == name);
    let Some(topic) = found else {
        let code = ErrorCode::UnknownTopicOrPartition.to_wire();
        return Err(ClientError::check(code, what).expect_err("not 0"));
    };
    ClientError::check(topic.error_code, what)?;
    Ok(topic)
}

/// Works like [`find`], but lets the broker create a missing topic if it allows that. The creation
/// is reported, because the name may be a typo. Also returns whether the topic is new.
///
/// # Errors
/// The errors of [`find`], if the topic does not appear in time.
pub(super) async fn find_or_create(
    client: &Client,
    name: &str,
) -> Result<(Topic, bool), CommandError> {
    const TRIES: u32 = 50;
    const PAUSE: Duration = Duration::from_millis(100);
    let is_new = match look_up(client, name).await {
        Err(error) if may_be_in_creation(&error) => {
            error.code() != Some(ErrorCode::LeaderNotAvailable)
        }
        other => return Ok((other?, false)),
    };
    let creating = ClientOptions { auto_create: true, ..client.options().clone() };
    let creating = client.sibling(creating).await?;
    for _ in 0..TRIES {
        match look_up(&creating, name).await {
            Err(error) if may_be_in_creation(&error) => tokio::time::sleep(PAUSE).await,
            Ok(_) | Err(_) => break,
        }
    }
    let hint = misspelt::topic_hint(client, name).await;
    let topic = look_up(&creating, name).await.map_err(|error| {
        let advice = format!(
            "the broker did not create it{hint} (`uringlog topic create {name}` does, or says why)"
        );
        command::advise(error.into(), ErrorCode::UnknownTopicOrPartition, advice)
    })?;
    if is_new {
        let count = output::plural(topic.partitions.len(), "partition");
        output::say(&format!("created topic {name} ({count}){hint}"));
    }
    Ok((topic, is_new))
}

/// Whether the broker says that there is no such topic.
pub(super) async fn is_missing(client: &Client, name: &str) -> bool {
    let found = look_up(client, name).await;
    found.is_err_and(|error| error.code() == Some(ErrorCode::UnknownTopicOrPartition))
}

fn may_be_in_creation(error: &ClientError) -> bool {
    let coming = [ErrorCode::UnknownTopicOrPartition, ErrorCode::LeaderNotAvailable];
    error.code().is_some_and(|code| coming.contains(&code))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::Partition;
    use crate::units::TopicId;

    fn topic() -> Topic {
        let partition = |index, leader, in_sync: &[i32]| Partition {
            index,
            error_code: 0,
            leader,
            leader_epoch: 3,
            replicas: vec![1, 2],
            in_sync: in_sync.to_vec(),
        };
        Topic {
            name: "flights".to_owned(),
            id: TopicId([0; 16]),
            error_code: 0,
            partitions: vec![partition(0, 1, &[1, 2]), partition(1, -1, &[])],
        }
    }

    #[test]
    fn partitions_stand_below_each_other() {
        let stability = Some(Stability { last_stable: 123_456, high_watermark: 123_456 });
        let ends = [Ends { log_start: Some(0), stability, ..Ends::default() }, Ends::default()];
        let expected = "\
PARTITION  LEADER  EPOCH  REPLICAS  IN-SYNC  LOG-START  HIGH-WATERMARK
        0       1      3  1,2       1,2              0          123456
        1    none      3  1,2                        -               -
";
        assert_eq!(partitions_table(&topic(), &ends).render(false, None), expected);
    }

    #[test]
    fn a_list_is_a_table() {
        let text = topics_table(&[topic()]).render(false, None);
        assert!(
            text.starts_with("TOPIC    PARTITIONS  REPLICAS  ID\nflights           2         2")
        );
    }

    #[test]
    fn a_partition_that_is_not_there_is_named() {
        assert_eq!(partitions_of(&topic(), None).expect("all").len(), 2);
        assert_eq!(partitions_of(&topic(), Some(1)).expect("one").len(), 1);
        let error = partitions_of(&topic(), Some(2)).expect_err("not there").to_string();
        assert_eq!(error, "topic flights has 2 partitions, none is 2");
    }
}
