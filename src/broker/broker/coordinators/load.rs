//! Loads a coordinator by replaying its partition of an internal topic.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use crate::broker::coordinators::lost_markers::LostMarkers;
use crate::broker::coordinators::memory::{Charge, Pool};
use crate::broker::coordinators::service::Service;
use crate::coordinator::{Coordinator, Entry, Origin, ReplayError};
use crate::format::batch::{BatchError, RecordBatch};
use crate::format::codec::{self, CodecError};
use crate::format::record::{RecordError, RecordsIter};
use crate::internals::PartitionInternals;
use crate::log::LogState;
use crate::logger;
use crate::shard::{Partition, ReadError};
use crate::units::{ByteCount, Offset, u64_of};

/// The bytes that are read from the log at a time.
const LOAD_BYTES: ByteCount = ByteCount(1 << 20);

/// The most bytes of one batch's records after decompression.
const DECOMPRESSED_BYTES_MAX: ByteCount = ByteCount(128 << 20);

/// The most batches with unreadable records that get a log line each. Further ones are only
/// counted.
const NAMED_MAX: u64 = 10;

/// The state's memory is counted only after this many bytes of records, because counting visits
/// whole groups.
const UNCOUNTED_BYTES_MAX: usize = 64 << 10;

/// The most memory that [`measure`] takes.
const MEASURED_BYTES_MAX: usize = 2 << 20;

/// The most classes of keys that are measured. The other classes are assumed to be alike.
const MEASURED_CLASSES_MAX: usize = 8;

/// The most classes of keys. More would not help, because a single record can be too large.
const CLASSES_MAX: usize = 4096;

/// The reason why a partition can't be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The log is offline.
    #[error("the partition is offline")]
    Offline,
    /// The last records are not committed, and a read-only log lets nothing wait for that.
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

/// A coordinator whose state reflects all records that the log has stored.
pub struct Loaded<C> {
    pub coordinator: C,
    /// The offset at which those records end. It may be beyond the high watermark.
    pub end: Offset,
    pub charge: Charge,
}

/// Loads a coordinator. Damaged batches are reported and left out.
///
/// # Errors
/// [`LoadError`]. Another attempt may succeed.
pub async fn load<C: Coordinator>(
    partition: &Partition,
    settings: &C::Settings,
    service: &Service<C>,
) -> Result<Loaded<C>, LoadError> {
    // Earlier appends must succeed or fail first, so that no record becomes visible after the log
    // has been read.
    let _ = partition.wait_until_stored(partition.cursors().next).await;
    let _loading = service.memory.loading.charge(1);
    let _permit = service.loads.acquire().await;
    if matches!(partition.state(), LogState::Offline(_)) {
        return Err(LoadError::Offline);
    }

    let loaded = load_within(partition, settings, &service.memory).await?;
    let has_unconfirmed_index = partition.cell().log().first_unconfirmed(Offset(0)).is_some();
    if !has_unconfirmed_index || !partition.cell().log().has_corrupt_ranges() {
        return Ok(loaded);
    }

    // The load has relied on the transaction indexes for markers that may lie in damaged ranges. So
    // those indexes are confirmed, and the load is repeated.
    drop(loaded);
    partition.confirm_all().await?;
    load_within(partition, settings, &service.memory).await
}

/// Replays the whole log, as long as the state fits into the memory pool.
async fn load_within<C: Coordinator>(
    partition: &Partition,
    settings: &C::Settings,
    memory: &Pool,
) -> Result<Loaded<C>, LoadError> {
    let mut charge = memory.used.charge(0);
    let try_charge = |bytes| {
        // The old charge is released first, so that this state does not count twice.
        charge.set(0);
        let fits = bytes == 0 || memory.may_load(bytes);
        if fits {
            charge.set(bytes);
        }
        fits
    };
    let Replayed { coordinator, peak_bytes } =
        replay(partition, settings, KeyClass::ALL, try_charge).await?;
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
    let mut class_count = 1;
    'divide_further: loop {
        let measured_classes = class_count.min(MEASURED_CLASSES_MAX);
        let mut measured_bytes = 0;
        for remainder in 0..measured_classes {
            let keys = KeyClass { remainder, class_count };
            let fits = |bytes| bytes <= MEASURED_BYTES_MAX;
            let replayed = replay::<C>(partition, settings, keys, fits).await?;
            let is_class_too_large = replayed.coordinator.is_none();
            if is_class_too_large && class_count < CLASSES_MAX {
                class_count *= MEASURED_CLASSES_MAX;
                continue 'divide_further;
            }
            measured_bytes += replayed.peak_bytes;
        }
        return Ok(measured_bytes * (class_count / measured_classes));
    }
}

/// The keys whose hash leaves `remainder` when it is divided by `class_count`.
#[derive(Clone, Copy, PartialEq, Eq)]
struct KeyClass {
    remainder: usize,
    class_count: usize,
}

impl KeyClass {
    const ALL: KeyClass = KeyClass { remainder: 0, class_count: 1 };

    fn contains(self, key: &[u8]) -> bool {
        if self == KeyClass::ALL {
            return true;
        }
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(key);
        hash % u64_of(self.class_count) == u64_of(self.remainder)
    }
}

