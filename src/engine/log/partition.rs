//! Assembles a [`PartitionLog`] from the state of each folder. No other file knows all folders, and
//! this one has no logic, because every folder may use it.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

use bytes::BytesMut;

use super::cleanup::compaction::jobs::Cleaning;
use super::cleanup::deletion::Deletions;
use super::cleanup::retention::hold::Held;
use super::cleanup::tiering::Remote;
use super::config::LogConfig;
use super::plans::after_roll::Unfinished;
use super::plans::append_plan::InFlight;
use super::plans::block_sync::BlockSyncs;
use super::plans::durable_points::DurablePoints;
use super::plans::housekeeping::Housekeeping;
use super::plans::journaled::{self, Journaled};
use super::producers::{Ended, Producers};
use super::recovery::transactions::confirmed_segments::TxnIndexes;
use super::replication::epochs::LeaderEpochs;
use super::replication::high_watermark::Replication;
use super::segments::batch_starts::Notes;
use super::segments::boundaries::Boundaries;
use super::segments::cache::LogCache;
use super::segments::corrupt_ranges::CorruptRange;
use super::segments::index_check::IndexChecks;
use super::segments::journal_records::JournalRecords;
use super::segments::mismatches::Mismatch;
use super::segments::segment::{ActiveSegment, SealedSegment};
use super::spec::LogSpec;
use super::state::{LogState, TruncationStage};
use crate::disk::plan::Parts;
use crate::disk::{FileId, Plan};
use crate::units::{ByteCount, LeaderEpoch, Offset, Timestamp, TopicId};

/// One partition's log. It takes batches, returns plans that store them, and takes the plans'
/// results.
///
/// With many busy logs an append costs mostly cache misses, so the fields that it uses come first.
#[derive(Debug)]
#[repr(C)]
pub struct PartitionLog {
    pub(super) number: u32,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) state: LogState,
    pub(super) truncation: Option<TruncationStage>,
    /// Whether a `.log` was created whose directory entry is not known to be durable.
    pub(super) has_unsynced_name: bool,
    /// Whether the leader epochs have changed since their file was written.
    pub(super) has_new_epochs: bool,
    /// The state of a replica. It is `None` in a standalone log, where every stored record is
    /// committed.
    pub(super) replication: Option<Box<Replication>>,
    /// An append plan that failed without any effect, and is to be submitted again.
    pub(super) retry: Option<Box<Plan>>,
    pub(super) in_flight: Option<InFlight>,
    /// The sealed segments, oldest first. The newest ones may also be in `sealing`.
    pub(super) sealed: VecDeque<SealedSegment>,
    /// Segments that have rolled, and whose last writes are in no plan yet.
    pub(super) sealing: VecDeque<ActiveSegment>,
    pub(super) boundaries: Boundaries,
    pub(super) journal_records: JournalRecords,
    pub(super) journaled: Journaled,
    pub(super) cache: LogCache,
    pub(super) block_syncs: BlockSyncs,
    pub(super) active: ActiveSegment,
    pub(super) config: LogConfig,
    /// The size of a segment while the disk is short of space for a log with a size limit.
    pub(super) short_segment_bytes: Option<ByteCount>,
    pub(super) held: Option<Box<Held>>,
    pub(super) epochs: LeaderEpochs,
    pub(super) producers: Producers,
    pub(super) notes: Notes,
    /// Segments that are no longer part of the log, and whose files are not yet renamed. The oldest
    /// comes first.
    pub(super) deleted: VecDeque<SealedSegment>,
    pub(super) housekeeping: Housekeeping,
    /// Sealed segments whose indexes or snapshot are incomplete, oldest first. Retention may
    /// already have removed these segments from `sealed`.
    pub(super) unfinished: VecDeque<Unfinished>,

    pub(super) directory: Arc<Path>,
    pub(super) topic_id: TopicId,
    pub(super) jitter_seed: u64,
    /// The number of [`FileId`]s that the log has allocated.
    pub(super) files: u32,
    pub(super) last_sync: Timestamp,
    /// Files that have a handle but were never opened, because the log went out of service first.
    pub(super) not_open: Vec<FileId>,
    /// Open files that nothing needs any more.
    pub(super) to_close: Vec<FileId>,
    /// Whether the log was closed while it was out of service. Its state then still names the
    /// failure, and does not show that the files are closed.
    pub(super) is_closed_after_failure: bool,
    /// The aborted transactions, ordered by the offsets of their markers.
    pub(super) aborted: Vec<Ended>,
    pub(super) txn_indexes: TxnIndexes,
    /// The offset of the newest `.snapshot`. Without one (see `has_last_snapshot`), it is the base
    /// offset of the first segment at the time when the log was opened.
    pub(super) last_snapshot: Offset,
    pub(super) has_last_snapshot: bool,
    pub(super) deletions: Deletions,
    pub(super) remote: Remote,
    pub(super) cleaning: Cleaning,
    pub(super) index_checks: IndexChecks,
    /// The ranges that are known to be corrupt, ordered by segment and position.
    pub(super) corrupt_ranges: Vec<CorruptRange>,
    pub(super) mismatches: Vec<Mismatch>,
    pub(super) durable_points: DurablePoints,
    /// A buffer for index entries that plans write. See `Planner`.
    pub(super) scratch: BytesMut,
    /// An empty list of write buffers, kept from a finished plan to save an allocation.
    pub(super) spare: Parts,
}

