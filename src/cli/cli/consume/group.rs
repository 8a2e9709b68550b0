//! `uringlog consume --group`: reads what the group's leader hands out and commits what was
//! printed.
//!
//! What is committed was printed, and let go of, before: whoever takes over prints nothing less.
//! Ctrl-C commits and leaves, so that the others get the partitions at once.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use console::Term;
use tokio::time::Instant;

use super::follower::{Chunk, Cursor, ReadScope};
use super::print::Printer;
use super::printing::Printing;
use super::reading::Reading;
use super::{ConsumeOptions, GroupOptions, latest, start_one};
use crate::cli::command::{CommandError, Interrupt};
use crate::cli::group::lag;
use crate::cli::misspelt;
use crate::cli::output::{self, say};
use crate::cli::topic;
use crate::client::member::decide::{Reaction, verdict};
use crate::client::member::{Happening, Member, MemberOptions};
use crate::client::{Client, ClientError, Committed, TopicPartition, timestamp};
use crate::query::bounds::end_offset;
use crate::query::time::now_ms;

/// Pause between commits, as in Kafka's consumer.
const COMMIT_PAUSE: Duration = Duration::from_secs(5);
/// How long one that wants no more than is there waits for others to let go of partitions.
const NOTHING_PAUSE: Duration = Duration::from_secs(7);
/// How long a rebalance or the end waits for a record that the output does not take. Such a record
/// is not committed, so the partition's next reader prints it too.
const RECORD_WAIT_MAX: Duration = Duration::from_secs(5);
/// How long the last commit is tried while the group rebalances, and the pause between the tries.
const LAST_COMMIT_WAIT_MAX: Duration = Duration::from_secs(30);
const LAST_COMMIT_PAUSE: Duration = Duration::from_millis(100);

const UNCOMMITTED: &str = "the group has refused the commit of the last records that were printed";

/// What the command was given.
pub(super) struct Own<'a> {
    pub client: Client,
    pub options: &'a ConsumeOptions,
    pub group: &'a GroupOptions,
}

/// Where the reader of a group stands.
struct Reader<'a, W> {
    own: Own<'a>,
    /// Fetches records. A Fetch that waits for more holds up every response behind it, so questions
    /// have connections of their own, those of `own`.
    fetching: Client,
    reading: Option<Reading>,
    printing: Printing<W>,
    /// First offset that wasn't printed, of each partition; and what the group knows of it.
    positions: BTreeMap<TopicPartition, Position>,
    /// When to stop for want of partitions.
    nothing_until: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Position {
    next: i64,
    committed: Option<i64>,
}

pub(super) async fn run<W: Write + Send + 'static>(
    own: Own<'_>,
    printer: Printer<W>,
    mut interrupt: Interrupt,
) -> Result<(), CommandError> {
    for topic in &own.options.topics {
        topic::find(&own.client, topic).await?;
    }
    super::hints::say_if_no_coordinator(&own.client, &own.group.id).await;
    if Term::stderr().is_term() {
        announce(&own.client, &own.group.id).await;
    }
    let mut member_options = MemberOptions::new(&own.group.id, &own.options.topics);
    member_options.instance.clone_from(&own.group.instance);
    member_options.protocol.clone_from(&own.group.protocol);
    let fetching = own.client.sibling(own.client.options().clone()).await?;
    let committing = own.client.sibling(own.client.options().clone()).await?;
    let mut member = Member::start_with(committing, member_options).await?;
    let mut reader = Reader {
        own,
        fetching,
        reading: None,
        printing: Printing::new(printer),
        positions: BTreeMap::new(),
        nothing_until: None,
    };
    let read = tokio::select! {
        read = reader.read(&mut member) => read,
        () = interrupt.wait() => Ok(()),
    };
    // What can't be printed isn't committed.
    let committed = match (&read, reader.stop_printing().await) {
        (Ok(()), Ok(())) => reader.commit_last(&mut member).await,
        (Ok(()), Err(error)) => Err(error),
        (Err(_), _) => Ok(()),
    };
    let shown = match committed {
        Ok(()) => reader.show_lag().await,
        Err(error) => Err(error),
    };
    let left = member.leave().await;
    if let Err(error) = read {
        return Err(advised(&reader.own, error).await);
    }
    shown?;
    Ok(left?)
}

/// A share group's id is refused with codes whose usual advice would mislead.
async fn advised(own: &Own<'_>, error: CommandError) -> CommandError {
    let CommandError::Client(error @ ClientError::Refused { .. }) = error else { return error };
    match own.client.describe_group(&own.group.id).await {
        Ok(Some(group)) if group.is_share() => {
            let advice = "this is a share group; read it with --share instead of --group";
            CommandError::Advised { error, advice: advice.to_owned() }
        }
        Ok(_) | Err(_) => error.into(),
    }
}

