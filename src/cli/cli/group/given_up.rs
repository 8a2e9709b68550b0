//! Counts the records that a share group has given up, which its lag does not show.

use super::lag::Lag;
use crate::cli::output::plural;
use crate::client::GroupDescription;
use crate::internals::shell::shell_word;
use crate::wire::share_client::PartitionOffset;
use crate::wire::share_offsets::GIVEN_UP_PREFIX;

/// The count in a response. Kafka sends none, and neither does a broker that is not the leader.
pub(super) fn parse(offset: &PartitionOffset) -> Option<usize> {
    offset.status.message.as_deref()?.strip_prefix(GIVEN_UP_PREFIX)?.parse().ok()
}

pub(super) fn of_row(row: &Lag) -> Option<usize> {
    row.share.as_ref()?.given_up
}

pub(super) fn total(rows: &[Lag]) -> Option<usize> {
    rows.iter().filter_map(of_row).reduce(usize::saturating_add)
}

pub(super) fn sentence(group: &GroupDescription, rows: &[Lag]) -> Option<String> {
    Some(format!(
        "Share group {} has given up at least {} at the delivery limit. The server's log names \
         the offsets.",
        shell_word(&group.id),
        plural(total(rows)?, "record")
    ))
}
