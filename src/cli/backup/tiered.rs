//! The part of a partition that is in a bucket. A backup has its catalog, and not its records.

use std::ops::Range;
use std::path::Path;

use super::error::{BackupError, failed};
use super::manifest::Manifest;
use super::source::{Partition, SmallFile};
use super::{Job, inventory};
use crate::broker::files::checkpoints::{PartitionKey, PartitionReport};
use crate::broker::files::directory::{sync_directory, topic_id_in};
use crate::broker::files::foreign_start::noted_start;
use crate::broker::files::{catalog, remote, remote_guard, tiered};
use crate::bucket::Location;
use crate::format::checkpoint::{self, EPOCHS_NAME};
use crate::format::names::{FileKind, SegmentFile};
use crate::format::producer_snapshot;
use crate::format::remote::{
    CATALOG_NAME, Catalog, CatalogError, RemotePartition, RemoteSegment, SegmentId,
};
use crate::units::{ByteCount, Offset, Timestamp};

/// The tiered prefix that a backup or a restored directory needs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Dependency {
    /// `None` if the directory does not name it.
    pub location: Option<Location>,
}

/// A partition's references to the bucket.
#[derive(Default)]
pub struct Remote {
    /// The base offsets of the listed segments; `None` if there are none.
    pub bases: Option<Range<u64>>,
    /// The segments that only the bucket has; `None` if there are none.
    pub evicted: Option<Catalog>,
    /// The catalog, and the producers' state at the first local segment.
    pub files: Vec<SmallFile>,
}

impl Dependency {
    pub(super) fn of(root: &Path) -> Dependency {
        Dependency { location: remote::location(root) }
    }

    /// A restored directory needs a claim even if it has no segment in the bucket yet.
    pub(super) fn of_restored(root: &Path, has_catalogs: bool) -> Option<Dependency> {
        Some(Dependency::of(root)).filter(|it| has_catalogs || it.location.is_some())
    }
}

/// Takes the catalog in `folder`, and lowers the partition's log start from the local start to the
/// true one, which is `start` or later. Without a sound catalog the backup still has that start, so
/// a restored server refuses the partition until `remote repair` has rebuilt the catalog.
pub fn take_catalog(
    job: &Job<'_>,
    partition: &mut Partition,
    folder: &Path,
    start: Offset,
) -> Result<(), BackupError> {
    let first = partition.segments[0].base;
    let Some(file) = SmallFile::read(folder, CATALOG_NAME)? else { return Ok(()) };
    match Catalog::decode(&file.bytes).and_then(|it| fitted(it, partition, start)) {
        Ok(catalog) => {
            let Some(oldest) = catalog.segments.first() else { return Ok(()) };
            partition.log_start = catalog.log_start;
            partition.remote = Remote {
                bases: Some(oldest.base.0..catalog.end.0),
                evicted: evicted(&catalog, first),
                files: vec![SmallFile { bytes: catalog.encode(), ..file }],
            };
        }
        Err(error) => lack_catalog(job, partition, start, &error.to_string())?,
    }
    let name = SegmentFile::new(first, FileKind::Snapshot).to_string();
    match SmallFile::read(folder, &name)?.filter(|it| producer_snapshot::decode(&it.bytes).is_ok())
    {
        Some(snapshot) => partition.remote.files.push(snapshot),
        None if partition.log_start < first => job.warn(format!(
            "{} is missing or damaged, so a restored server forgets the producers whose batches \
             are all in the bucket",
            partition.folder.join(name).display()
        )),
        None => {}
    }
    Ok(())
}

/// Handles a partition whose offsets from `start` on are in the bucket, and in no sound catalog.
pub fn lack_catalog(
    job: &Job<'_>,
    partition: &mut Partition,
    start: Offset,
    why: &str,
) -> Result<(), BackupError> {
    partition.log_start = start;
    partition.remote.bases = Some(0..partition.segments[0].base.0);
    job.damage(format!("{}: {why}", partition.folder.display()))
}

/// Keeps the true start of a refused partition whose catalog is gone. A restored server would
/// otherwise start at the first local segment, and delete the objects before it.
pub fn keep_true_start(job: &Job<'_>, partition: &mut Partition) {
    let first = partition.segments[0].base;
    let copy = catalog::offset_copy(&partition.folder);
    let copied =
        copy.filter(|copy| Some(copy.topic) == partition.topic_id).map(|copy| copy.log_start);
    let noted = noted_start(&partition.folder);
    let start = copied.max(noted).unwrap_or_default();
    let root = &job.options.directory;
    let has_bucket = remote_guard::exists(root) || remote::location(root).is_some();
    if partition.remote.bases.is_none() && start < first && has_bucket {
        partition.log_start = start;
        partition.remote.bases = Some(0..first.0);
    }
}

