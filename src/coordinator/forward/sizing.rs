//! The size of a partition's next batch, from what its earlier batches have shown.

use super::partition::Contents;

/// The compression ratio is kept as a fraction with this denominator.
const RATIO_UNIT: usize = 16;

/// The limits of a batch. A single record may exceed them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SizeLimits {
    /// The size before compression.
    pub plain_bytes: usize,
    /// The size after compression.
    pub sent_bytes: usize,
    /// The number of records.
    pub records: i32,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Sizing {
    /// The last batch's size before compression, for [`RATIO_UNIT`] bytes after it.
    ratio: usize,
    /// The bytes that a record of the last batch has taken on the link.
    record_bytes: usize,
    /// This falls when the hub finds a batch too large, and stays there.
    plain_bytes_max: usize,
    /// This falls when the hub refuses a record, and doubles with each success. Invalid records
    /// tend to come together, and each would otherwise cost a full batch.
    records_max: i32,
}

impl Sizing {
    pub fn new(plain_bytes_max: usize) -> Sizing {
        Sizing { ratio: RATIO_UNIT, record_bytes: 1000, plain_bytes_max, records_max: i32::MAX }
    }

    /// The limits of a batch that should take about `share_bytes` on the link.
    pub fn limits(&self, share_bytes: usize, request_bytes_max: usize) -> SizeLimits {
        // The margin spares most batches a second compression.
        let wanted_bytes = share_bytes.min(request_bytes_max / 8 * 7);
        SizeLimits {
            plain_bytes: (wanted_bytes * self.ratio / RATIO_UNIT).min(self.plain_bytes_max),
            sent_bytes: (share_bytes * 2).min(request_bytes_max),
            records: self.records_max,
        }
    }

    /// Whether so many records are likely to fill a request.
    pub fn fills(&self, records: i64, request_bytes_max: usize) -> bool {
        let records = usize::try_from(records).unwrap_or(0);
        request_bytes_max <= records.saturating_mul(self.record_bytes)
    }

    pub fn built(&mut self, batch: &Contents) {
        let records = usize::try_from(batch.records).expect("a count is not negative");
        self.ratio = (batch.plain_bytes * RATIO_UNIT / batch.sent_bytes).max(1);
        self.record_bytes = batch.sent_bytes.div_ceil(records);
    }

    pub fn accepted(&mut self) {
        self.records_max = self.records_max.saturating_mul(2);
    }

    pub fn too_large(&mut self, batch: &Contents) {
        self.plain_bytes_max = self.plain_bytes_max.min(batch.plain_bytes / 2);
    }

    pub fn limit_records(&mut self, records: i32) {
        self.records_max = records.max(1);
    }
}
