//! `uringlog consume --group`: prints the partitions that the group assigns, and commits offsets.
//!
//! A record is committed only after it has been printed and flushed, so a member that takes over
//! misses no record. Ctrl-C commits and leaves, so that the other members get the partitions at
//! once.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use console::Term;
use tokio::time::Instant;

use super::follower::{Chunk, Cursor, ReadScope};
use super::print::Printer;
use super::print_thread::Printing;
use super::reading::Reading;
use super::{ConsumeOptions, GroupOptions, initial_cursor, readable_ends};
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

/// The interval between commits, as in Kafka's consumer.
const COMMIT_INTERVAL: Duration = Duration::from_secs(5);
/// Without `--follow`, the time for which a member without partitions waits for other members to
/// give some up.
const ASSIGNMENT_WAIT_MAX: Duration = Duration::from_secs(7);
/// The time for which a rebalance or the command's end waits for a record that the output does not
/// take. Such a record is not committed, so the partition's next reader prints it too.
const RECORD_WAIT_MAX: Duration = Duration::from_secs(5);
/// While the group rebalances, the last commit is retried for this long, with the pause below.
const LAST_COMMIT_WAIT_MAX: Duration = Duration::from_secs(30);
const LAST_COMMIT_PAUSE: Duration = Duration::from_millis(100);

const UNCOMMITTED: &str = "the group has refused the commit of the last records that were printed";

/// The command's client and options.
pub(super) struct Context<'a> {
    pub client: Client,
    pub options: &'a ConsumeOptions,
    pub group: &'a GroupOptions,
}

/// A group member's progress in fetching, printing and committing.
struct Reader<'a, W> {
    context: Context<'a>,
    /// The client that fetches records. A Fetch that waits for records holds up every later
    /// response on its connection, so all other requests use the client of `context`.
    fetching: Client,
    reading: Option<Reading>,
    printing: Printing<W>,
    positions: BTreeMap<TopicPartition, Position>,
    /// The time at which the command ends if the member still has no partitions.
    idle_deadline: Option<Instant>,
}

/// The member's position in one of its partitions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Position {
    /// The first offset that has not been printed.
    next: i64,
    /// The offset that the group has stored.
    committed: Option<i64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Commit {
    Accepted,
    /// The group is rebalancing, or has gone on without the member.
    Refused,
}

pub(super) async fn run<W: Write + Send + 'static>(
    context: Context<'_>,
    printer: Printer<W>,
    mut interrupt: Interrupt,
) -> Result<(), CommandError> {
    for topic in &context.options.topics {
        topic::find(&context.client, topic).await?;
    }
    super::hints::say_if_no_coordinator(&context.client, &context.group.id).await;
    if Term::stderr().is_term() {
        announce(&context.client, &context.group.id).await;
    }

    let mut member_options = MemberOptions::new(&context.group.id, &context.options.topics);
    member_options.instance.clone_from(&context.group.instance);
    member_options.protocol.clone_from(&context.group.protocol);
    let fetching = context.client.sibling(context.client.options().clone()).await?;
    let committing = context.client.sibling(context.client.options().clone()).await?;
    let mut member = Member::start_with(committing, member_options).await?;
    let mut reader = Reader {
        context,
        fetching,
        reading: None,
        printing: Printing::new(printer),
        positions: BTreeMap::new(),
        idle_deadline: None,
    };
    let read_result = tokio::select! {
        result = reader.read(&mut member) => result,
        () = interrupt.wait() => Ok(()),
    };

    // After a failure to read or print, nothing more is committed. The member leaves in any case.
    let stop_result = reader.stop_printing().await;
    let mut finish_result = Ok(());
    if read_result.is_ok() {
        finish_result = match stop_result {
            Ok(()) => reader.commit_last(&mut member).await,
            Err(error) => Err(error),
        };
    }
    if finish_result.is_ok() {
        finish_result = reader.show_lag().await;
    }
    let leave_result = member.leave().await;

    if let Err(error) = read_result {
        return Err(with_share_group_advice(&reader.context, error).await);
    }
    finish_result?;
    Ok(leave_result?)
}

/// A broker refuses a share group's id with codes whose usual advice would mislead.
async fn with_share_group_advice(context: &Context<'_>, error: CommandError) -> CommandError {
    let CommandError::Client(error @ ClientError::Refused { .. }) = error else { return error };
    match context.client.describe_group(&context.group.id).await {
        Ok(Some(group)) if group.is_share() => {
            let advice = "this is a share group; read it with --share instead of --group";
            CommandError::Advised { error, advice: advice.to_owned() }
        }
        Ok(_) | Err(_) => error.into(),
    }
}

/// Says that the member is joining. A broker keeps a group's first member waiting for others, which
/// would otherwise look like a hang.
async fn announce(client: &Client, group: &str) {
    let is_new = matches!(client.describe_group(group).await, Ok(None));
    if is_new {
        let hint = misspelt::group_hint(client, group).await;
        say(&format!("joining new group {group}, which can take a few seconds{hint}"));
    } else {
        say(&format!("joining group {group}, which can take a few seconds"));
    }
}

