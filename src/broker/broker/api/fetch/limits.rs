//! The byte limits of a Fetch, and the rule for when its response is due.

use super::part::Reading;
use super::turns::Turn;
use crate::units::ByteCount;
use crate::wire::fetch::{FetchPartition, FetchRequest};

/// A response counts as full once the first batches of so many partitions have not fitted into the
/// rest of it. Finding a batch's size may take an opening and a read from the device, which a
/// request for a thousand lagging partitions would otherwise pay for each of them.
const MISFITS_MAX: u32 = 8;

/// The limit for the read of one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReadLimit {
    pub bytes_max: ByteCount,
    /// Whether the first batch is read even if it is larger.
    pub at_least_one: bool,
    pub turn: Turn,
}

/// The byte limits of a request, and the bytes that have been charged to them.
#[derive(Clone, Copy)]
pub struct Limits {
    pub bytes_min: ByteCount,
    pub bytes_left: ByteCount,
    pub bytes_used: ByteCount,
    /// The number of partitions whose first batch was larger than `bytes_left`.
    pub misfits: u32,
}

impl Limits {
    pub fn new(request: &FetchRequest, broker_bytes_max: ByteCount) -> Limits {
        let bytes_left = limit_from_wire(request.bytes_max).min(broker_bytes_max);
        let bytes_min = limit_from_wire(request.bytes_min).min(bytes_left);
        Limits { bytes_min, bytes_left, bytes_used: ByteCount(0), misfits: 0 }
    }

    /// The limit for the next partition. Until some partition has given records, the first batch is
    /// read whatever its size.
    pub fn for_partition(&self, params: &FetchPartition) -> ReadLimit {
        let bytes_max = limit_from_wire(params.bytes_max).min(self.bytes_left);
        ReadLimit { bytes_max, at_least_one: self.bytes_used.0 == 0, turn: Turn::Now }
    }

    pub fn charge(&mut self, length: ByteCount) {
        self.bytes_left = ByteCount(self.bytes_left.0.saturating_sub(length.0));
        self.bytes_used += length;
    }

    /// Charges the records of a partition that was read with [`Limits::for_partition`].
    pub fn charge_reading<R>(&mut self, reading: &Reading<R>) {
        if reading.length().0 == 0 && reading.reached_limit == Some(self.bytes_left) {
            self.misfits += 1;
        }
        self.charge(reading.length());
        if MISFITS_MAX <= self.misfits {
            self.bytes_left = ByteCount(0);
        }
    }

    /// Whether a request with these readings is answered without any further wait.
    pub fn is_due<R>(&self, readings: &[(usize, Reading<R>)]) -> bool {
        // Each shard reads a first batch beyond its limit, but the response keeps only one such.
        let with_records = readings.iter().filter(|(_, reading)| ByteCount(0) < reading.length());
        let first = with_records.map(|(index, _)| *index).min();
        let counted =
            |(index, reading): &(usize, Reading<R>)| reading.counted_bytes(Some(*index) == first).0;
        let bytes: u64 = readings.iter().map(counted).sum();
        let awaits_download =
            bytes == 0 && readings.iter().any(|(_, reading)| reading.download.is_some());
        let has_enough = bytes >= self.bytes_min.0 && !awaits_download;
        has_enough || readings.iter().any(|(_, reading)| reading.is_final)
    }
}

/// Converts a limit in a request. A negative limit counts as zero.
fn limit_from_wire(limit: i32) -> ByteCount {
    ByteCount(u64::try_from(limit).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::LeaderEpoch;
    use crate::wire::error::ErrorCode;
    use crate::wire::fetch::{PartitionResponse, Records};

    const PARAMS: FetchPartition = FetchPartition {
        index: 0,
        leader_epoch: LeaderEpoch::NONE,
        offset: 0,
        last_fetched_epoch: LeaderEpoch::NONE,
        log_start: -1,
        bytes_max: 1_000,
    };

    #[test]
    fn what_all_partitions_give_counts_towards_the_least_that_is_wanted() {
        let limits = Limits {
            bytes_min: ByteCount(100),
            bytes_left: ByteCount(500),
            bytes_used: ByteCount(0),
            misfits: 0,
        };
        let refused = || Reading::<()>::refused(0, ErrorCode::OffsetOutOfRange);
        let found = |bytes| {
            let records = Records::Slice(ByteCount(bytes));
            let response = PartitionResponse { records, ..refused().response };
            Reading { response, records: Some(()), is_final: false, ..refused() }
        };
        assert!(!limits.is_due(&[(0, found(60)), (1, found(39))]));
        assert!(limits.is_due(&[(0, found(60)), (1, found(40))]));
        assert!(limits.is_due(&[(0, found(1)), (1, refused())]));
        let limited = |limit| Reading { reached_limit: Some(ByteCount(limit)), ..found(30) };
        assert!(!limits.is_due(&[(0, found(60)), (1, limited(39))]));
        assert!(limits.is_due(&[(0, found(60)), (1, limited(40))]));
        assert!(!limits.is_due(&[(0, found(80)), (1, limited(10))]));
        assert!(limits.is_due(&[(1, found(80)), (0, limited(10))]));
    }

    #[test]
    fn the_first_partition_with_records_ignores_the_limits_and_the_others_share_them() {
        let limit = |bytes, at_least_one| ReadLimit {
            bytes_max: ByteCount(bytes),
            at_least_one,
            turn: Turn::Now,
        };
        let mut limits = Limits {
            bytes_min: ByteCount(1),
            bytes_left: ByteCount(1_500),
            bytes_used: ByteCount(0),
            misfits: 0,
        };
        assert_eq!(limits.for_partition(&PARAMS), limit(1_000, true));
        limits.charge(ByteCount(0));
        assert_eq!(limits.for_partition(&PARAMS), limit(1_000, true));
        limits.charge(ByteCount(1_200));
        assert_eq!(limits.for_partition(&PARAMS), limit(300, false));
        limits.charge(ByteCount(400));
        assert_eq!(limits.for_partition(&PARAMS), limit(0, false));
    }
}
