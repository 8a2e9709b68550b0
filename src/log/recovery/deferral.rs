//! Whether a tail is served from the page cache, and synced in the background. A start in the
//! page-cache tier need not wait for the device, as no producer did.

use super::Recovery;
use super::checkpoint_validation::Proven;
use super::directory::{Directory, Seen};
use super::files::Files;
use super::formats::begins_as_segment;
use super::report::OpenError;
use super::segments::names;
use super::walk::Window;
use crate::format::durable_points::RecoveryCheckpoint;
use crate::format::names::{FileKind, SegmentFile};
use crate::log::partition::Target;
use crate::log::segment::Largest;
use crate::units::Offset;

/// A tail is written back as it is checked. A longer log without a point is probably another
/// program's, and on the device already.
const YOUNG_BYTES_MAX: u64 = 8 << 20;

impl Recovery<'_> {
    /// Where such a tail begins, in the last segment. A log that is read-only can't be written
    /// back, and only the owner of the files could have left the sign of a cut.
    pub(super) fn deferred_tail(
        &self,
        files: &mut Files<'_>,
        directory: &Directory,
        proven: Option<&Proven>,
    ) -> Result<Option<Target>, OpenError> {
        let last = directory.segments.last_key_value();
        let Some((&base, seen)) = last.filter(|it| self.start.may_defer && !it.1.has_cut_sign)
        else {
            return Ok(None);
        };
        let from = match proven {
            Some(it) if it.knows_sealed && it.point.segment == base => target_of(&it.point),
            None if self.is_young(files, (base, seen))? => Target::base_of(base),
            _ => return Ok(None),
        };
        let names = names(base, Seen { has_snapshot: false, ..*seen });
        let index = SegmentFile::new(base, FileKind::Index).to_string();
        Ok((files.are_writable(&names)? && files.date(&index, self.now.0)?).then_some(from))
    }

    /// Whether a log was killed before its first point: nothing of it is known to be durable.
    fn is_young(
        &self,
        files: &mut Files<'_>,
        (base, seen): (Offset, &Seen),
    ) -> Result<bool, OpenError> {
        let known = [Some(base), self.how.recovery_point, self.how.log_start];
        let is_new = self.points.is_empty() && known.into_iter().flatten().all(|it| it.0 == 0);
        if !is_new || seen.index_bytes.is_none() || YOUNG_BYTES_MAX < seen.log_bytes.0 {
            return Ok(false);
        }
        let file = files.open(&SegmentFile::new(base, FileKind::Log).to_string())?;
        let is_segment = begins_as_segment(files, &mut Window::new(file, seen.log_bytes), base)?;
        files.close(file).map(|()| is_segment)
    }
}

fn target_of(point: &RecoveryCheckpoint) -> Target {
    let RecoveryCheckpoint { segment, next, at, largest: (timestamp, offset), .. } = *point;
    Target { next, segment, at, largest: Largest { timestamp, offset } }
}