/// The contents of a new or recovered log, for [`PartitionLog::assemble`].
pub(super) struct LogParts {
    pub boundaries: Boundaries,
    pub sealed: VecDeque<SealedSegment>,
    pub active: ActiveSegment,
    pub producers: Producers,
    pub aborted: Vec<Ended>,
    /// The offset of the newest `.snapshot`, if there is one.
    pub snapshot: Option<Offset>,
    pub epochs: LeaderEpochs,
    /// The number of [`FileId`]s that are allocated already.
    pub files: u32,
    pub now: Timestamp,
}

impl PartitionLog {
    /// Builds a log from new or recovered parts.
    pub(super) fn assemble(spec: LogSpec, parts: LogParts) -> PartitionLog {
        let end = parts.boundaries.end();
        let first_base = parts.sealed.front().map_or(parts.active.base, |first| first.base);
        let name = journaled::name_of(spec.topic_id, &spec.directory);
        PartitionLog {
            number: spec.number,
            directory: spec.directory,
            topic_id: spec.topic_id,
            config: spec.config,
            leader_epoch: spec.leader_epoch,
            jitter_seed: spec.jitter_seed,
            files: parts.files,
            boundaries: parts.boundaries,
            state: LogState::Serving,
            sealed: parts.sealed,
            sealing: VecDeque::new(),
            active: parts.active,
            replication: None,
            truncation: None,
            last_sync: parts.now,
            has_unsynced_name: false,
            short_segment_bytes: None,
            held: None,
            in_flight: None,
            not_open: Vec::new(),
            is_closed_after_failure: false,
            retry: None,
            producers: parts.producers,
            aborted: parts.aborted,
            txn_indexes: TxnIndexes::new(end.segment),
            last_snapshot: parts.snapshot.unwrap_or(first_base),
            has_last_snapshot: parts.snapshot.is_some(),
            epochs: parts.epochs,
            has_new_epochs: false,
            deleted: VecDeque::new(),
            deletions: Deletions::default(),
            to_close: Vec::new(),
            housekeeping: Housekeeping::default(),
            unfinished: VecDeque::new(),
            remote: Remote::default(),
            cleaning: Cleaning::default(),
            index_checks: IndexChecks::default(),
            notes: Notes::default(),
            corrupt_ranges: Vec::new(),
            mismatches: Vec::new(),
            journal_records: JournalRecords::default(),
            journaled: Journaled::new(name),
            durable_points: DurablePoints::default(),
            cache: LogCache::new(end),
            block_syncs: BlockSyncs::default(),
            scratch: BytesMut::new(),
            spare: Parts::new(),
        }
    }
}
