//! Rebuilds the producer state at the log's end from the newest `.snapshot` and the batch headers
//! after it (Kafka's `UnifiedLog#rebuildProducerState`). To *replay* a batch is to apply its header
//! to the producer state. A replay also finds the aborted transactions for each `.txnindex`.
//!
//! If all snapshots are missing after a clean stop, Kafka assumes that there was no state. This
//! code rebuilds the state from the log. Kafka also ignores the snapshots and the batches up to the
//! log start, and so forgets the producers whose records were deleted. This code uses them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};

use super::files::Files;
use super::point_validation::ValidatedPoint;
use super::recent_batches;
use super::report::{OpenError, RecoveryReport};
use super::transactions::confirm_active;
use super::walk::{Replay, Window};
use crate::disk::Step;
use crate::format::aborted::{self, AbortedTransaction};
use crate::format::durable_points::Prefix;
use crate::format::names::{FileKind, SegmentFile};
use crate::format::producer_snapshot::{self, ProducerEntry};
use crate::log::config::LogConfig;
use crate::log::producers::{Ended, Producers};
use crate::log::segments::segment::{Extras, SealedSegment, snapshot_steps};
use crate::units::{ByteCount, Offset, Position, Timestamp, byte_count};

/// The most bytes that are read of a snapshot: enough for 16 times the producers that a log keeps.
const SNAPSHOT_BYTES_MAX: u64 = 1 << 27;
/// The most bytes that are read of a `.txnindex`: Kafka's limit for an index.
pub(super) const TXN_INDEX_BYTES_MAX: u64 = 1 << 31;

/// The lengths of the files of one kind, by the offset in their names.
type FileLengths = BTreeMap<Offset, ByteCount>;

/// The offset range of a segment, and the size of its `.log`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub base: Offset,
    pub end: Offset,
    pub bytes: ByteCount,
}

impl Span {
    pub fn of(segment: &SealedSegment) -> Span {
        Span { base: segment.base, end: segment.next_base, bytes: segment.size }
    }
}

/// The inputs for rebuilding the producer state.
pub(super) struct ProducerRebuild<'a, 'b> {
    pub files: &'a mut Files<'b>,
    pub report: &'a mut RecoveryReport,
    /// The log's segments, oldest first. The last one is active.
    pub spans: &'a [Span],
    /// The first local offset.
    pub log_start: Offset,
    /// Whether the log has segments in a bucket.
    pub is_tiered: bool,
    /// The segments that Kafka replays as a whole.
    pub kafka_recovery: KafkaRecovery,
    /// The durable point (the log's recorded state at a sync) that matches the files, if any.
    pub validated: Option<&'a ValidatedPoint>,
    /// Whether the tail is left to a background sync, which records a durable point.
    pub is_sync_deferred: bool,
    /// The offset up to which a replica was compacted, possibly under an earlier policy.
    pub first_dirty: Option<Offset>,
    pub now: Timestamp,
    pub config: &'a LogConfig,
}

/// The segments that Kafka would recover (`LogLoader#recoverSegment`). For each, oldest first,
/// Kafka deletes the snapshots after the segment's base offset and writes one at its end.
#[derive(Clone, Debug, Default)]
pub(super) struct KafkaRecovery {
    /// The recovery point after an unclean stop, and `None` after a clean one. The segment with
    /// this offset and all later segments are recovered.
    pub recovery_point: Option<Offset>,
    /// The base offsets of the segments without an offset index, which are recovered too.
    pub unindexed: BTreeSet<Offset>,
}

/// The segments to replay in full, and the snapshots to write.
struct ReplayTargets {
    /// The base offsets of the segments that Kafka would recover.
    recovered_segments: BTreeSet<Offset>,
    /// The offsets at which a snapshot is written unless a newer one exists.
    snapshot_offsets: BTreeSet<Offset>,
}

/// The producer state after all batches before `offset`.
struct StateAt {
    offset: Offset,
    producers: Producers,
}

/// The replays that pass over the segments side by side.
struct Replays {
    /// The replay from the newest snapshot, which gives the state at the log's end.
    main: StateAt,
    /// A replay from an older snapshot, which only serves to rebuild `.txnindex` files.
    older: Option<StateAt>,
    /// The finished replay of a segment whose `.txnindex` may never have been flushed.
    unflushed: Option<SegmentAborts>,
}

