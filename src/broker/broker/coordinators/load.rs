//! Reading a partition of an internal topic into its coordinator.

use crate::broker::coordinators::lost_markers::LostMarkers;
use crate::coordinator::{Coordinator, Entry, Origin};
use crate::format::batch::RecordBatch;
use crate::format::codec;
use crate::format::record::RecordsIter;
use crate::internals::PartitionInternals;
use crate::log::LogState;
use crate::logger;
use crate::shard::{Partition, ReadError};
use crate::units::{ByteCount, Offset};

/// How much of the log is read at a time.
const LOAD_BYTES: ByteCount = ByteCount(1 << 20);

/// Most bytes of one batch's records when they are decompressed.
const DECOMPRESSED_BYTES_MAX: ByteCount = ByteCount(128 << 20);

/// Records that can't be read and are named one by one; the rest is counted.
const NAMED_MAX: u64 = 10;

/// Why a partition can't be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The log is offline.
    #[error("the partition is offline")]
    Offline,
    /// Nothing waits for a high watermark while the log is read-only.
    #[error("the partition is out of space, and its last records are not replicated")]
    Unreplicated,
    /// The log can't be read.
    #[error("{0}{remedy}", remedy = .0.remedy())]
    Read(#[from] ReadError),
}

/// The coordinator as the log's stored records make it, and where they end. That may be beyond the
/// high watermark. Damaged batches are reported and left out.
///
/// # Errors
/// [`LoadError`]; trying again may help.
pub async fn load<C: Coordinator>(
    partition: &Partition,
    settings: &C::Settings,
) -> Result<(C, Offset), LoadError> {
    // What was appended before is over first, however it ends: nothing may become visible behind
    // the reading.
    let _ = partition.wait_until_stored(partition.cursors().next).await;
    if matches!(partition.state(), LogState::Offline(_)) {
        return Err(LoadError::Offline);
    }
    let loaded = replay(partition, settings).await?;
    let is_unconfirmed = partition.cell().log().first_unconfirmed(Offset(0)).is_some();
    if !is_unconfirmed || !partition.cell().log().has_corrupt_ranges() {
        return Ok(loaded);
    }
    // The transaction indexes have stood in for markers that the damage may have taken.
    drop(loaded);
    partition.confirm_all().await?;
    replay(partition, settings).await
}

async fn replay<C: Coordinator>(
    partition: &Partition,
    settings: &C::Settings,
) -> Result<(C, Offset), LoadError> {
    let mut loading =
        Loading { coordinator: C::new(settings), unreadable: 0, markers: LostMarkers::default() };
    let start = partition.cursors().log_start;
    partition.replay(start, LOAD_BYTES, |batch| loading.take(partition, &batch)).await?;
    let end = partition.stored_end();
    if partition.cursors().high_watermark < end && partition.state() != LogState::Serving {
        return Err(LoadError::Unreplicated);
    }
    loading.end_lost(partition, end);
    if loading.unreadable > NAMED_MAX {
        let (count, place) = (loading.unreadable, partition.directory().display());
        logger::error!("{place}: {count} records can't be read; they are passed over");
    }
    Ok((loading.coordinator, end))
}

struct Loading<C> {
    coordinator: C,
    unreadable: u64,
    markers: LostMarkers,
}

impl<C: Coordinator> Loading<C> {
    fn take(&mut self, partition: &Partition, batch: &RecordBatch) {
        self.end_lost(partition, batch.header().base().unwrap_or_default());
        self.markers.take(batch.header());
        if let Err((offset, error)) = self.replay(batch) {
            self.unreadable += 1;
            if self.unreadable <= NAMED_MAX {
                let place = partition.directory().display();
                logger::error!("{place}: offset {offset}: {error}; it is passed over");
            }
        }
    }

    /// Ends the transactions whose markers may lie in damage before `base`.
    fn end_lost(&mut self, partition: &Partition, base: Offset) {
        for (producer_id, commits) in self.markers.before(&partition.cell().log(), base) {
            self.coordinator.replay_marker(producer_id, commits);
        }
    }

    /// Fails with the last record that can't be read, after all others were taken.
    fn replay(&mut self, batch: &RecordBatch) -> Result<(), (i64, String)> {
        let header = batch.header();
        let base = header.base_offset;
        let damaged = |error: String| (base, error);
        let codec = header.codec().map_err(|error| damaged(error.to_string()))?;
        let payload = codec::decompress(codec, batch.payload(), DECOMPRESSED_BYTES_MAX);
        let payload = payload.map_err(|error| damaged(error.to_string()))?;
        let mut outcome = Ok(());
        for record in RecordsIter::new(header, &payload) {
            let record = record.map_err(|error| damaged(error.to_string()))?;
            let offset = base + i64::from(record.offset_delta);
            let Some(key) = record.key else { continue };
            if header.is_control() {
                if let Some(commits) = marker_of(key) {
                    self.coordinator.replay_marker(header.producer_id, commits);
                }
                continue;
            }
            let origin = match header.is_transactional() {
                true => Origin::Transaction(header.producer_id),
                false => Origin::Own,
            };
            let replayed =
                self.coordinator.replay(Entry { key, value: record.value, origin, offset });
            if let Err(error) = replayed {
                outcome = Err((offset, error.to_string()));
            }
        }
        outcome
    }
}

/// Whether a control record commits a transaction; `None` when it doesn't end one.
fn marker_of(key: &[u8]) -> Option<bool> {
    match key {
        [_, _, 0, 0, ..] => Some(false),
        [_, _, 0, 1, ..] => Some(true),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markers_end_transactions_and_other_control_records_do_not() {
        assert_eq!(marker_of(&[0, 0, 0, 0]), Some(false));
        assert_eq!(marker_of(&[0, 0, 0, 1]), Some(true));
        assert_eq!(marker_of(&[0, 0, 0, 2]), None);
        assert_eq!(marker_of(&[0]), None);
    }
}
