//! Rebuilds the producer state at the log's end from the newest `.snapshot` and the batch headers
//! after it (`UnifiedLog#rebuildProducerState`).
//!
//! If all snapshots are missing after a clean stop, Kafka assumes that there was no state. This
//! code rebuilds it from the log.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::checkpoint_validation::Proven;
use super::files::Files;
use super::recent_batches;
use super::report::{OpenError, RecoveryReport};
use super::transactions::confirm_active;
use super::walk::{Replay, Window};
use crate::disk::Step;
use crate::format::aborted::{self, AbortedTransaction};
use crate::format::durable_points::Prefix;
use crate::format::names::{FileKind, SegmentFile};
use crate::format::producer_snapshot;
use crate::log::LogConfig;
use crate::log::producers::{Ended, Producers};
use crate::log::segment::{Extras, SealedSegment, snapshot_steps};
use crate::units::{ByteCount, Offset, Position, Timestamp, byte_count};

/// The most bytes that are read of a snapshot: enough for 16 times the producers that a log keeps.
const SNAPSHOT_BYTES_MAX: u64 = 1 << 27;
/// The most bytes that are read of a `.txnindex`: Kafka's limit for an index.
pub(super) const TXN_INDEX_BYTES_MAX: u64 = 1 << 31;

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
pub(super) struct Rebuild<'a, 'b> {
    pub files: &'a mut Files<'b>,
    pub report: &'a mut RecoveryReport,
    /// The log's segments, oldest first. The last one is active.
    pub spans: &'a [Span],
    /// The first local offset.
    pub log_start: Offset,
    /// Whether a snapshot at that offset counts, because it stands for records in a bucket.
    pub is_tiered: bool,
    /// Segments that Kafka replays as a whole.
    pub recovered: Recovered,
    pub proven: Option<&'a Proven>,
    /// Whether the tail is left to a background sync, which records a durable point.
    pub is_deferred: bool,
    /// The offset up to which a replica was compacted, possibly under an earlier policy.
    pub first_dirty: Option<Offset>,
    pub now: Timestamp,
    pub config: &'a LogConfig,
}

/// The segments that Kafka would recover, oldest first (`LogLoader#recoverSegment`). For each,
/// Kafka deletes the snapshots after its base offset and writes a snapshot at its end.
#[derive(Clone, Debug, Default)]
pub(super) struct Recovered {
    /// The recovery point after an unclean stop. Its segment and all later ones are recovered.
    pub recovery_point: Option<Offset>,
    /// The base offsets of the segments without an offset index.
    pub unindexed: BTreeSet<Offset>,
}

/// The segments to replay in full, and the snapshots to write.
struct ReplayTargets {
    /// Bases of segments that are recovered.
    recovered: BTreeSet<Offset>,
    /// The offsets at which a snapshot is written unless a newer one exists.
    at: BTreeSet<Offset>,
}

/// The rebuilt producer state, and the files that record it.
pub(super) struct RebuiltProducers {
    pub producers: Producers,
    /// The offset of the snapshot that the replay began with, or else the log start.
    loaded_at: Offset,
    /// Offsets of all `.snapshot` files.
    pub snapshots: BTreeSet<Offset>,
    /// Aborted transactions, by their markers' offsets.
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

impl Rebuild<'_, '_> {
    /// Rebuilds the producer state with [`Rebuild::run`]. After a clean stop the active segment is
    /// not replayed, so its `.txnindex` is checked here unless a durable point has its checksum.
    pub fn run_confirmed(
        mut self,
        listed: BTreeMap<Offset, ByteCount>,
        txn_indexes: &BTreeMap<Offset, ByteCount>,
        has_transactions: bool,
    ) -> Result<RebuiltProducers, OpenError> {
        let mut known = self.run(listed, txn_indexes)?;
        self.recall(&mut known.producers, known.loaded_at)?;
        let is_unproven = self.proven.is_none() && self.recovered.recovery_point.is_none();
        let has_any = |it: &&Span| has_transactions || txn_indexes.contains_key(&it.base);
        if let Some(active) = self.spans.last().filter(has_any).filter(|_| is_unproven) {
            confirm_active(self.files, *active, &mut known, self.report)?;
        }
        Ok(known)
    }