struct Replayed<C> {
    /// It is `None` if the state did not fit.
    coordinator: Option<C>,
    /// The most memory that the state has taken.
    peak_bytes: usize,
}

/// Replays the records with these keys for as long as `fits` accepts the state's memory.
async fn replay<C: Coordinator>(
    partition: &Partition,
    settings: &C::Settings,
    keys: KeyClass,
    mut fits: impl FnMut(usize) -> bool,
) -> Result<Replayed<C>, LoadError> {
    // The loader is dropped as soon as its state no longer fits.
    let mut loader = Some(Loader::<C>::new(settings, keys));
    let mut peak_bytes = 0;
    let mut drop_if_too_large = |loader: &mut Option<Loader<C>>| {
        let Some(active) = loader else { return };
        let bytes = active.coordinator.memory_bytes();
        peak_bytes = peak_bytes.max(bytes);
        if !fits(bytes) {
            *loader = None;
        }
    };

    let mut uncounted_bytes = 0;
    let on_batch = |batch: RecordBatch| {
        let Some(active) = &mut loader else { return };
        active.add_batch(partition, &batch);
        uncounted_bytes += batch.payload().len();
        if UNCOUNTED_BYTES_MAX < uncounted_bytes {
            uncounted_bytes = 0;
            drop_if_too_large(&mut loader);
        }
    };
    partition.replay(partition.cursors().log_start, LOAD_BYTES, on_batch).await?;

    drop_if_too_large(&mut loader);
    let coordinator = loader.map(|loader| loader.finish(partition));
    Ok(Replayed { coordinator, peak_bytes })
}

/// Builds a coordinator's state from the batches of its log.
struct Loader<C> {
    coordinator: C,
    keys: KeyClass,
    /// The number of batches with a record that could not be read.
    unreadable: u64,
    markers: LostMarkers,
}

/// A record or a whole batch that can't be read.
struct Unreadable {
    offset: i64,
    cause: UnreadableCause,
}

#[derive(Debug, thiserror::Error)]
enum UnreadableCause {
    #[error(transparent)]
    Header(#[from] BatchError),
    #[error(transparent)]
    Compression(#[from] CodecError),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    Content(#[from] ReplayError),
}

impl<C: Coordinator> Loader<C> {
    fn new(settings: &C::Settings, keys: KeyClass) -> Loader<C> {
        let coordinator = C::new(settings);
        Loader { coordinator, keys, unreadable: 0, markers: LostMarkers::default() }
    }

    fn add_batch(&mut self, partition: &Partition, batch: &RecordBatch) {
        self.replay_lost_markers(partition, batch.header().base().unwrap_or_default());
        self.markers.note_batch(batch.header());

        let Err(Unreadable { offset, cause }) = self.replay_records(batch) else { return };
        // With only some of its keys, a state may lack what a sound record refers to.
        if self.keys != KeyClass::ALL {
            return;
        }
        self.unreadable += 1;
        if self.unreadable <= NAMED_MAX {
            let directory = partition.directory().display();
            logger::error!("{directory}: offset {offset}: {cause}; it is passed over");
        }
    }

    fn finish(mut self, partition: &Partition) -> C {
        self.replay_lost_markers(partition, partition.stored_end());
        if self.unreadable > NAMED_MAX {
            let count = self.unreadable;
            let directory = partition.directory().display();
            logger::error!("{directory}: {count} records can't be read; they are passed over");
        }
        self.coordinator
    }

    /// Ends the transactions whose markers may lie in a damaged range before `base`.
    fn replay_lost_markers(&mut self, partition: &Partition, base: Offset) {
        for marker in self.markers.take_before(&partition.cell().log(), base) {
            self.coordinator.replay_marker(marker.producer_id, marker.commits);
        }
    }

    /// Replays the records of a batch. Damage to the batch ends the replay at once. A record that
    /// the coordinator refuses is skipped, and the last such record is the error.
    fn replay_records(&mut self, batch: &RecordBatch) -> Result<(), Unreadable> {
        let header = batch.header();
        let base = header.base_offset;
        let damaged = |cause| Unreadable { offset: base, cause };
        let codec = header.codec().map_err(|error| damaged(error.into()))?;
        let payload = codec::decompress(codec, batch.payload(), DECOMPRESSED_BYTES_MAX)
            .map_err(|error| damaged(error.into()))?;

        let mut outcome = Ok(());
        for record in RecordsIter::new(header, &payload) {
            let record = record.map_err(|error| damaged(error.into()))?;
            let offset = base + i64::from(record.offset_delta);
            let Some(key) = record.key else { continue };
            if header.is_control() {
                if let Some(commits) = marker_of(key) {
                    self.coordinator.replay_marker(header.producer_id, commits);
                }
                continue;
            }
            if !self.keys.contains(key) {
                continue;
            }

            let origin = if header.is_transactional() {
                Origin::Transaction(header.producer_id)
            } else {
                Origin::Own
            };
            let entry = Entry { key, value: record.value, origin, offset };
            if let Err(error) = self.coordinator.replay(entry) {
                outcome = Err(Unreadable { offset, cause: error.into() });
            }
        }
        outcome
    }
}

/// Whether the control record with this key commits or aborts a transaction. Returns `None` if the
/// record does not end a transaction.
fn marker_of(key: &[u8]) -> Option<bool> {
    // The key has two bytes for the version and two for the type.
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
