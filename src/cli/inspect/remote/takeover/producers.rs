//! The producers at the end of the bucket's records, and the markers that end their transactions.

use std::path::Path;

use indicatif::ProgressBar;

use crate::format::batch::Codec;
use crate::format::control;
use crate::format::producer_snapshot::{self, ProducerEntry};
use crate::format::record::{BatchBuilder, NewRecord};
use crate::format::remote::{Catalog, IndexPart};
use crate::inspect::remote::directory::remove;
use crate::inspect::remote::side_files::SideFiles;
use crate::inspect::remote::{RemoteError, staging};
use crate::log::LogConfig;
use crate::tiered::objects::{ObjectError, Objects};
use crate::units::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};

/// The restored coordinator has the backup's epochs, which are lower than those in the bucket. A
/// partition that remembered the higher ones would fence the coordinator and its producers.
const FIRST_PRODUCER_EPOCH: ProducerEpoch = ProducerEpoch(0);
const FIRST_COORDINATOR_EPOCH: i32 = 0;

/// A transaction whose marker the bucket lacks.
#[derive(Clone, Copy, Debug)]
pub struct Aborted {
    /// Its producer.
    pub producer_id: ProducerId,
    /// Its first record.
    pub first_offset: Offset,
}

impl std::fmt::Display for Aborted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "aborted the transaction of producer {} from offset {} on, because the bucket lacks \
             its marker; it may have been committed",
            self.producer_id.0, self.first_offset
        )
    }
}

/// The producers with which the local log begins.
pub(super) struct ProducerState {
    entries: Vec<ProducerEntry>,
    /// The highest id in the bucket's snapshot.
    pub highest_id: Option<ProducerId>,
}

impl ProducerState {
    /// Reads the state at the catalog's end.
    pub fn read(
        objects: Objects<'_>,
        catalog: &Catalog,
        work_folder: &Path,
        config: &LogConfig,
    ) -> Result<ProducerState, RemoteError> {
        let snapshot = last_snapshot(objects, catalog, work_folder, config)?;
        Ok(ProducerState::of_snapshot(&snapshot))
    }

    /// Decodes a producer snapshot. Transactional producers are forgotten, except for their open
    /// transactions.
    pub fn of_snapshot(snapshot: &[u8]) -> ProducerState {
        let mut entries = producer_snapshot::decode(snapshot).unwrap_or_default();
        let highest_id = entries.iter().map(|entry| entry.producer_id).max();
        entries.retain(|entry| entry.transaction.is_some() || entry.coordinator_epoch < 0);
        for entry in entries.iter_mut().filter(|entry| entry.transaction.is_some()) {
            entry.epoch = FIRST_PRODUCER_EPOCH;
            entry.coordinator_epoch = FIRST_COORDINATOR_EPOCH;
            entry.batch = None;
        }
        ProducerState { entries, highest_id }
    }

    pub fn snapshot(&self) -> Vec<u8> {
        producer_snapshot::encode(&self.entries, self.entries.len())
    }

    pub fn open_transactions(&self) -> Vec<Aborted> {
        let open = |entry: &ProducerEntry| {
            Some(Aborted { producer_id: entry.producer_id, first_offset: entry.transaction? })
        };
        self.entries.iter().filter_map(open).collect()
    }
}

/// The batches that abort these transactions, from the offset `base` on.
pub(super) fn markers(
    transactions: &[Aborted],
    base: Offset,
    epoch: LeaderEpoch,
    time: Timestamp,
) -> Vec<u8> {
    let (key, value) = control::marker(false, FIRST_COORDINATOR_EPOCH);
    let record = NewRecord { key: Some(&key), ..NewRecord::value(time, &value) };
    let mut bytes = Vec::new();
    for (offset, transaction) in (base.0..).zip(transactions) {
        let mut builder = BatchBuilder::new(Codec::None)
            .with_producer(transaction.producer_id, FIRST_PRODUCER_EPOCH, Sequence(-1))
            .transactional()
            .control();
        builder.push(&record);
        let mut batch = builder.build();
        batch.assign(Offset(offset), epoch);
        bytes.extend_from_slice(batch.as_bytes());
    }
    bytes
}

/// Takes the newest intact snapshot, and replays the segments after it.
pub(super) fn last_snapshot(
    objects: Objects<'_>,
    catalog: &Catalog,
    work_folder: &Path,
    config: &LogConfig,
) -> Result<Vec<u8>, RemoteError> {
    let mut spans = Vec::from_iter(catalog.spans_from(catalog.log_start));
    let mut to_replay = Vec::new();
    let mut snapshot = Vec::new();
    while let Some(span) = spans.pop() {
        match objects.index_part(&span.segment, IndexPart::Snapshot) {
            Ok(bytes) if span.end == span.segment.end => {
                snapshot = bytes;
                break;
            }
            Ok(_) | Err(ObjectError::Damaged(..)) => to_replay.push(span),
            Err(ObjectError::Store(error)) => return Err(error.into()),
        }
    }
    for span in to_replay.into_iter().rev() {
        staging::fetch_log(objects, work_folder, &span.segment, &ProgressBar::hidden())?;
        let log = staging::log_path(work_folder, &span.segment);
        snapshot = SideFiles::of_span(&log, span, None, Some(&snapshot), config)?.snapshot;
        remove(&log)?;
    }
    Ok(snapshot)
}
