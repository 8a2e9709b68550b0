//! Chooses between io_uring and plain system calls, for the files and for the sockets.

use crate::config::ServerConfig;
use crate::internals::memlock;
use crate::logger;
use crate::ring::probe::probe;
use crate::ring::{RingOptions, SetupFlags};
use crate::server::lifecycle::{EngineChoice, LOGGER, ServerOptions, StartError};
use crate::shard::EngineKind;
use crate::shard::runtime::{self, RuntimeKind};
use crate::units::{u64_of, usize_of};

/// The number of completion entries that the storage ring has for each submission entry.
const CQ_ENTRIES_PER_ENTRY: u32 = 4;

/// The engine that runs, and the runtime of the network side.
#[derive(Clone, Copy, Debug)]
pub(super) struct ChosenEngine {
    pub kind: EngineKind,
    pub runtime: RuntimeKind,
    /// Whether a shard that gets no ring takes plain files.
    pub may_fall_back: bool,
}

/// Chooses the engine and the runtime, and adapts the settings to that choice. Where locked memory
/// is short, the sockets lose their ring first, and then the ring for files becomes smaller.
pub(super) fn choose(options: &mut ServerOptions) -> Result<ChosenEngine, StartError> {
    let config = &mut options.config;
    let shards = u64_of(options.shards);
    let features = probe().ring.and_then(|features| memlock::check_room(shards).map(|()| features));
    let kind = match (options.engine, &features) {
        (EngineChoice::Auto | EngineChoice::Uring, Ok(_)) => EngineKind::Ring,
        (EngineChoice::PlainFile, _) => EngineKind::PlainFile,
        (EngineChoice::Uring, Err(error)) => {
            return Err(StartError::Refused { reason: error.to_string() });
        }
        (EngineChoice::Auto, Err(error)) => {
            config.fall_back_to_plain_files();
            let summary = config.plain_files_summary();
            logger::warn!(target: LOGGER, "{error}. Serving with plain files instead ({summary})");
            EngineKind::PlainFile
        }
    };

    let mut room = memlock::room_for_rings() / shards;
    if kind == EngineKind::Ring {
        let ring = ring_options(config).within(room);
        if ring.entries < config.ring_entries {
            logger::warn!(target: LOGGER, "{}", memlock::shortened_warning(ring.entries));
        }
        config.ring_entries = ring.entries;
        room = room.saturating_sub(ring.locked_bytes());
    }

    // The network's ring requires all setup flags, and has no fallback for Linux 5.19.
    let suits_sockets = features
        .is_ok_and(|features| features.socket_reads_wait && features.flags == SetupFlags::All);
    let runtime = if !suits_sockets {
        RuntimeKind::Tokio
    } else if room < runtime::network_ring_bytes() {
        logger::warn!(target: LOGGER, "{}", runtime::EPOLL_WARNING);
        RuntimeKind::Tokio
    } else {
        RuntimeKind::Uring
    };
    Ok(ChosenEngine { kind, runtime, may_fall_back: options.engine == EngineChoice::Auto })
}

/// The settings of each shard's ring for files.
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
