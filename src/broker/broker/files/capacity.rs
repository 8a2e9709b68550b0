//! How many files fit: the settings, cut down to what the process may open.
//!
//! That limits speed, not the number of partitions: further files are closed and opened again
//! ([`crate::disk::reopening`]).

use crate::config::{MemoryUse, ServerConfig};
use crate::internals::OPENINGS_MAX;
use crate::logger;
use crate::ring::{RingOptions, limits};
use crate::shard::EngineKind;
use crate::units::usize_of;

/// Files of an active segment: `.log` and its two indexes.
const FILES_PER_PARTITION: usize = 3;

/// Sealed segments may take one file in so many.
const SEALED_SHARE: u32 = 4;

/// Lent files may take one descriptor in so many, and no more than these for one shard.
const LENT_SHARE: usize = 16;
const LENT_FILES_MAX: usize = 4096;

/// One partition may be in the opening for so many descriptors; it takes about five.
const OPENING_SHARE: usize = 32;
/// The fewest concurrent openings of a shard: one for the start's backlog, and one for requests.
const OPENINGS_MIN: usize = 2;

/// What a shard needs to get on at all: its journal, and the files of one step.
const FILES_MIN: usize = 8;

/// With room for fewer partitions than this, a start warns.
const PARTITIONS_FEW: usize = 2000;

/// Cuts `uringlog.ring.files.max` down to what fits, and says so.
pub fn fit(config: &mut ServerConfig, kind: EngineKind, shards: usize) {
    let limits = limits::read();
    let (entries, files_max) = (config.ring_entries, config.ring_files_max);
    let ring = RingOptions { entries, files_max, ..RingOptions::default() }.fitted(limits.nofile);
    let files = match kind {
        EngineKind::Ring => usize_of(u64::from(ring.files_max)),
        EngineKind::PlainFile => descriptors_max(config, shards),
    };
    config.ring_files_max = u32::try_from(files).expect("no more than the setting");
    config.ring_entries = ring.entries;
    let Some(nofile) = limits.nofile.filter(|_| config.ring_files_max < files_max) else { return };
    let partitions = files / FILES_PER_PARTITION * shards;
    let line = format!(
        "{nofile} open files are allowed, enough for about {partitions} busy partitions. More are \
         served by closing and opening files, which is slower; raise the limit with LimitNOFILE= \
         or ulimit -Hn"
    );
    if partitions < PARTITIONS_FEW { logger::warn!("{line}") } else { logger::info!("{line}") }
}

/// Descriptors that one shard's files may take: all shards share those of the process.
pub fn descriptors_max(config: &ServerConfig, shards: usize) -> usize {
    let share = (limits::read().descriptors_for_files() / shards).max(FILES_MIN);
    share.min(usize_of(u64::from(config.ring_files_max)))
}

/// Files that one shard lends to others at a time, for their answers: each takes a descriptor.
pub fn lent_files_max(shards: usize) -> usize {
    let descriptors = limits::read().nofile.map_or(usize::MAX, usize_of);
    (descriptors / LENT_SHARE / shards).min(LENT_FILES_MAX)
}

/// Partitions that one shard opens at a time.
pub fn openings_max(shards: usize) -> usize {
    let descriptors = limits::read().nofile.map_or(usize::MAX, usize_of);
    ((descriptors / OPENING_SHARE).min(OPENINGS_MAX) / shards).max(OPENINGS_MIN)
}

/// Partitions with files that one shard opens at a time, which the memory budget may limit.
pub fn old_openings_max(config: &ServerConfig, shards: usize) -> usize {
    let share = config.memory.limit(MemoryUse::Openings, OPENINGS_MAX) / shards;
    share.clamp(OPENINGS_MIN, openings_max(shards))
}

/// Sealed segments whose files one shard may keep open.
pub fn sealed_files_max(config: &ServerConfig) -> usize {
    usize_of(u64::from(config.ring_files_max / SEALED_SHARE))
}
