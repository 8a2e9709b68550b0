//! `uringlog consume`: prints records.

mod follower;

mod group;

mod hints;

mod last;

mod print;

mod printing;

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
use super::{output, time, topic};
use crate::cli::args::Bootstrap;
use crate::client::member::Protocol;
use crate::client::{Asker, Client, Isolation, TopicPartition, timestamp};
pub use crate::query::bounds::{From, Start, Until};
use crate::query::bounds::{end_offset, in_range, offset_hint};

/// What to consume, and how.
#[derive(Clone, Debug)]
pub struct ConsumeOptions {
    /// The server.
    pub server: Bootstrap,
    /// The topics, each once.
    pub topics: Vec<String>,
    /// One partition; all of them without one.
    pub partition: Option<i32>,
    /// Where to begin in each partition.
    pub from: From,
    /// How many records to go back from there, all partitions together.
    pub last: Option<usize>,
    /// Where to stop.
    pub until: Option<Until>,
    /// How many records to print, all partitions together.
    pub count: Option<u64>,
    /// Whether to go on at the end and wait for more.
    pub follow: bool,
    /// Which records of transactions to print.
    pub isolation: Isolation,
    /// How to print a record.
    pub style: Style,
    /// The group to be a member of.
    pub group: Option<GroupOptions>,
}

impl ConsumeOptions {
    /// Where the partition's topic stands among the topics; nowhere, when it isn't read.
    fn place(&self, at: &TopicPartition) -> Option<usize> {
        self.topics.iter().position(|topic| *topic == at.topic)
    }
}

/// How to be a member of a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupOptions {
    /// The group.
    pub id: String,
    /// How members and coordinator speak, and who shares out partitions how.
    pub protocol: Protocol,
    /// A name of its own in the group.
    pub instance: Option<String>,
    /// Whether to show how far the group is, on standard error.
    pub shows_lag: bool,
}

/// Runs the command: prints to `out` until the ends that the partitions had when it began (unless
/// told to follow), until the count is reached, or until SIGINT.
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
    let hint = hints::of_bounds(options.from, options.until, now);
    output::hint(hint.clone());
    let since = match options.from {
        // A group must not commit past records that it hasn't printed.
        From::Time(when) if options.group.is_none() => Some(when.ms(now)),
        From::Time(_) | From::Earliest | From::Latest | From::Offset(_) => None,
    };
    let before = match options.until {
        Some(Until::Time(when)) => Some(when.ms(now)),
        Some(Until::Offset(_)) | None => None,
    };
    let left = options.count.unwrap_or(u64::MAX);
    let topics = options.topics.clone();
    let style = options.style.clone();
    let mut printer = Printer { topics, style, left, since, before, out };
    if let Some(group) = &options.group {
        let own = group::Own { client, options, group };
        return group::run(own, printer, interrupt).await;
    }
    let cursors = tokio::select! {
        cursors = start(&client, options, now, before) => cursors?,
        () = interrupt.wait() => return Ok(()),
    };
    let mut reading = Reading::start(client.clone(), ReadScope::of(options), cursors.clone());
    let consumed = tokio::select! {
        result = consume(&mut reading, &mut printer) => result,
        () = interrupt.wait() => Ok(()),
    };
    printer.flush()?;
    consumed?;
    let is_by_time = (since.is_some() || before.is_some()) && !options.follow;
    if is_by_time && hint.is_none() && left > 0 && printer.left == left {
        output::hint(hints::of_nothing(&client, options, &cursors).await);
    }
    Ok(())
}

async fn consume<W: Write>(
    reading: &mut Reading,
    printer: &mut Printer<W>,
) -> Result<(), CommandError> {
    while printer.left > 0 {
        if reading.is_idle() {
            printer.flush()?;
        }
        let Some(chunk) = reading.next().await? else { break };
        printer.print(&chunk)?;
    }
    Ok(())
}

async fn start(
    client: &Client,
    options: &ConsumeOptions,
    now: i64,
    before: Option<i64>,
) -> Result<Vec<Cursor>, CommandError> {
    let mut cursors = Vec::new();
    for topic in &options.topics {
        let found = topic::find(client, topic).await?;
        for at in topic::partitions_of(&found, options.partition)? {
            cursors.extend(start_one(client, options, &at, now).await?);
        }
    }
    if let Some(count) = options.last {
        last::rewind(client, options, &mut cursors, count, before).await?;
    }
    if let Some(Until::Offset(offset)) = options.until
        && cursors.iter().all(|cursor| cursor.end < Some(offset))
    {
        output::hint(offset_hint(offset));
    }
    Ok(cursors)
}

async fn start_one(
    client: &Client,
    options: &ConsumeOptions,
    at: &TopicPartition,
    now: i64,
) -> Result<Option<Cursor>, CommandError> {
    let Some(topic) = options.place(at) else { return Ok(None) };
    let partition = at.partition;
    let find = async |target| {
        let found = client.list_offsets(&at.topic, partition, target).await;
        found.map(|found| found.offset)
    };
    let latest = latest(client, options, std::slice::from_ref(at)).await?[at];
    let next = match options.from {
        From::Earliest => find(timestamp::EARLIEST).await?,
        From::Latest => latest,
        From::Offset(offset) => {
            let found = in_range(offset, partition, find(timestamp::EARLIEST).await?, latest);
            found.map_err(|why| match offset_hint(offset) {
                Some(hint) => CommandError::Usage(format!("{why}; {hint}")),
                None => CommandError::Usage(why.to_string()),
            })?
        }
        From::Time(when) => match find(when.ms(now)).await? {
            // No record is that young.
            -1 => latest,
            offset => offset,
        },
    };
    let end = end_offset(options.until, options.follow, latest);
    Ok(Some(Cursor { topic, partition, next, end }))
}

/// The ends of partitions for one who reads in this way: high watermarks, or last stable offsets.
async fn latest(
    client: &Client,
    options: &ConsumeOptions,
    wanted: &[TopicPartition],
) -> Result<BTreeMap<TopicPartition, i64>, CommandError> {
    let asker = Asker::of(options.isolation);
    let found = client.lookup_offsets(wanted, timestamp::LATEST, asker).await?;
    let ends = found.into_iter().map(|(at, found)| Ok((at, found?.offset)));
    ends.collect()
}

/// The format that puts these before the value.
///
/// # Panics
/// Never: its tokens are known.
pub fn format_with(with: &[With]) -> RecordFormat {
    let has = |one: With| with.contains(&one) || (with.contains(&With::All) && one != With::Topic);
    let tokens = [
        (With::Timestamp, "%U\\t"),
        (With::Topic, "%t\\t"),
        (With::Partition, "%p\\t"),
        (With::Offset, "%o\\t"),
        (With::Key, "%k\\t"),
        (With::Headers, "%h\\t"),
    ];
    let wanted = tokens.iter().filter(|(one, _)| has(*one)).map(|(_, token)| *token);
    let text: String = wanted.chain(["%s\\n"]).collect();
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
