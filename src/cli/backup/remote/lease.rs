//! The lock that keeps two backups to one prefix from running at once. They must not, since each
//! deletes the parts that no file list names.
//!
//! A run writes a lock object of its own and then lists all lock objects. So of two runs, at least
//! one sees the other. This needs no conditional write, which some stores ignore. The age of a lock
//! is measured by the store's clock.
//!
//! The request that writes a file list can reach the store after its run has ended. A run therefore
//! *claims* the list's number first, and no later run uses that number for another list.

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
/// The time after a renewal for which the owner relies on its lock.
const VALID_FOR: Duration = Duration::from_secs(180);
/// The age from which others ignore a lock. The margin is for requests that are still in flight.
const EXPIRES_AFTER_MS: i64 = 300_000;

/// The means by which a run that deletes objects excludes other runs.
pub trait Exclusion: Sync {
    /// Fails unless this run may delete an object now.
    fn check(&self) -> Result<(), BackupError>;
}

/// The exclusion in a full store, where no lock can be written: the run lists the locks before each
/// deletion. Another run that begins meanwhile confirms its parts before it writes its list.
pub struct Unlocked<'a> {
    pub repository: &'a Repository,
    pub owner: &'a str,
}

/// The lock, while this run holds it.
pub struct Lease<'a> {
    repository: &'a Repository,
    /// The pin of the running backup is renewed with the lock, and is valid for as long.
    pinning: Option<&'a Pinning>,
    lock: Heartbeat,
    /// When the last renewal began. Unlike an `Instant`, this ages while the host is suspended.
    renewed: Mutex<SystemTime>,
}

/// Runs `work` with the lock held. No other living process may use the name `owner`.
pub fn with_lock<T>(
    repository: &Repository,
    pinning: Option<&Pinning>,
    owner: &str,
    work: impl FnOnce(&Lease<'_>) -> Result<T, BackupError>,
) -> Result<T, BackupError> {
    let lock = Heartbeat::new(&locks_of(owner), "");
    let renewed = Mutex::new(SystemTime::now());
    let lease = Lease { repository, pinning, lock, renewed };
    let key = lease.put_lock()?;
    let outcome = lease.refuse_others(owner, &key).and_then(|()| lease.renew_during(work));

    // After a failed request the list may still arrive, so the pin stays until it expires. A full
    // store is the exception, because it needs the deletions that the pin would delay.
    let list_may_arrive = matches!(&outcome, Err(BackupError::Bucket(error)) if !error.is_full());
    if !list_may_arrive && let Some(pinning) = pinning {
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
            refuse_if_locked(self.repository, &lock, self.owner, bucket.store_time_ms())?;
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
        let claims = bucket.list(CLAIMS)?;
        let mut claimed: Vec<u64> =
            claims.iter().filter_map(|claim| claim_number(&claim.key)).collect();
        let number = claimed.iter().copied().fold(newest, u64::max) + 1;
        bucket.put(&claim_key(number), &[])?;
        claimed.push(number);

        self.check()?;
        write(number)?;

        // The list now keeps all these numbers from being used, so the claims can go. The next run
        // deletes any that stay.
        for claimed_number in claimed {
            if bucket.delete(&claim_key(claimed_number)).is_err() {
                break;
            }
        }
        Ok(number)
    }

    /// Writes the pin, and runs `work` while another thread renews the lock and the pin.
    fn renew_during<T>(
        &self,
        work: impl FnOnce(&Lease<'_>) -> Result<T, BackupError>,
    ) -> Result<T, BackupError> {
        self.renew_pin()?;
        thread::scope(|scope| {
            // Nothing is ever sent. The sender is dropped after `work`, which ends the thread.
            let (_sender, receiver) = mpsc::channel::<()>();
            let started = thread::Builder::new().spawn_scoped(scope, move || {
                while receiver.recv_timeout(RENEW_EVERY) == Err(RecvTimeoutError::Timeout) {
                    // If renewals keep failing, `check` reports that the lock has expired.
                    let _ = self.renew();
                }
            });
            started
                .map_err(|error| BackupError::Thread(crate::threads::refusal("lease", &error)))?;
            work(self)
        })
    }

    fn renew_pin(&self) -> Result<(), BackupError> {
        match self.pinning {
            Some(pinning) => pinning.renew(),
            None => Ok(()),
        }
    }

    fn renew(&self) -> Result<(), BackupError> {
        let began = SystemTime::now();
        self.check()?;
        self.put_lock()?;
        self.renew_pin()?;
        self.check()?;
        *self.renewed() = began;
        Ok(())
    }

    /// Returns the key of the lock.
    fn put_lock(&self) -> Result<String, BackupError> {
        let text = format!("held by uringlog backup, process {}\n", std::process::id());
        Ok(self.lock.renew(&self.repository.bucket, text.as_bytes())?)
    }

    /// Fails if another run holds a lock, and deletes the locks of ended runs. `own_key` is the
    /// lock that this run has just written.
    fn refuse_others(&self, owner: &str, own_key: &str) -> Result<(), BackupError> {
        let bucket = &self.repository.bucket;
        let locks = bucket.list(LOCKS)?;
        let Some(own_lock) = locks.iter().find(|lock| lock.key == own_key) else {
            return Err(BackupError::NotStored(self.repository.url(own_key)));
        };
        let store_time_ms = own_lock.modified_ms;
        for other_lock in locks.iter().filter(|lock| lock.key != own_key) {
            refuse_if_locked(self.repository, other_lock, owner, store_time_ms)?;
            // An expired lock does no harm if it stays.
            let _ = bucket.delete(&other_lock.key);
        }
        Ok(())
    }

    fn renewed(&self) -> MutexGuard<'_, SystemTime> {
        self.renewed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn claim_key(number: u64) -> String {
    format!("{CLAIMS}{number}")
}

fn claim_number(key: &str) -> Option<u64> {
    key.strip_prefix(CLAIMS)?.parse::<u32>().ok().map(u64::from)
}

/// The start of the keys of one owner's locks.
fn locks_of(owner: &str) -> String {
    format!("{LOCKS}{owner}-")
}

/// Fails if a lock may belong to a living run. A lock of `owner` does not: this run has that name
/// now, so the earlier run has ended.
fn refuse_if_locked(
    repository: &Repository,
    lock: &Object,
    owner: &str,
    store_time_ms: i64,
) -> Result<(), BackupError> {
    let is_folder_marker = lock.key.ends_with('/');
    let left_ms = EXPIRES_AFTER_MS - (store_time_ms - lock.modified_ms);
    if left_ms <= 0 || is_folder_marker || lock.key.starts_with(&locks_of(owner)) {
        return Ok(());
    }
    Err(BackupError::Locked(repository.bucket.location().clone(), left_ms / 1000 + 1))
}
