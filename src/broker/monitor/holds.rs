//! The holds of partitions, for the status page and the metrics.

use std::sync::Arc;

use serde_json::{Value, json};

use crate::broker::holds::limit;
use crate::broker::state::BrokerShard;
use crate::broker::state::openings::Id;
use crate::internals::PartitionInternals;
use crate::shard::Partition;
use crate::units::Offset;

/// The hold of one partition.
pub struct HoldFigures {
    /// The holding group that is furthest behind.
    pub group: Arc<str>,
    /// The first offset that is held.
    pub offset: Offset,
    pub bytes: u64,
    /// `retention.bytes`.
    pub limit_bytes: Option<u64>,
    /// Whether the oldest segments are deleted at the limit.
    pub drops: bool,
    /// The cause and the remedy, if producers are refused.
    pub refusal: Option<String>,
}

impl HoldFigures {
    pub fn of(broker: &BrokerShard, id: Id, partition: &Partition) -> Option<HoldFigures> {
        let log = partition.cell().log();
        let hold = log.hold()?;
        Some(HoldFigures {
            group: broker.holds.slowest(id)?.group,
            offset: hold.offset.max(log.cursors().log_start),
            bytes: log.held_bytes()?.0,
            limit_bytes: log.config().retention_bytes.map(|limit| limit.0),
            drops: hold.yields_to_size,
            refusal: limit::describe(broker, id, partition),
        })
    }

    /// Whether the backlog has three quarters of its limit or more.
    pub fn is_near_limit(&self) -> bool {
        0 < self.bytes && self.limit_bytes.is_some_and(|limit| limit / 4 * 3 <= self.bytes)
    }

    /// The backlog's size divided by its limit, if there is a limit above 0.
    pub fn share_of_limit(&self) -> Option<f64> {
        let limit = self.limit_bytes.filter(|limit| *limit != 0)?;
        Some(self.bytes as f64 / limit as f64)
    }

    pub fn json(&self) -> Value {
        json!({
            "group": &*self.group,
            "offset": self.offset.0,
            "size_bytes": self.bytes,
            "limit_bytes": self.limit_bytes,
            "drops": self.drops,
            "blocked": self.refusal.is_some(),
        })
    }
}
