//! Bounds the partitions of the Fetch requests that a shard is working on. Each takes several
//! hundred bytes while it is read or waited for, and every consumer may name thousands.

use tokio::sync::{Semaphore, SemaphorePermit};

use crate::units::usize_of;

/// Requests with at most this many partitions are not counted, because the limit on connections
/// bounds them.
const UNCOUNTED_PARTITIONS_MAX: usize = 8;

/// A shard's room for the partitions of Fetch requests.
pub struct FetchMemory {
    /// It is `None` if there is no memory budget.
    partitions_max: Option<u32>,
    /// Reads end soon, so requests queue for this room.
    reading: Semaphore,
    /// A wait for records may be long, so requests never queue for this room.
    waiting: Semaphore,
}

/// Room for one request, which is free again when this is dropped.
pub struct Room<'a> {
    _permit: Option<SemaphorePermit<'a>>,
}

impl FetchMemory {
    /// Creates room for `partitions_max` partitions that are read, and for as many that are waited
    /// for.
    pub fn new(partitions_max: Option<u64>) -> FetchMemory {
        let partitions_max = partitions_max.and_then(|count| u32::try_from(count).ok());
        let permits = usize_of(partitions_max.unwrap_or(0).into());
        FetchMemory {
            partitions_max,
            reading: Semaphore::new(permits),
            waiting: Semaphore::new(permits),
        }
    }

    /// Waits for room to read this many partitions.
    pub async fn room_to_read(&self, partitions: usize) -> Room<'_> {
        let Some(count) = self.permits_for(partitions) else { return Room { _permit: None } };
        Room { _permit: self.reading.acquire_many(count).await.ok() }
    }

    /// Takes room to wait for records of this many partitions. Returns `None` if there is none.
    pub fn room_to_wait(&self, partitions: usize) -> Option<Room<'_>> {
        let Some(count) = self.permits_for(partitions) else { return Some(Room { _permit: None }) };
        let permit = self.waiting.try_acquire_many(count).ok()?;
        Some(Room { _permit: Some(permit) })
    }

    /// The permits that a request needs, or `None` if it is not counted. A request with more
    /// partitions than there is room for takes all of the room.
    fn permits_for(&self, partitions: usize) -> Option<u32> {
        let partitions_max = self.partitions_max?;
        if partitions <= UNCOUNTED_PARTITIONS_MAX {
            return None;
        }
        let partitions = u32::try_from(partitions).unwrap_or(u32::MAX);
        Some(partitions.min(partitions_max))
    }
}
