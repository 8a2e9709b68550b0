//! The file of all partitions' points: appended to, and written anew when most of it is outdated.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use crate::disk::{Disk, Step};
use crate::format::durable_points::{self, FILE_NAME, Frame, HEAD, RecoveryCheckpoint};
use crate::format::journal::PartitionName;
use crate::log::OpenError;
use crate::log::housekeeping::TEMPORARY_SUFFIX;
use crate::log::recovery::files::Files;
use crate::units::{PartitionId, Position, TopicId, u64_of};

/// The file may grow to twice what it was written with, and so much more.
const SLACK_BYTES: u64 = 256 << 10;
/// No more of it is read.
const BYTES_MAX: u64 = 1 << 28;

/// A partition's newest point, which holds after a kill; and if its indexes were not synced, behind
/// it the newest one that holds after a power cut.
pub type KeptCheckpoints = Vec<Arc<RecoveryCheckpoint>>;

/// `durable-points`, and what it says.
#[derive(Debug)]
pub struct CheckpointFile {
    owner: u32,
    root: Arc<Path>,
    points: BTreeMap<PartitionName, KeptCheckpoints>,
    /// From its end to where it may grow. Empty until this process has written it whole: nothing
    /// is appended to an end that may be torn.
    room: std::ops::Range<u64>,
}

impl CheckpointFile {
    /// Knows no point yet. `owner` is a number that no log of the disk has.
    pub fn new(owner: u32, root: Arc<Path>) -> CheckpointFile {
        CheckpointFile { owner, root, points: BTreeMap::new(), room: 0..0 }
    }

    /// Reads the file, if there is one. One of another version is put aside; returns its new name.
    ///
    /// # Errors
    /// The disk's.
    pub fn load(&mut self, disk: &mut dyn Disk) -> Result<Option<String>, OpenError> {
        self.with_files(disk, |this, files| {
            let listed = files.list()?;
            let Some(entry) = listed.iter().find(|it| it.name == FILE_NAME) else {
                return Ok(None);
            };
            let bytes = files.read_range(FILE_NAME, 0, entry.length.0.min(BYTES_MAX))?;
            if let Some(frames) = durable_points::frames(&bytes) {
                frames.for_each(|frame| this.take(frame));
                return Ok(None);
            }
            let mut names = (1_u64..).map(|number| format!("{FILE_NAME}.unknown-{number}"));
            let free = names.find(|name| listed.iter().all(|it| it.name != *name));
            let free = free.expect("there are more numbers than files");
            files.rename(FILE_NAME, &free).map(|()| Some(free))
        })
    }

    /// All points.
    pub fn points(&self) -> &BTreeMap<PartitionName, KeptCheckpoints> {
        &self.points
    }

    /// Forgets other partitions; the file follows when it is next written anew.
    pub fn retain(&mut self, stays: impl Fn(&PartitionName) -> bool) {
        self.points.retain(|name, _| stays(name));
    }

    /// Forgets the points of a topic's partitions, without looking at those of others.
    pub fn forget_topic(&mut self, topic: TopicId) {
        let name = |number| PartitionName { topic, partition: PartitionId(number) };
        self.points.extract_if(name(0)..=name(u32::MAX), |_, _| true).for_each(drop);
    }

    /// Adds frames, durably where they are to hold after a power cut.
    ///
    /// # Errors
    /// The disk's; the next write makes up for it.
    pub fn write(&mut self, disk: &mut dyn Disk, frames: Vec<Frame>) -> Result<(), OpenError> {
        let is_lasting = frames.iter().any(|it| it.1.as_ref().is_none_or(|it| it.is_indexed));
        let mut bytes = Vec::new();
        for frame in frames {
            durable_points::put(&mut bytes, frame.0, frame.1.as_deref());
            self.take(frame);
        }
        let room = std::mem::take(&mut self.room);
        let end = room.start + u64_of(bytes.len());
        self.with_files(disk, |this, files| {
            if room.end <= end {
                return this.write_anew(files);
            }
            let file = files.open(FILE_NAME)?;
            files.write(file, Position(room.start), bytes.into())?;
            if is_lasting {
                files.step(Step::Sync { file })?;
            }
            this.room = end..room.end;
            Ok(())
        })
    }

    fn write_anew(&mut self, files: &mut Files<'_>) -> Result<(), OpenError> {
        let mut bytes = HEAD.to_vec();
        for (name, kept) in &self.points {
            kept.iter().rev().for_each(|point| durable_points::put(&mut bytes, *name, Some(point)));
        }
        let length = u64_of(bytes.len());
        // What a copy has left under that name may be read-only, or a link.
        files.remove(&format!("{FILE_NAME}{TEMPORARY_SUFFIX}"))?;
        files.replace(FILE_NAME, bytes)?;
        self.room = length..2 * length + SLACK_BYTES;
        Ok(())
    }

    fn take(&mut self, (name, point): Frame) {
        let Some(point) = point else { return drop(self.points.remove(&name)) };
        let kept = self.points.entry(name).or_default();
        kept.retain(|older| older.is_indexed && !point.is_indexed);
        kept.insert(0, point);
    }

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
