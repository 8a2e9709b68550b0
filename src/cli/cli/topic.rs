//! `uringlog topic`: list, create, describe, alter, trim, delete.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use serde_json::{Value, json};

use super::args::clients::Deletion;
use super::command::{self, CommandError};
use super::consume::From;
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

/// Runs one action and prints what it has to say.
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

/// The form of a name is checked before it is sent, so a broker refuses only one that collides.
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
    let result = match deletion.dry_run {
        true => look_up(client, name).await.map(drop),
        false => client.delete_topic(name).await,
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
    output.line(out, &line, &json!({"topic": name, "deleted": deleted}))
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
    topics.dyn_sort_by(|one, other| one.name.cmp(&other.name));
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

/// What a partition tells of its offsets.
#[derive(Default)]
struct Ends {
    log_start: Option<i64>,
    /// Why its leader tells none.
    error: Option<ErrorCode>,
    stability: Option<Stability>,
    transaction: Option<Oldest>,
    /// This and the next are asked only of a tiered topic.
    local_start: Option<i64>,
    last_tiered: Option<i64>,
}

impl Ends {
    fn is_held(&self) -> bool {
        self.stability.is_some_and(Stability::is_held)
    }

    fn transaction_age_ms(&self) -> Option<i64> {
        coordinated::age_ms(self.transaction.as_ref()?.owner.as_ref()?)
    }
}

/// One for each partition.
async fn ends(client: &Client, topic: &Topic) -> Result<Vec<Ends>, CommandError> {
    let wanted = partitions::led(std::slice::from_ref(topic));
    let starts = log_starts(client, &wanted).await?;
    let stability = partitions::stability(client, &wanted).await?;
    let held = stability.iter().filter(|(_, it)| it.is_held()).map(|(at, _)| at.clone());
    let mut oldest = partitions::oldest(client, &Vec::from_iter(held)).await;
    let each = topic.partitions.iter().map(|one| {
        let at = TopicPartition::new(&topic.name, one.index);
        let start = starts.iter().find(|(it, _)| it.partition == one.index);
        Ends {
            log_start: start.and_then(|(_, found)| found.as_ref().ok()).map(|it| it.offset),
            error: start.and_then(|(_, found)| found.as_ref().err()?.code()),
            stability: stability.get(&at).copied(),
            transaction: oldest.remove(&at),
            ..Ends::default()
        }
    });
    Ok(each.collect())
}

/// Waits briefly for a leader that is changing, and not at all for a partition that is offline.
async fn log_starts(
    client: &Client,
    wanted: &[TopicPartition],
) -> Result<Vec<Lookup>, ClientError> {
    const TRIES: u32 = 20;
    const PAUSE: Duration = Duration::from_millis(100);
    let ask =
        async || client.try_lookup_offsets(wanted, timestamp::EARLIEST, Asker::Consumer).await;
    let may_pass = |error: &ClientError| {
        error.is_retriable() && error.code() != Some(ErrorCode::KafkaStorageError)
    };
    for _ in 1..TRIES {
        let found = ask().await;
        let is_waiting = match &found {
            Ok(all) => all.iter().any(|(_, start)| start.as_ref().is_err_and(may_pass)),
            Err(error) => may_pass(error),
        };
        if !is_waiting {
            return found;
        }
        // The response replaces the leaders that the client remembers.
        client.metadata(Some(&Vec::from_iter(wanted.first().map(|at| &*at.topic)))).await?;
        tokio::time::sleep(PAUSE).await;
    }
    ask().await
}

fn enables_tiering(setting: &Setting) -> bool {
    setting.name == "remote.storage.enable"
        && setting.value.as_ref().is_some_and(|it| it.trim().eq_ignore_ascii_case("true"))
}

/// An older broker refuses these lookups, which leaves the offsets unknown.
async fn add_tiered_ends(
    client: &Client,
    topic: &Topic,
    ends: &mut [Ends],
) -> Result<(), ClientError> {
    let wanted = partitions::led(std::slice::from_ref(topic));
    let find = async |target| -> Result<BTreeMap<i32, i64>, ClientError> {
        let found = client.try_lookup_offsets(&wanted, target, Asker::Consumer).await?;
        let found = found.into_iter().filter_map(|(at, it)| Some((at.partition, it.ok()?.offset)));
        Ok(found.filter(|(_, offset)| 0 <= *offset).collect())
    };
    let local = find(timestamp::EARLIEST_LOCAL).await?;
    let tiered = find(timestamp::LATEST_TIERED).await?;
    for (one, ends) in topic.partitions.iter().zip(ends) {
        ends.local_start = local.get(&one.index).copied();
        ends.last_tiered = tiered.get(&one.index).copied();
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

/// The columns of transactions are there while one holds records back.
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
    if ends.iter().any(Ends::is_held) {
        columns.extend([right("LAST-STABLE"), right("TRANSACTION-AGE")]);
    }
    let common = columns.len();
    if ends.iter().any(|it| it.local_start.is_some()) {
        columns.extend([right("LOCAL-START"), right("LAST-TIERED")]);
    }
    let without_state = columns.len();
    if ends.iter().any(|ends| ends.error.is_some()) {
        columns.push(left("STATE"));
    }
    let mut table = Table::new(&columns);
    for (one, ends) in topic.partitions.iter().zip(ends) {
        let has_leader = one.leader >= 0;
        let is_whole = one.in_sync.len() == one.replicas.len();
        let cells = [
            Cell::from(one.index),
            match has_leader {
                true => Cell::from(one.leader),
                false => Cell::from("none").toned(Tone::Bad),
            },
            Cell::known(Some(i64::from(one.leader_epoch)).filter(|epoch| *epoch >= 0)),
            Cell::from(numbers(&one.replicas)),
            Cell::from(numbers(&one.in_sync)).toned(match is_whole {
                true => Tone::Plain,
                false => Tone::Warning,
            }),
            Cell::known(ends.log_start),
            Cell::known(ends.stability.map(|it| it.high_watermark)),
            Cell::known(ends.stability.map(|it| it.last_stable)),
            match ends.transaction_age_ms() {
                Some(ms) => Cell::from(coordinated::short_span(ms)),
                None if ends.is_held() => Cell::from("unknown").toned(Tone::Warning),
                None => Cell::known(None),
            },
        ];
        let tiered = [ends.local_start, ends.last_tiered].map(Cell::known);
        let state = match ends.error {
            Some(ErrorCode::KafkaStorageError) => Cell::from("offline").toned(Tone::Bad),
            Some(code) => Cell::from(code.name()).toned(Tone::Bad),
            None => Cell::known(None),
        };
        let cells = cells.into_iter().take(common).chain(tiered).take(without_state);
        table.row(cells.chain([state]).take(columns.len()));
    }
    table
}

fn numbers(ids: &[i32]) -> String {
    ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}

fn detail(topic: &Topic, settings: &[Setting], ends: &[Ends]) -> Value {
    let transaction = |it: &Oldest| {
        json!({
            "transactional_id": it.owner.as_ref().map(|owner| owner.id.as_str()),
            "producer_id": it.open.producer_id,
            "first_offset": it.open.first_offset,
        })
    };
    let partition = |(one, ends): (&crate::client::Partition, &Ends)| {
        json!({
            "partition": one.index,
            "leader": one.leader,
            "leader_epoch": one.leader_epoch,
            "replicas": one.replicas,
            "in_sync": one.in_sync,
            "error": ends.error.map(ErrorCode::name),
            "log_start_offset": ends.log_start,
            "local_start_offset": ends.local_start,
            "last_tiered_offset": ends.last_tiered,
            "high_watermark": ends.stability.map(|it| it.high_watermark),
            "last_stable_offset": ends.stability.map(|it| it.last_stable),
            "oldest_open_transaction_age_ms": ends.transaction_age_ms(),
            "oldest_open_transaction": ends.transaction.as_ref().map(transaction),
        })
    };
    let configs: serde_json::Map<String, Value> =
        settings.iter().map(|one| (one.name.clone(), json!(one.value))).collect();
    json!({
        "topic": topic.name,
        "id": topic.id.to_string(),
        "configs": configs,
        "partitions": topic.partitions.iter().zip(ends).map(partition).collect::<Vec<_>>(),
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
    for one in partitions_of(&topic, partition)? {
        let find = async |target| client.list_offsets(name, one.partition, target).await;
        let first = find(timestamp::EARLIEST).await?.offset;
        let offset = match before {
            From::Earliest => first,
            From::Latest => -1,
            From::Offset(offset) => offset,
            // No record is that young: all of them go.
            From::Time(when) => find(when.ms(time::now_ms())).await?.offset,
        };
        let end = find(timestamp::LATEST).await?.offset;
        if first < offset {
            in_range(offset, one.partition, first, end)
                .map_err(|why| CommandError::Usage(why.to_string()))?;
        }
        cuts.push(Cut { at: one, offset, first, end });
    }
    for Cut { at: one, offset, first, end } in cuts {
        let start = match deletion.dry_run {
            true if offset == -1 => end,
            true => offset.max(first),
            false => client.delete_records(&one, offset).await?,
        };
        total += start - first;
        table.row([Cell::from(name), Cell::from(one.partition), Cell::from(start)]);
        json.push(json!({
            "topic": name, "partition": one.partition, "log_start_offset": start,
        }));
    }
    output.show(out, &table, &Value::Array(json))?;
    if !output.json {
        // Offsets, since compaction leaves gaps.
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
    let indexes = topic.partitions.iter().map(|one| one.index);
    let wanted = indexes.filter(|index| only.is_none_or(|only| only == *index));
    let found: Vec<_> = wanted.map(|index| TopicPartition::new(&topic.name, index)).collect();
    match only {
        Some(partition) if found.is_empty() => {
            let (topic, count) = (&topic.name, topic.partitions.len());
            let count = output::plural(count, "partition");
            let text = format!("topic {topic} has {count}, none is {partition}");
            Err(CommandError::Usage(text))
        }
        _ => Ok(found),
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

/// Like [`find`], but has a missing topic created where the broker allows that, and says so: the
/// name may be a slip.
///
/// # Errors
/// As [`find`], once waiting is no use.
pub(super) async fn find_or_create(client: &Client, name: &str) -> Result<Topic, CommandError> {
    const TRIES: u32 = 50;
    const PAUSE: Duration = Duration::from_millis(100);
    let is_new = match look_up(client, name).await {
        Err(error) if is_coming(&error) => error.code() != Some(ErrorCode::LeaderNotAvailable),
        other => return Ok(other?),
    };
    let creating = ClientOptions { auto_create: true, ..client.options().clone() };
    let creating = client.sibling(creating).await?;
    for _ in 0..TRIES {
        match look_up(&creating, name).await {
            Err(error) if is_coming(&error) => tokio::time::sleep(PAUSE).await,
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
    Ok(topic)
}

fn is_coming(error: &ClientError) -> bool {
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
