//! Loads and unloads sealed segments. A segment is *loaded* while its `.log` is open.

use super::locate::Located;
use crate::disk::plan::Steps;
use crate::disk::{DiskError, FileId, Finished, Lane, Plan, Step};
use crate::format::names::FileKind;
use crate::log::partition::PartitionLog;
use crate::log::segments::file_steps::opened;
use crate::log::segments::segment::place;
use crate::units::Offset;

impl PartitionLog {
    /// Returns `None` if the sealed segment with this index can be read now. Otherwise it returns
    /// [`Located::Load`] with a plan that loads the segment, or [`Located::Loading`].
    pub(super) fn ensure_loaded(&mut self, number: usize) -> Option<Located> {
        let segment = &self.sealed[number];
        if segment.log.is_some() {
            return None;
        }
        if segment.is_loading || self.is_swapping(segment.base) {
            return Some(Located::Loading);
        }

        let base = segment.base;
        let file = self.new_file();
        let open = Step::Open { file, place: place(&self.directory, base, FileKind::Log) };
        self.sealed[number].is_loading = true;
        let tag = self.tag(Lane::Read, base.0);
        Some(Located::Load(Plan { tag, steps: Steps::from_iter([open]) }))
    }

    /// Applies the outcome of a plan from [`PartitionLog::ensure_loaded`]. Returns the error for
    /// the read that has waited, if there is one.
    pub(in crate::log) fn complete_load(&mut self, finished: Finished) -> Option<DiskError> {
        let Finished { plan, result } = finished;
        let file = if result.is_ok() { opened(&plan.steps).next() } else { None };
        let Some(number) = self.sealed_number_of_base(Offset(plan.tag.number)) else {
            // Retention has deleted the segment meanwhile.
            self.close_later(file.into_iter());
            return None;
        };
        let segment = &mut self.sealed[number];
        segment.is_loading = false;
        segment.log = segment.log.or(file);
        result.err().map(|failure| failure.error)
    }

    /// Drops the indexes of a flushed segment from memory. Its `.log` stays open.
    pub fn drop_indexes(&mut self, segment: Offset) {
        let Some(number) = self.sealed_number_of_base(segment) else { return };
        let sealed = &mut self.sealed[number];
        if sealed.unflushed.is_none() {
            sealed.indexes = None;
        }
    }

    /// Drops a sealed segment's indexes from memory, and returns the plan that closes its `.log`.
    /// Returns `None` if that file is not open, or if the segment is unflushed or being loaded.
    pub fn unload(&mut self, segment: Offset) -> Option<Plan> {
        let number = self.sealed_number_of_base(segment)?;
        let sealed = &mut self.sealed[number];
        if sealed.unflushed.is_some() || sealed.is_loading {
            return None;
        }
        sealed.indexes = None;
        let file = sealed.log.take()?;
        sealed.earlier_log = Some(file);
        let steps = Steps::from_iter([Step::Close { file }]);
        Some(Plan { tag: self.tag(Lane::Read, u64::MAX), steps })
    }

    /// The handle that a sealed segment's `.log` had before [`PartitionLog::unload`].
    pub(crate) fn earlier_log(&self, segment: Offset) -> Option<FileId> {
        self.sealed[self.sealed_number_of_base(segment)?].earlier_log
    }
}
