//! What a server says when it is ready.

use std::net::SocketAddr;

use crate::broker::state::Shared;
use crate::disk::plain::file_system_type;
use crate::log::Durability;
use crate::server::lifecycle::Chosen;
use crate::server::mounts::{Mount, Risk};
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
    let directory = shared.log_dir().path().to_owned();
    // The type is known even where /proc is not mounted.
    let promise = if IN_MEMORY.contains(&file_system_type(&directory)) {
        "on a file system in memory; a restart of the host loses all of them".to_owned()
    } else {
        let risks = Mount::of(&directory).map(|it| it.risks()).unwrap_or_default();
        promise(shared.config.durability(), &risks)
    };
    // A missing journal costs speed, and its reason may be a full disk.
    let how = match fallback {
        None => String::new(),
        Some(WriteThrough::NoJournal) => format!("; {}", journals.line),
        Some(why) => format!("; no direct writes: {why}"),
    };
    format!("durability: acknowledged records are {promise}{how}")
}

fn promise(durability: Durability, risks: &[Risk]) -> String {
    const CACHED: &str = "in the page cache; a power cut can lose the newest";
    let problems = Vec::from_iter(risks.iter().map(|it| it.problem)).join("; ");
    match (durability, risks) {
        (Durability::Device, []) => "on disk, and survive a power cut".to_owned(),
        (Durability::Device, _) => format!("on disk, but {problems} (see uringlog doctor)"),
        (Durability::PageCache, []) => CACHED.to_owned(),
        (Durability::PageCache, _) => format!("{CACHED}; {problems} (see uringlog doctor)"),
    }
}

/// Names the bucket of the tiered topics, if there is one.
pub(super) fn remote_line(shared: &Shared) -> Option<String> {
    let bucket = &shared.tier.as_ref()?.bucket;
    Some(format!("remote: tiered topics use {} ({})", bucket.location(), bucket.endpoint()))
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
    let id = shared.node;
    let engine = chosen.kind.name();
    let line = |(number, &(_, address))| match number {
        0 => format!("ready: broker {id} on {address}, {cores}, engine {engine}"),
        _ => format!("ready: the same broker at {address}"),
    };
    at.iter().enumerate().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn survival_is_promised_only_without_risks() {
        let risks = [Risk { problem: "syncs are ignored", remedy: "" }];
        assert_eq!(promise(Durability::Device, &[]), "on disk, and survive a power cut");
        let qualified = "on disk, but syncs are ignored (see uringlog doctor)";
        assert_eq!(promise(Durability::Device, &risks), qualified);
        assert!(promise(Durability::PageCache, &risks).contains("newest; syncs are ignored"));
    }
}
