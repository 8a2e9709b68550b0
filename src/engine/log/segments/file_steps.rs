//! The handles and names of a log's files, and the steps that sync, replace or close such a file.

use std::ffi::OsStr;
use std::path::Path;
use std::sync::Arc;

use super::segment::SegmentFiles;
use crate::disk::plan::{Parts, Steps};
use crate::disk::{FileId, Place, Step};
use crate::format::names::SegmentFile;
use crate::log::partition::PartitionLog;
use crate::units::{ByteCount, Position};

/// The suffix of a file that replaces another one once it is completely written.
pub(in crate::log) const TEMPORARY_SUFFIX: &str = ".tmp";

impl PartitionLog {
    /// Allocates the handle for a file that a later plan opens.
    pub(in crate::log) fn new_file(&mut self) -> FileId {
        let number = self.files;
        self.files = number.checked_add(1).expect("a log opens fewer than 2^32 files");
        FileId { owner: self.number, number }
    }

    pub(in crate::log) fn new_files(&mut self) -> SegmentFiles {
        SegmentFiles { log: self.new_file(), index: self.new_file(), time_index: self.new_file() }
    }

    /// The directory and name of one of the log's segment files.
    pub(in crate::log) fn place_of(&self, file: SegmentFile) -> Place {
        let name = file.to_string().into_boxed_str();
        Place { directory: self.directory.clone(), name }
    }

    /// The temporary file of [`PartitionLog::check_room`].
    pub(in crate::log) fn room_check_place(&self) -> Place {
        let name = format!("room{TEMPORARY_SUFFIX}").into_boxed_str();
        Place { directory: self.directory.clone(), name }
    }

    /// The steps that sync an existing file which the log does not keep open.
    pub(in crate::log) fn sync_steps(&mut self, name: SegmentFile) -> [Step; 3] {
        let file = self.new_file();
        let place = self.place_of(name);
        [Step::Open { file, place }, Step::Sync { file }, Step::Close { file }]
    }

    /// The [steps that replace](replace_steps) a small file in the log's directory atomically.
    pub(in crate::log) fn replace_steps(&mut self, name: &str, text: Vec<u8>) -> Steps {
        let file = self.new_file();
        replace_steps(file, &self.directory, name, text)
    }

    /// Queues files that a failed or needless plan has left open, so that they get closed.
    pub(in crate::log) fn close_later(&mut self, files: impl Iterator<Item = FileId>) {
        self.to_close.extend(files);
    }
}

/// The steps that replace a small file atomically. They write `text` under a temporary name, sync
/// that file, rename it to `name`, and sync the directory.
pub(in crate::log) fn replace_steps(
    file: FileId,
    directory: &Arc<Path>,
    name: &str,
    text: Vec<u8>,
) -> Steps {
    let temporary_name = format!("{name}{TEMPORARY_SUFFIX}");
    let temporary_place = Place { directory: directory.clone(), name: temporary_name.into() };
    let final_place = Place { directory: directory.clone(), name: name.into() };

    let mut steps = Steps::new();
    steps.push(Step::Create { file, place: temporary_place.clone() });
    // A crash may have left a longer temporary file.
    steps.push(Step::Truncate { file, length: ByteCount(0) });
    if !text.is_empty() {
        steps.push(Step::Write { file, at: Position(0), parts: Parts::from_iter([text.into()]) });
    }
    steps.push(Step::Sync { file });
    steps.push(Step::Rename { from: temporary_place, to: final_place });
    steps.push(Step::SyncDirectory { directory: directory.clone() });
    steps.push(Step::Close { file });
    steps
}

/// The place of a partition's directory itself: its parent directory and its name.
pub(in crate::log) fn place_of_directory(directory: &Path) -> Place {
    let parent = directory.parent().expect("a partition lies in a log directory");
    let name = directory.file_name().and_then(OsStr::to_str).expect("topic names are ASCII");
    Place { directory: parent.into(), name: name.into() }
}

/// The files that these steps open and do not close.
pub(in crate::log) fn opened(steps: &[Step]) -> impl Iterator<Item = FileId> + '_ {
    steps
        .iter()
        .filter_map(|step| match step {
            Step::Open { file, .. } | Step::Create { file, .. } => Some(*file),
            _ => None,
        })
        .filter(|&file| !steps.contains(&Step::Close { file }))
}
