//! The write cache in a history: what readers get while it runs, and what it holds.

use std::path::Path;

use uringlog::format::batch::BatchHeader;
use uringlog::format::index;
use uringlog::format::names::{FileKind, SegmentFile};
use uringlog::log::{CacheLimits, Located, LogState, Slice, WeakSuffix};
use uringlog::units::{ByteCount, Offset, Position, u64_of, usize_of};

use crate::known::Fate;
use crate::random::Random;
use crate::world::{Phase, Settings, World};

const BLOCK: ByteCount = ByteCount(4096);

/// How the shards of a history write behind.
#[derive(Clone, Copy, Debug)]
pub struct Cache {
    pub limits: CacheLimits,
    pub unwritten_max: ByteCount,
}

/// A reader that has located its records and gets them later, as one on another shard does.
pub struct WaitingReader {
    slot: usize,
    number: u32,
    slice: Slice,
    cached: WeakSuffix,
}

impl Settings {
    /// Adds a write cache, and makes the segments long enough for direct writes.
    pub fn with_cache(mut self, random: &mut Random) -> Settings {
        let bytes_max = ByteCount(random.of(&[8 << 10, 32 << 10, 256 << 10, 256 << 10]));
        let limits = CacheLimits {
            chunk_bytes_min: BLOCK,
            direct_bytes_min: BLOCK,
            ..CacheLimits::new(bytes_max)
        };
        let unwritten_max = ByteCount(random.of(&[12_000, u64::MAX, u64::MAX]));
        self.cache = Some(Cache { limits, unwritten_max });
        let factor = random.of(&[1, 3]);
        self.config.segment_bytes.0 *= factor;
        self.config.retention_bytes.iter_mut().for_each(|bytes| bytes.0 *= factor);
        self
    }
}

impl World {
    /// The shards' timers, which include that for write-outs, and a reader.
    pub fn use_cache(&mut self) {
        let Some(cache) = self.settings.cache else { return };
        if self.random.one_in(6) {
            let ms = self.random.of(&[20, 20, 1_000, 4_000]);
            self.pass_time(ms);
        }
        let uptime_ms = self.uptime_ms();
        for logs in &mut self.shards {
            logs.spread_timers(uptime_ms, self.now);
            let Some(stats) = logs.cache_stats() else { continue };
            assert!(stats.bytes <= cache.limits.bytes_max, "{stats:?}");
            // The block that a log is charged for is added after its bytes were admitted.
            assert!(
                stats.unwritten.0.saturating_sub(BLOCK.0) <= cache.unwritten_max.0,
                "{stats:?}"
            );
        }
        if self.random.one_in(2) && !self.disk.is_crashed() && !self.is_replicated {
            let waited = self.reader.take();
            let slot = self.random.size_below(self.slots.len());
            self.reader = self.locate_newest(slot);
            let checked =
                waited.iter().chain(&self.reader).filter(|reader| self.check_read(reader)).count();
            self.counts.cached_reads += u64_of(checked);
        }
    }

    /// Without faults, a shard that has been idle for 20 ms has everything in its files.
    pub fn check_idle(&mut self) {
        self.run_dry();
        self.pass_time(20);
        self.shards.iter_mut().for_each(|logs| logs.write_out(self.now));
        self.run_dry();
        let logs = (0..self.slots.len()).filter_map(|slot| self.log(slot));
        for log in logs.filter(|log| log.state() == LogState::Serving && !self.disk.is_crashed()) {
            assert!(!log.has_unwritten(), "{log:#?}");
        }
    }

    /// The segment of the newest readable record, if it can be read without a load.
    fn locate_newest(&mut self, slot: usize) -> Option<WaitingReader> {
        let log = self.log(slot)?;
        let newest = Offset(log.cursors().high_watermark.0.checked_sub(1)?);
        let base = log.segments().filter(|segment| segment.base <= newest).last()?.base;
        if log.segments().last()?.base != base && log.loaded_bytes(base).is_none() {
            return None;
        }
        let log = self.log_mut(slot);
        let Ok(Located::Slice(slice)) = log.locate(newest) else { return None };
        let cached = log.cached(slice.file, Position(0)..slice.end).downgrade();
        Some(WaitingReader { slot, number: log.number(), slice, cached })
    }

    /// Reads a segment from its file and the cache; returns whether the file alone was too short.
    fn check_read(&self, WaitingReader { slot, number, slice, cached }: &WaitingReader) -> bool {
        let current = &self.slots[*slot];
        let is_offline =
            |slot| matches!(self.log(slot).map(|log| log.state()), Some(LogState::Offline(_)));
        if current.phase != Phase::Live || current.number != *number || is_offline(*slot) {
            return false;
        }
        let tree = self.disk.tree(&current.directory).expect("it is live");
        let file = |kind| tree.get(Path::new(&SegmentFile::new(slice.segment, kind).to_string()));
        // Retention may have renamed it.
        let Some(log) = file(FileKind::Log) else { return false };
        let mut bytes = vec![0; usize_of(slice.end.0)];
        let missing = cached.upgrade(Position(0)..slice.end).copy_to_end_of(&mut bytes);
        assert!(missing <= log.len(), "neither the file nor the cache has {slice:?}");
        bytes[..missing].copy_from_slice(&log[..missing]);
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let header = BatchHeader::decode(rest).expect("nothing but batches");
            let (batch, after) = rest.split_at(usize_of(header.size.0));
            let known = &current.known.staged[&header.base().expect("stored").0];
            assert!(
                known.iter().any(|staged| staged.fate != Fate::Dead && staged.bytes == batch),
                "{header:?}"
            );
            rest = after;
        }
        let entries = file(FileKind::Index)
            .map_or(&[][..], |content| &content[..index::offset_index_used(content)]);
        // A resume that fails may have cut the log and not yet the index.
        let serves = self.log(*slot).is_some_and(|log| log.state() == LogState::Serving);
        if let Some(entry) = index::offset_entries(entries).next_back()
            && serves
        {
            let at = usize_of(entry.position.into());
            let batch = log.get(at..).and_then(|rest| BatchHeader::decode(rest).ok());
            let is_whole = batch.is_some_and(|header| at + usize_of(header.size.0) <= log.len());
            assert!(is_whole, "the index names a batch at {at} that the file lacks");
        }
        log.len() < bytes.len()
    }
}
