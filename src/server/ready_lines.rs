//! What a server says when it is ready.

use std::net::SocketAddr;

use crate::broker::state::Shared;
use crate::disk::plain::file_system_type;
use crate::log::Durability;
use crate::server::lifecycle::Chosen;
use crate::server::shards::Shards;
use crate::server::write_cache::WriteThrough;
use crate::shard::journals::Journals;

/// What an acknowledgement promises.
pub(super) fn durability_line(
    shared: &Shared,
    journals: &Journals,
    fallback: Option<&WriteThrough>,
) -> String {
    /// tmpfs and ramfs.
    const IN_MEMORY: [Option<u32>; 2] = [Some(0x0102_1994), Some(0x8584_58f6)];
    let promise = match shared.config.durability() {
        _ if IN_MEMORY.contains(&file_system_type(shared.log_dir().path())) => {
            "on a file system in memory; a restart of the host loses all of them"
        }
        Durability::Device => "on disk, and survive a power cut",
        Durability::PageCache => "in the page cache; a power cut can lose the newest",
    };
    // A missing journal costs speed, and its reason may be a full disk.
    let how = match fallback {
        None => String::new(),
        Some(WriteThrough::NoJournal) => format!("; {}", journals.line),
        Some(why) => format!("; no direct writes: {why}"),
    };
    format!("durability: acknowledged records are {promise}{how}")
}

/// Scripts wait for the first of these, and take the address from it.
pub(super) fn ready_lines(
    shared: &Shared,
    chosen: Chosen,
    shards: &Shards,
    at: &[(usize, SocketAddr)],
) -> Vec<String> {
    let cores: Vec<_> = shards.claims.iter().map(|claim| claim.core.to_string()).collect();
    let cores = match (shared.shards, cores.len(), cores.join(" ")) {
        (1, 0, _) => "any core".to_owned(),
        (1, _, core) => format!("core {core}"),
        (all, 0, _) => format!("{all} shards on any core"),
        (all, pinned, cores) if pinned == all => format!("{all} shards on cores {cores}"),
        (all, pinned, cores) => format!("{all} shards ({pinned} pinned: {cores})"),
    };
    let (id, engine) = (shared.node, chosen.kind.name());
    let line = |(number, &(_, address))| match number {
        0 => format!("ready: broker {id} on {address}, {cores}, engine {engine}"),
        _ => format!("ready: the same broker at {address}"),
    };
    at.iter().enumerate().map(line).collect()
}
