//! Finds the intact records that a standalone server's log does not list, although its folder shows
//! no damage.

use super::repair::{Repair, Repaired};
use super::takeover::continuation::first_epoch_start;
use super::{RemoteError, evidence, failed, losses};
use crate::broker::files::{catalog, remote};
use crate::bucket::Object;
use crate::format::loss_report::{Entry, FILE_NAME, LossKind};
use crate::format::remote::{Manifest, ObjectKind};
use crate::tiered::objects::{ObjectError, Objects};
use crate::units::Offset;

/// The records before the log start that are to be listed again.
pub(super) struct Forgotten {
    /// The objects of the partition.
    pub listing: Vec<Object>,
    /// The last earlier log start that the bucket has recorded.
    pub start: Offset,
}

impl Repair<'_> {
    /// Searches the bucket for records before the log start, if that start came with a restored
    /// folder and no server has moved it. The records there may have been deleted on purpose, so
    /// they come back only if the topic is named, or if the bucket shows that the folder has lost a
    /// catalog.
    pub(super) fn find_forgotten(
        &self,
        done: &mut Repaired,
    ) -> Result<Option<Forgotten>, RemoteError> {
        let Some(objects) = self.objects(&self.name) else { return Ok(None) };
        let Some(start) = self.inherited_start()? else { return Ok(None) };
        let listing = objects.bucket.list(&self.name.prefix())?;
        let bases = evidence::names(&listing).map(|name| name.base);
        let Some(previous) = bases.filter(|base| *base < start).max() else { return Ok(None) };
        let mut earlier_start = None;
        let mut has_lost_catalog = false;
        for base in [previous, start] {
            for Manifest { segment, .. } in manifests_at(objects, &listing, base)? {
                let recorded = first_epoch_start(objects, &segment)?.unwrap_or_default();
                if recorded < start && start <= segment.end {
                    earlier_start = earlier_start.max(Some(recorded));
                    // No deletion before `start` takes this segment out of a catalog.
                    has_lost_catalog |= start < segment.end;
                }
            }
        }
        let Some(earlier_start) = earlier_start else { return Ok(None) };
        if has_lost_catalog || self.options.topics.contains(&self.name.topic) {
            return Ok(Some(Forgotten { listing, start: earlier_start }));
        }
        done.notes.push(format!(
            "the bucket has records before the log start {start}, which may have been deleted on \
             purpose; to serve them again, repair with --topic {}",
            self.name.topic
        ));
        Ok(None)
    }

    /// Adds a note on how to read the records of a lost log, if a new log has reused their offsets.
    pub(super) fn note_replaced_log(&self, done: &mut Repaired) -> Result<(), RemoteError> {
        let Some(objects) = self.objects(&self.name) else { return Ok(()) };
        let lines = losses::read_lines(self.folder, FILE_NAME)?;
        let lines = String::from_utf8_lossy(&lines);
        let is_total = |entry: &Entry| {
            entry.loss.kind == LossKind::Truncated && entry.loss.from == Some(Offset(0))
        };
        let mut entries = lines.lines().filter_map(Entry::parse);
        let Some(total_loss) = entries.rfind(is_total) else { return Ok(()) };
        let Ok(stored) = catalog::read(&self.folder.path) else { return Ok(()) };
        let listed = stored.map(|stored| stored.catalog.segments).unwrap_or_default();
        let start = self.stopped.log_start(self.folder, self.topic.id)?;
        let listing = objects.bucket.list(&self.name.prefix())?;
        let mut names = evidence::names(&listing).filter(|name| start <= name.base);
        let Some(first) = names.find(|name| listed.iter().all(|own| own.id != name.id)) else {
            return Ok(());
        };
        let manifests = manifests_at(objects, &listing, first.base)?;
        let is_replaced = |manifest: &Manifest| {
            manifest.uploaded < total_loss.time && !listed.contains(&manifest.segment)
        };
        if !self.stopped.is_member && manifests.iter().any(is_replaced) {
            done.notes.push(format!(
                "the bucket has the records of a lost log from offset {} on, and this log has used \
                 their offsets again. They are deleted when its log start passes them. To read \
                 them, copy the data directory, remove {} from the copy, run `uringlog remote \
                 repair` on the copy, and serve the copy without a claim",
                first.base, self.folder.name
            ));
        }
        Ok(())
    }

    /// The log start, if it came with a restored folder and no server has moved it since.
    fn inherited_start(&self) -> Result<Option<Offset>, RemoteError> {
        let path = &self.folder.path;
        let start = match catalog::read(path) {
            Ok(Some(stored)) => stored.catalog.log_start,
            Ok(None) => catalog::first_base(path).map_err(failed(path))?.unwrap_or_default(),
            Err(_) => return Ok(None),
        };
        let has_moved = start < self.stopped.log_start(self.folder, self.topic.id)?;
        if self.stopped.is_member || start == Offset(0) || has_moved {
            return Ok(None);
        }
        Ok(remote::is_start_inherited(self.stopped.root.path(), &self.name, start).then_some(start))
    }
}

/// The intact manifests of the segments that begin at `base`.
fn manifests_at(
    objects: Objects<'_>,
    listing: &[Object],
    base: Offset,
) -> Result<Vec<Manifest>, RemoteError> {
    let mut manifests = Vec::new();
    for name in evidence::names(listing) {
        if name.kind != ObjectKind::Manifest || name.base != base {
            continue;
        }
        match objects.manifest(name) {
            Ok(manifest) => manifests.push(manifest),
            Err(ObjectError::Damaged(..)) => {}
            Err(ObjectError::Store(error)) => return Err(error.into()),
        }
    }
    Ok(manifests)
}