/// The aborted transactions that a replay has found in one segment.
struct SegmentAborts {
    base: Offset,
    aborted: Vec<Ended>,
    /// Whether the whole segment was replayed, so that `aborted` lacks no transaction.
    is_complete: bool,
}

/// The rebuilt producer state, and the files that record it.
pub(super) struct RebuiltProducers {
    pub producers: Producers,
    /// The offset of the snapshot that the replay began with, or else of the first segment.
    loaded_at: Offset,
    /// The offsets of all `.snapshot` files.
    pub snapshots: BTreeSet<Offset>,
    /// The aborted transactions, ordered by their markers' offsets.
    pub aborted: Vec<Ended>,
    /// The length and checksum of each `.txnindex`, by base offset.
    pub aborted_files: BTreeMap<Offset, Prefix>,
}

impl RebuiltProducers {
    /// Returns which optional files the segment with this base offset has.
    pub fn extras(&self, base: Offset) -> Extras {
        Extras {
            snapshot: self.snapshots.contains(&base),
            txn_index: self.aborted_files.contains_key(&base),
        }
    }
}

impl ProducerRebuild<'_, '_> {
    /// Rebuilds the producer state, the snapshots and the `.txnindex` files. `has_transactions`
    /// says whether recovery has already seen a transactional batch.
    pub fn run(
        mut self,
        snapshots: FileLengths,
        txn_indexes: &FileLengths,
        has_transactions: bool,
    ) -> Result<RebuiltProducers, OpenError> {
        let mut rebuilt = self.replay_log(snapshots, txn_indexes)?;
        self.recall_recent_batches(&mut rebuilt.producers, rebuilt.loaded_at)?;
        if Offset(0) < self.first_base() || self.is_compacted() {
            rebuilt.producers.note_deleted_batches(self.log_end());
        }

        // After a clean stop the active segment is not replayed, so its `.txnindex` is checked here
        // unless a durable point has the file's checksum.
        let was_clean_stop = self.kafka_recovery.recovery_point.is_none();
        if was_clean_stop
            && self.validated.is_none()
            && let Some(active) = self.spans.last()
            && (has_transactions || txn_indexes.contains_key(&active.base))
        {
            confirm_active(self.files, *active, &mut rebuilt, self.report)?;
        }
        Ok(rebuilt)
    }

    /// Reads the newest snapshot, replays the batches after it, and writes the snapshots that Kafka
    /// would. Each segment that Kafka would recover is replayed in full, from the state that
    /// loading the snapshot at its base offset would give.
    fn replay_log(
        &mut self,
        listed_snapshots: FileLengths,
        txn_indexes: &FileLengths,
    ) -> Result<RebuiltProducers, OpenError> {
        let targets = self.replay_targets();
        let first_recovered = targets.recovered_segments.first().copied();
        let mut snapshot_files = self.remove_stale_snapshots(listed_snapshots, first_recovered)?;
        let main = self.load_newest_snapshot(&mut snapshot_files)?;
        let loaded_at = main.offset;
        let first_invalid = self.report_invalid_txn_indexes(loaded_at, txn_indexes)?;
        let older = self.load_older_snapshot(loaded_at, first_invalid, &snapshot_files)?;
        let unflushed = self.replay_unflushed_segment(&snapshot_files)?;
        let mut replays = Replays { main, older, unflushed };

        let mut snapshots: BTreeSet<Offset> = snapshot_files.into_keys().collect();
        let mut newest_snapshot = snapshots.last().copied().unwrap_or(self.first_base());
        let mut was_previous_recovered = false;
        let mut aborted = Vec::new();
        let mut aborted_files = BTreeMap::new();
        for span in self.spans {
            // A snapshot can be written only at the offset that the replay has reached.
            let needs_snapshot =
                targets.snapshot_offsets.contains(&span.base) && newest_snapshot < span.base;
            if needs_snapshot && replays.main.offset == span.base {
                write_snapshot_durably(self.files, &replays.main.producers, span.base)?;
                snapshots.insert(span.base);
                newest_snapshot = span.base;
                if was_previous_recovered {
                    replays.main.producers.reload(self.now, self.config.producer_expiration_ms);
                }
            }

            let is_recovered = targets.recovered_segments.contains(&span.base);
            let mut aborts = self.advance_replays(&mut replays, *span, is_recovered)?;
            was_previous_recovered = is_recovered;

            let old_length = txn_indexes.get(&span.base).copied();
            let new_length = if aborts.is_complete {
                self.write_txn_index(span.base, &aborts.aborted, old_length)?
            } else {
                self.merge_with_txn_index(*span, &mut aborts.aborted, old_length)?
            };
            if let Some(length) = new_length {
                let crc = crc32c::crc32c(&entries_of(&aborts.aborted));
                aborted_files.insert(span.base, Prefix { length, crc });
            }
            aborted.append(&mut aborts.aborted);
        }
        aborted.retain(|transaction| self.log_start <= transaction.last_offset);

        let mut producers = replays.main.producers;
        let log_end = self.log_end();
        if newest_snapshot < log_end {
            // With a durable point, the next start needs no snapshot at the log end.
            if self.validated.is_none() && !self.is_sync_deferred {
                write_snapshot(self.files, &producers, log_end)?;
                snapshots.insert(log_end);
            }
            if was_previous_recovered {
                producers.reload(self.now, self.config.producer_expiration_ms);
            }
        }
        producers.replicated(log_end);
        Ok(RebuiltProducers { producers, loaded_at, snapshots, aborted, aborted_files })
    }

