//! What recovery has to know of KRaft's metadata log: the names of its snapshots, and which records
//! a controller writes without being asked. The crate `uringlog-metadata` decodes the rest.

use std::fmt;

use crate::format::compact::{CompactError, Reader};
use crate::units::{LeaderEpoch, Offset};

/// The suffix of a snapshot's name.
pub const SUFFIX: &str = ".checkpoint";
/// The suffix of a snapshot that is still being written.
pub const PART_SUFFIX: &str = ".checkpoint.part";

/// The first field of every metadata record. Its type and its version follow.
const FRAME_VERSION: u32 = 1;

const REGISTER_BROKER: u32 = 0;
const PARTITION_CHANGE: u32 = 5;
const FENCE_BROKER: u32 = 7;
const UNFENCE_BROKER: u32 = 8;
const BROKER_CHANGE: u32 = 17;
const NO_OP: u32 = 20;
const REGISTER_CONTROLLER: u32 = 27;

/// What a snapshot's name says.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SnapshotId {
    /// The offset that the log goes on from. `kafka-storage format` leaves a snapshot with 0.
    pub end: Offset,
    /// The leader epoch of the record before it.
    pub epoch: LeaderEpoch,
}

impl SnapshotId {
    /// `None` for the name of any other file.
    pub fn parse(name: &str) -> Option<SnapshotId> {
        let (end, epoch) = name.strip_suffix(SUFFIX)?.split_once('-')?;
        let end = Offset::from_wire(end.parse().ok()?)?;
        let epoch = epoch.parse().ok()?;
        let id = SnapshotId { end, epoch: LeaderEpoch(epoch) };
        (0 <= epoch && id.to_string() == name).then_some(id)
    }
}

/// The file's name.
impl fmt::Display for SnapshotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}-{:010}{SUFFIX}", self.end.0, self.epoch.0)
    }
}

/// Whether a record is one that a controller writes by itself when nodes start and stop. Versions
/// after those of Kafka 4.4 are not understood, and so don't count.
pub fn is_lifecycle_record(value: &[u8]) -> bool {
    has_lifecycle_type(Reader::new(value)) == Ok(true)
}

fn has_lifecycle_type(mut reader: Reader<'_>) -> Result<bool, CompactError> {
    if reader.uvarint()? != FRAME_VERSION {
        return Ok(false);
    }
    let version_max = match reader.uvarint()? {
        REGISTER_BROKER => 4,
        BROKER_CHANGE => 3,
        PARTITION_CHANGE => 2,
        FENCE_BROKER | UNFENCE_BROKER | NO_OP | REGISTER_CONTROLLER => 0,
        _ => return Ok(false),
    };
    Ok(reader.uvarint()? <= version_max)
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
