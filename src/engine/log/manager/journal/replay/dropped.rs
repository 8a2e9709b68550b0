//! Names the intact records after a gap, which a replay drops.
//!
//! After a power cut those records were in flight, and none was acknowledged. But a gap may also be
//! damage to one of the newest records, and the journal cannot tell the two apart.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use super::folders::Folders;
use super::scan::{DataEntry, OwnedEntry};
use super::source::ScannedJournal;
use crate::format::journal::PartitionName;
use crate::format::stored;
use crate::log::recovery::OpenError;
use crate::log::recovery::files::Files;
use crate::units::{Offset, usize_of};

/// The offsets of one partition in the records after a gap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dropped {
    /// The partition's topic id and number.
    pub name: PartitionName,
    /// The partition's directory, unless that is deleted or in doubt.
    pub folder: Option<PathBuf>,
    /// The lowest and the highest offset.
    pub offsets: RangeInclusive<Offset>,
}

impl fmt::Display for Dropped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "offsets {} to {} of ", self.offsets.start(), self.offsets.end())?;
        match &self.folder {
            Some(folder) => write!(f, "{}", folder.display()),
            None => write!(f, "partition {} of topic id {}", self.name.partition, self.name.topic),
        }
    }
}

/// Lists the dropped offsets of each partition.
pub(super) fn find(
    files: &mut Files<'_>,
    source: &mut ScannedJournal,
) -> Result<Vec<Dropped>, OpenError> {
    let mut by_partition = BTreeMap::<PartitionName, RangeInclusive<Offset>>::new();
    for sequence in source.sequences_after_gap() {
        for entry in source.read_record(files, sequence)? {
            let OwnedEntry::Data(data) = entry else { continue };
            let last = last_offset(&data, &data.batches(files, source.journal.file)?);
            let offsets = by_partition.entry(data.name).or_insert(data.first..=last);
            *offsets = data.first.min(*offsets.start())..=last.max(*offsets.end());
        }
    }
    if by_partition.is_empty() {
        return Ok(Vec::new());
    }

    let partitions: BTreeSet<_> = by_partition.keys().map(|name| name.partition).collect();
    let folders = Folders::read(files, &partitions)?;
    let dropped = by_partition.into_iter().map(|(name, offsets)| {
        let folder = folders.find(name, &source.journal.path).ok().flatten().map(PathBuf::from);
        Dropped { name, folder, offsets }
    });
    Ok(dropped.collect())
}

fn last_offset(data: &DataEntry, mut batches: &[u8]) -> Offset {
    let mut last = data.first;
    while let Ok(header) = stored::header(batches) {
        last = header.last_offset().unwrap_or(last);
        batches = batches.get(usize_of(header.size.0)..).unwrap_or_default();
    }
    last
}
