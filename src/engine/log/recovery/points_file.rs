//! The file `durable-points`, which holds the durable points of all partitions.
//!
//! New points are appended to the file. It is rewritten when most of its content is outdated.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::OpenError;
use crate::disk::{Disk, Step};
use crate::format::durable_points::{self, FILE_NAME, Frame, HEAD, RecoveryCheckpoint};
use crate::format::journal::PartitionName;
use crate::log::recovery::files::Files;
use crate::log::segments::file_steps::TEMPORARY_SUFFIX;
use crate::units::{PartitionId, Position, TopicId, u64_of};

/// The file may grow to twice the length that it was rewritten with, plus this many bytes.
const SLACK_BYTES: u64 = 256 << 10;
/// At most this many bytes of the file are read.
const BYTES_MAX: u64 = 1 << 28;

/// The points that are kept for a partition. The first is the newest point, which is valid after
/// the process is killed. If its indexes were not synced, it is followed by the newest point that
/// is valid after a power cut.
pub type KeptCheckpoints = Vec<Arc<RecoveryCheckpoint>>;

/// The file `durable-points`, and its points in memory.
#[derive(Debug)]
pub struct CheckpointFile {
    owner: u32,
    root: Arc<Path>,
    points: BTreeMap<PartitionName, KeptCheckpoints>,
    /// The positions that may be appended to, from the end of the file to its maximum length. The
    /// range is empty until this process has rewritten the file, because the end may be torn.
    room: Range<u64>,
}

impl CheckpointFile {
    /// Starts without any point. `owner` is a number that no log of the disk has, and `root` is the
    /// data directory.
    pub fn new(owner: u32, root: Arc<Path>) -> CheckpointFile {
        CheckpointFile { owner, root, points: BTreeMap::new(), room: 0..0 }
    }

    /// Reads the file, if there is one. A file of an unknown version is renamed instead, and its
    /// new name is returned.
    ///
    /// # Errors
    /// A disk operation failed.
    pub fn load(&mut self, disk: &mut dyn Disk) -> Result<Option<String>, OpenError> {
        self.with_files(disk, CheckpointFile::read_or_rename)
    }

    fn read_or_rename(&mut self, files: &mut Files<'_>) -> Result<Option<String>, OpenError> {
        let listing = files.list()?;
        let Some(file_entry) = listing.iter().find(|entry| entry.name == FILE_NAME) else {
            return Ok(None);
        };
        let bytes = files.read_range(FILE_NAME, 0, file_entry.length.0.min(BYTES_MAX))?;
        if let Some(frames) = durable_points::frames(&bytes) {
            for frame in frames {
                self.apply(frame);
            }
            return Ok(None);
        }

        // The file is of an unknown version.
        let mut names = (1_u64..).map(|number| format!("{FILE_NAME}.unknown-{number}"));
        let is_unused = |name: &String| listing.iter().all(|entry| entry.name != *name);
        let new_name = names.find(is_unused).expect("there are more numbers than files");
        files.rename(FILE_NAME, &new_name)?;
        Ok(Some(new_name))
    }

    /// The points of all partitions.
    pub fn points(&self) -> &BTreeMap<PartitionName, KeptCheckpoints> {
        &self.points
    }

    /// Forgets the partitions for which `is_kept` is false. The file keeps their points until it is
    /// next rewritten.
    pub fn retain(&mut self, is_kept: impl Fn(&PartitionName) -> bool) {
        self.points.retain(|name, _| is_kept(name));
    }

    /// Forgets the points of a topic's partitions, without visiting those of other topics.
    pub fn forget_topic(&mut self, topic: TopicId) {
        let first = PartitionName { topic, partition: PartitionId(0) };
        let last = PartitionName { topic, partition: PartitionId(u32::MAX) };
        // The iterator removes only the entries that it yields.
        for removed in self.points.extract_if(first..=last, |_, _| true) {
            drop(removed);
        }
    }

    /// Adds frames (each a partition's name and its newest point) to the file, and syncs the file
    /// if any of them has to survive a power cut.
    ///
    /// # Errors
    /// A disk operation failed. The next call rewrites the file, including these frames.
    pub fn write(&mut self, disk: &mut dyn Disk, frames: Vec<Frame>) -> Result<(), OpenError> {
        let needs_sync = frames.iter().any(must_survive_power_cut);
        let mut bytes = Vec::new();
        for frame in frames {
            let (name, point) = &frame;
            durable_points::put(&mut bytes, *name, point.as_deref());
            self.apply(frame);
        }

        // `self.room` stays empty if this write fails, which may leave a torn end.
        let room = std::mem::take(&mut self.room);
        let new_end = room.start + u64_of(bytes.len());
        self.with_files(disk, |this, files| {
            if new_end >= room.end {
                return this.rewrite(files);
            }
            let file = files.open(FILE_NAME)?;
            files.write(file, Position(room.start), bytes.into())?;
            if needs_sync {
                files.step(Step::Sync { file })?;
            }
            this.room = new_end..room.end;
            Ok(())
        })
    }

    fn rewrite(&mut self, files: &mut Files<'_>) -> Result<(), OpenError> {
        let mut bytes = HEAD.to_vec();
        for (name, points) in &self.points {
            // In the file, a partition's newest point comes last.
            for point in points.iter().rev() {
                durable_points::put(&mut bytes, *name, Some(point));
            }
        }
        let length = u64_of(bytes.len());

        // A copy of the data directory may have left a temporary file that is read-only, or a link.
        files.remove(&format!("{FILE_NAME}{TEMPORARY_SUFFIX}"))?;
        files.replace(FILE_NAME, bytes)?;
        self.room = length..2 * length + SLACK_BYTES;
        Ok(())
    }

    /// Updates the points in memory. A frame without a point voids all points of its partition.
    fn apply(&mut self, frame: Frame) {
        let (name, point) = frame;
        let Some(point) = point else {
            self.points.remove(&name);
            return;
        };
        let points = self.points.entry(name).or_default();
        // An older point is still needed only if it survives a power cut and the new one does not.
        points.retain(|older_point| older_point.is_indexed && !point.is_indexed);
        points.insert(0, point);
    }

    /// Runs `work` on the data directory, and afterwards closes the files that it has left open.
    fn with_files<T>(
        &mut self,
        disk: &mut dyn Disk,
        work: impl FnOnce(&mut CheckpointFile, &mut Files<'_>) -> T,
    ) -> T {
        let mut files = Files::new(disk, self.root.clone(), self.owner);
        let outcome = work(self, &mut files);
        files.abandon();
        outcome
    }
}

/// Whether a frame voids a partition's points, or has a point whose indexes are synced.
fn must_survive_power_cut(frame: &Frame) -> bool {
    let (_, point) = frame;
    point.as_ref().is_none_or(|point| point.is_indexed)
}