    /// Advances the replays over one segment, and returns the aborted transactions that they find
    /// there. `is_recovered` says whether Kafka would recover the segment.
    fn advance_replays(
        &mut self,
        replays: &mut Replays,
        span: Span,
        is_recovered: bool,
    ) -> Result<SegmentAborts, OpenError> {
        let main = &mut replays.main;
        let mut is_complete = is_recovered || main.offset <= span.base;
        let mut aborted = Vec::new();
        if main.offset < span.end {
            let from = if is_recovered { span.base } else { main.offset.max(span.base) };
            aborted = self.replay_segment(span, from, &mut main.producers)?;
            main.offset = span.end;
        }

        if let Some(older) = &mut replays.older
            && older.offset < span.end
        {
            is_complete |= older.offset <= span.base;
            let from = older.offset.max(span.base);
            aborted = self.replay_segment(span, from, &mut older.producers)?;
            older.offset = span.end;
        }

        if let Some(unflushed) = replays.unflushed.take_if(|aborts| aborts.base == span.base) {
            return Ok(unflushed);
        }
        Ok(SegmentAborts { base: span.base, aborted, is_complete })
    }

    /// Applies a segment's batches at and after `from` to `producers`. Returns the aborted
    /// transactions. If the durable point lies among those batches, the replay skips to the point.
    pub(super) fn replay_segment(
        &mut self,
        span: Span,
        from: Offset,
        producers: &mut Producers,
    ) -> Result<Vec<Ended>, OpenError> {
        let mut at = Position(0);
        let mut aborted = Vec::new();
        if let Some(validated) = self.validated
            && validated.point.segment == span.base
            && from <= validated.point.next
        {
            producers.clone_from(&validated.producers);
            at = validated.point.at;
            aborted = validated.aborted.clone();
        }

        let file = self.files.open(&SegmentFile::new(span.base, FileKind::Log).to_string())?;
        let mut window = Window::new(file, span.bytes);
        let mut replay =
            Replay { from, end: span.end, now: self.now, producers, batches: 0, at, aborted };
        replay.run(self.files, &mut window)?;
        self.report.replayed += replay.batches;
        self.files.close(file)?;
        Ok(replay.aborted)
    }

    pub(super) fn is_compacted(&self) -> bool {
        self.config.cleanup_policy.compact || self.first_dirty.is_some()
    }

    fn first_base(&self) -> Offset {
        self.spans.first().map_or(self.log_start, |first| first.base)
    }

    fn log_end(&self) -> Offset {
        self.spans.last().map_or(self.log_start, |last| last.end)
    }

    /// Gives each producer its last five batches, so that retries are recognized as duplicates. The
    /// snapshot at `loaded_at` had only the last batch of each producer.
    fn recall_recent_batches(
        &mut self,
        producers: &mut Producers,
        loaded_at: Offset,
    ) -> Result<(), OpenError> {
        match self.validated {
            // The replay has continued from the durable point, which has all five batches.
            Some(validated) if loaded_at < validated.point.next => {}
            Some(validated) if loaded_at == validated.point.next => {
                producers.recall_batches(&validated.producers);
                producers.recall_unlisted(&validated.producers);
            }
            _ if self.first_base() < loaded_at => {
                recent_batches::recall(self.files, self.spans, producers)?;
            }
            // All of the log was replayed.
            _ => {}
        }
        Ok(())
    }

