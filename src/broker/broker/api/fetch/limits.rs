//! The byte limits of a Fetch, and the rule for when its response is due.

use super::part::Reading;
use crate::units::ByteCount;
use crate::wire::fetch::{FetchPartition, FetchRequest};

/// How much may be read from one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReadLimit {
    pub bytes_max: ByteCount,
    /// Whether the first batch is read even if it is larger.
    pub at_least_one: bool,
}

/// The byte limits of a request, and what has been used of them.
#[derive(Clone, Copy)]
pub struct Limits {
    pub bytes_min: ByteCount,
    pub left: ByteCount,
    pub taken: ByteCount,
}

impl Limits {
    pub fn new(request: &FetchRequest, broker_bytes_max: ByteCount) -> Limits {
        let left = bytes(request.bytes_max).min(broker_bytes_max);
        let bytes_min = bytes(request.bytes_min).min(left);
        Limits { bytes_min, left, taken: ByteCount(0) }
    }

    /// How much a partition may give, and whether its first batch comes whatever its size.
    pub fn of(&self, wanted: &FetchPartition) -> ReadLimit {
        let bytes_max = bytes(wanted.bytes_max).min(self.left);
        ReadLimit { bytes_max, at_least_one: self.taken.0 == 0 }
    }

    pub fn take(&mut self, length: ByteCount) {
        self.left = ByteCount(self.left.0.saturating_sub(length.0));
        self.taken += length;
    }

    /// Whether a request that has found this is answered.
    pub fn is_due<R>(&self, news: &[(usize, Reading<R>)]) -> bool {
        let found: u64 = news.iter().map(|(_, reading)| reading.length().0).sum();
        let awaits = found == 0 && news.iter().any(|(_, reading)| reading.download.is_some());
        (self.bytes_min.0 <= found && !awaits) || news.iter().any(|(_, reading)| reading.is_final)
    }
}

/// A limit off the wire; a negative one is none of anything.
fn bytes(limit: i32) -> ByteCount {
    ByteCount(u64::try_from(limit).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::LeaderEpoch;
    use crate::wire::error::ErrorCode;
    use crate::wire::fetch::{PartitionResponse, Records};

    const WANTED: FetchPartition = FetchPartition {
        index: 0,
        leader_epoch: LeaderEpoch::NONE,
        offset: 0,
        last_fetched_epoch: LeaderEpoch::NONE,
        log_start: -1,
        bytes_max: 1_000,
    };

    #[test]
    fn what_all_partitions_give_counts_towards_the_least_that_is_wanted() {
        let limits =
            Limits { bytes_min: ByteCount(100), left: ByteCount(500), taken: ByteCount(0) };
        let refused = || Reading::<()>::refused(0, ErrorCode::OffsetOutOfRange);
        let found = |bytes| {
            let records = Records::Slice(ByteCount(bytes));
            let response = PartitionResponse { records, ..refused().response };
            Reading { response, records: Some(()), is_final: false, ..refused() }
        };
        assert!(!limits.is_due(&[(0, found(60)), (1, found(39))]));
        assert!(limits.is_due(&[(0, found(60)), (1, found(40))]));
        assert!(limits.is_due(&[(0, found(1)), (1, refused())]));
    }

    #[test]
    fn the_first_partition_with_records_ignores_the_limits_and_the_others_share_them() {
        let limit = |bytes, at_least_one| ReadLimit { bytes_max: ByteCount(bytes), at_least_one };
        let mut limits =
            Limits { bytes_min: ByteCount(1), left: ByteCount(1_500), taken: ByteCount(0) };
        assert_eq!(limits.of(&WANTED), limit(1_000, true));
        limits.take(ByteCount(0));
        assert_eq!(limits.of(&WANTED), limit(1_000, true));
        limits.take(ByteCount(1_200));
        assert_eq!(limits.of(&WANTED), limit(300, false));
        limits.take(ByteCount(400));
        assert_eq!(limits.of(&WANTED), limit(0, false));
    }
}
