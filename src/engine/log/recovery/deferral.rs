//! Decides whether a log's unsynced tail is served at once and synced in the background. In the
//! page-cache mode no producer has waited for the device, so a start need not wait either.

use super::Recovery;
use super::directory::{Directory, ListedSegment};
use super::files::Files;
use super::formats::begins_as_segment;
use super::point_validation::ValidatedPoint;
use super::report::OpenError;
use super::walk::Window;
use crate::format::durable_points::RecoveryCheckpoint;
use crate::format::names::{FileKind, SegmentFile};
use crate::log::segments::boundaries::Target;
use crate::log::segments::segment::Largest;
use crate::units::Offset;

/// The largest log whose sync is deferred although it has no durable point (a record of the log's
/// state at a sync). Deferring rewrites the whole tail, and a larger log was probably written by
/// another program and is already on the device.
const NEW_LOG_BYTES_MAX: u64 = 8 << 20;

impl Recovery<'_> {
    /// Returns where the unsynced tail begins in the last segment, or `None` if its sync must not
    /// be deferred.
    ///
    /// Deferring needs writable files, because the tail is written again. It also needs proof that
    /// no truncation is unsynced. Recovery announces a truncation with a sign: it sets the
    /// modification time of the `.index` to `TRUNCATION_MTIME_MS`. Only a file's owner may set that
    /// time, so a missing sign is proof only if this process can set the time.
    pub(super) fn deferred_tail(
        &self,
        files: &mut Files<'_>,
        directory: &Directory,
        validated: Option<&ValidatedPoint>,
    ) -> Result<Option<Target>, OpenError> {
        let Some((&base, segment)) = directory.segments.last_key_value() else { return Ok(None) };
        if !self.parameters.may_defer_sync || segment.has_truncation_sign {
            return Ok(None);
        }

        let tail_start = match validated {
            Some(validated) if validated.covers_sealed && validated.point.segment == base => {
                target_of(&validated.point)
            }
            None if self.is_new_and_small(files, base, segment)? => Target::base_of(base),
            _ => return Ok(None),
        };

        if !files.are_writable(&segment.log_and_index_names(base))? {
            return Ok(None);
        }
        let index_name = SegmentFile::new(base, FileKind::Index).to_string();
        let can_set_time = files.set_modified(&index_name, self.now.0)?;
        Ok(can_set_time.then_some(tail_start))
    }

    /// Whether the log is new and small, and the server was killed before its first durable point.
    fn is_new_and_small(
        &self,
        files: &mut Files<'_>,
        base: Offset,
        segment: &ListedSegment,
    ) -> Result<bool, OpenError> {
        let is_zero_or_unknown = |offset: Option<Offset>| matches!(offset, None | Some(Offset(0)));
        let is_new = self.points.is_empty()
            && base == Offset(0)
            && is_zero_or_unknown(self.opening.recovery_point)
            && is_zero_or_unknown(self.opening.log_start);
        if !is_new || segment.index_bytes.is_none() || segment.log_bytes.0 > NEW_LOG_BYTES_MAX {
            return Ok(false);
        }

        let file = files.open(&SegmentFile::new(base, FileKind::Log).to_string())?;
        let mut window = Window::new(file, segment.log_bytes);
        let is_segment = begins_as_segment(files, &mut window, base)?;
        files.close(file)?;
        Ok(is_segment)
    }
}

/// Returns the place in the log at which a durable point lies.
fn target_of(point: &RecoveryCheckpoint) -> Target {
    let (timestamp, offset) = point.largest;
    let largest = Largest { timestamp, offset };
    Target { next: point.next, segment: point.segment, at: point.at, largest }
}
