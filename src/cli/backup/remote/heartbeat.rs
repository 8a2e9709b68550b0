//! An object in a bucket that shows that a backup is running: its lock, or its pin on the tiered
//! segments.
//!
//! Each renewal writes a new key and then deletes the earlier ones, because a versioned bucket may
//! limit the versions of one key. The keys of a run are in ascending order, so a listing that comes
//! too late for one key still reaches the next.

use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::bucket::{Bucket, BucketError};

pub struct Heartbeat {
    /// The start of this run's keys.
    stem: String,
    suffix: &'static str,
    keys: Mutex<Keys>,
}

#[derive(Default)]
struct Keys {
    /// The number in the latest key.
    count: u64,
    /// The keys that may exist, oldest first. A failed request may have created its object.
    written: Vec<String>,
}

impl Heartbeat {
    /// Each key consists of `prefix`, a random name of the run, a number, and `suffix`.
    pub fn new(prefix: &str, suffix: &'static str) -> Heartbeat {
        let stem = format!("{prefix}{}-", uuid::Uuid::new_v4().simple());
        Heartbeat { stem, suffix, keys: Mutex::default() }
    }

    pub fn is_own(&self, key: &str) -> bool {
        key.starts_with(&self.stem)
    }

    /// Writes the next object, and returns its key.
    pub fn renew(&self, bucket: &Bucket, content: &[u8]) -> Result<String, BucketError> {
        let mut keys = self.keys();
        keys.count += 1;
        let key = format!("{}{:010}{}", self.stem, keys.count, self.suffix);
        keys.written.push(key.clone());
        bucket.put(&key, content)?;
        let mut earlier_keys = std::mem::replace(&mut keys.written, vec![key.clone()]);
        earlier_keys.pop();
        delete(bucket, &earlier_keys);
        Ok(key)
    }

    pub fn remove(&self, bucket: &Bucket) {
        let written = std::mem::take(&mut self.keys().written);
        delete(bucket, &written);
    }

    fn keys(&self) -> MutexGuard<'_, Keys> {
        self.keys.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Stops at the first failure. An object that stays behind expires, and a later run deletes it.
fn delete(bucket: &Bucket, keys: &[String]) {
    for key in keys {
        if bucket.delete(key).is_err() {
            return;
        }
    }
}
