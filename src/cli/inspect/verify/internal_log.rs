//! Reads the records of an internal topic as the next start would have them, with those that only
//! the commit journals hold. It passes over damage, which has its own findings.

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

/// A coordinator loads its log with this limit too.
const DECOMPRESSED_BYTES_MAX: ByteCount = ByteCount(128 << 20);

/// Builds one state for each partition of the topic, by calling `apply` for each of its records.
pub fn replay<T: Default>(
    root: &Path,
    kind: Kind,
    apply: fn(&mut T, &BatchHeader, &RecordView<'_>),
) -> Result<Vec<T>, LogFileError> {
    let entries = std::fs::read_dir(root).map_err(LogFileError::read(root))?;
    let is_of_topic = |path: &PathBuf| {
        let live = partition_of(path).filter(|it| it.state == DirectoryState::Live);
        live.is_some_and(|it| it.topic.as_str() == kind.topic_name())
    };
    let folders = Vec::from_iter(entries.flatten().map(|it| it.path()).filter(is_of_topic));
    if folders.is_empty() {
        return Ok(Vec::new());
    }
    let names = Vec::from_iter(folders.iter().filter_map(|it| name_of(it)));
    // The journals come first, because a running server moves records from them to the logs.
    let journals = Journals::read(root, |name| names.contains(&name))?;
    let mut states = Vec::new();
    for folder in &folders {
        let mut state = T::default();
        let mut replay = Replay { end: 0, apply: &mut |header, it| apply(&mut state, header, it) };
        replay.partition(folder, &journals)?;
        states.push(state);
    }
    Ok(states)
}

/// The topic id and the number of the partition in a folder.
pub fn name_of(folder: &Path) -> Option<PartitionName> {
    Some(PartitionName { topic: topic_id_of(folder)?, partition: partition_of(folder)?.partition })
}

struct Replay<'a> {
    /// The offset after the last batch.
    end: i64,
    apply: &'a mut dyn FnMut(&BatchHeader, &RecordView<'_>),
}

impl Replay<'_> {
    fn partition(&mut self, folder: &Path, journals: &Journals) -> Result<(), LogFileError> {
        for segment in Partition::list(folder, &mut Vec::new()).segments {
            self.end = self.end.max(segment.base);
            self.segment(&mut LogFile::open(&segment.paths.log)?)?;
        }
        let end = self.end;
        let rest = name_of(folder).into_iter().flat_map(|name| journals.after(name, end));
        for (header, bytes) in rest.flat_map(|(_, bytes)| journals::batches(bytes)) {
            self.batch(&header, bytes);
        }
        Ok(())
    }

    fn segment(&mut self, log: &mut LogFile) -> Result<(), LogFileError> {
        let mut at = 0;
        loop {
            let found = match log.batch(at, log.length()) {
                Ok(Some(found)) => found,
                Ok(None) | Err(LogFileError::Corrupt { .. }) => return Ok(()),
                Err(error @ LogFileError::Read { .. }) => return Err(error),
            };
            if let (MAGIC_V2, Ok((header, true))) = (found.magic, log.header(found)) {
                self.batch(&header, log.bytes(found.at, found.size)?);
            }
            at = found.end();
        }
    }

    fn batch(&mut self, header: &BatchHeader, bytes: &[u8]) {
        self.end = self.end.max(journals::end_of(header));
        let (Ok(codec), Some(packed)) = (header.codec(), bytes.get(HEADER_BYTES..)) else { return };
        let Ok(payload) = codec::decompress(codec, packed, DECOMPRESSED_BYTES_MAX) else { return };
        for record in RecordsIter::new(header, &payload).map_while(Result::ok) {
            (self.apply)(header, &record);
        }
    }
}
