//! The parts of KRaft's metadata log that recovery needs: the names of snapshots, and the types of
//! the records that a controller writes without a request. The crate `uringlog-metadata` decodes
//! the rest.

use std::fmt;

use crate::format::compact::{CompactError, Reader};
use crate::units::{LeaderEpoch, Offset};

/// The suffix of a snapshot's name.
pub const SUFFIX: &str = ".checkpoint";
/// The suffix of a snapshot that is still being written.
pub const PART_SUFFIX: &str = ".checkpoint.part";

/// The first field of every metadata record. The record's type and version follow.
const FRAME_VERSION: u32 = 1;

// The types of the lifecycle records.
const REGISTER_BROKER: u32 = 0;
const PARTITION_CHANGE: u32 = 5;
const FENCE_BROKER: u32 = 7;
const UNFENCE_BROKER: u32 = 8;
const BROKER_CHANGE: u32 = 17;
const NO_OP: u32 = 20;
const REGISTER_CONTROLLER: u32 = 27;

/// The two numbers in a snapshot's file name.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SnapshotId {
    /// The first offset after the snapshot. `kafka-storage format` writes a snapshot with 0.
    pub end: Offset,
    /// The leader epoch of the record before `end`.
    pub epoch: LeaderEpoch,
}

impl SnapshotId {
    /// Parses a snapshot's file name. Returns `None` for any other name.
    pub fn parse(name: &str) -> Option<SnapshotId> {
        let (end, epoch) = name.strip_suffix(SUFFIX)?.split_once('-')?;
        let end = Offset::from_wire(end.parse().ok()?)?;
        let epoch = epoch.parse().ok()?;
        if epoch < 0 {
            return None;
        }
        let id = SnapshotId { end, epoch: LeaderEpoch(epoch) };
        let is_canonical_name = id.to_string() == name;
        is_canonical_name.then_some(id)
    }
}

/// Prints the snapshot's file name.
impl fmt::Display for SnapshotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}-{:010}{SUFFIX}", self.end.0, self.epoch.0)
    }
}

/// Whether a controller writes this record without a request, when nodes start and stop. Returns
/// `false` for record versions that are newer than Kafka 4.4's, because their meaning is unknown.
pub fn is_lifecycle_record(value: &[u8]) -> bool {
    has_lifecycle_type(Reader::new(value)) == Ok(true)
}

fn has_lifecycle_type(mut reader: Reader<'_>) -> Result<bool, CompactError> {
    let frame_version = reader.uvarint()?;
    if frame_version != FRAME_VERSION {
        return Ok(false);
    }
    let record_type = reader.uvarint()?;
    let version_max = match record_type {
        REGISTER_BROKER => 4,
        BROKER_CHANGE => 3,
        PARTITION_CHANGE => 2,
        FENCE_BROKER | UNFENCE_BROKER | NO_OP | REGISTER_CONTROLLER => 0,
        _ => return Ok(false),
    };
    let version = reader.uvarint()?;
    Ok(version <= version_max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_versions_of_lifecycle_records_count() {
        let no_op = [1, 20, 0, 0];
        assert!(is_lifecycle_record(&no_op));
        let newer_no_op = [1, 20, 1, 0];
        let other_frame = [2, 20, 0, 0];
        let new_topic = [1, 2, 0, 0];
        for value in [&newer_no_op[..], &other_frame, &new_topic, &no_op[..2]] {
            assert!(!is_lifecycle_record(value), "{value:?}");
        }
    }
}
