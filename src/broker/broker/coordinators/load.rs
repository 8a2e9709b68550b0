//! Reading a partition of an internal topic into its coordinator.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use crate::broker::coordinators::lost_markers::LostMarkers;
use crate::broker::coordinators::memory::{Charge, Pool};
use crate::broker::coordinators::service::Service;
use crate::coordinator::{Coordinator, Entry, Origin};
use crate::format::batch::RecordBatch;
use crate::format::codec;
use crate::format::record::RecordsIter;
use crate::internals::PartitionInternals;
use crate::log::LogState;
use crate::logger;
use crate::shard::{Partition, ReadError};
use crate::units::{ByteCount, Offset, u64_of};

/// How much of the log is read at a time.
const LOAD_BYTES: ByteCount = ByteCount(1 << 20);

/// Most bytes of one batch's records when they are decompressed.
const DECOMPRESSED_BYTES_MAX: ByteCount = ByteCount(128 << 20);

/// Records that can't be read and are named one by one; the rest is counted.
const NAMED_MAX: u64 = 10;

/// The state's memory is counted after so many bytes of records, since that looks at whole groups.
const UNCOUNTED_BYTES_MAX: usize = 64 << 10;

/// The memory that measuring a state takes.
const MEASURED_BYTES_MAX: usize = 2 << 20;

/// The classes of keys that are measured; the others are taken to be alike.
const MEASURED_CLASSES_MAX: usize = 8;

/// More classes would not help: a single record can be too large.
const CLASSES_MAX: usize = 4096;

/// Why a partition can't be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The log is offline.
    #[error("the partition is offline")]
    Offline,
    /// Nothing waits for a high watermark while the log is read-only.
    #[error("the partition is out of space, and its last records are not replicated")]
    Unreplicated,
    /// The state does not fit the memory that is left.
    #[error("its state needs {bytes} bytes of memory")]
    TooLarge {
        /// An estimate of the memory that loading takes.
        bytes: usize,
    },
    /// The log can't be read.
    #[error("{0}{remedy}", remedy = .0.remedy())]
    Read(#[from] ReadError),
}

/// A coordinator as the log's stored records make it.
pub struct Loaded<C> {
    pub coordinator: C,
    /// Where those records end. That may be beyond the high watermark.
    pub end: Offset,
    pub charge: Charge,
}

/// Loads a coordinator. Damaged batches are reported and left out.
///
/// # Errors
/// [`LoadError`]; trying again may help.
pub async fn load<C: Coordinator>(
    partition: &Partition,
    settings: &C::Settings,
    service: &Service<C>,
) -> Result<Loaded<C>, LoadError> {
    // What was appended before is over first, however it ends: nothing may become visible behind
    // the reading.
    let _ = partition.wait_until_stored(partition.cursors().next).await;
    let _loading = service.memory.loading.charge(1);
    let _permit = service.loads.acquire().await;
    if matches!(partition.state(), LogState::Offline(_)) {
        return Err(LoadError::Offline);
    }
    let loaded = load_within(partition, settings, &service.memory).await?;
    let is_unconfirmed = partition.cell().log().first_unconfirmed(Offset(0)).is_some();
    if !is_unconfirmed || !partition.cell().log().has_corrupt_ranges() {
        return Ok(loaded);
    }
    // The transaction indexes have stood in for markers that the damage may have taken.
    drop(loaded);
    partition.confirm_all().await?;
    load_within(partition, settings, &service.memory).await
}

async fn load_within<C: Coordinator>(
    partition: &Partition,
    settings: &C::Settings,
    memory: &Pool,
) -> Result<Loaded<C>, LoadError> {
    let mut charge = memory.used.charge(0);
    let fits = |bytes| {
        charge.set(0);
        let fits = bytes == 0 || memory.may_load(bytes);
        charge.set(if fits { bytes } else { 0 });
        fits
    };
    let Replayed { coordinator, peak_bytes } = replay(partition, settings, Keys::ALL, fits).await?;
    let Some(coordinator) = coordinator else {
        let bytes = measure::<C>(partition, settings).await?.max(peak_bytes);
        return Err(LoadError::TooLarge { bytes });
    };
    let end = partition.stored_end();
    if partition.cursors().high_watermark < end && partition.state() != LogState::Serving {
        return Err(LoadError::Unreplicated);
    }
    Ok(Loaded { coordinator, end, charge })
}

