//! Tells whether a server has run on a backup: this release, an earlier one, or Apache Kafka.
//!
//! uringlog leaves files of its own at the root. Kafka leaves none, but every start of Kafka
//! appends to the metadata log, so the segments differ from those that the manifest lists.

use std::path::Path;

use super::manifest::{Entry, Manifest};
use super::{files, source};
use crate::broker::files::unclean_shutdown;
use crate::format::names::{DirectoryState, PartitionDirectory};
use crate::format::{durable_points, journal, journal_count};

/// Files that a server makes, and that no backup has.
const SERVERS_NAMES: [&str; 4] = [
    unclean_shutdown::FILE_NAME,
    durable_points::FILE_NAME,
    journal_count::FILE_NAME,
    journal_count::KAFKA_GUARD_NAME,
];

/// Whether a server has run on a directory that has a backup's manifest.
pub fn has_been_served(root: &Path) -> bool {
    sign(root, Manifest::read(root).ok().flatten().as_ref()).is_some()
}

/// The first thing in a backup that only a server leaves, as a phrase. Files that are missing or
/// too short are damage, and no such sign.
pub fn sign(root: &Path, manifest: Option<&Manifest>) -> Option<String> {
    let names = files::names(root).unwrap_or_default();
    let is_servers = |name: &&String| {
        SERVERS_NAMES.contains(&name.as_str()) || journal::shard_of(name).is_some()
    };
    if let Some(name) = names.iter().find(is_servers) {
        return Some(format!("it has {name}"));
    }
    let is_live = |name: &&String| {
        PartitionDirectory::parse(name).is_ok_and(|it| it.state == DirectoryState::Live)
    };
    let entries = &manifest?.partitions;
    let mut folders = names.iter().filter(is_live);
    let grown = folders.find(|name| has_grown(&root.join(name), entries.get(*name)))?;
    Some(format!("{grown} has records that no backup put there"))
}

fn has_grown(folder: &Path, entry: Option<&Entry>) -> bool {
    let names = files::names(folder).unwrap_or_default();
    source::logs(folder, &names).iter().any(|(base, path)| {
        let bytes = path.metadata().map_or(0, |it| it.len());
        let Some(entry) = entry else { return 0 < bytes };
        match entry.pieces.binary_search_by_key(&base.0, |it| it.base) {
            Ok(number) => entry.pieces[number].bytes < bytes,
            // The manifest does not list the segments that a repair has written.
            Err(_) => 0 < bytes && entry.log_end <= base.0,
        }
    })
}
