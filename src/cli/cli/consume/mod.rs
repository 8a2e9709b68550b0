//! `uringlog consume`: prints records.

mod follower;

mod group;

mod hints;

mod last;

mod print;

mod print_thread;

mod reading;

pub mod share;

use std::collections::BTreeMap;
use std::io::Write;

use self::follower::{Cursor, ReadScope};
use self::print::Printer;
pub use self::print::Style;
use self::reading::Reading;
use super::args::clients::With;
use super::command::{CommandError, Interrupt};
use super::record_format::RecordFormat;
use super::{output, topic};
use crate::cli::args::Bootstrap;
use crate::client::member::Protocol;
use crate::client::{Asker, Client, Isolation, TopicPartition, timestamp};
pub use crate::query::bounds::{From, Start, Until};
use crate::query::bounds::{end_offset, in_range, offset_hint};
use crate::query::time;

/// The options of `uringlog consume`.
#[derive(Clone, Debug)]
pub struct ConsumeOptions {
    /// The server.
    pub server: Bootstrap,
    /// The topics, without duplicates.
    pub topics: Vec<String>,
    /// The only partition to read in each topic. Without one, all partitions are read.
    pub partition: Option<i32>,
    /// The starting point in each partition.
    pub from: From,
    /// The number of records to go back from the starting point, in all partitions together.
    pub last: Option<usize>,
    /// The offset or time at which to stop.
    pub until: Option<Until>,
    /// The number of records to print, in all partitions together.
    pub count: Option<u64>,
    /// Whether to wait for more records at the end.
    pub follow: bool,
    /// The isolation level, which decides the records of transactions that are printed.
    pub isolation: Isolation,
    /// The form in which a record is printed.
    pub style: Style,
    /// The consumer group to join.
    pub group: Option<GroupOptions>,
}

impl ConsumeOptions {
    /// Returns the index of the partition's topic in `topics`, or `None` if the topic is not read.
    fn topic_index(&self, partition: &TopicPartition) -> Option<usize> {
        self.topics.iter().position(|topic| *topic == partition.topic)
    }
}

/// The options of a member of a consumer group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupOptions {
    /// The group's id.
    pub id: String,
    /// The group protocol and the assignor.
    pub protocol: Protocol,
    /// The instance id of a static member.
    pub instance: Option<String>,
    /// Whether to show the group's lag on standard error.
    pub shows_lag: bool,
}

/// Prints records to `out` until the count is reached or SIGINT arrives. Without `follow`, the
/// command also stops at the ends that the partitions had when it began.
///
/// # Errors
/// [`CommandError`].
pub async fn run(
    options: &ConsumeOptions,
    out: impl Write + Send + 'static,
) -> Result<(), CommandError> {
    let mut interrupt = Interrupt::install()?;
    if options.last.is_some() && options.group.is_some() {
        let text = "--from -N counts over all partitions, which a group shares out; leave out \
                    --group, or move the group with: uringlog group reset";
        return Err(CommandError::Usage(text.to_owned()));
    }
    let client = options.server.connect().await?;
    let now = time::now_ms();
    let bounds_hint = hints::of_bounds(options.from, options.until, now);
    output::hint(bounds_hint.clone());

    let since = match options.from {
        // A group's member skips no older records, since it must commit only what it has printed.
        From::Time(when) if options.group.is_none() => Some(when.ms(now)),
        From::Time(_) | From::Earliest | From::Latest | From::Offset(_) => None,
    };
    let before = match options.until {
        Some(Until::Time(when)) => Some(when.ms(now)),
        Some(Until::Offset(_)) | None => None,
    };
    let records_max = options.count.unwrap_or(u64::MAX);
    let mut printer = Printer {
        topics: options.topics.clone(),
        style: options.style.clone(),
        remaining: records_max,
        since,
        before,
        out,
    };
    if let Some(group) = &options.group {
        let context = group::Context { client, options, group };
        return group::run(context, printer, interrupt).await;
    }

    let cursors = tokio::select! {
        cursors = initial_cursors(&client, options, now, before) => cursors?,
        () = interrupt.wait() => return Ok(()),
    };
    let mut reading = Reading::start(client.clone(), ReadScope::of(options), cursors.clone());
    let outcome = tokio::select! {
        result = consume(&mut reading, &mut printer) => result,
        () = interrupt.wait() => Ok(()),
    };
    printer.flush()?;
    outcome?;

    let is_time_range = (since.is_some() || before.is_some()) && !options.follow;
    let has_found_nothing = records_max > 0 && printer.remaining == records_max;
    if is_time_range && has_found_nothing && bounds_hint.is_none() {
        output::hint(hints::of_empty_time_range(&client, options, &cursors).await);
    }
    Ok(())
}

