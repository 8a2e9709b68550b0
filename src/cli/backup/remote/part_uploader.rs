//! Cuts files into parts, and uploads those that the bucket lacks on several threads.
//!
//! The queue to the threads has no capacity. So the memory in use is one part for each uploading
//! thread, and one part for the thread that reads the files.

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
pub struct StoredParts {
    /// The size of each part by its key; `None` for a part that is archived or damaged.
    sizes: Mutex<HashMap<String, Option<u64>>>,
    /// The keys that this run has created.
    added: Mutex<Vec<String>>,
}

pub struct Uploader<'a> {
    stored_parts: &'a StoredParts,
    /// Whether a part is uploaded even if the bucket has an object of its key and size.
    overwrites: bool,
    /// Hands the key and the bytes of a part to an uploading thread.
    queue: SyncSender<(String, Vec<u8>)>,
    /// The error of a failed upload. No further upload begins once it is set.
    failure: &'a Mutex<Option<BucketError>>,
    /// The bytes that needed no upload.
    pub skipped_bytes: u64,
}

impl StoredParts {
    pub fn new(parts: ListedParts) -> StoredParts {
        let mut sizes = HashMap::new();
        for (key, object) in parts.by_key {
            let size = if object.is_archived { None } else { Some(object.bytes) };
            sizes.insert(key, size);
        }
        StoredParts { sizes: Mutex::new(sizes), added: Mutex::default() }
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
        let previous_size = locked(&self.sizes).insert(key.clone(), Some(bytes));
        if previous_size.is_none() {
            locked(&self.added).push(key);
        }
    }
}

/// Runs `work` with an uploader, and waits until all parts that `work` has queued are stored.
pub fn with<T>(
    bucket: &Bucket,
    stored_parts: &StoredParts,
    overwrites: bool,
    work: impl FnOnce(&mut Uploader<'_>) -> Result<T, BackupError>,
) -> Result<T, BackupError> {
    let (queue, receiver) = mpsc::sync_channel::<(String, Vec<u8>)>(0);
    let receiver = Mutex::new(receiver);
    let failure = &Mutex::new(None);
    let next_part = || locked(&receiver).recv().ok();
    let upload_parts = || {
        while let Some((key, bytes)) = next_part() {
            // The queue is still drained after a failure, so that the sender doesn't block.
            if locked(failure).is_some() {
                continue;
            }
            match bucket.put(&key, &bytes) {
                Ok(()) => stored_parts.note_upload(key, u64_of(bytes.len())),
                Err(error) => *locked(failure) = Some(error),
            }
        }
    };

    let output = thread::scope(|scope| {
        let start = || thread::Builder::new().spawn_scoped(scope, upload_parts);
        start().map_err(|error| BackupError::Thread(crate::threads::refusal("upload", &error)))?;
        for _ in 1..THREADS {
            if start().is_err() {
                crate::threads::note_limit();
            }
        }
        // Dropping the uploader closes the queue, which ends the threads.
        let mut uploader = Uploader { stored_parts, overwrites, queue, failure, skipped_bytes: 0 };
        work(&mut uploader)
    })?;
    if let Some(error) = locked(failure).take() {
        return Err(error.into());
    }
    Ok(output)
}

impl Uploader<'_> {
    /// Uploads a file of `file_bytes` bytes. `read` fills a buffer from a position on, and is
    /// called with ascending positions.
    pub fn upload(
        &mut self,
        folder: &str,
        name: &str,
        file_bytes: u64,
        mut read: impl FnMut(u64, &mut [u8]) -> Result<(), BackupError>,
    ) -> Result<Content, BackupError> {
        let mut hashes = Vec::new();
        for index in 0..file_bytes.div_ceil(PART_BYTES) {
            let at = index * PART_BYTES;
            let mut buffer = vec![0; usize_of((file_bytes - at).min(PART_BYTES))];
            read(at, &mut buffer)?;
            let hash = list::hash_of(&buffer);
            let bytes = u64_of(buffer.len());
            let part = Part { key: list::key_of(folder, name, index, hash), at, bytes, hash };
            hashes.push(hash);
            if self.stored_parts.has(&part) && !self.overwrites {
                self.skipped_bytes += bytes;
            } else {
                self.queue.send((part.key, buffer)).expect("the threads outlive the uploader");
            }
            if let Some(error) = locked(self.failure).clone() {
                return Err(error.into());
            }
        }
        Ok(Content::Parts { bytes: file_bytes, hashes })
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
