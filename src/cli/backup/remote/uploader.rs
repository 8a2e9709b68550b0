//! Cuts files into parts, and uploads those that the bucket lacks on several threads.
//!
//! The queue has no capacity, so the memory in use is one part for each thread and one for the
//! reader.

use std::collections::HashMap;
use std::sync::mpsc::{self, SyncSender};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;

use super::list::{self, Content, PART_BYTES, Part};
use super::repository::ListedParts;
use crate::backup::THREADS;
use crate::backup::error::BackupError;
use crate::bucket::{Bucket, BucketError};
use crate::units::{u64_of, usize_of};

/// The parts in the bucket, as far as this run knows.
pub struct Stock {
    /// The size of each by its key; `None` for a part that is archived or damaged.
    sizes: Mutex<HashMap<String, Option<u64>>>,
    /// The keys that this run has created.
    added: Mutex<Vec<String>>,
}

pub struct Uploader<'a> {
    stock: &'a Stock,
    /// Whether a part is uploaded even if the bucket has an object of its key and size.
    overwrites: bool,
    queue: SyncSender<(String, Vec<u8>)>,
    failure: &'a Mutex<Option<BucketError>>,
    /// The bytes that needed no upload.
    pub skipped_bytes: u64,
}

impl Stock {
    pub fn new(parts: ListedParts) -> Stock {
        let mut sizes = HashMap::new();
        for (key, object) in parts.0 {
            let size = if object.is_archived { None } else { Some(object.bytes) };
            sizes.insert(key, size);
        }
        Stock { sizes: Mutex::new(sizes), added: Mutex::default() }
    }

    pub fn has(&self, part: &Part) -> bool {
        locked(&self.sizes).get(&part.key) == Some(&Some(part.bytes))
    }

    pub fn note_damage(&self, part: &Part) {
        locked(&self.sizes).insert(part.key.clone(), None);
    }

    pub fn added(&self) -> Vec<String> {
        locked(&self.added).clone()
    }

    fn note_upload(&self, key: String, bytes: u64) {
        if locked(&self.sizes).insert(key.clone(), Some(bytes)).is_none() {
            locked(&self.added).push(key);
        }
    }
}

/// Runs `work` with an uploader, and waits until all its parts are stored.
pub fn with<T>(
    bucket: &Bucket,
    stock: &Stock,
    overwrites: bool,
    work: impl FnOnce(&mut Uploader<'_>) -> Result<T, BackupError>,
) -> Result<T, BackupError> {
    let (queue, parts) = mpsc::sync_channel::<(String, Vec<u8>)>(0);
    let parts = Mutex::new(parts);
    let failure = &Mutex::new(None);
    let next = || locked(&parts).recv().ok();
    let upload = || {
        while let Some((key, bytes)) = next() {
            if locked(failure).is_some() {
                continue;
            }
            match bucket.put(&key, &bytes) {
                Ok(()) => stock.note_upload(key, u64_of(bytes.len())),
                Err(error) => *locked(failure) = Some(error),
            }
        }
    };
    let done = thread::scope(|scope| {
        (0..THREADS).for_each(|_| drop(scope.spawn(upload)));
        work(&mut Uploader { stock, overwrites, queue, failure, skipped_bytes: 0 })
    })?;
    locked(failure).take().map_or(Ok(done), |error| Err(error.into()))
}

impl Uploader<'_> {
    /// Uploads a file of `bytes` bytes. `read` fills a buffer from a position on, front to back.
    pub fn upload(
        &mut self,
        (folder, name): (&str, &str),
        bytes: u64,
        mut read: impl FnMut(u64, &mut [u8]) -> Result<(), BackupError>,
    ) -> Result<Content, BackupError> {
        let mut hashes = Vec::new();
        for index in 0..bytes.div_ceil(PART_BYTES) {
            let at = index * PART_BYTES;
            let mut buffer = vec![0; usize_of((bytes - at).min(PART_BYTES))];
            read(at, &mut buffer)?;
            let hash = list::hash_of(&buffer);
            let bytes = u64_of(buffer.len());
            let part = Part { key: list::key_of(folder, name, index, hash), at, bytes, hash };
            hashes.push(hash);
            if self.stock.has(&part) && !self.overwrites {
                self.skipped_bytes += bytes;
            } else {
                self.queue.send((part.key, buffer)).expect("the threads outlive the uploader");
            }
            if let Some(error) = locked(self.failure).clone() {
                return Err(error.into());
            }
        }
        Ok(Content::Parts { bytes, hashes })
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