    /// Chooses the segments to recover and the offsets for snapshots. Each recovered segment gets a
    /// snapshot at both ends. To shorten the next start, snapshots are also written at the base
    /// offsets of the last two segments, and of the two segments before each unindexed one.
    fn replay_targets(&self) -> ReplayTargets {
        let bases: Vec<Offset> = self.spans.iter().map(|span| span.base).collect();
        let first_unflushed = self.kafka_recovery.recovery_point.map(|point| {
            let containing_segment = bases.iter().rfind(|base| **base <= point);
            containing_segment.or(bases.first()).copied().unwrap_or(point)
        });

        let mut recovered_segments = BTreeSet::new();
        let mut snapshot_offsets: BTreeSet<Offset> = bases.iter().rev().take(2).copied().collect();
        for (number, base) in bases.iter().enumerate() {
            let is_unflushed = first_unflushed.is_some_and(|first| first <= *base);
            let is_unindexed = !is_unflushed && self.kafka_recovery.unindexed.contains(base);
            if is_unflushed || is_unindexed {
                recovered_segments.insert(*base);
                snapshot_offsets.insert(*base);
                if let Some(next_base) = bases.get(number + 1) {
                    snapshot_offsets.insert(*next_base);
                }
            }
            if is_unindexed {
                let two_before = &bases[number.saturating_sub(2)..number];
                snapshot_offsets.extend(two_before);
            }
        }
        ReplayTargets { recovered_segments, snapshot_offsets }
    }

    /// Reports each `.txnindex` with an entry that is invalid or lies before its segment. Returns
    /// the base offset of the first such segment before `loaded_at`, which needs an extra replay.
    /// The later segments are replayed anyway.
    fn report_invalid_txn_indexes(
        &mut self,
        loaded_at: Offset,
        txn_indexes: &FileLengths,
    ) -> Result<Option<Offset>, OpenError> {
        let mut first_invalid = None;
        for span in self.spans {
            let Some(length) = txn_indexes.get(&span.base) else { continue };
            let bytes = self.read_txn_index(span.base, *length)?;
            let is_valid = aborted::entries(&bytes)
                .all(|entry| entry.is_ok_and(|entry| ends_at_or_after(&entry, span.base)));
            if is_valid {
                continue;
            }

            if !self.report.indexes_rebuilt.contains(&span.base) {
                self.report.indexes_rebuilt.push(span.base);
            }
            if span.base < loaded_at {
                first_invalid.get_or_insert(span.base);
                self.report.txn_indexes_rebuilt.push(span.base);
            }
        }
        Ok(first_invalid)
    }

    /// Completes `aborted` from the `.txnindex` of a segment that was not replayed in full, and
    /// rewrites the file if it lacks entries. Returns the file's length, if the file exists.
    fn merge_with_txn_index(
        &mut self,
        span: Span,
        aborted: &mut Vec<Ended>,
        old_length: Option<ByteCount>,
    ) -> Result<Option<ByteCount>, OpenError> {
        let recorded = match old_length {
            Some(length) => self.read_aborted(span, length)?,
            None => Vec::new(),
        };
        if let Some(last_recorded) = recorded.last() {
            aborted.retain(|transaction| last_recorded.last_offset < transaction.last_offset);
        }
        let file_lacks_entries = !aborted.is_empty();
        aborted.splice(0..0, recorded);

        if file_lacks_entries {
            self.write_txn_index(span.base, aborted, old_length)
        } else {
            Ok(old_length)
        }
    }

    /// Returns the transactions in a segment's `.txnindex` whose markers lie in that segment.
    fn read_aborted(&mut self, span: Span, length: ByteCount) -> Result<Vec<Ended>, OpenError> {
        let bytes = self.read_txn_index(span.base, length)?;
        let transactions = aborted::entries(&bytes)
            .map_while(Result::ok)
            .filter_map(|entry| Ended::of_entry(&entry))
            .filter(|transaction| (span.base..span.end).contains(&transaction.last_offset));
        Ok(transactions.collect())
    }

    fn read_txn_index(&mut self, base: Offset, length: ByteCount) -> Result<BytesMut, OpenError> {
        let name = SegmentFile::new(base, FileKind::TxnIndex).to_string();
        self.files.read_range(&name, 0, length.0.min(TXN_INDEX_BYTES_MAX))
    }

