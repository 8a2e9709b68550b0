//! Refuses producers while a partition's backlog is at `retention.bytes`, and says why.

use std::time::{Duration, Instant};

use crate::broker::state::BrokerShard;
use crate::broker::state::openings::Id;
use crate::config::{FORWARD_GROUP, OMITTED_REMEDY};
use crate::format::batch::BatchHeader;
use crate::internals::PartitionInternals;
use crate::log::AppendOrigin;
use crate::log::producers::SequenceCheck;
use crate::logger;
use crate::shard::Partition;

/// A partition that keeps reaching its limit is warned of at most once in this time.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// Returns the message for a batch that its producer has to send again after the hold has moved.
#[inline]
pub fn refusal(
    broker: &BrokerShard,
    id: Id,
    partition: &Partition,
    batch: &BatchHeader,
) -> Option<String> {
    if broker.holds.groups.is_empty() || !partition.cell().log().is_backlog_full() {
        return None;
    }
    if is_duplicate(partition, batch) {
        return None;
    }
    // A transaction may have been aborted since the backlog was measured.
    broker.holds.changed.notify_one();

    let message = describe(broker, id, partition)?;
    if let Some(held) = broker.holds.partitions.borrow_mut().get_mut(&id)
        && held.warned_at.is_none()
    {
        held.warned_at = Some(Instant::now());
        logger::warn!("{} refuses producers: {message}", broker.partition_name(id));
    }
    Some(message)
}

/// The cause and the remedy, if the partition refuses producers.
pub fn describe(broker: &BrokerShard, id: Id, partition: &Partition) -> Option<String> {
    let log = partition.cell().log();
    if !log.is_backlog_full() {
        return None;
    }
    let position = broker.holds.slowest(id)?;
    let group = &position.group;
    let start = log.backlog_start()?;
    let cause = format!(
        "the partition holds {} bytes from offset {start} on for the group {group}, and \
         retention.bytes is {}",
        log.held_bytes()?.0,
        log.config().retention_bytes?.0,
    );
    if **group == *FORWARD_GROUP
        && let Some(forward) = &broker.shared.config.forward
        && !forward.topics.matches(&broker.holds.topic(id)?)
    {
        return Some(format!("{cause}. This start does not forward the topic; {OMITTED_REMEDY}"));
    }

    let remedy = if log.last_stable() <= start && log.producers().oldest_open().is_some() {
        "An open transaction stops the group; end it or let it time out (`uringlog transaction \
         list` shows it)"
    } else if **group == *FORWARD_GROUP && broker.shared.config.forward.is_none() {
        "Start the server with --forward again"
    } else if **group == *FORWARD_GROUP {
        "Let the forwarder catch up (the status page shows what stops it)"
    } else if position.offset().is_none() {
        "The group has no valid offset here; let it read and commit"
    } else {
        "Let the group read and commit"
    };
    Some(format!(
        "{cause}. {remedy}, or raise retention.bytes. To give up unread records instead, trim the \
         topic or name it in uringlog.retention.drop.topics"
    ))
}

/// Logs that a partition which was warned of takes records again.
pub(super) fn log_if_ended(broker: &BrokerShard, id: Id, partition: &Partition) {
    let mut partitions = broker.holds.partitions.borrow_mut();
    let Some(held) = partitions.get_mut(&id) else { return };
    let may_warn_again = held.warned_at.is_some_and(|time| WARN_EVERY <= time.elapsed());
    if may_warn_again && !partition.cell().log().is_backlog_full() {
        held.warned_at = None;
        logger::warn!("{} no longer refuses producers for its hold", broker.partition_name(id));
    }
}

/// Whether the log has the batch already. Its acknowledgement was lost, and adds no bytes.
fn is_duplicate(partition: &Partition, batch: &BatchHeader) -> bool {
    if batch.is_control() {
        return false;
    }
    let check = partition.cell().log().producers().check(batch, AppendOrigin::Unverified);
    matches!(check, Ok(SequenceCheck::Duplicate { .. }))
}