async fn consume<W: Write>(
    reading: &mut Reading,
    printer: &mut Printer<W>,
) -> Result<(), CommandError> {
    while printer.remaining > 0 {
        if reading.is_idle() {
            printer.flush()?;
        }
        let Some(chunk) = reading.next().await? else { break };
        printer.print(&chunk)?;
    }
    Ok(())
}

/// Returns the range to read in each partition. `before` is the time of `--until`, if it has one.
async fn initial_cursors(
    client: &Client,
    options: &ConsumeOptions,
    now: i64,
    before: Option<i64>,
) -> Result<Vec<Cursor>, CommandError> {
    let mut cursors = Vec::new();
    for name in &options.topics {
        let metadata = topic::find(client, name).await?;
        for partition in topic::partitions_of(&metadata, options.partition)? {
            if let Some(cursor) = initial_cursor(client, options, &partition, now).await? {
                cursors.push(cursor);
            }
        }
    }
    if let Some(count) = options.last {
        last::rewind(client, options, &mut cursors, count, before).await?;
    }

    // An `--until` beyond the end of every partition may have been meant as a time.
    if let Some(Until::Offset(offset)) = options.until
        && cursors.iter().all(|cursor| cursor.end.is_none_or(|end| end < offset))
    {
        output::hint(offset_hint(offset));
    }
    Ok(cursors)
}

/// Returns the range that `--from` and `--until` select in a partition, if its topic is read.
async fn initial_cursor(
    client: &Client,
    options: &ConsumeOptions,
    partition: &TopicPartition,
    now: i64,
) -> Result<Option<Cursor>, CommandError> {
    let Some(topic) = options.topic_index(partition) else { return Ok(None) };
    let index = partition.partition;
    let offset_at = async |timestamp| {
        let response = client.list_offsets(&partition.topic, index, timestamp).await;
        response.map(|listed| listed.offset)
    };
    let ends = readable_ends(client, options, std::slice::from_ref(partition)).await?;
    let latest = ends[partition];

    let next = match options.from {
        From::Earliest => offset_at(timestamp::EARLIEST).await?,
        From::Latest => latest,
        From::Offset(offset) => {
            let earliest = offset_at(timestamp::EARLIEST).await?;
            in_range(offset, index, earliest, latest).map_err(|error| {
                match offset_hint(offset) {
                    Some(hint) => CommandError::Usage(format!("{error}; {hint}")),
                    None => CommandError::Usage(error.to_string()),
                }
            })?
        }
        From::Time(when) => match offset_at(when.ms(now)).await? {
            // No record is that young.
            -1 => latest,
            offset => offset,
        },
    };
    let end = end_offset(options.until, options.follow, latest);
    Ok(Some(Cursor { topic, partition: index, next, end }))
}

/// Returns each partition's high watermark or, under `read_committed`, its last stable offset.
async fn readable_ends(
    client: &Client,
    options: &ConsumeOptions,
    partitions: &[TopicPartition],
) -> Result<BTreeMap<TopicPartition, i64>, CommandError> {
    let asker = Asker::of(options.isolation);
    let mut ends = BTreeMap::new();
    for (partition, result) in client.lookup_offsets(partitions, timestamp::LATEST, asker).await? {
        ends.insert(partition, result?.offset);
    }
    Ok(ends)
}

/// Returns the format that prints these columns before the value.
///
/// # Panics
/// Never, because the format has only known tokens.
pub fn format_with(columns: &[With]) -> RecordFormat {
    let tokens = [
        (With::Timestamp, "%U\\t"),
        (With::Topic, "%t\\t"),
        (With::Partition, "%p\\t"),
        (With::Offset, "%o\\t"),
        (With::Key, "%k\\t"),
        (With::Headers, "%h\\t"),
    ];
    let mut text = String::new();
    for (column, token) in tokens {
        let is_implied = columns.contains(&With::All) && column != With::Topic;
        if is_implied || columns.contains(&column) {
            text += token;
        }
    }
    text += "%s\\n";
    RecordFormat::parse(&text).expect("the tokens above are known")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_stand_before_the_value_in_one_order() {
        let expected = |text: &str| RecordFormat::parse(text).expect("known tokens");
        assert_eq!(format_with(&[]), expected("%s\\n"));
        let some = format_with(&[With::Key, With::Timestamp]);
        assert_eq!(some, expected("%U\\t%k\\t%s\\n"));
        assert_eq!(format_with(&[With::All]), expected("%U\\t%p\\t%o\\t%k\\t%h\\t%s\\n"));
    }
}
