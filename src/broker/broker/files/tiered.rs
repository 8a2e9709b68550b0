//! Recognises the folder of a partition whose first records Apache Kafka has moved to remote
//! storage. Serving that folder would be harmful: this server would announce the first local offset
//! as the log start, and Kafka's replicas take the log start from their leader and delete the
//! remote segments before it.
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
     deleted, stop the server and run `uringlog remote repair DIR`. If Apache Kafka \
     has, uringlog cannot read them: serve it with Kafka, and copy the records from there if they \
     are to move. Its folder is left as it is; switching that config off gives those records up"
)]
pub struct RemoteRecords {
    switch: &'static str,
    start: Offset,
    local_start: Offset,
}

/// The name of the config that switches tiered storage on for a topic, if one does.
pub fn switch(configs: &Overrides) -> Option<&'static str> {
    let is_true = |value: &String| value.trim().eq_ignore_ascii_case("true");
    SWITCHES.into_iter().find(|name| configs.get(*name).is_some_and(is_true))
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
    // Kafka checkpoints the true start of every tiered partition, so its line is enough. This
    // server's retention may delete segments between two checkpoints, but it cuts the leader epochs
    // first. For a confirmed line, which this server wrote, the epochs therefore count too.
    let mut start = lines.log_start.unwrap_or_default();
    if lines.is_start_confirmed
        && let Some(epochs) = noted_epochs(folder)
    {
        // A replica without epochs has just been emptied, and its line may still be the old log's.
        let epochs_start = epochs.first().map_or(Offset::MAX, |epoch| epoch.start);
        start = start.max(epochs_start);
    }
    Ok(start..first_segment(folder)?)
}