    /// Reads the newest snapshot, replays the batches after it, and writes the snapshots that Kafka
    /// would. Each recovered segment is replayed in full, from the state that loading the snapshot
    /// at its base offset would give.
    fn run(
        &mut self,
        listed: BTreeMap<Offset, ByteCount>,
        txn_indexes: &BTreeMap<Offset, ByteCount>,
    ) -> Result<RebuiltProducers, OpenError> {
        let wanted = self.wanted();
        let mut snapshots = self.tidy(listed, wanted.recovered.first().copied())?;
        let (loaded_at, mut producers) = self.load(&mut snapshots)?;
        let unsound = self.unsound(loaded_at, txn_indexes)?;
        let mut older = self.load_older(loaded_at, unsound, &snapshots)?;
        let mut unflushed = self.unflushed(&snapshots)?;
        let mut snapshots: BTreeSet<Offset> = snapshots.into_keys().collect();
        let mut newest = snapshots.last().copied().unwrap_or(self.log_start);
        let end = self.spans.last().map_or(self.log_start, |last| last.end);
        let mut at = loaded_at;
        let mut follows_recovered = false;
        let mut aborted = Vec::new();
        let mut aborted_files = BTreeMap::new();
        for span in self.spans {
            let is_recovered = wanted.recovered.contains(&span.base);
            // A snapshot can be written only where the replay stands.
            if at == span.base && wanted.at.contains(&at) && newest < at {
                write_durably(self.files, &producers, at)?;
                snapshots.insert(at);
                newest = at;
                if follows_recovered {
                    producers.reload(self.now, self.config.producer_expiration_ms);
                }
            }
            follows_recovered = is_recovered;
            let listed = txn_indexes.get(&span.base).copied();
            let mut is_whole = is_recovered || at <= span.base;
            let mut ended = Vec::new();
            if at < span.end {
                let from = if is_recovered { span.base } else { at.max(span.base) };
                ended = replay(self, *span, from, &mut producers)?;
                at = span.end;
            } else if is_recovered && span.base < span.end {
                // The segment lies before the log start, so its producers are discarded.
                ended = replay(self, *span, span.base, &mut Producers::default())?;
            }
            if let Some((from, producers)) = older.as_mut().filter(|it| it.0 < span.end) {
                is_whole |= *from <= span.base;
                let from = std::mem::replace(from, span.end).max(span.base);
                ended = replay(self, *span, from, producers)?;
            }
            if let Some((_, all)) = unflushed.take_if(|(base, _)| *base == span.base) {
                is_whole = true;
                ended = all;
            }
            let length = match is_whole {
                true => self.rewrite(span.base, &ended, listed)?,
                false => self.complete(*span, &mut ended, listed)?,
            };
            aborted_files.extend(length.map(|length| {
                (span.base, Prefix { length, crc: crc32c::crc32c(&entries_of(&ended)) })
            }));
            aborted.append(&mut ended);
        }
        aborted.retain(|it| self.log_start <= it.last_offset);
        if newest < end {
            // With a durable point, the next start needs no snapshot at the log end.
            if self.proven.is_none() && !self.is_deferred {
                write(self.files, &producers, end)?;
                snapshots.insert(end);
            }
            if follows_recovered {
                producers.reload(self.now, self.config.producer_expiration_ms);
            }
        }
        producers.replicated(end);
        Ok(RebuiltProducers { producers, loaded_at, snapshots, aborted, aborted_files })
    }

    /// Gives each producer its last five batches, of which the snapshot at `loaded_at` had one.
    fn recall(&mut self, producers: &mut Producers, loaded_at: Offset) -> Result<(), OpenError> {
        match self.proven {
            // The replay has gone on from the durable point.
            Some(proven) if loaded_at < proven.point.next => {}
            Some(proven) if loaded_at == proven.point.next => {
                producers.recall_batches(&proven.producers);
                producers.recall_unlisted(&proven.producers);
            }
            _ if self.log_start < loaded_at => {
                recent_batches::recall(self.files, self.spans, producers)?;
            }
            // All of the log was replayed.
            _ => {}
        }
        Ok(())
    }

