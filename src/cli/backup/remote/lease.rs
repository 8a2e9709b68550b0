//! The lock that keeps two runs apart, since each deletes the parts that no list names.
//!
//! A run writes an object of its own and then lists all such objects, so of two runs at least one
//! sees the other. That needs no conditional write, which some stores ignore. Ages are measured by
//! the store's clock.
//!
//! The request that writes a list can arrive after its run has ended. A run therefore claims its
//! number first, and no later run uses that number for another list.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, SystemTime};

use super::heartbeat::Heartbeat;
use super::pinning::Pinning;
use super::repository::Repository;
use crate::backup::error::BackupError;
use crate::bucket::Object;

const LOCKS: &str = "uringlog-backup/locks/";

/// The prefix of the claims, which are empty objects that are named by their numbers.
const CLAIMS: &str = "uringlog-backup/claims/";

const RENEW_EVERY: Duration = Duration::from_secs(30);
/// The time after a renewal for which the holder relies on its lock.
const VALID_FOR: Duration = Duration::from_secs(180);
/// The age from which others ignore a lock. The margin is for requests that are still in flight.
const EXPIRES_AFTER_MS: i64 = 300_000;

/// The means by which a run that deletes objects excludes other runs.
pub trait Exclusion: Sync {
    /// Fails unless this run may delete an object now.
    fn check(&self) -> Result<(), BackupError>;
}

/// The exclusion in a full store, which takes no lock: the run lists the locks before each
/// deletion. Another run that begins meanwhile confirms its parts before it writes its list.
pub struct Unlocked<'a> {
    pub repository: &'a Repository,
    pub holder: &'a str,
}

pub struct Lease<'a> {
    repository: &'a Repository,
    /// The pin of the running backup is renewed with the lock, and valid as long.
    pinning: Option<&'a Pinning>,
    lock: Heartbeat,
    /// When the last renewal began. Unlike an `Instant`, this ages while the host is suspended.
    renewed: Mutex<SystemTime>,
}

/// Runs `work` with the lock held. No other living process may use the name `holder`.
pub fn hold<T>(
    repository: &Repository,
    pinning: Option<&Pinning>,
    holder: &str,
    work: impl FnOnce(&Lease<'_>) -> Result<T, BackupError>,
) -> Result<T, BackupError> {
    let lock = Heartbeat::new(&locks_of(holder), "");
    let renewed = Mutex::new(SystemTime::now());
    let lease = &Lease { repository, pinning, lock, renewed };
    let key = lease.put_lock()?;
    let outcome = lease.refuse_others(holder, &key).and_then(|()| {
        pinning.map_or(Ok(()), Pinning::renew)?;
        thread::scope(|scope| {
            let (_running, ended) = mpsc::channel::<()>();
            scope.spawn(move || {
                while ended.recv_timeout(RENEW_EVERY) == Err(RecvTimeoutError::Timeout) {
                    // Repeated failures show in `check`.
                    let _ = lease.renew();
                }
            });
            work(lease)
        })
    });
    // After a failed request the list may still arrive, and its pin must not have lapsed by then.
    // A full store needs the deletions that the pin would delay.
    let may_arrive = matches!(&outcome, Err(BackupError::Bucket(error)) if !error.is_full());
    if !may_arrive && let Some(pinning) = pinning {
        pinning.release();
    }
    lease.lock.remove(&repository.bucket);
    outcome
}

impl Exclusion for Lease<'_> {
    /// Fails if another run may have held the lock at any time since this run took it.
    fn check(&self) -> Result<(), BackupError> {
        if self.renewed().elapsed().unwrap_or_default() < VALID_FOR {
            return Ok(());
        }
        Err(BackupError::LockExpired(self.repository.bucket.location().clone()))
    }
}

impl Exclusion for Unlocked<'_> {
    fn check(&self) -> Result<(), BackupError> {
        let bucket = &self.repository.bucket;
        for lock in bucket.list(LOCKS)? {
            refuse_if_held(self.repository, &lock, self.holder, bucket.store_time_ms())?;
        }
        Ok(())
    }
}

impl Lease<'_> {
    /// Calls `write` with a number above `newest` that no run has claimed, and returns the number.
    pub fn with_number_after(
        &self,
        newest: u64,
        write: impl FnOnce(u64) -> Result<(), BackupError>,
    ) -> Result<u64, BackupError> {
        let bucket = &self.repository.bucket;
        let key = |number: u64| format!("{CLAIMS}{number}");
        let claimed = |key: &str| key.strip_prefix(CLAIMS)?.parse::<u32>().ok().map(u64::from);
        let earlier = Vec::from_iter(bucket.list(CLAIMS)?.iter().filter_map(|it| claimed(&it.key)));
        let number = earlier.iter().copied().fold(newest, u64::max) + 1;
        bucket.put(&key(number), &[])?;
        self.check()?;
        write(number)?;
        // The list now keeps all these numbers from being used. The next run deletes any rest.
        let _ = earlier.into_iter().chain([number]).try_for_each(|it| bucket.delete(&key(it)));
        Ok(number)
    }

    fn renew(&self) -> Result<(), BackupError> {
        let began = SystemTime::now();
        self.check()?;
        self.put_lock()?;
        self.pinning.map_or(Ok(()), Pinning::renew)?;
        self.check()?;
        *self.renewed() = began;
        Ok(())
    }

    /// Returns the key of the lock.
    fn put_lock(&self) -> Result<String, BackupError> {
        let text = format!("held by uringlog backup, process {}\n", std::process::id());
        Ok(self.lock.renew(&self.repository.bucket, text.as_bytes())?)
    }

    fn refuse_others(&self, holder: &str, key: &str) -> Result<(), BackupError> {
        let bucket = &self.repository.bucket;
        let locks = bucket.list(LOCKS)?;
        let own = locks.iter().find(|lock| lock.key == key);
        let own = own.ok_or_else(|| BackupError::NotStored(self.repository.url(key)))?;
        for other in locks.iter().filter(|lock| lock.key != key) {
            refuse_if_held(self.repository, other, holder, own.modified_ms)?;
            // An expired lock does no harm if it stays.
            let _ = bucket.delete(&other.key);
        }
        Ok(())
    }

    fn renewed(&self) -> MutexGuard<'_, SystemTime> {
        self.renewed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The start of the keys of one holder's locks.
fn locks_of(holder: &str) -> String {
    format!("{LOCKS}{holder}-")
}

/// Fails if a lock may belong to a living run. An earlier run of `holder` has ended.
fn refuse_if_held(
    repository: &Repository,
    lock: &Object,
    holder: &str,
    store_time_ms: i64,
) -> Result<(), BackupError> {
    let is_folder_marker = lock.key.ends_with('/');
    let left_ms = EXPIRES_AFTER_MS - (store_time_ms - lock.modified_ms);
    if left_ms <= 0 || is_folder_marker || lock.key.starts_with(&locks_of(holder)) {
        return Ok(());
    }
    Err(BackupError::Locked(repository.bucket.location().clone(), left_ms / 1000 + 1))
}
