//! The bucket of the tiered topics: how a segment is packed, stored, checked and read. Requests to
//! the store block, and run on this layer's threads or in a command. `broker::tiering` decides
//! when.
//!
//! This module is not a stable interface.

pub mod status;

pub mod pack;

pub mod objects;

pub mod document;

pub mod owner;

pub mod pins;

pub mod warnings;

pub mod activity;

pub mod deletion;

pub mod search;

pub mod candidates;

mod cache;

pub mod downloads;

pub mod slice;

pub mod reader;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;

use self::activity::Activity;
use self::downloads::Downloads;
use self::status::Status;
use self::warnings::Warnings;
use crate::bucket::Bucket;
use crate::disk::workers::Workers;
use crate::internals::on;
use crate::units::{u64_of, usize_of};

/// The most segments that a server uploads at a time.
pub const UPLOADS_MAX: usize = 4;
/// The most checks, listings and deletions that a server runs at a time.
pub const REQUESTS_MAX: usize = 8;
/// The most followers of a server that prepare a restart from the bucket at a time.
const RESTARTS_MAX: usize = 1;
/// Each portion of this size in the memory budget allows one upload and two other requests at a
/// time, up to [`UPLOADS_MAX`] and [`REQUESTS_MAX`].
const MEMORY_BYTES_PER_UPLOAD: u64 = 16 << 20;

/// The settings of a [`Tier`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TierOptions {
    /// The interval at which partitions are checked for segments to upload or evict.
    pub interval: Duration,
    /// How long objects stay after their records were deleted.
    pub delete_delay: Duration,
    /// The limit for all uploads together, until [`Tier::set_upload_rate`] changes it.
    pub upload_bytes_per_second: Option<u64>,
    /// The memory for all work with the bucket.
    pub memory_bytes: u64,
}

/// A server's bucket, which all shards share.
pub struct Tier {
    /// The settings.
    pub options: TierOptions,
    /// The client.
    pub bucket: Bucket,
    /// The counters and the current problems.
    pub status: Status,
    /// A failed renewal of the token, and the pins that delay deletions.
    pub warnings: Warnings,
    downloads: Downloads,
    /// The uploads and deletions that are under way.
    pub activity: Activity,
    /// Limits the restarts, which each build a partition's whole list of segments.
    pub restarts: Semaphore,
    uploads: Workers,
    requests: Workers,
    upload_limit: Mutex<UploadLimit>,
}

struct UploadLimit {
    bytes_per_second: Option<u64>,
    /// The time at which the limit allows the next byte.
    due: Instant,
}

impl Tier {
    /// Starts no thread and sends nothing.
    pub fn new(bucket: Bucket, options: TierOptions) -> Arc<Tier> {
        let uploads = usize_of(options.memory_bytes / MEMORY_BYTES_PER_UPLOAD).max(1);
        Arc::new(Tier {
            options,
            bucket,
            status: Status::default(),
            warnings: Warnings::default(),
            activity: Activity::default(),
            restarts: Semaphore::new(RESTARTS_MAX),
            downloads: Downloads::new(options.memory_bytes),
            uploads: Workers::new("remote-upload", uploads.min(UPLOADS_MAX)),
            requests: Workers::new("remote-request", (2 * uploads).min(REQUESTS_MAX)),
            upload_limit: Mutex::new(UploadLimit {
                bytes_per_second: options.upload_bytes_per_second,
                due: Instant::now(),
            }),
        })
    }

    /// Runs work that reads a whole segment, on another thread.
    pub async fn upload<T: Send + 'static>(
        self: &Arc<Tier>,
        work: impl FnOnce(&Tier) -> T + Send + 'static,
    ) -> T {
        let tier = self.clone();
        on(&self.uploads, move || work(&tier)).await
    }

    /// Runs short requests on another thread. They never wait for an upload.
    pub async fn request<T: Send + 'static>(
        self: &Arc<Tier>,
        work: impl FnOnce(&Tier) -> T + Send + 'static,
    ) -> T {
        let tier = self.clone();
        on(&self.requests, move || work(&tier)).await
    }

    /// Changes the rate limit, also for the uploads that are running.
    pub fn set_upload_rate(&self, bytes_per_second: Option<u64>) {
        let mut limit = self.upload_limit.lock().unwrap_or_else(PoisonError::into_inner);
        limit.bytes_per_second = bytes_per_second;
    }

    /// Sleeps until the rate limit allows the upload of so many bytes.
    pub fn pace(&self, bytes: usize) {
        let mut limit = self.upload_limit.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(rate) = limit.bytes_per_second else { return };
        let now = Instant::now();
        let wait = limit.due.saturating_duration_since(now);
        limit.due = now + wait + Duration::from_nanos(u64_of(bytes) * 1_000_000_000 / rate.max(1));
        drop(limit);
        std::thread::sleep(wait);
    }
}