    /// Completes `ended` from the `.txnindex` of a segment that was not replayed in full, and
    /// rewrites the file if it lacks entries. Returns the file's length, if it exists.
    fn complete(
        &mut self,
        span: Span,
        ended: &mut Vec<Ended>,
        listed: Option<ByteCount>,
    ) -> Result<Option<ByteCount>, OpenError> {
        let known = self.read_aborted(span, listed)?;
        ended.retain(|it| known.last().is_none_or(|last| last.last_offset < it.last_offset));
        let is_short = !ended.is_empty();
        ended.splice(0..0, known);
        if is_short { self.rewrite(span.base, ended, listed) } else { Ok(listed) }
    }

    /// Chooses the segments to recover and the offsets for snapshots. Each recovered segment gets a
    /// snapshot at both ends. To shorten the next start, so do the bases of the last two segments,
    /// and of the two segments before each one that has no offset index.
    fn wanted(&self) -> ReplayTargets {
        let bases: Vec<Offset> = self.spans.iter().map(|span| span.base).collect();
        let unflushed = self.recovered.recovery_point.map(|point| {
            let at_or_before = bases.iter().rfind(|base| **base <= point);
            at_or_before.or(bases.first()).copied().unwrap_or(point)
        });
        let mut wanted = ReplayTargets { recovered: BTreeSet::new(), at: BTreeSet::new() };
        wanted.at.extend(bases.iter().rev().take(2));
        for (number, base) in bases.iter().enumerate() {
            let is_unflushed = unflushed.is_some_and(|from| from <= *base);
            let is_unindexed = !is_unflushed && self.recovered.unindexed.contains(base);
            if is_unflushed || is_unindexed {
                wanted.recovered.insert(*base);
                wanted.at.extend([Some(base), bases.get(number + 1)].into_iter().flatten());
            }
            if is_unindexed {
                wanted.at.extend(&bases[number.saturating_sub(2)..number]);
            }
        }
        wanted
    }

    /// Reports each `.txnindex` with an entry that is invalid or lies before its segment. Returns
    /// the first such segment before `at`, which needs an extra replay; later ones are replayed
    /// anyway.
    fn unsound(
        &mut self,
        at: Offset,
        txn_indexes: &BTreeMap<Offset, ByteCount>,
    ) -> Result<Option<Offset>, OpenError> {
        let mut first = None;
        for span in self.spans {
            let Some(length) = txn_indexes.get(&span.base) else { continue };
            let name = SegmentFile::new(span.base, FileKind::TxnIndex).to_string();
            let bytes = self.files.read_range(&name, 0, length.0.min(TXN_INDEX_BYTES_MAX))?;
            let is_of_it = |it: Result<AbortedTransaction, _>| {
                it.is_ok_and(|it| u64::try_from(it.last_offset).is_ok_and(|it| span.base.0 <= it))
            };
            if aborted::entries(&bytes).all(is_of_it) {
                continue;
            }
            if !self.report.indexes_rebuilt.contains(&span.base) {
                self.report.indexes_rebuilt.push(span.base);
            }
            if span.base < at {
                first.get_or_insert(span.base);
                self.report.txn_indexes_rebuilt.push(span.base);
            }
        }
        Ok(first)
    }

    /// The entries of a `.txnindex` up to the segment's end.
    fn read_aborted(
        &mut self,
        span: Span,
        length: Option<ByteCount>,
    ) -> Result<Vec<Ended>, OpenError> {
        let Some(length) = length else { return Ok(Vec::new()) };
        let name = SegmentFile::new(span.base, FileKind::TxnIndex).to_string();
        let bytes = self.files.read_range(&name, 0, length.0.min(TXN_INDEX_BYTES_MAX))?;
        let entries = aborted::entries(&bytes).map_while(Result::ok);
        let ended = entries.filter_map(|it| Ended::of_entry(&it));
        Ok(ended.filter(|it| span.base <= it.last_offset && it.last_offset < span.end).collect())
    }

