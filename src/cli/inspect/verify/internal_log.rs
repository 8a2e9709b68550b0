//! Reads the records of an internal topic as the next start would see them, including the records
//! that only the commit journals hold. Damaged batches are skipped, since other checks report them.

use std::path::{Path, PathBuf};

use super::journals::{self, Journals};
use super::partition::Partition;
use super::root::partition_of;
use crate::broker::coordinators::Kind;
use crate::disk::log_file::{LogFile, LogFileError};
use crate::format::batch::{BatchHeader, HEADER_BYTES, MAGIC_V2};
use crate::format::codec;
use crate::format::journal::PartitionName;
use crate::format::names::DirectoryState;
use crate::format::record::{RecordView, RecordsIter};
use crate::inspect::reached::topic_id_of;
use crate::units::ByteCount;

/// The limit for the records of one batch. A coordinator loads its log with the same limit.
const DECOMPRESSED_BYTES_MAX: ByteCount = ByteCount(128 << 20);

/// Builds one state for each partition of the topic, by calling `apply` for each of its records.
pub fn replay<T: Default>(
    root: &Path,
    kind: Kind,
    apply: fn(&mut T, &BatchHeader, &RecordView<'_>),
) -> Result<Vec<T>, LogFileError> {
    let folders = live_folders(root, kind.topic_name())?;
    if folders.is_empty() {
        return Ok(Vec::new());
    }

    // The journals come first, because a running server moves records from them to the logs.
    let names: Vec<PartitionName> = folders.iter().filter_map(|folder| name_of(folder)).collect();
    let journals = Journals::read(root, |name| names.contains(&name))?;

    let mut states = Vec::new();
    for folder in &folders {
        let mut state = T::default();
        let mut replay =
            Replay { end: 0, apply: &mut |header, record| apply(&mut state, header, record) };
        replay.apply_partition(folder, &journals)?;
        states.push(state);
    }
    Ok(states)
}

/// Lists the folders of a topic's partitions, without deleted ones, strays and copies.
fn live_folders(root: &Path, topic: &str) -> Result<Vec<PathBuf>, LogFileError> {
    let mut folders = Vec::new();
    for entry in std::fs::read_dir(root).map_err(LogFileError::read(root))?.flatten() {
        let path = entry.path();
        if let Some(name) = partition_of(&path)
            && name.state == DirectoryState::Live
            && name.topic.as_str() == topic
        {
            folders.push(path);
        }
    }
    Ok(folders)
}

/// Returns the topic id and the partition number by which the journals name the log in a folder.
pub fn name_of(folder: &Path) -> Option<PartitionName> {
    Some(PartitionName { topic: topic_id_of(folder)?, partition: partition_of(folder)?.partition })
}

/// A pass over the records of one partition.
struct Replay<'a> {
    /// The offset after the last batch so far.
    end: i64,
    apply: &'a mut dyn FnMut(&BatchHeader, &RecordView<'_>),
}

impl Replay<'_> {
    fn apply_partition(&mut self, folder: &Path, journals: &Journals) -> Result<(), LogFileError> {
        let mut ignored_findings = Vec::new();
        for segment in Partition::list(folder, &mut ignored_findings).segments {
            self.end = self.end.max(segment.base);
            self.apply_segment(&mut LogFile::open(&segment.paths.log)?)?;
        }

        let Some(name) = name_of(folder) else { return Ok(()) };
        for entry in journals.entries_after(name, self.end) {
            for (header, bytes) in journals::batches(&entry.bytes) {
                self.apply_batch(&header, bytes);
            }
        }
        Ok(())
    }

    fn apply_segment(&mut self, log: &mut LogFile) -> Result<(), LogFileError> {
        let mut at = 0;
        loop {
            let frame = match log.batch(at, log.length()) {
                Ok(Some(frame)) => frame,
                Ok(None) | Err(LogFileError::Corrupt { .. }) => return Ok(()),
                Err(error @ LogFileError::Read { .. }) => return Err(error),
            };
            if let Ok((header, has_valid_crc)) = log.header(frame)
                && has_valid_crc
                && frame.magic == MAGIC_V2
            {
                self.apply_batch(&header, log.bytes(frame.at, frame.size)?);
            }
            at = frame.end();
        }
    }

    fn apply_batch(&mut self, header: &BatchHeader, bytes: &[u8]) {
        self.end = self.end.max(journals::end_of(header));
        let Ok(codec) = header.codec() else { return };
        let Some(body) = bytes.get(HEADER_BYTES..) else { return };
        let Ok(payload) = codec::decompress(codec, body, DECOMPRESSED_BYTES_MAX) else { return };
        for record in RecordsIter::new(header, &payload).map_while(Result::ok) {
            (self.apply)(header, &record);
        }
    }
}
