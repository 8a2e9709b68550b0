//! How many files and connections fit: the settings, cut down to what the process may open.
//!
//! For files that limits speed, not the number of partitions: further files are closed and
//! opened again ([`crate::disk::reopening`]).

use crate::config::{DescriptorLimits, MemoryUse, ServerConfig};
use crate::internals::OPENINGS_MAX;
use crate::logger;
use crate::ring::{RingOptions, limits};
use crate::shard::EngineKind;
use crate::units::{u64_of, usize_of};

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

/// With room for fewer connections than this, a start warns.
const CONNECTIONS_FEW: u64 = 5000;

/// Cuts `uringlog.ring.files.max` and the limits on connections down to what fits, and says so.
pub fn fit(config: &mut ServerConfig, kind: EngineKind, shards: usize) {
    let limits = limits::read();
    divide_descriptors(config, &limits, shards);
    let entries = config.ring_entries;
    let files_max = config.ring_files_max;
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

fn divide_descriptors(config: &mut ServerConfig, limits: &limits::Limits, shards: usize) {
    let Some(nofile) = limits.nofile else { return };
    let files_max = u64::from(config.ring_files_max) * u64_of(shards);
    let has_rest = config.rest.address.is_some();
    let wanted = DescriptorLimits {
        files: u64_of(limits.descriptors_for_files()).min(files_max),
        connections: config.connections_max.into(),
        rest_connections: if has_rest { u64_of(config.rest.limits.connections_max) } else { 0 },
    };
    let shares = wanted.within(nofile, u64_of(shards));
    config.descriptors = shares;
    if has_rest {
        config.rest.limits.connections_max = usize_of(shares.rest_connections);
    }
    if shares.connections < wanted.connections || shares.rest_connections < wanted.rest_connections
    {
        let rest = match shares.rest_connections {
            0 => String::new(),
            count => format!(" and {count} to the REST port"),
        };
        let line = format!(
            "the limit of {nofile} open files allows {} connections{rest}. Further ones are \
             refused; raise the limit with LimitNOFILE= or ulimit -Hn",
            shares.connections
        );
        let is_few = shares.connections < CONNECTIONS_FEW;
        if is_few { logger::warn!("{line}") } else { logger::info!("{line}") }
    }
}

/// Descriptors that one shard's files may take: all shards share those of the process.
pub fn descriptors_max(config: &ServerConfig, shards: usize) -> usize {
    let share = usize_of(config.descriptors.files / u64_of(shards)).max(FILES_MIN);
    share.min(usize_of(u64::from(config.ring_files_max)))
}

/// Files that one shard lends to others at a time, for their responses: each takes a descriptor.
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
