//! Writes and deletes the [pins](crate::tiered::pins) of the backups under one prefix. A pin is an
//! object in the source's tiered prefix that keeps the server from deleting segments there.

use std::collections::BTreeMap;

use super::heartbeat::Heartbeat;
use super::lease::Exclusion;
use super::list::{FileList, hash_of};
use super::repository::{Repository, list_key, open_bucket};
use crate::backup::BackupOptions;
use crate::backup::error::BackupError;
use crate::backup::manifest::Entry;
use crate::broker::files::remote;
use crate::bucket::{Bucket, BucketError, Location};
use crate::format::id;
use crate::format::names::PartitionDirectory;
use crate::format::remote::RemotePartition;
use crate::tiered::document;
use crate::tiered::owner::{self, Owner};
use crate::tiered::pins::{PREFIX, Pin, RUNNING_SUFFIX};
use crate::units::TopicId;

pub struct Pinning {
    /// The source's tiered prefix.
    bucket: Bucket,
    /// See [`Pin::destination`].
    destination: Option<String>,
    /// The start of the keys of this destination's pins.
    stem: String,
    /// This run's pin.
    running: Heartbeat,
}

/// The reason why a backup can pin nothing.
#[derive(Debug, thiserror::Error)]
pub enum Unpinned {
    #[error("the source does not name its bucket")]
    Unnamed,
    /// The tiered prefix may be in another store.
    #[error("this store has no {0}/{key}", key = owner::KEY)]
    NoOwner(Location),
    /// The tiered prefix is in another bucket, which may need other keys.
    #[error(transparent)]
    OtherBucket(BucketError),
}

impl Pinning {
    /// Opens the source's tiered prefix. The outer error fails the backup. After the inner error
    /// the backup goes on without pins.
    pub fn open(
        options: &BackupOptions,
        backups: &Location,
    ) -> Result<Result<Pinning, Unpinned>, BackupError> {
        let Some(tiered) = remote::location(&options.directory) else {
            return Ok(Err(Unpinned::Unnamed));
        };
        match open_if_owned(&tiered, options) {
            Ok(Some(bucket)) => Ok(Ok(Pinning::new(bucket, backups))),
            Ok(None) => Ok(Err(Unpinned::NoOwner(tiered))),
            Err(error) if tiered.bucket() == backups.bucket() => Err(error.into()),
            Err(error) => Ok(Err(Unpinned::OtherBucket(error))),
        }
    }

    fn new(bucket: Bucket, backups: &Location) -> Pinning {
        let destination = (bucket.location() != backups).then(|| backups.to_string());
        let stem = stem_of(destination.as_deref().unwrap_or_default());
        Pinning { running: Heartbeat::new(&stem, RUNNING_SUFFIX), bucket, destination, stem }
    }

    /// The source's tiered prefix.
    pub fn bucket(&self) -> &Bucket {
        &self.bucket
    }

    /// Pins all segments for the next minutes.
    pub fn renew(&self) -> Result<(), BackupError> {
        self.running.renew(&self.bucket, &[])?;
        Ok(())
    }

    /// Removes the pin of this run. If that fails, the pin expires.
    pub fn release(&self) {
        self.running.remove(&self.bucket);
    }

    /// Pins the segments of a backup whose list is about to be written.
    pub fn add(&self, number: u64, list: &FileList) -> Result<(), BackupError> {
        let mut bases = BTreeMap::new();
        for (folder, entry) in &list.manifest.partitions {
            if let Some(range) = &entry.remote
                && let Some(partition) = remote_partition(folder, entry)
            {
                bases.insert(partition.prefix(), range.clone());
            }
        }
        let pin = Pin { destination: self.destination.clone(), list: list_key(number), bases };
        let key = format!("{}{number:010}", self.stem);
        Ok(self.bucket.put(&key, &document::encode(&pin))?)
    }

    /// Deletes the pins of deleted backups and of killed runs.
    pub fn prune(
        &self,
        repository: &Repository,
        exclusion: &dyn Exclusion,
    ) -> Result<(), BackupError> {
        let kept_numbers = repository.numbers()?;
        let backups = &repository.bucket;
        for object in self.bucket.list(&self.stem)? {
            let key = object.key;
            // The pin of a finished backup ends in that backup's number.
            let is_obsolete = match key[self.stem.len()..].parse() {
                Ok(number) => {
                    !kept_numbers.contains(&number)
                        && backups.lacks(backups.location(), &list_key(number))
                }
                Err(_) => key.ends_with(RUNNING_SUFFIX) && !self.running.is_own(&key),
            };
            if is_obsolete {
                exclusion.check()?;
                self.bucket.delete(&key)?;
            }
        }
        Ok(())
    }
}

/// Whether a backup to `backups`, which is another prefix, has left a pin in the `tiered` prefix.
pub fn has_pins(tiered: &Bucket, backups: &Location) -> Result<bool, BucketError> {
    let pins = tiered.list_first(&stem_of(&backups.to_string()), 1)?;
    Ok(!pins.is_empty())
}

/// Opens a tiered prefix. Returns `None` if it lacks the object that names its owner.
fn open_if_owned(
    tiered: &Location,
    options: &BackupOptions,
) -> Result<Option<Bucket>, BucketError> {
    let bucket = open_bucket(tiered, options.config.as_ref())?;
    let has_owner = Owner::read(&bucket)?.is_some();
    Ok(has_owner.then_some(bucket))
}

fn remote_partition(folder: &str, entry: &Entry) -> Option<RemotePartition> {
    let PartitionDirectory { topic, partition, .. } = PartitionDirectory::parse(folder).ok()?;
    let topic_id = TopicId(id::decode(entry.topic_id.as_ref()?).ok()?);
    Some(RemotePartition { topic, topic_id, partition })
}

/// The start of the keys of one destination's pins.
fn stem_of(destination: &str) -> String {
    format!("{PREFIX}{:016x}-", hash_of(destination.as_bytes()))
}
