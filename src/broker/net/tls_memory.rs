//! The memory for TLS records on their way in, in a server with a memory budget.
//!
//! A record is decrypted as a whole, and before that nobody knows what request it begins. So the
//! budget for requests comes too late: each waiting producer would hold a record twice. Instead a
//! connection waits for a permit before it takes a large record from its socket. Small requests
//! need none, and are served while producers wait.
//!
//! A slow sender can keep its permit for long in the middle of a record. So only half of the
//! permits go to records that have not come whole. Other such records wait in their sockets.

use std::cell::Cell;
use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::net::budget::Waiting;
use crate::units::{ByteCount, u64_of, usize_of};

/// The memory for three copies of a 16 KiB record: as received, in rustls' buffer, and decrypted.
const RECORD_BYTES: u64 = 48 << 10;

/// A connection that streams receives so much at a time.
pub(super) const STREAMING_BYTES: usize = 64 << 10;

/// One permit to stream exists for so many permits for a record.
const RECORDS_PER_STREAM: u64 = 4;

/// A shard's permits. A connection that moves keeps those that it has.
pub(super) struct TlsMemory {
    records: Arc<Semaphore>,
    incomplete_records: Arc<Semaphore>,
    streams: Arc<Semaphore>,
    waiting: Cell<u64>,
}

impl TlsMemory {
    /// Makes the permits that fit into `share`.
    pub fn new(share: ByteCount) -> TlsMemory {
        let group = RECORDS_PER_STREAM * RECORD_BYTES + u64_of(STREAMING_BYTES);
        let streams = (share.0 / group).max(1);
        let records = usize_of(streams * RECORDS_PER_STREAM);
        TlsMemory {
            records: Arc::new(Semaphore::new(records)),
            incomplete_records: Arc::new(Semaphore::new(records / 2)),
            streams: Arc::new(Semaphore::new(usize_of(streams))),
            waiting: Cell::new(0),
        }
    }

    /// Waits for the permit to hold a large record. Connections get it in the order of arrival.
    pub async fn record(&self) -> OwnedSemaphorePermit {
        let _counted = Waiting::begin(&self.waiting);
        self.records.clone().acquire_owned().await.expect("the semaphore is never closed")
    }

    /// The permit to hold a large record, if one is free. None is while other connections wait.
    pub fn free_record(&self) -> Option<OwnedSemaphorePermit> {
        self.records.clone().try_acquire_owned().ok()
    }

    /// The further permit to begin a large record whose end has not come, if one is free.
    pub fn incomplete_record(&self) -> Option<OwnedSemaphorePermit> {
        self.incomplete_records.clone().try_acquire_owned().ok()
    }

    /// The permit for a buffer of [`STREAMING_BYTES`], if one is free. It only saves system calls.
    pub fn stream(&self) -> Option<OwnedSemaphorePermit> {
        self.streams.clone().try_acquire_owned().ok()
    }

    /// The number of connections that wait for a permit.
    pub fn waiting(&self) -> u64 {
        self.waiting.get()
    }

    /// Each permit has a handle of its semaphore.
    #[cfg(test)]
    pub fn is_unused(&self) -> bool {
        let semaphores = [&self.records, &self.incomplete_records, &self.streams];
        semaphores.into_iter().all(|semaphore| Arc::strong_count(semaphore) == 1)
    }
}