    /// Makes a `.txnindex` hold exactly `ended`. Returns the file's length, if it exists.
    fn rewrite(
        &mut self,
        base: Offset,
        ended: &[Ended],
        length: Option<ByteCount>,
    ) -> Result<Option<ByteCount>, OpenError> {
        let name = SegmentFile::new(base, FileKind::TxnIndex).to_string();
        let bytes = entries_of(ended);
        let wanted = byte_count(bytes.len());
        let is_there = match length {
            Some(length) if length == wanted => {
                self.files.read_range(&name, 0, length.0)? == bytes[..]
            }
            Some(_) => false,
            None => bytes.is_empty(),
        };
        // After a kill the file may be only in the page cache, and no later flush covers it.
        let is_doubted = self.recovered.recovery_point.is_some() && length.is_some();
        if is_there && !(is_doubted && self.files.are_writable(std::slice::from_ref(&name))?) {
            return Ok(length);
        }
        let file = self.files.create(&name)?;
        self.files.write(file, Position(0), bytes.into())?;
        self.files.truncate(file, wanted)?;
        self.files.close(file)?;
        Ok(Some(wanted))
    }

    /// Removes stale snapshots and returns the rest. A snapshot is stale if it lies outside the
    /// log, after `recovered_from`, or at no segment's base. The newest snapshot within the last
    /// segment is exempt from the last rule.
    fn tidy(
        &mut self,
        listed: BTreeMap<Offset, ByteCount>,
        recovered_from: Option<Offset>,
    ) -> Result<BTreeMap<Offset, ByteCount>, OpenError> {
        let last_base = self.spans.last().map_or(self.log_start, |last| last.base);
        let end = self.spans.last().map_or(self.log_start, |last| last.end);
        let is_base = |at: Offset| self.spans.binary_search_by_key(&at, |it| it.base).is_ok();
        let stray = listed.keys().rev().copied().find(|at| !is_base(*at));
        let stray = stray.filter(|at| last_base <= *at);
        let mut kept = BTreeMap::new();
        for (at, length) in listed {
            let is_needed = self.log_start < at || self.is_tiered;
            let is_inside = is_needed && at <= recovered_from.unwrap_or(end).min(end);
            let is_kept = (is_base(at) || Some(at) == stray) && is_inside;
            if is_kept {
                kept.insert(at, length);
            } else {
                // Kafka does this at every start too, so it is not reported.
                self.files.remove(&name(at))?;
            }
        }
        Ok(kept)
    }

    fn remove(&mut self, at: Offset) -> Result<(), OpenError> {
        let name = name(at);
        self.files.remove(&name)?;
        self.report.removed.push(name);
        Ok(())
    }

    /// Syncs the snapshot at the recovery point and drops it from the page cache. The recovery
    /// point may have reached that offset before the roll, so the snapshot may never have been
    /// flushed.
    fn doubt_newest(&mut self, snapshots: &BTreeMap<Offset, ByteCount>) -> Result<(), OpenError> {
        match self.recovered.recovery_point.and_then(|at| snapshots.get_key_value(&at)) {
            Some((at, length)) => self.files.forget(&name(*at), Position(0), *length),
            None => Ok(()),
        }
    }

    /// Returns the offset and the state of the newest valid snapshot. Removes newer, invalid ones.
    fn load(
        &mut self,
        snapshots: &mut BTreeMap<Offset, ByteCount>,
    ) -> Result<(Offset, Producers), OpenError> {
        self.doubt_newest(snapshots)?;
        while let Some((&at, &length)) = snapshots.last_key_value() {
            let bytes = self.files.read_range(&name(at), 0, length.0.min(SNAPSHOT_BYTES_MAX))?;
            if let Ok(mut entries) = producer_snapshot::decode(&bytes) {
                self.forget_cleaned(at, &mut entries)?;
                let producers =
                    Producers::of_entries(&entries, self.now, self.config.producer_expiration_ms);
                return Ok((at, producers));
            }
            snapshots.remove(&at);
            self.remove(at)?;
        }
        Ok((self.log_start, Producers::default()))
    }

    /// Loads an older snapshot if a segment before `at` needs a new `.txnindex`: one that was
    /// damaged or split, got a restored marker, or is `unsound`. `at` is the offset of the snapshot
    /// that is already loaded.
    fn load_older(
        &mut self,
        at: Offset,
        unsound: Option<Offset>,
        snapshots: &BTreeMap<Offset, ByteCount>,
    ) -> Result<Option<(Offset, Producers)>, OpenError> {
        // A segment that was split off came from the segment before it.
        let before = |base: Offset| self.spans.iter().map(|it| it.base).rfind(|it| *it < base);
        let split = self.report.split.iter().map(|base| before(*base).unwrap_or(*base));
        let changed = self.report.damages.iter().map(|it| it.segment).chain(split);
        let marked = self.report.lost_markers.iter().filter_map(|it| before(it.offset + 1));
        let changed = changed.chain(marked).chain(unsound).min();
        let Some(from) = changed else { return Ok(None) };
        if at <= from {
            return Ok(None);
        }
        self.state_before(from, snapshots).map(Some)
    }

