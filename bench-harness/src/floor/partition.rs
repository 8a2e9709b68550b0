//! One partition of the floor: its write cache, and a segment with both indexes that never rolls.

use std::fs::File;
use std::mem;
use std::os::fd::AsRawFd;
use std::path::Path;

use bytes::Bytes;
use uringlog::disk::BLOCK_BYTES;

use super::blocks::{Blocks, open_direct};
use super::protocol::Batch;
use crate::failure::{DoingTo, ExperimentError};
use crate::measure::u64_of;
use crate::sys::Op;

/// Kafka's default of `index.interval.bytes`.
const INDEX_INTERVAL_BYTES: u64 = 4096;

pub struct Partition {
    /// The bytes that no write-out has taken yet.
    pub unwritten_bytes: u64,
    /// The new bytes of the write-out in flight, or 0 if there is none.
    pub syncing_bytes: u64,
    pub is_queued: bool,
    next_offset: u64,
    max_timestamp: i64,
    cache: Blocks,
    /// The position of the cache's first byte, which is on a block boundary.
    cache_at: u64,
    indexed_at: u64,
    direct: File,
    buffered: File,
    offset_index: Index,
    time_index: Index,
}

struct Index {
    file: File,
    length: u64,
    unwritten: Vec<u8>,
}

impl Partition {
    /// Creates the files, whose names are `stem` with Kafka's extensions.
    pub fn create(stem: &Path, cache: Blocks) -> Result<Partition, ExperimentError> {
        let create = |extension: &str| {
            let path = stem.with_extension(extension);
            File::create_new(&path).doing_to("create", &path)
        };
        let index = |file: File| Index { file, length: 0, unwritten: Vec::new() };
        let buffered = create("log")?;
        Ok(Partition {
            unwritten_bytes: 0,
            syncing_bytes: 0,
            is_queued: false,
            next_offset: 0,
            max_timestamp: -1,
            cache,
            cache_at: 0,
            indexed_at: 0,
            direct: open_direct(&stem.with_extension("log"), 0)?,
            buffered,
            offset_index: index(create("index")?),
            time_index: index(create("timeindex")?),
        })
    }

    /// Caches the batch, and returns its base offset.
    pub fn append(&mut self, batch: &Batch<'_>) -> u64 {
        let base_offset = self.next_offset;
        let at = self.cache_at + u64_of(self.cache.filled);
        batch.copy_to(&mut self.cache, base_offset);
        self.next_offset += u64::from(batch.records);
        self.max_timestamp = self.max_timestamp.max(batch.max_timestamp);
        self.unwritten_bytes += u64_of(batch.bytes.len());
        if INDEX_INTERVAL_BYTES < at - self.indexed_at {
            self.indexed_at = at;
            self.offset_index.push_low_half(self.next_offset - 1);
            self.offset_index.push_low_half(at);
        }
        base_offset
    }

    /// Returns the chain that writes and syncs the cache, which `spare` replaces.
    pub fn write_out(&mut self, spare: Blocks) -> Vec<Op> {
        assert!(0 < self.unwritten_bytes);
        self.syncing_bytes = mem::take(&mut self.unwritten_bytes);
        self.time_index.unwritten.extend(self.max_timestamp.to_be_bytes());
        self.time_index.push_low_half(self.next_offset - 1);
        let mut full = mem::replace(&mut self.cache, spare);
        let at = self.cache_at;
        let whole = full.filled - full.filled % BLOCK_BYTES;
        // The next direct write begins with the incomplete block, so the cache keeps that block.
        self.cache.push(&full.bytes()[whole..]);
        self.cache_at += u64_of(whole);
        full.memory.set_length(whole);
        let file = self.direct.as_raw_fd();
        let ops = [
            Some(Op::WriteBlocks { file, buffer: full.memory, at }),
            buffered_write(&self.buffered, self.cache.bytes(), self.cache_at),
            self.offset_index.write_out(),
            self.time_index.write_out(),
            Some(Op::Sync { file }),
        ];
        ops.into_iter().flatten().collect()
    }
}

impl Index {
    /// Offsets and positions have 32 bits in an entry.
    fn push_low_half(&mut self, number: u64) {
        self.unwritten.extend_from_slice(&number.to_be_bytes()[size_of::<u32>()..]);
    }

    fn write_out(&mut self) -> Option<Op> {
        let op = buffered_write(&self.file, &self.unwritten, self.length);
        self.length += u64_of(self.unwritten.len());
        self.unwritten.clear();
        op
    }
}

fn buffered_write(file: &File, bytes: &[u8], at: u64) -> Option<Op> {
    let file = file.as_raw_fd();
    (!bytes.is_empty()).then(|| Op::Write { file, parts: vec![Bytes::copy_from_slice(bytes)], at })
}
