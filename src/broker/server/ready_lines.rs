//! The lines that a server prints when it is ready.

use std::net::SocketAddr;

use crate::broker::state::Shared;
use crate::disk::plain::file_system_type;
use crate::log::Durability;
use crate::server::cores::Claim;
use crate::server::engine_choice::ChosenEngine;
use crate::server::mounts::{Mount, Risk};
use crate::server::shards::Shards;
use crate::server::write_cache::WriteThrough;
use crate::shard::EngineKind;
use crate::shard::journals::Journals;

/// The line that states what an acknowledgement promises. `fallback` is the reason for which the
/// write cache is not used, if there is one.
pub(super) fn durability_line(
    shared: &Shared,
    journals: &Journals,
    fallback: Option<&WriteThrough>,
) -> String {
    /// The magic numbers of tmpfs and ramfs.
    const IN_MEMORY: [Option<u32>; 2] = [Some(0x0102_1994), Some(0x8584_58f6)];
    let directory = shared.log_dir().path().to_owned();
    // The type is known even where /proc is not mounted.
    let promise = if IN_MEMORY.contains(&file_system_type(&directory)) {
        "on a file system in memory; a restart of the host loses all of them".to_owned()
    } else {
        let risks = Mount::of(&directory).map(|mount| mount.risks()).unwrap_or_default();
        promise(shared.config.durability(), &risks)
    };
    // A missing journal is mentioned because it costs speed, and its reason may be a full disk.
    let fallback_note = match fallback {
        None => String::new(),
        Some(WriteThrough::NoJournal) => format!("; {}", journals.line),
        Some(reason) => format!("; no direct writes: {reason}"),
    };
    format!("durability: acknowledged records are {promise}{fallback_note}")
}

fn promise(durability: Durability, risks: &[Risk]) -> String {
    const CACHED: &str = "in the page cache; a power cut can lose the newest";
    const SEE_DOCTOR: &str = "(see `uringlog doctor --dir DIR`)";
    let problems: Vec<_> = risks.iter().map(|risk| risk.problem).collect();
    let problems = problems.join("; ");
    match (durability, risks) {
        (Durability::Device, []) => "on disk, and survive a power cut".to_owned(),
        (Durability::Device, _) => format!("on disk, but {problems} {SEE_DOCTOR}"),
        (Durability::PageCache, []) => CACHED.to_owned(),
        (Durability::PageCache, _) => format!("{CACHED}; {problems} {SEE_DOCTOR}"),
    }
}

/// Names the bucket of the tiered topics, if there is one.
pub(super) fn remote_line(shared: &Shared) -> Option<String> {
    let bucket = &shared.tier.as_ref()?.bucket;
    Some(format!("remote: tiered topics use {} ({})", bucket.location(), bucket.endpoint()))
}

/// One line for each address. Scripts wait for the first line, and take the address from it.
pub(super) fn ready_lines(
    shared: &Shared,
    chosen: ChosenEngine,
    shards: &Shards,
    addresses: &[(usize, SocketAddr)],
) -> Vec<String> {
    let id = shared.node;
    let cores = describe_cores(shared.shards, &shards.claims);
    let engine = chosen.kind.name();
    let mut lines = Vec::new();
    for (_, address) in addresses {
        if lines.is_empty() {
            lines.push(format!("ready: broker {id} on {address}, {cores}, engine {engine}"));
        } else {
            lines.push(format!("ready: the same broker at {address}"));
        }
    }
    lines
}

/// Tells the configurations of the plain-file engine apart, which differ much in speed.
pub(super) fn plain_files_line(shared: &Shared, chosen: ChosenEngine) -> Option<String> {
    if chosen.kind != EngineKind::PlainFile {
        return None;
    }
    let mut line = format!("plain files: {}", shared.config.plain_files_summary());
    if let Some(options) = shared.config.faster_plain_files() {
        line += &format!("; for durable appends, {options} is faster");
    }
    Some(line)
}

fn describe_cores(shard_count: usize, claims: &[Claim]) -> String {
    let cores: Vec<_> = claims.iter().map(|claim| claim.core.to_string()).collect();
    let cores = cores.join(" ");
    match (shard_count, claims.len()) {
        (1, 0) => "any core".to_owned(),
        (1, _) => format!("core {cores}"),
        (_, 0) => format!("{shard_count} shards on any core"),
        (_, pinned) if pinned == shard_count => format!("{shard_count} shards on cores {cores}"),
        (_, pinned) => format!("{shard_count} shards ({pinned} pinned: {cores})"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn survival_is_promised_only_without_risks() {
        let risks = [Risk { problem: "syncs are ignored", remedy: "" }];
        assert_eq!(promise(Durability::Device, &[]), "on disk, and survive a power cut");
        let qualified = "on disk, but syncs are ignored (see `uringlog doctor --dir DIR`)";
        assert_eq!(promise(Durability::Device, &risks), qualified);
        assert!(promise(Durability::PageCache, &risks).contains("newest; syncs are ignored"));
    }
}
