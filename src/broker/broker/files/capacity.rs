//! The limits on open files and connections: the settings, reduced to what the process may open.
//!
//! The limit on files costs speed, but does not limit the number of partitions, because further
//! files are closed and opened again ([`crate::disk::reopening`]).

use crate::config::{DescriptorLimits, MemoryUse, ServerConfig};
use crate::internals::OPENINGS_MAX;
use crate::logger;
use crate::ring::{RingOptions, limits};
use crate::shard::EngineKind;
use crate::units::{u64_of, usize_of};

/// An active segment has three files: the `.log` and its two indexes.
const FILES_PER_PARTITION: usize = 3;

/// Sealed segments may take a quarter of a shard's open files.
const SEALED_FILES_DIVISOR: u32 = 4;

/// Lent files (see [`lent_files_max`]) may take a sixteenth of the process's descriptors.
const LENT_FILES_DIVISOR: usize = 16;
/// The most files that one shard lends at a time.
const LENT_FILES_MAX: usize = 4096;

/// Each concurrent opening of a partition requires this many descriptors in the process's limit.
/// The opening itself takes about five.
const DESCRIPTORS_PER_OPENING: usize = 32;
/// The fewest concurrent openings of a shard: one for the start's backlog, and one for requests.
const OPENINGS_MIN: usize = 2;

/// The fewest files with which a shard makes progress: its journal, and the files of one step.
const FILES_MIN: usize = 8;

/// A start warns if there is room for fewer partitions than this.
const PARTITIONS_FEW: usize = 2000;

/// A start warns if there is room for fewer connections than this.
const CONNECTIONS_FEW: u64 = 5000;

/// Reduces `uringlog.ring.files.max` and the limits on connections to what the process may open,
/// and logs each reduction.
pub fn fit(config: &mut ServerConfig, kind: EngineKind, shards: usize) {
    let limits = limits::read();
    divide_descriptors(config, &limits, shards);

    let configured_files_max = config.ring_files_max;
    let configured_ring = RingOptions {
        entries: config.ring_entries,
        files_max: configured_files_max,
        ..RingOptions::default()
    };
    let ring = configured_ring.fitted(limits.nofile);
    let files_per_shard = match kind {
        EngineKind::Ring => usize_of(u64::from(ring.files_max)),
        EngineKind::PlainFile => descriptors_max(config, shards),
    };
    config.ring_files_max = u32::try_from(files_per_shard).expect("no more than the setting");
    config.ring_entries = ring.entries;

    let is_reduced = config.ring_files_max < configured_files_max;
    if is_reduced && let Some(nofile) = limits.nofile {
        let partitions = files_per_shard / FILES_PER_PARTITION * shards;
        log_file_limit(nofile, partitions);
    }
}

fn log_file_limit(nofile: u64, partitions: usize) {
    let line = format!(
        "{nofile} open files are allowed, enough for about {partitions} busy partitions. More are \
         served by closing and opening files, which is slower; raise the limit with LimitNOFILE= \
         or ulimit -Hn"
    );
    if partitions < PARTITIONS_FEW {
        logger::warn!("{line}");
    } else {
        logger::info!("{line}");
    }
}

/// Divides the process's descriptors among files, Kafka connections and REST connections.
fn divide_descriptors(config: &mut ServerConfig, limits: &limits::Limits, shards: usize) {
    let Some(nofile) = limits.nofile else { return };
    let files_max = u64::from(config.ring_files_max) * u64_of(shards);
    let has_rest_port = config.rest.address.is_some();
    let rest_connections = if has_rest_port { config.rest.limits.connections_max } else { 0 };
    let demand = DescriptorLimits {
        files: u64_of(limits.descriptors_for_files()).min(files_max),
        connections: config.connections_max.into(),
        rest_connections: u64_of(rest_connections),
    };

    let shares = demand.within(nofile, u64_of(shards));
    config.descriptors = shares;
    if has_rest_port {
        config.rest.limits.connections_max = usize_of(shares.rest_connections);
    }

    let is_reduced = shares.connections < demand.connections
        || shares.rest_connections < demand.rest_connections;
    if is_reduced {
        log_connection_limit(nofile, shares);
    }
}

fn log_connection_limit(nofile: u64, shares: DescriptorLimits) {
    let rest_clause = match shares.rest_connections {
        0 => String::new(),
        count => format!(" and {count} to the REST port"),
    };
    let line = format!(
        "the limit of {nofile} open files allows {} connections{rest_clause}. Further ones are \
         refused; raise the limit with LimitNOFILE= or ulimit -Hn",
        shares.connections
    );
    if shares.connections < CONNECTIONS_FEW {
        logger::warn!("{line}");
    } else {
        logger::info!("{line}");
    }
}

/// The most descriptors that one shard's files may take. All shards share the descriptors of the
/// process.
pub fn descriptors_max(config: &ServerConfig, shards: usize) -> usize {
    let share = usize_of(config.descriptors.files / u64_of(shards)).max(FILES_MIN);
    share.min(usize_of(u64::from(config.ring_files_max)))
}

/// The most files that one shard lends to other shards at a time, for their responses. Each lent
/// file takes a descriptor.
pub fn lent_files_max(shards: usize) -> usize {
    (process_descriptors_max() / LENT_FILES_DIVISOR / shards).min(LENT_FILES_MAX)
}

/// The most partitions that one shard opens at a time.
pub fn openings_max(shards: usize) -> usize {
    let process_openings = (process_descriptors_max() / DESCRIPTORS_PER_OPENING).min(OPENINGS_MAX);
    (process_openings / shards).max(OPENINGS_MIN)
}

/// The most partitions with existing files that one shard opens at a time. The memory budget may
/// put this below [`openings_max`].
pub fn old_openings_max(config: &ServerConfig, shards: usize) -> usize {
    let share = config.memory.limit(MemoryUse::Openings, OPENINGS_MAX) / shards;
    share.clamp(OPENINGS_MIN, openings_max(shards))
}

/// The most sealed segments whose files one shard may keep open.
pub fn sealed_files_max(config: &ServerConfig) -> usize {
    usize_of(u64::from(config.ring_files_max / SEALED_FILES_DIVISOR))
}

fn process_descriptors_max() -> usize {
    limits::read().nofile.map_or(usize::MAX, usize_of)
}
