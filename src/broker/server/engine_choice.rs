//! Chooses between io_uring and plain system calls, for the shards and for accepting.

use crate::config::ServerConfig;
use crate::internals::memlock;
use crate::logger;
use crate::ring::RingOptions;
use crate::ring::probe::probe;
use crate::server::lifecycle::{EngineChoice, LOGGER, ServerOptions, StartError};
use crate::shard::EngineKind;
use crate::shard::runtime::{AcceptRing, RuntimeKind};
use crate::units::{u64_of, usize_of};

/// The number of completion entries that the storage ring has for each submission entry.
const CQ_ENTRIES_PER_ENTRY: u32 = 4;

/// The engine that runs, and the way in which connections are accepted.
#[derive(Clone, Copy, Debug)]
pub(super) struct ChosenEngine {
    pub kind: EngineKind,
    /// Whether tokio-uring accepts. The shards always run on plain tokio.
    pub accept_runtime: RuntimeKind,
    /// Whether a shard that gets no ring takes plain files.
    pub may_fall_back: bool,
}

/// Chooses the engine, and adapts the settings to that choice. Where locked memory is short, the
/// ring for accepting is left out first, and then the shards' rings become smaller.
pub(super) fn choose(options: &mut ServerOptions) -> Result<ChosenEngine, StartError> {
    let may_fall_back = options.engine == EngineChoice::Auto;
    let plain_files = ChosenEngine {
        kind: EngineKind::PlainFile,
        accept_runtime: RuntimeKind::Tokio,
        may_fall_back,
    };
    if options.engine == EngineChoice::PlainFile {
        return Ok(plain_files);
    }

    let config = &mut options.config;
    let shards = u64_of(options.shards);
    if let Err(error) = probe().ring.and_then(|_| memlock::check_room(shards)) {
        if !may_fall_back {
            return Err(StartError::Refused { reason: error.to_string() });
        }
        config.fall_back_to_plain_files();
        let summary = config.plain_files_summary();
        logger::warn!(target: LOGGER, "{error}. Serving with plain files instead ({summary})");
        return Ok(plain_files);
    }

    let room = memlock::room_for_rings();
    let ring = ring_options(config).within(room / shards);
    if ring.entries < config.ring_entries {
        logger::warn!(target: LOGGER, "{}", memlock::shortened_warning(ring.entries));
    }
    config.ring_entries = ring.entries;

    let has_room = shards * ring.locked_bytes() + AcceptRing::locked_bytes() <= room;
    let accept_runtime = if has_room { RuntimeKind::Uring } else { RuntimeKind::Tokio };
    Ok(ChosenEngine { kind: EngineKind::Ring, accept_runtime, may_fall_back })
}

/// The settings of each shard's ring.
pub(super) fn ring_options(config: &ServerConfig) -> RingOptions {
    let defaults = RingOptions::default();
    RingOptions {
        entries: config.ring_entries,
        cq_entries: CQ_ENTRIES_PER_ENTRY * config.ring_entries,
        files_max: config.ring_files_max,
        pipes_max: usize_of(u64::from(config.pipes_max)),
        workers_bounded: config.workers_bounded_max.unwrap_or(defaults.workers_bounded),
        workers_unbounded: config.workers_unbounded_max,
        writes: config.ring_writes,
        ..defaults
    }
}
