//! The metadata in a backup of a cluster's member.
//!
//! The node's copy of the metadata log runs ahead of its shards or behind them, and its files are
//! replaced without notice. So the backup gets a snapshot of the image that the shards have.

use crate::broker::control::metadata_log::State;
use crate::broker::metadata::image::Image;
use crate::format::kraft::MetadataRecord;
use crate::format::kraft_snapshot::SnapshotId;
use crate::shard::now;
use crate::units::{LeaderEpoch, Offset};

/// Returns the file name and the contents of the snapshot. The snapshot names no brokers.
pub fn snapshot(image: &Image) -> (String, Vec<u8>) {
    let mut snapshot = State { image: image.clone(), ..State::default() }.snapshot();
    let mut records = Vec::new();
    for topic in image.topics() {
        records.push(MetadataRecord::Topic { name: topic.name.clone(), topic_id: topic.id });
        for (number, registration) in topic.partitions().zip(&topic.registrations) {
            records.push(MetadataRecord::Partition(registration.record(topic.id, number)));
        }
    }

    // The topics may come last, because a replay applies them before their configs in any case.
    snapshot.values.extend(records.iter().map(MetadataRecord::encode));
    let id = SnapshotId { end: image.log_end.max(Offset(1)), epoch: LeaderEpoch(0) };
    (id.to_string(), snapshot.encode(id.epoch, now()))
}