    /// Makes a `.txnindex` hold exactly `aborted`. Returns the file's length, if the file exists.
    fn write_txn_index(
        &mut self,
        base: Offset,
        aborted: &[Ended],
        old_length: Option<ByteCount>,
    ) -> Result<Option<ByteCount>, OpenError> {
        let name = SegmentFile::new(base, FileKind::TxnIndex).to_string();
        let bytes = entries_of(aborted);
        let new_length = byte_count(bytes.len());
        let is_up_to_date = match old_length {
            Some(length) if length == new_length => {
                self.files.read_range(&name, 0, length.0)? == bytes[..]
            }
            Some(_) => false,
            None => bytes.is_empty(),
        };
        if is_up_to_date {
            // After a kill the file may be only in the page cache, and no later flush covers it.
            let may_be_unsynced =
                self.kafka_recovery.recovery_point.is_some() && old_length.is_some();
            let must_write_again =
                may_be_unsynced && self.files.are_writable(std::slice::from_ref(&name))?;
            if !must_write_again {
                return Ok(old_length);
            }
        }

        let file = self.files.create(&name)?;
        self.files.write(file, Position(0), bytes.into())?;
        self.files.truncate(file, new_length)?;
        self.files.close(file)?;
        Ok(Some(new_length))
    }

    /// Removes stale snapshots and returns the rest. A snapshot is stale if it lies after the log's
    /// end, after `first_recovered`, or at no segment's base offset. However, the newest snapshot
    /// within the last segment need not lie at a base offset. The snapshot at the first segment
    /// stays only if it has producers, so that other logs have the same files as in Kafka.
    fn remove_stale_snapshots(
        &mut self,
        snapshots: FileLengths,
        first_recovered: Option<Offset>,
    ) -> Result<FileLengths, OpenError> {
        let last_base = self.spans.last().map_or(self.log_start, |last| last.base);
        let log_end = self.log_end();
        let highest_usable = first_recovered.unwrap_or(log_end).min(log_end);
        let is_segment_base =
            |offset: Offset| self.spans.binary_search_by_key(&offset, |span| span.base).is_ok();
        let newest_off_base = snapshots.keys().copied().rfind(|offset| !is_segment_base(*offset));
        let exempt = newest_off_base.filter(|offset| last_base <= *offset);

        let mut remaining = BTreeMap::new();
        for (offset, length) in snapshots {
            let has_producers = byte_count(producer_snapshot::file_bytes(0)) < length;
            let is_needed = has_producers || self.first_base() < offset || self.is_tiered;
            let is_well_placed = is_segment_base(offset) || Some(offset) == exempt;
            if is_needed && offset <= highest_usable && is_well_placed {
                remaining.insert(offset, length);
            } else {
                // Kafka removes such snapshots at every start too, so the removal is not reported.
                self.files.remove(&snapshot_name(offset))?;
            }
        }
        Ok(remaining)
    }

    /// Returns the state in the newest valid snapshot, or an empty state at the first segment.
    /// Removes the newer, invalid snapshots.
    fn load_newest_snapshot(&mut self, snapshots: &mut FileLengths) -> Result<StateAt, OpenError> {
        // The recovery point may have reached a segment's end before the roll. So the snapshot at
        // that offset may never have been flushed, and must be read from the device.
        if let Some(recovery_point) = self.kafka_recovery.recovery_point
            && let Some(length) = snapshots.get(&recovery_point)
        {
            self.files.sync_and_evict(&snapshot_name(recovery_point), Position(0), *length)?;
        }

        while let Some((&offset, &length)) = snapshots.last_key_value() {
            let bytes = self.read_snapshot(offset, length)?;
            if let Ok(mut entries) = producer_snapshot::decode(&bytes) {
                self.forget_compacted_transactions(offset, &mut entries)?;
                return Ok(self.state_from_entries(offset, &entries));
            }
            snapshots.remove(&offset);
            let name = snapshot_name(offset);
            self.files.remove(&name)?;
            self.report.removed.push(name);
        }
        Ok(StateAt { offset: self.first_base(), producers: Producers::default() })
    }

