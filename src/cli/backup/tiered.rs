//! The part of a tiered partition that is in a bucket.
//!
//! A backup does not copy those records. It has only the partition's *catalog*, the file that lists
//! the segments in the bucket. The *true start* of such a log lies before its first local segment.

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
use crate::broker::metadata::image::Image;
use crate::bucket::Location;
use crate::format::checkpoint::{self, EPOCHS_NAME};
use crate::format::names::{FileKind, SegmentFile};
use crate::format::remote::{
    CATALOG_NAME, Catalog, CatalogError, RemotePartition, RemoteSegment, SegmentId,
};
use crate::units::{ByteCount, Offset, Timestamp};

/// The prefix in a bucket with the tiered segments that a backup or a restored directory needs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Dependency {
    /// `None` if the directory does not name the prefix.
    pub location: Option<Location>,
}

/// A partition's references to the bucket.
#[derive(Default)]
pub struct TieredPart {
    /// The base offsets of the segments in the catalog; `None` if there are none.
    pub bases: Option<Range<u64>>,
    /// The segments that only the bucket has; `None` if there are none.
    pub evicted: Option<Catalog>,
    /// The catalog.
    pub catalog: Option<SmallFile>,
}

impl Dependency {
    pub(super) fn of(root: &Path) -> Dependency {
        Dependency { location: remote::location(root) }
    }

    /// A restored directory that names a prefix has to claim it, even if the prefix has no segments
    /// yet.
    pub(super) fn of_restored(root: &Path, has_catalogs: bool) -> Option<Dependency> {
        let dependency = Dependency::of(root);
        let is_needed = has_catalogs || dependency.location.is_some();
        is_needed.then_some(dependency)
    }
}

/// Adds the catalog in `folder` to the partition, and lowers the partition's log start to the true
/// start, which is `start` or later.
///
/// If the catalog is damaged, the log start is lowered all the same. A restored server then refuses
/// the partition until `remote repair` has rebuilt the catalog.
pub fn take_catalog(
    job: &Job<'_>,
    partition: &mut Partition,
    folder: &Path,
    start: Offset,
) -> Result<(), BackupError> {
    let first_local = partition.segments[0].base;
    let Some(file) = SmallFile::read(folder, CATALOG_NAME)? else { return Ok(()) };
    match decode_catalog(&file.bytes, partition, start) {
        Ok(catalog) => {
            let Some(oldest) = catalog.segments.first() else { return Ok(()) };
            partition.log_start = catalog.log_start;
            partition.remote = TieredPart {
                bases: Some(oldest.base.0..catalog.end.0),
                evicted: evicted(&catalog, first_local),
                catalog: Some(SmallFile { bytes: catalog.encode(), ..file }),
            };
        }
        Err(error) => report_unusable_catalog(job, partition, start, &error.to_string())?,
    }

    if partition.first_snapshot.is_none() && partition.log_start < first_local {
        let snapshot_name = SegmentFile::new(first_local, FileKind::Snapshot).to_string();
        job.warn(format!(
            "{} is missing or damaged, so a restored server forgets the producers whose batches \
             are all in the bucket",
            partition.folder.join(snapshot_name).display()
        ));
    }
    Ok(())
}

/// Reports the damage of a partition whose records from `start` on are in the bucket, while its
/// catalog is missing or damaged. The backup keeps `start` as the log start.
pub fn report_unusable_catalog(
    job: &Job<'_>,
    partition: &mut Partition,
    start: Offset,
    reason: &str,
) -> Result<(), BackupError> {
    partition.log_start = start;
    partition.remote.bases = Some(0..partition.segments[0].base.0);
    job.report_damage(format!("{}: {reason}", partition.folder.display()))
}

/// Keeps the true start of a partition that a server refuses because its catalog is gone. A
/// restored server would otherwise start the log at the first local segment, and delete the earlier
/// objects.
pub fn keep_true_start(job: &Job<'_>, partition: &mut Partition) {
    let first_local = partition.segments[0].base;
    // Two other files of the folder may know the start.
    let start_in_offset_copy = catalog::offset_copy(&partition.folder)
        .filter(|copy| Some(copy.topic) == partition.topic_id)
        .map(|copy| copy.log_start);
    let start = start_in_offset_copy.max(noted_start(&partition.folder)).unwrap_or_default();

    let root = &job.options.directory;
    let has_bucket = remote_guard::exists(root) || remote::location(root).is_some();
    if partition.remote.bases.is_none() && start < first_local && has_bucket {
        partition.log_start = start;
        partition.remote.bases = Some(0..first_local.0);
    }
}

