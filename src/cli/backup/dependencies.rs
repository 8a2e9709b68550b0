//! Checks, by listing the bucket, that the tiered objects on which a backup depends can be read.
//!
//! A backup depends on the segments of tiered topics that only the bucket has. A segment that is
//! also on the disk is copied into the backup, so its objects do not count.

use std::collections::BTreeMap;
use std::fmt;

use super::error::BackupError;
use super::remote::repository::open_bucket;
use super::source::Partition;
use super::{Job, THREADS};
use crate::broker::files::{catalog, remote};
use crate::bucket::{Bucket, BucketError};
use crate::format::remote::{Catalog, ObjectKind, RemoteSegment};
use crate::internals::parallel;
use crate::tiered::owner::Owner;

/// An object that a backup depends on, and that a restored server could not read.
struct Fault {
    url: String,
    segment: RemoteSegment,
    kind: ObjectKind,
    problem: Problem,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Problem {
    Missing,
    Archived,
    WrongSize,
}

/// The outcome of listing one partition.
struct PartitionListing<'a> {
    partition: &'a Partition,
    faults: Vec<Fault>,
    /// Whether the bucket has any object of the partition.
    has_objects: bool,
}

/// Checks the objects in `bucket`, which is known to be the source's tiered prefix.
pub fn check(job: &Job<'_>, partitions: &[Partition], bucket: &Bucket) -> Result<(), BackupError> {
    report_faults(job, list_all(bucket, partitions)?)
}

/// Like [`check`], but only warns if the tiered prefix is out of reach. A backup to a directory or
/// to another store must also succeed without keys for that prefix, and while its store is down.
pub fn check_if_reachable(job: &Job<'_>, partitions: &[Partition]) -> Result<(), BackupError> {
    if partitions.iter().all(|partition| partition.remote.evicted.is_none()) {
        return Ok(());
    }
    match open_and_list(job, partitions) {
        Ok(listings) => report_faults(job, listings),
        Err(why) => {
            job.warn(format!(
                "the tiered objects that this backup depends on were not checked ({why}); \
                 `uringlog verify --remote` on the source checks them"
            ));
            Ok(())
        }
    }
}

/// The reason why the tiered prefix could not be listed.
#[derive(Debug, thiserror::Error)]
enum Unreachable {
    #[error("the source does not name its bucket")]
    Unnamed,
    #[error("this store has neither an owner nor any of them in {0}; check the endpoint")]
    OtherStore(String),
    #[error(transparent)]
    Bucket(#[from] BucketError),
}

fn open_and_list<'a>(
    job: &Job<'_>,
    partitions: &'a [Partition],
) -> Result<Vec<PartitionListing<'a>>, Unreachable> {
    let location = remote::location(&job.options.directory).ok_or(Unreachable::Unnamed)?;
    let bucket = open_bucket(&location, job.options.config.as_ref())?;
    let listings = list_all(&bucket, partitions)?;
    let has_objects = listings.iter().any(|listing| listing.has_objects);
    if !has_objects && Owner::read(&bucket)?.is_none() {
        return Err(Unreachable::OtherStore(location.to_string()));
    }
    Ok(listings)
}

fn list_all<'a>(
    bucket: &Bucket,
    partitions: &'a [Partition],
) -> Result<Vec<PartitionListing<'a>>, BucketError> {
    let mut dependent = Vec::new();
    for partition in partitions {
        let Some(evicted) = &partition.remote.evicted else { continue };
        dependent.push((partition, evicted));
    }
    parallel::try_map(dependent.into_iter(), THREADS, |(partition, evicted)| {
        let first = list(bucket, partition, evicted)?;
        if first.faults.is_empty() {
            return Ok(first);
        }
        // One listing may omit an object, so a second one has to confirm the faults.
        list(bucket, partition, evicted)
    })
}

fn list<'a>(
    bucket: &Bucket,
    partition: &'a Partition,
    evicted: &Catalog,
) -> Result<PartitionListing<'a>, BucketError> {
    // Each object counts as missing until the listing shows it.
    let mut faults = BTreeMap::new();
    for segment in &evicted.segments {
        for kind in ObjectKind::ALL {
            let key = evicted.partition.key(segment, kind);
            let url = format!("{}/{key}", bucket.location());
            faults.insert(key, Fault { url, segment: *segment, kind, problem: Problem::Missing });
        }
    }
    let mut has_objects = false;
    bucket.list_each(&evicted.partition.prefix(), &mut |object| {
        has_objects = true;
        let Some(fault) = faults.get_mut(&object.key) else { return };
        if object.is_archived {
            fault.problem = Problem::Archived;
        } else if fault.expected_bytes().is_some_and(|bytes| bytes != object.bytes) {
            fault.problem = Problem::WrongSize;
        } else {
            faults.remove(&object.key);
        }
    })?;
    Ok(PartitionListing { partition, faults: faults.into_values().collect(), has_objects })
}

fn report_faults(job: &Job<'_>, listings: Vec<PartitionListing<'_>>) -> Result<(), BackupError> {
    let mut unreadable = Vec::new();
    for listing in listings {
        refuse_outdated(&listing)?;
        for fault in listing.faults {
            match fault.kind {
                ObjectKind::Log | ObjectKind::Indexes => unreadable.push(fault.to_string()),
                ObjectKind::Manifest => job.warn(format!(
                    "{fault}; reads do not need it, but new replicas and a rebuild of the catalog \
                     do"
                )),
            }
        }
    }
    if !unreadable.is_empty() && !job.options.tolerates_damage() {
        return Err(BackupError::UnreadableObjects(unreadable));
    }
    for fault in unreadable {
        job.warn(format!("{fault}, so a restored server cannot read that segment"));
    }
    Ok(())
}

/// Asks for another attempt if the source no longer lists the oldest faulty segment. Unless a pin
/// in the bucket forbids it, a running server may have deleted expired segments since the backup's
/// instant.
fn refuse_outdated(listing: &PartitionListing<'_>) -> Result<(), BackupError> {
    let Some(oldest) = listing.faults.first() else { return Ok(()) };
    let folder = &listing.partition.folder;
    let is_outdated = match catalog::read(folder) {
        Ok(Some(stored)) => !stored.catalog.segments.contains(&oldest.segment),
        Ok(None) => true,
        Err(_) => false,
    };
    if is_outdated {
        let why = format!("tiered segments of {} were deleted meanwhile", folder.display());
        return Err(BackupError::Changed(why));
    }
    Ok(())
}

impl Fault {
    /// The size that the object should have. The catalog does not record that of a manifest.
    fn expected_bytes(&self) -> Option<u64> {
        match self.kind {
            ObjectKind::Log => Some(self.segment.size.0),
            ObjectKind::Indexes => Some(self.segment.indexes_size()),
            ObjectKind::Manifest => None,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let problem = match self.problem {
            Problem::Missing => "is missing",
            Problem::Archived => "is archived",
            Problem::WrongSize => "has the wrong size",
        };
        write!(f, "{} {problem}", self.url)
    }
}