/// Estimates the memory that loading takes, without taking it. The keys are divided into classes
/// that are small enough, and the states of some classes are built one after the other.
async fn measure<C: Coordinator>(
    partition: &Partition,
    settings: &C::Settings,
) -> Result<usize, LoadError> {
    let mut classes = 1;
    'dividing: loop {
        let measured = classes.min(MEASURED_CLASSES_MAX);
        let mut sum = 0;
        for class in 0..measured {
            let fits = |bytes| bytes <= MEASURED_BYTES_MAX;
            let replayed = replay::<C>(partition, settings, Keys { class, classes }, fits).await?;
            if replayed.coordinator.is_none() && classes < CLASSES_MAX {
                classes *= MEASURED_CLASSES_MAX;
                continue 'dividing;
            }
            sum += replayed.peak_bytes;
        }
        return Ok(sum * (classes / measured));
    }
}

/// The keys whose hash has the remainder `class`.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Keys {
    class: usize,
    classes: usize,
}

impl Keys {
    const ALL: Keys = Keys { class: 0, classes: 1 };

    fn has(self, key: &[u8]) -> bool {
        let hash = || BuildHasherDefault::<DefaultHasher>::new().hash_one(key);
        self == Keys::ALL || hash() % u64_of(self.classes) == u64_of(self.class)
    }
}

struct Replayed<C> {
    /// `None` if it did not fit.
    coordinator: Option<C>,
    /// The most memory that the state has taken.
    peak_bytes: usize,
}

/// Replays the records with these keys for as long as `fits` accepts the state's memory.
async fn replay<C: Coordinator>(
    partition: &Partition,
    settings: &C::Settings,
    keys: Keys,
    mut fits: impl FnMut(usize) -> bool,
) -> Result<Replayed<C>, LoadError> {
    let markers = LostMarkers::default();
    let mut loading = Some(Loading { coordinator: C::new(settings), keys, unreadable: 0, markers });
    let mut peak_bytes = 0;
    let mut is_too_large = |loading: &mut Loading<C>| {
        let bytes = loading.coordinator.memory_bytes();
        peak_bytes = peak_bytes.max(bytes);
        !fits(bytes)
    };
    let mut uncounted_bytes = 0;
    let take = |batch: RecordBatch| {
        let Some(current) = &mut loading else { return };
        current.take(partition, &batch);
        uncounted_bytes += batch.payload().len();
        if UNCOUNTED_BYTES_MAX < uncounted_bytes {
            uncounted_bytes = 0;
            loading.take_if(&mut is_too_large);
        }
    };
    partition.replay(partition.cursors().log_start, LOAD_BYTES, take).await?;
    loading.take_if(&mut is_too_large);
    let coordinator = loading.map(|loading| loading.finish(partition));
    Ok(Replayed { coordinator, peak_bytes })
}

struct Loading<C> {
    coordinator: C,
    keys: Keys,
    unreadable: u64,
    markers: LostMarkers,
}

impl<C: Coordinator> Loading<C> {
    fn take(&mut self, partition: &Partition, batch: &RecordBatch) {
        self.end_lost(partition, batch.header().base().unwrap_or_default());
        self.markers.take(batch.header());
        // With only some of its keys, a state may lack what a sound record refers to.
        if let Err((offset, error)) = self.replay(batch)
            && self.keys == Keys::ALL
        {
            self.unreadable += 1;
            if self.unreadable <= NAMED_MAX {
                let place = partition.directory().display();
                logger::error!("{place}: offset {offset}: {error}; it is passed over");
            }
        }
    }

    fn finish(mut self, partition: &Partition) -> C {
        self.end_lost(partition, partition.stored_end());
        if self.unreadable > NAMED_MAX {
            let count = self.unreadable;
            let place = partition.directory().display();
            logger::error!("{place}: {count} records can't be read; they are passed over");
        }
        self.coordinator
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
            if !self.keys.has(key) {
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