/// Removes the leader epochs of a tiered folder without a catalog, if they cover only its local
/// batches. Recovery writes such a file when it rebuilds lost epochs. From that file, a server
/// would conclude that the tiered records from `log_start` on have expired, and delete their
/// objects.
pub fn drop_misleading_epochs(folder: &Path, log_start: Offset) -> Result<(), BackupError> {
    let first_local = catalog::first_base(folder).map_err(failed("read", folder))?;
    let first_local = first_local.unwrap_or_default();
    let lacks_catalog = log_start < first_local && !folder.join(CATALOG_NAME).exists();
    let path = folder.join(EPOCHS_NAME);
    if !lacks_catalog || !path.exists() {
        return Ok(());
    }

    let covers_tiered_records = noted_start(folder).is_some_and(|start| start < first_local);
    if !covers_tiered_records {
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

/// The copy of a killed server's folder lacks the segments before `first_base`, and recovery
/// refuses a tiered log that lacks segments. This writes a catalog that claims to have the missing
/// range. The catalog serves only the recovery of the copy.
pub fn write_placeholder(
    (topic, partition): &PartitionKey,
    copy: &Path,
    first_base: Offset,
) -> Result<(), BackupError> {
    let Some(topic_id) = topic_id_in(copy) else { return Ok(()) };
    let name = RemotePartition { topic: topic.clone(), topic_id, partition: *partition };
    let mut catalog = Catalog::new(name, Offset(0));
    let epochs_file = SmallFile::read(copy, EPOCHS_NAME)?;
    let epochs = epochs_file.and_then(|file| checkpoint::parse_epochs(&file.bytes).ok());
    catalog.epochs = epochs.unwrap_or_default();
    catalog.push(RemoteSegment {
        id: SegmentId::default(),
        base: Offset(0),
        end: first_base,
        size: ByteCount(0),
        max_timestamp: Timestamp(i64::MAX),
        index_bytes: [0; 5],
    });

    let path = copy.join(CATALOG_NAME);
    std::fs::write(&path, catalog.encode()).map_err(failed("write", &path))
}

/// Whether the configs of the partition's topic turn tiering on.
pub fn is_tiered(image: Option<&Image>, (topic_name, _): &PartitionKey) -> bool {
    let topic = image.and_then(|image| image.topic(topic_name.as_str()));
    topic.is_some_and(|topic| tiered::switch(&topic.overrides).is_some())
}

/// Gives each partition of a tiered topic a checkpointed log start. A server would otherwise
/// conclude that the records before the first segment are in a bucket, and that their catalog is
/// lost.
pub fn add_log_starts(
    stage: &Path,
    reports: &mut [PartitionReport],
    start_of: impl Fn(&PartitionKey) -> Offset,
) {
    let image = std::cell::LazyCell::new(|| inventory::image_in(stage));
    for report in reports.iter_mut().filter(|report| report.log_start.is_none()) {
        let start = start_of(&report.key);
        if start > Offset(0) && is_tiered(image.as_ref(), &report.key) {
            report.log_start = Some(start);
        }
    }
}

/// The part of a catalog that lies before the first local segment.
fn evicted(catalog: &Catalog, first_local: Offset) -> Option<Catalog> {
    if first_local <= catalog.log_start {
        return None;
    }
    let mut evicted = catalog.clone();
    evicted.truncate(first_local);
    Some(evicted)
}

/// Decodes a catalog, checks it as a recovery would, and drops its segments before `start`.
fn decode_catalog(
    bytes: &[u8],
    partition: &Partition,
    start: Offset,
) -> Result<Catalog, CatalogError> {
    let mut catalog = Catalog::decode(bytes)?;
    let (_, number) = partition.key;
    let owner = &catalog.partition;
    if Some(owner.topic_id) != partition.topic_id || owner.partition != number {
        return Err(CatalogError::Foreign);
    }

    // An outdated catalog has only segments that lie before the log start.
    let first_local = partition.segments[0].base;
    let is_outdated = catalog.end < first_local
        && noted_start(&partition.folder).is_some_and(|noted| noted >= first_local);
    catalog.advance_log_start(if is_outdated { first_local } else { start });
    if catalog.end.max(catalog.log_start) < first_local {
        return Err(CatalogError::Gap(catalog.end, first_local));
    }
    Ok(catalog)
}