/// A broker keeps the first member waiting for others, which looks like a hang.
async fn announce(client: &Client, group: &str) {
    let (new, hint) = match client.describe_group(group).await {
        Ok(None) => ("new ", misspelt::group_hint(client, group).await),
        Ok(Some(_)) | Err(_) => ("", String::new()),
    };
    say(&format!("joining {new}group {group}, which can take a few seconds{hint}"));
}

impl<W: Write + Send + 'static> Reader<'_, W> {
    /// Reads until the ends, the count, or for ever.
    async fn read(&mut self, member: &mut Member) -> Result<(), CommandError> {
        let mut due = Instant::now() + COMMIT_PAUSE;
        while !self.printing.is_complete() {
            let nothing_until = self.nothing_until;
            let is_busy = self.printing.is_busy();
            tokio::select! {
                biased;
                happening = member.next() => self.act(happening, member).await?,
                () = tokio::time::sleep_until(due) => {
                    self.commit(member).await?;
                    self.show_lag().await?;
                    due = Instant::now() + COMMIT_PAUSE;
                }
                printed = self.printing.finish(), if is_busy => {
                    printed?;
                    self.note_printed();
                }
                chunk = next(&mut self.reading), if !is_busy => match chunk? {
                    Some(chunk) => self.print(chunk),
                    None if self.own.options.follow => self.reading = None,
                    None => return Ok(()),
                },
                () = at(nothing_until), if !is_busy => return Ok(()),
            }
        }
        Ok(())
    }

    fn print(&mut self, mut chunk: Chunk) {
        // A record that was still being written when this chunk was asked for is not repeated.
        if let Some(position) = self.position_of(chunk.cursor) {
            chunk.cursor.next = chunk.cursor.next.max(position.next);
        }
        self.printing.begin(chunk);
    }

    fn position_of(&mut self, Cursor { topic, partition, .. }: Cursor) -> Option<&mut Position> {
        self.positions.get_mut(&TopicPartition::new(&self.own.options.topics[topic], partition))
    }

    /// Moves a position past the records that have been written out.
    fn note_printed(&mut self) {
        let Some((cursor, printed)) = self.printing.printed() else { return };
        if let Some(position) = self.position_of(cursor).filter(|it| printed.contains(&it.next)) {
            position.next = printed.end;
        }
    }

    /// Ends the printing of the current chunk, and drops the chunks that were fetched after it.
    async fn stop_printing(&mut self) -> Result<(), CommandError> {
        self.reading = None;
        self.printing.cancel();
        tokio::time::timeout(RECORD_WAIT_MAX, self.printing.finish()).await.unwrap_or(Ok(()))?;
        self.note_printed();
        Ok(())
    }

    async fn act(&mut self, happening: Happening, member: &Member) -> Result<(), CommandError> {
        self.stop_printing().await?;
        match happening {
            Happening::Assigned(assigned) => self.begin(&assigned).await,
            Happening::Revoked(partitions, done) => {
                if !self.commit(member).await? {
                    say(&format!("{UNCOMMITTED}; their partitions' next readers print them again"));
                }
                for one in partitions {
                    self.positions.remove(&one);
                }
                drop(done);
                Ok(())
            }
            Happening::Lost => {
                say("the group has gone on without this member; joining again");
                self.positions.clear();
                Ok(())
            }
            Happening::Failed(error) => Err(error.into()),
        }
    }

    /// Goes on with what it has, and begins with what is new where the group is.
    async fn begin(&mut self, assigned: &[TopicPartition]) -> Result<(), CommandError> {
        self.positions.retain(|at, _| assigned.contains(at));
        let is_new = |one: &&TopicPartition| !self.positions.contains_key(one);
        let new: Vec<TopicPartition> = assigned.iter().filter(is_new).cloned().collect();
        let committed = self.own.client.committed_offsets_of(&self.own.group.id, &new).await?;
        for at in &new {
            let known = committed.iter().find(|one| one.at == *at).map(|one| one.offset);
            let Some(next) = self.first(at, known).await? else { continue };
            self.positions.insert(at.clone(), Position { next, committed: known });
        }
        let ends = latest(&self.own.client, self.own.options, assigned).await?;
        let options = self.own.options;
        let cursors = self.positions.iter().filter_map(|(at, position)| {
            let topic = options.place(at)?;
            let partition = at.partition;
            let end = ends.get(at).and_then(|it| end_offset(options.until, options.follow, *it));
            Some(Cursor { topic, partition, next: position.next, end })
        });
        let cursors: Vec<Cursor> = cursors.collect();
        let waits = assigned.is_empty() && !self.own.options.follow;
        self.nothing_until = waits.then(|| Instant::now() + NOTHING_PAUSE);
        let reads = !assigned.is_empty();
        let client = self.fetching.clone();
        let source = ReadScope::of(options);
        self.reading = reads.then(|| Reading::start(client, source, cursors));
        Ok(())
    }