impl<W: Write + Send + 'static> Reader<'_, W> {
    /// Prints records until `--count` is reached or, without `--follow`, the partitions end.
    async fn read(&mut self, member: &mut Member) -> Result<(), CommandError> {
        let mut next_commit = Instant::now() + COMMIT_INTERVAL;
        while !self.printing.is_complete() {
            let idle_deadline = self.idle_deadline;
            let is_busy = self.printing.is_busy();
            tokio::select! {
                biased;
                happening = member.next() => self.handle(happening, member).await?,
                () = tokio::time::sleep_until(next_commit) => {
                    self.commit(member).await?;
                    self.show_lag().await?;
                    next_commit = Instant::now() + COMMIT_INTERVAL;
                }
                printed = self.printing.finish(), if is_busy => {
                    printed?;
                    self.note_printed();
                }
                chunk = next_chunk(&mut self.reading), if !is_busy => match chunk? {
                    Some(chunk) => self.print(chunk),
                    None if self.context.options.follow => self.reading = None,
                    None => return Ok(()),
                },
                () = wait_until(idle_deadline), if !is_busy => return Ok(()),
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
        self.positions.get_mut(&TopicPartition::new(&self.context.options.topics[topic], partition))
    }

    /// Moves a position past the records that have been written out.
    fn note_printed(&mut self) {
        let Some((cursor, printed)) = self.printing.printed() else { return };
        if let Some(position) = self.position_of(cursor)
            && printed.contains(&position.next)
        {
            position.next = printed.end;
        }
    }

    /// Ends the printing of the current chunk, and drops the chunks that were fetched after it.
    async fn stop_printing(&mut self) -> Result<(), CommandError> {
        self.reading = None;
        self.printing.cancel();
        if let Ok(result) = tokio::time::timeout(RECORD_WAIT_MAX, self.printing.finish()).await {
            result?;
        }
        self.note_printed();
        Ok(())
    }

    async fn handle(&mut self, happening: Happening, member: &Member) -> Result<(), CommandError> {
        self.stop_printing().await?;
        match happening {
            Happening::Assigned(assigned) => self.start_reading(&assigned).await,
            Happening::Revoked(partitions, guard) => {
                if self.commit(member).await? == Commit::Refused {
                    say(&format!("{UNCOMMITTED}; their partitions' next readers print them again"));
                }
                for partition in partitions {
                    self.positions.remove(&partition);
                }
                // The member gives the partitions up only when the guard is dropped.
                drop(guard);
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

    /// Starts to fetch a new assignment. A partition that the member already had continues at the
    /// member's position, and a new partition starts at the group's committed offset.
    async fn start_reading(&mut self, assigned: &[TopicPartition]) -> Result<(), CommandError> {
        let client = &self.context.client;
        let options = self.context.options;
        self.positions.retain(|partition, _| assigned.contains(partition));

        let is_new = |partition: &&TopicPartition| !self.positions.contains_key(partition);
        let new_partitions: Vec<TopicPartition> = assigned.iter().filter(is_new).cloned().collect();
        let commits = client.committed_offsets_of(&self.context.group.id, &new_partitions).await?;
        for partition in new_partitions {
            let commit = commits.iter().find(|commit| commit.at == partition);
            let committed = commit.map(|commit| commit.offset);
            if let Some(next) = self.first_offset(&partition, committed).await? {
                self.positions.insert(partition, Position { next, committed });
            }
        }

        let ends = readable_ends(client, options, assigned).await?;
        let mut cursors = Vec::new();
        for (partition, position) in &self.positions {
            let Some(topic) = options.topic_index(partition) else { continue };
            let readable_end = ends.get(partition).copied();
            let end = readable_end.and_then(|end| end_offset(options.until, options.follow, end));
            cursors.push(Cursor {
                topic,
                partition: partition.partition,
                next: position.next,
                end,
            });
        }

        self.idle_deadline = None;
        self.reading = None;
        if !assigned.is_empty() {
            let scope = ReadScope::of(options);
            self.reading = Some(Reading::start(self.fetching.clone(), scope, cursors));
        } else if !options.follow {
            self.idle_deadline = Some(Instant::now() + ASSIGNMENT_WAIT_MAX);
        }
        Ok(())
    }

    /// Returns the committed offset if the partition has it, and otherwise the offset of `--from`.
    async fn first_offset(
        &self,
        partition: &TopicPartition,
        committed: Option<i64>,
    ) -> Result<Option<i64>, CommandError> {
        let client = &self.context.client;
        if let Some(committed) = committed {
            let TopicPartition { topic, partition: index } = partition;
            let earliest = client.list_offsets(topic, *index, timestamp::EARLIEST).await?.offset;
            let latest = client.list_offsets(topic, *index, timestamp::LATEST).await?.offset;
            if (earliest..=latest).contains(&committed) {
                return Ok(Some(committed));
            }
            say(&format!(
                "{topic}, partition {index}: the group is at {committed}, the partition has \
                 {earliest} to {latest}; beginning as --from says"
            ));
        }
        let cursor = initial_cursor(client, self.context.options, partition, now_ms()).await?;
        Ok(cursor.map(|cursor| cursor.next))
    }

    /// With `--lag`, shows the group's lag together with the positions of this member.
    async fn show_lag(&self) -> Result<(), CommandError> {
        let Context { client, group, .. } = &self.context;
        if !group.shows_lag {
            return Ok(());
        }
        // The group is gone if this member was its last one and has been removed.
        let Some(description) = client.describe_group(&group.id).await? else { return Ok(()) };
        let mut lags = lag::lags(client, &description).await?;
        for row in &mut lags {
            let partition = TopicPartition::new(&row.topic, row.partition);
            row.position = self.positions.get(&partition).map(|position| position.next);
        }

        let table = lag::table(&[(description, lags)]);
        let has_colour = false;
        say(table.render(has_colour, output::width(&Term::stderr())).trim_end());
        Ok(())
    }

    /// Commits the records that were printed since the last commit.
    async fn commit(&mut self, member: &Member) -> Result<Commit, CommandError> {
        self.note_printed();
        let offsets = uncommitted_offsets(&self.positions);
        match member.commit(&offsets).await {
            Ok(()) => {
                for position in self.positions.values_mut() {
                    position.committed = Some(position.next);
                }
                Ok(Commit::Accepted)
            }
            Err(error) if is_membership_change(&error) => Ok(Commit::Refused),
            Err(error) => Err(error.into()),
        }
    }

    /// Commits at the command's end, and retries for as long as the member keeps its partitions.
    async fn commit_last(&mut self, member: &mut Member) -> Result<(), CommandError> {
        let deadline = Instant::now() + LAST_COMMIT_WAIT_MAX;
        let uncommitted =
            || CommandError::Usage(format!("{UNCOMMITTED}; the next run prints them again"));
        while self.commit(member).await? == Commit::Refused {
            let happening = tokio::time::timeout(LAST_COMMIT_PAUSE, member.next()).await.ok();
            match happening {
                Some(Happening::Failed(error)) => return Err(error.into()),
                Some(Happening::Lost) => return Err(uncommitted()),
                // The partitions are the member's while the guard lives, which allows one more try.
                Some(Happening::Revoked(_, _guard)) => {
                    return match self.commit(member).await? {
                        Commit::Accepted => Ok(()),
                        Commit::Refused => Err(uncommitted()),
                    };
                }
                Some(Happening::Assigned(_)) | None => {
                    if deadline <= Instant::now() {
                        return Err(uncommitted());
                    }
                }
            }
        }
        Ok(())
    }
}

/// Whether a commit was refused because of a rebalance or a lost membership. The member learns of
/// both through a [`Happening`] too.
fn is_membership_change(error: &ClientError) -> bool {
    let code = error.wire_code().unwrap_or(0);
    matches!(verdict(code), Reaction::Rejoin | Reaction::Lost | Reaction::Forgotten)
}

fn uncommitted_offsets(positions: &BTreeMap<TopicPartition, Position>) -> Vec<Committed> {
    let mut offsets = Vec::new();
    for (partition, position) in positions {
        if position.committed != Some(position.next) {
            offsets.push(Committed {
                at: partition.clone(),
                offset: position.next,
                leader_epoch: -1,
                metadata: String::new(),
            });
        }
    }
    offsets
}

/// Waits for the next chunk, or for ever if nothing is being read.
async fn next_chunk(reading: &mut Option<Reading>) -> Result<Option<Chunk>, ClientError> {
    match reading {
        Some(reading) => reading.next().await,
        None => std::future::pending().await,
    }
}

/// Waits until the deadline, or for ever if there is none.
async fn wait_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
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
        let found: Vec<_> = uncommitted_offsets(&positions)
            .into_iter()
            .map(|commit| (commit.at.topic, commit.offset))
            .collect();
        assert_eq!(found, [("b".to_owned(), 6), ("c".to_owned(), 0)]);
    }

    #[test]
    fn refusals_that_pass() {
        let refused =
            |code| ClientError::Refused { what: String::new(), code, message: String::new() };
        assert!(
            is_membership_change(&refused(27))
                && is_membership_change(&refused(22))
                && is_membership_change(&refused(25))
        );
        // A consumer's epoch that has moved on.
        assert!(is_membership_change(&refused(110)) && is_membership_change(&refused(113)));
        assert!(!is_membership_change(&refused(30)));
        assert!(!is_membership_change(&ClientError::Argument(String::new())));
    }
}
