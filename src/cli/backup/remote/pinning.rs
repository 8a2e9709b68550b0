//! Writes and deletes the [pins](crate::tiered::pins) of the backups under one prefix.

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

impl Pinning {
    /// The inner error says why nothing can be pinned: the tiered prefix may be in another store,
    /// and another bucket may need other keys.
    pub fn open(
        options: &BackupOptions,
        backups: &Location,
    ) -> Result<Result<Pinning, String>, BackupError> {
        let Some(tiered) = remote::location(&options.directory) else {
            return Ok(Err("the source does not name its bucket".to_owned()));
        };
        let opened = open_bucket(&tiered, options.config.as_ref());
        Ok(match opened.and_then(|it| Ok(Owner::read(&it)?.map(|_| it))) {
            Ok(Some(bucket)) => Ok(Pinning::new(bucket, backups)),
            Ok(None) => Err(format!("this store has no {tiered}/{}", owner::KEY)),
            Err(error) if tiered.bucket() == backups.bucket() => return Err(error.into()),
            Err(error) => Err(error.to_string()),
        })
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

    /// A pin that stays behind expires.
    pub fn release(&self) {
        self.running.remove(&self.bucket);
    }

    /// Pins the segments of a backup whose list is about to be written.
    pub fn add(&self, number: u64, list: &FileList) -> Result<(), BackupError> {
        let bases = |(folder, entry): (&String, &Entry)| {
            let PartitionDirectory { topic, partition, .. } =
                PartitionDirectory::parse(folder).ok()?;
            let topic_id = TopicId(id::decode(entry.topic_id.as_ref()?).ok()?);
            Some((RemotePartition { topic, topic_id, partition }.prefix(), entry.remote.clone()?))
        };
        let bases = list.manifest.partitions.iter().filter_map(bases).collect();
        let pin = Pin { destination: self.destination.clone(), list: list_key(number), bases };
        Ok(self.bucket.put(&format!("{}{number:010}", self.stem), &document::encode(&pin))?)
    }

    /// Deletes the pins of deleted backups and of killed runs.
    pub fn prune(
        &self,
        repository: &Repository,
        exclusion: &dyn Exclusion,
    ) -> Result<(), BackupError> {
        let kept = repository.numbers()?;
        let backups = &repository.bucket;
        for object in self.bucket.list(&self.stem)? {
            let key = object.key;
            let is_over = match key[self.stem.len()..].parse() {
                Ok(number) => {
                    !kept.contains(&number) && backups.lacks(backups.location(), &list_key(number))
                }
                Err(_) => key.ends_with(RUNNING_SUFFIX) && !self.running.is_own(&key),
            };
            if is_over {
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

fn stem_of(destination: &str) -> String {
    format!("{PREFIX}{:016x}-", hash_of(destination.as_bytes()))
}