    /// Where to begin: where the group is, unless that isn't there (any more).
    async fn first(
        &self,
        at: &TopicPartition,
        known: Option<i64>,
    ) -> Result<Option<i64>, CommandError> {
        let client = &self.own.client;
        if let Some(known) = known {
            let find = async |target| client.list_offsets(&at.topic, at.partition, target).await;
            let earliest = find(timestamp::EARLIEST).await?.offset;
            let latest = find(timestamp::LATEST).await?.offset;
            if (earliest..=latest).contains(&known) {
                return Ok(Some(known));
            }
            let TopicPartition { topic, partition } = at;
            say(&format!(
                "{topic}, partition {partition}: the group is at {known}, the partition has \
                 {earliest} to {latest}; beginning as --from says"
            ));
        }
        Ok(start_one(client, self.own.options, at, now_ms()).await?.map(|found| found.next))
    }

    /// Says how far the group is, with the positions of this member, if that is wanted.
    async fn show_lag(&self) -> Result<(), CommandError> {
        let Own { client, group, .. } = &self.own;
        if !group.shows_lag {
            return Ok(());
        }
        // It is gone when this member was its last one and has been put out.
        let Some(found) = client.describe_group(&group.id).await? else { return Ok(()) };
        let mut lags = lag::lags(client, &found).await?;
        for one in &mut lags {
            let at = TopicPartition::new(&one.topic, one.partition);
            one.position = self.positions.get(&at).map(|it| it.next);
        }
        say(lag::table(&[(found, lags)]).render(false, output::width(&Term::stderr())).trim_end());
        Ok(())
    }

    /// Commits what was printed since the last time. Returns `false` if the group has refused
    /// that because it is being rebalanced, or has gone on without the member.
    async fn commit(&mut self, member: &Member) -> Result<bool, CommandError> {
        self.note_printed();
        let changed = changed(&self.positions);
        match member.commit(&changed).await {
            Ok(()) => {
                for position in self.positions.values_mut() {
                    position.committed = Some(position.next);
                }
                Ok(true)
            }
            Err(error) if is_passing(&error) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// The commit at the end. It is tried again for as long as the partitions stay the member's.
    async fn commit_last(&mut self, member: &mut Member) -> Result<(), CommandError> {
        let deadline = Instant::now() + LAST_COMMIT_WAIT_MAX;
        let uncommitted =
            || CommandError::Usage(format!("{UNCOMMITTED}; the next run prints them again"));
        while !self.commit(member).await? {
            match tokio::time::timeout(LAST_COMMIT_PAUSE, member.next()).await {
                Ok(Happening::Failed(error)) => return Err(error.into()),
                Ok(Happening::Revoked(_, _held)) => {
                    return self.commit(member).await?.then_some(()).ok_or_else(uncommitted);
                }
                Ok(Happening::Assigned(_)) | Err(_) if Instant::now() < deadline => {}
                Ok(Happening::Lost | Happening::Assigned(_)) | Err(_) => return Err(uncommitted()),
            }
        }
        Ok(())
    }
}

/// Whether a commit was refused for reasons that the member hears of in another way.
fn is_passing(error: &ClientError) -> bool {
    let code = error.wire_code().unwrap_or(0);
    matches!(verdict(code), Reaction::Rejoin | Reaction::Lost | Reaction::Forgotten)
}

fn changed(positions: &BTreeMap<TopicPartition, Position>) -> Vec<Committed> {
    let changed = positions.iter().filter(|(_, one)| one.committed != Some(one.next));
    let committed = changed.map(|(at, one)| Committed {
        at: at.clone(),
        offset: one.next,
        leader_epoch: -1,
        metadata: String::new(),
    });
    committed.collect()
}

/// The next chunk; never, when nothing is read.
async fn next(reading: &mut Option<Reading>) -> Result<Option<Chunk>, ClientError> {
    match reading {
        Some(reading) => reading.next().await,
        None => std::future::pending().await,
    }
}

async fn at(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_has_not_moved_is_not_committed_again() {
        let at = |topic| TopicPartition::new(topic, 0);
        let positions = BTreeMap::from([
            (at("a"), Position { next: 5, committed: Some(5) }),
            (at("b"), Position { next: 6, committed: Some(5) }),
            (at("c"), Position { next: 0, committed: None }),
        ]);
        let found: Vec<_> =
            changed(&positions).into_iter().map(|one| (one.at.topic, one.offset)).collect();
        assert_eq!(found, [("b".to_owned(), 6), ("c".to_owned(), 0)]);
    }

    #[test]
    fn refusals_that_pass() {
        let refused =
            |code| ClientError::Refused { what: String::new(), code, message: String::new() };
        assert!(is_passing(&refused(27)) && is_passing(&refused(22)) && is_passing(&refused(25)));
        // A consumer's epoch that has moved on.
        assert!(is_passing(&refused(110)) && is_passing(&refused(113)));
        assert!(!is_passing(&refused(30)));
        assert!(!is_passing(&ClientError::Argument(String::new())));
    }
}
