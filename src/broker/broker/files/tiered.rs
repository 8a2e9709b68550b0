//! Recognises the folder of a partition whose first records Apache Kafka has moved to remote
//! storage. This server would announce the first local offset as the log start. Kafka's replicas
//! take the log start from their leader, and delete the remote segments before it.
//!
//! A folder that this server has tiered looks the same once it has lost its catalog.

use std::ops::Range;
use std::path::Path;

use crate::broker::files::checkpoints::Lines;
use crate::broker::files::directory::DirectoryError;
use crate::broker::files::foreign_start::noted_epochs;
use crate::broker::files::offset_copies::first_segment;
use crate::broker::metadata::image::Overrides;
use crate::format::remote::CATALOG_NAME;
use crate::internals::fs;
use crate::units::Offset;

/// The topic configs that switch tiered storage on, in Apache Kafka and in Confluent Server.
const SWITCHES: [&str; 2] = ["remote.storage.enable", "confluent.tier.enable"];

/// The offsets of a partition that only remote storage has.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "its topic has {switch}=true, and the offsets {start} to before {local_start} are in tiered \
     storage, but its folder has no {CATALOG_NAME}. If uringlog has uploaded them, or they were \
     deleted, stop the server and run `uringlog remote repair` on its directory. If Apache Kafka \
     has, uringlog cannot read them: serve it with Kafka, and copy the records from there if they \
     are to move. Its folder is left as it is; switching that config off gives those records up"
)]
pub struct RemoteRecords {
    switch: &'static str,
    start: Offset,
    local_start: Offset,
}

/// The config that makes a topic tiered, if one does.
pub fn switch(configs: &Overrides) -> Option<&'static str> {
    let is_on =
        |name: &&str| configs.get(*name).is_some_and(|it| it.trim().eq_ignore_ascii_case("true"));
    SWITCHES.into_iter().find(is_on)
}

/// Finds the records that the folder lacks, given the topic's configs. Changes nothing.
///
/// # Errors
/// The folder of a tiered topic can't be listed.
pub fn remote_records(
    folder: &Path,
    configs: &Overrides,
    lines: Lines,
) -> Result<Option<RemoteRecords>, DirectoryError> {
    let Some(switch) = switch(configs) else { return Ok(None) };
    if fs::exists(folder.join(CATALOG_NAME)) {
        return Ok(None);
    }
    let Range { start, end: local_start } = absent_offsets(folder, lines)?;
    Ok((start < local_start).then_some(RemoteRecords { switch, start, local_start }))
}

/// The offsets between the recorded log start and the folder's first segment.
pub fn absent_offsets(folder: &Path, lines: Lines) -> Result<Range<Offset>, DirectoryError> {
    // Kafka checkpoints the true start of every tiered partition. This server's retention deletes
    // segments between two checkpoints, but only after it has cut the leader epochs.
    let epochs = lines.is_start_confirmed.then(|| noted_epochs(folder)).flatten();
    // A replica without epochs has just been emptied, and its line may still be the old log's.
    let retained_from = epochs.map(|it| it.first().map_or(Offset::MAX, |first| first.start));
    let start = lines.log_start.max(retained_from).unwrap_or_default();
    Ok(start..first_segment(folder)?)
}
