//! Decides whether a log's unsynced tail is served at once and synced in the background. In the
//! page-cache mode no producer has waited for the device, so a start need not wait either.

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

/// The largest log without a durable point whose sync is deferred. Deferring rewrites the whole
/// tail, and a larger log was probably written by another program and is already on the device.
const YOUNG_BYTES_MAX: u64 = 8 << 20;

impl Recovery<'_> {
    /// Returns where the unsynced tail begins in the last segment, or `None` if its sync must not
    /// be deferred.
    ///
    /// Deferring needs writable files, because the tail is written again. It also needs proof that
    /// no truncation is unsynced. Recovery announces a truncation by setting the modification time
    /// of the `.index` to `CUT_SIGN_MS`. Only a file's owner may set that time, so a missing sign
    /// is proof only if this process can set the time.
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
            None if self.is_young(files, base, seen)? => Target::base_of(base),
            _ => return Ok(None),
        };
        let names = names(base, Seen { has_snapshot: false, ..*seen });
        let index = SegmentFile::new(base, FileKind::Index).to_string();
        Ok((files.are_writable(&names)? && files.date(&index, self.now.0)?).then_some(from))
    }

    /// Whether the log is new and small, and the server was killed before its first durable point.
    fn is_young(
        &self,
        files: &mut Files<'_>,
        base: Offset,
        seen: &Seen,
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