    /// Loads an older snapshot if a segment before `loaded_at` needs a new `.txnindex`. A segment
    /// needs one if it was damaged or split, got a restored marker, or is `first_invalid`.
    /// `loaded_at` is the offset of the snapshot that is already loaded.
    fn load_older_snapshot(
        &mut self,
        loaded_at: Offset,
        first_invalid: Option<Offset>,
        snapshots: &FileLengths,
    ) -> Result<Option<StateAt>, OpenError> {
        let last_base_before =
            |offset: Offset| self.spans.iter().map(|span| span.base).rfind(|base| *base < offset);
        let damaged = self.report.damages.iter().map(|damage| damage.segment);
        // A segment that was split off came from the segment before it.
        let split = self.report.split.iter().map(|base| last_base_before(*base).unwrap_or(*base));
        let markers = self.report.lost_markers.iter();
        let with_marker = markers.filter_map(|marker| last_base_before(marker.offset + 1));
        let first_changed = damaged.chain(split).chain(with_marker).chain(first_invalid).min();

        match first_changed {
            Some(base) if base < loaded_at => self.load_snapshot_before(base, snapshots).map(Some),
            Some(_) | None => Ok(None),
        }
    }

    /// Replays the sealed segment that ends at the recovery point, if there is one. The recovery
    /// point may have reached that offset before the roll, so the segment's `.txnindex` may never
    /// have been flushed.
    fn replay_unflushed_segment(
        &mut self,
        snapshots: &FileLengths,
    ) -> Result<Option<SegmentAborts>, OpenError> {
        let recovery_point = self.kafka_recovery.recovery_point;
        let mut sealed = self.spans.iter().rev().skip(1);
        let Some(unflushed) = sealed.find(|span| recovery_point == Some(span.end)) else {
            return Ok(None);
        };

        // The snapshot may lie several segments earlier. Only the last replay's result is needed.
        let mut state = self.load_snapshot_before(unflushed.base, snapshots)?;
        let mut last_result = None;
        for span in self.spans {
            if state.offset < span.end && span.base <= unflushed.base {
                let aborted = self.replay_segment(*span, span.base, &mut state.producers)?;
                last_result = Some(SegmentAborts { base: span.base, aborted, is_complete: true });
            }
        }
        Ok(last_result)
    }

    /// Returns the state in the newest valid snapshot at or before `limit`, or an empty state at
    /// the first segment.
    fn load_snapshot_before(
        &mut self,
        limit: Offset,
        snapshots: &FileLengths,
    ) -> Result<StateAt, OpenError> {
        for (&offset, &length) in snapshots.range(..=limit).rev() {
            let bytes = self.read_snapshot(offset, length)?;
            if let Ok(entries) = producer_snapshot::decode(&bytes) {
                return Ok(self.state_from_entries(offset, &entries));
            }
        }
        Ok(StateAt { offset: self.first_base(), producers: Producers::default() })
    }

    fn read_snapshot(&mut self, offset: Offset, length: ByteCount) -> Result<BytesMut, OpenError> {
        self.files.read_range(&snapshot_name(offset), 0, length.0.min(SNAPSHOT_BYTES_MAX))
    }

    fn state_from_entries(&self, offset: Offset, entries: &[ProducerEntry]) -> StateAt {
        let expiration_ms = self.config.producer_expiration_ms;
        StateAt { offset, producers: Producers::of_entries(entries, self.now, expiration_ms) }
    }
}

fn ends_at_or_after(transaction: &AbortedTransaction, offset: Offset) -> bool {
    u64::try_from(transaction.last_offset).is_ok_and(|last| offset.0 <= last)
}

/// Encodes aborted transactions as the contents of a `.txnindex`.
pub(super) fn entries_of(aborted: &[Ended]) -> Vec<u8> {
    aborted.iter().flat_map(|transaction| transaction.entry().encode()).collect()
}

fn write_snapshot(
    files: &mut Files<'_>,
    producers: &Producers,
    offset: Offset,
) -> Result<(), OpenError> {
    let bytes = Bytes::from(producers.snapshot());
    let file = files.new_file();
    let place = files.place(&snapshot_name(offset));
    let steps = snapshot_steps(file, place, bytes).into_iter().collect();
    files.run(steps)?;
    Ok(())
}

/// Writes and syncs the snapshot at a segment's base offset. The file lasts as long as the segment,
/// and no later flush covers the file.
pub(super) fn write_snapshot_durably(
    files: &mut Files<'_>,
    producers: &Producers,
    base: Offset,
) -> Result<(), OpenError> {
    write_snapshot(files, producers, base)?;
    let file = files.open(&snapshot_name(base))?;
    files.step(Step::Sync { file })?;
    files.close(file)
}

fn snapshot_name(offset: Offset) -> String {
    SegmentFile::new(offset, FileKind::Snapshot).to_string()
}
