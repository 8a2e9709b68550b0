//! Lists the files of a partition's directory, which has the same layout in uringlog and Kafka.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use uringlog::format::names::{FileKind, SegmentFile, Suffix};

use crate::failure::{DoingTo, ExperimentError};

/// The unit of `st_blocks`, whatever the file system's block size is.
const STAT_BLOCK_BYTES: u64 = 512;

/// The length of a file and the space that it occupies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Size {
    /// The length, as `ls -l` shows it.
    pub bytes: u64,
    /// The bytes in the blocks that are allocated to the file.
    pub allocated: u64,
}

/// The files that share a base offset; `None` where there is no such file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Segment {
    /// The base offset, taken from the files' names.
    pub base: u64,
    /// `.log`.
    pub log: Option<Size>,
    /// `.index`.
    pub index: Option<Size>,
    /// `.timeindex`.
    pub time_index: Option<Size>,
}

/// The segments of a partition by base offset. Files with a suffix (`.deleted`) are left out.
pub fn segments(directory: &Path) -> Result<Vec<Segment>, ExperimentError> {
    let mut segments = BTreeMap::new();
    for (name, size) in listing(directory)? {
        let file = SegmentFile::parse(&name).filter(|file| file.suffix == Suffix::None);
        let Some(file) = file else { continue };
        let base = file.base.0;
        let segment = segments.entry(base).or_insert(Segment { base, ..Segment::default() });
        match file.kind {
            FileKind::Log => segment.log = Some(size),
            FileKind::Index => segment.index = Some(size),
            FileKind::TimeIndex => segment.time_index = Some(size),
            FileKind::TxnIndex | FileKind::Snapshot => {}
        }
    }
    Ok(segments.into_values().filter(|segment| segment.log.is_some()).collect())
}

/// A partition's segments, once its rolls are complete. After two seconds it returns them as they
/// are, and the caller's checks say what is missing.
pub async fn settled_segments(directory: &Path) -> Result<Vec<Segment>, ExperimentError> {
    let deadline = Instant::now() + Duration::from_secs(2);
    while !are_rolls_complete(directory)? && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    segments(directory)
}

/// Whether the snapshots and the new indexes exist, which are written after a roll has been
/// acknowledged. A snapshot is written after the indexes of the segment that it ends.
fn are_rolls_complete(directory: &Path) -> Result<bool, ExperimentError> {
    let files = listing(directory)?;
    let segments = segments(directory)?;
    let has_snapshot = |segment: &Segment| {
        let snapshot = format!("{:020}.snapshot", segment.base);
        files.iter().any(|(name, size)| *name == snapshot && 0 < size.bytes)
    };
    let is_empty = |size: Option<Size>| size.unwrap_or_default().bytes == 0;
    let lacks_indexes = |active: &Segment| !is_empty(active.log) && is_empty(active.time_index);
    Ok(segments.iter().skip(1).all(has_snapshot) && !segments.last().is_some_and(lacks_indexes))
}

/// Names and sizes of all files, as `ls -l` lists them.
pub fn listing(directory: &Path) -> Result<Vec<(String, Size)>, ExperimentError> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).doing_to("list", directory)? {
        let entry = entry.doing_to("list", directory)?;
        let metadata = match entry.metadata() {
            // The file has been renamed or removed since it was listed.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            other => other.doing_to("look at", &entry.path())?,
        };
        let size = Size { bytes: metadata.len(), allocated: metadata.blocks() * STAT_BLOCK_BYTES };
        files.push((entry.file_name().to_string_lossy().into_owned(), size));
    }
    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_are_read_from_names_and_sizes() {
        let folder = tempfile::tempdir().expect("a folder");
        let write = |name: &str, bytes: usize| {
            fs::write(folder.path().join(name), vec![1; bytes]).expect("a file");
        };
        write("00000000000000001028.log", 10);
        write("00000000000000000000.log", 20);
        write("00000000000000000000.index", 8);
        write("00000000000000000000.timeindex", 12);
        write("00000000000000000007.log.deleted", 5);
        write("partition.metadata", 5);
        let segments = segments(folder.path()).expect("a listing");
        let sizes = |size: Option<Size>| size.map(|known| known.bytes);
        let shown: Vec<_> = segments
            .iter()
            .map(|segment| {
                (segment.base, sizes(segment.log), sizes(segment.index), sizes(segment.time_index))
            })
            .collect();
        assert_eq!(shown, [(0, Some(20), Some(8), Some(12)), (1028, Some(10), None, None)]);
        assert_eq!(listing(folder.path()).expect("a listing").len(), 6);
    }
}