    /// Replays the sealed segment that ends at the recovery point, and returns its base offset and
    /// aborted transactions. The recovery point may have reached that offset before the roll, so
    /// the `.txnindex` may never have been flushed.
    fn unflushed(
        &mut self,
        snapshots: &BTreeMap<Offset, ByteCount>,
    ) -> Result<Option<(Offset, Vec<Ended>)>, OpenError> {
        let mut sealed = self.spans.iter().rev().skip(1);
        let Some(last) = sealed.find(|it| self.recovered.recovery_point == Some(it.end)) else {
            return Ok(None);
        };
        let (at, mut producers) = self.state_before(last.base, snapshots)?;
        let mut ended = None;
        for span in self.spans.iter().filter(|it| at < it.end && it.base <= last.base) {
            ended = Some((span.base, replay(self, *span, span.base, &mut producers)?));
        }
        Ok(ended)
    }

    /// Returns the offset and the state of the newest valid snapshot at or before `from`.
    fn state_before(
        &mut self,
        from: Offset,
        snapshots: &BTreeMap<Offset, ByteCount>,
    ) -> Result<(Offset, Producers), OpenError> {
        for (at, length) in snapshots.range(..=from).rev() {
            let length = length.0.min(SNAPSHOT_BYTES_MAX);
            let bytes = self.files.read_range(&name(*at), 0, length)?;
            if let Ok(entries) = producer_snapshot::decode(&bytes) {
                let producers =
                    Producers::of_entries(&entries, self.now, self.config.producer_expiration_ms);
                return Ok((*at, producers));
            }
        }
        Ok((self.log_start, Producers::default()))
    }
}

/// Applies a segment's batches from `from` on to `producers`. Returns the aborted transactions.
pub(super) fn replay(
    rebuild: &mut Rebuild<'_, '_>,
    span: Span,
    from: Offset,
    producers: &mut Producers,
) -> Result<Vec<Ended>, OpenError> {
    let mut at = Position(0);
    let mut aborted = Vec::new();
    let is_ahead = |it: &&Proven| it.point.segment == span.base && from <= it.point.next;
    if let Some(proven) = rebuild.proven.filter(is_ahead) {
        producers.clone_from(&proven.producers);
        at = proven.point.at;
        aborted = proven.aborted.clone();
    }
    let name = SegmentFile::new(span.base, FileKind::Log).to_string();
    let file = rebuild.files.open(&name)?;
    let mut window = Window::new(file, span.bytes);
    let mut replay =
        Replay { from, end: span.end, now: rebuild.now, producers, batches: 0, at, aborted };
    replay.run(rebuild.files, &mut window)?;
    let Replay { batches, aborted, .. } = replay;
    rebuild.report.replayed += batches;
    rebuild.files.close(file)?;
    Ok(aborted)
}

pub(super) fn entries_of(ended: &[Ended]) -> Vec<u8> {
    ended.iter().flat_map(|it| it.entry().encode()).collect()
}

fn write(files: &mut Files<'_>, producers: &Producers, at: Offset) -> Result<(), OpenError> {
    let bytes = Bytes::from(producers.snapshot());
    let file = files.new_file();
    let place = files.place(&name(at));
    files.run(snapshot_steps(file, place, bytes).into_iter().collect()).map(drop)
}

/// Writes and syncs the snapshot at a segment's base offset. The file lasts as long as the segment,
/// and no later flush covers it.
pub(super) fn write_durably(
    files: &mut Files<'_>,
    producers: &Producers,
    at: Offset,
) -> Result<(), OpenError> {
    write(files, producers, at)?;
    let file = files.open(&name(at))?;
    files.step(Step::Sync { file })?;
    files.close(file)
}

fn name(at: Offset) -> String {
    SegmentFile::new(at, FileKind::Snapshot).to_string()
}