/// Removes the leader epochs of a tiered folder without a catalog, if they cover only its local
/// batches. Recovery rebuilds lost epochs in that way. A server would conclude that the records
/// from `log_start` on have expired, and delete their objects.
pub fn drop_misleading_epochs(folder: &Path, log_start: Offset) -> Result<(), BackupError> {
    let first = catalog::first_base(folder).map_err(failed("read", folder))?.unwrap_or_default();
    let lacks_records = log_start < first && !folder.join(CATALOG_NAME).exists();
    let path = folder.join(EPOCHS_NAME);
    if lacks_records && path.exists() && noted_start(folder).is_none_or(|noted| first <= noted) {
        std::fs::remove_file(&path).map_err(failed("remove", &path))?;
        sync_directory(folder)?;
    }
    Ok(())
}

/// Applies [`drop_misleading_epochs`] to the copy of a backup, which an earlier release may have
/// written.
pub fn drop_all_misleading_epochs(root: &Path, manifest: &Manifest) -> Result<(), BackupError> {
    for (name, entry) in &manifest.partitions {
        let folder = root.join(name);
        if entry.remote.is_some() && folder.is_dir() {
            drop_misleading_epochs(&folder, Offset(entry.log_start))?;
        }
    }
    Ok(())
}

/// The copy of a killed server's folder lacks the segments before `first`, for which a tiered log
/// would be refused. This writes a catalog that stands for them during the copy's recovery.
pub fn write_placeholder(
    key: &PartitionKey,
    copy: &Path,
    first: Offset,
) -> Result<(), BackupError> {
    let Some(topic_id) = topic_id_in(copy) else { return Ok(()) };
    let name = RemotePartition { topic: key.0.clone(), topic_id, partition: key.1 };
    let mut catalog = Catalog::new(name, Offset(0));
    let path = copy.join(CATALOG_NAME);
    let epochs = SmallFile::read(copy, EPOCHS_NAME)?;
    catalog.epochs =
        epochs.and_then(|it| checkpoint::parse_epochs(&it.bytes).ok()).unwrap_or_default();
    catalog.push(RemoteSegment {
        id: SegmentId::default(),
        base: Offset(0),
        end: first,
        size: ByteCount(0),
        max_timestamp: Timestamp(i64::MAX),
        index_bytes: [0; 5],
    });
    std::fs::write(&path, catalog.encode()).map_err(failed("write", &path))
}

/// Gives each partition of a tiered topic a checkpointed log start. A server would otherwise
/// conclude that the records before the first segment are in a bucket, and their catalog lost.
pub fn add_log_starts(
    stage: &Path,
    reports: &mut [PartitionReport],
    start_of: impl Fn(&PartitionKey) -> Offset,
) {
    let image = std::cell::LazyCell::new(|| inventory::image_in(stage));
    for report in reports.iter_mut().filter(|it| it.log_start.is_none()) {
        let is_tiered = || {
            let topic = image.as_ref().and_then(|it| it.topic(report.key.0.as_str()));
            topic.is_some_and(|it| tiered::switch(&it.overrides).is_some())
        };
        report.log_start = Some(start_of(&report.key)).filter(|it| Offset(0) < *it && is_tiered());
    }
}

/// The part of a catalog that lies before the first local segment.
fn evicted(catalog: &Catalog, first: Offset) -> Option<Catalog> {
    if first <= catalog.log_start {
        return None;
    }
    let mut evicted = catalog.clone();
    evicted.truncate(first);
    Some(evicted)
}

/// Applies the checks of a recovery, and drops the segments before `start`.
fn fitted(mut catalog: Catalog, of: &Partition, start: Offset) -> Result<Catalog, CatalogError> {
    let name = &catalog.partition;
    let first = of.segments[0].base;
    if Some(name.topic_id) != of.topic_id || name.partition != of.key.1 {
        return Err(CatalogError::Foreign);
    }
    let is_outdated = catalog.end < first && Some(first) <= noted_start(&of.folder);
    catalog.advance_log_start(if is_outdated { first } else { start });
    match catalog.end.max(catalog.log_start) < first {
        true => Err(CatalogError::Gap(catalog.end, first)),
        false => Ok(catalog),
    }
}
