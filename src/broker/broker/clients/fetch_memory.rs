//! Bounds the partitions of the Fetch requests that a shard is working on. Each takes several
//! hundred bytes while it is read or waited for, and every consumer may name thousands.

use tokio::sync::{Semaphore, SemaphorePermit};

use crate::units::usize_of;

/// Requests with so few partitions are not counted: the limit on connections bounds them.
const UNCOUNTED_PARTITIONS_MAX: usize = 8;

/// A shard's room for the partitions of Fetch requests.
pub struct FetchMemory {
    /// `None` without a memory budget.
    partitions_max: Option<u32>,
    /// Reads end soon, so requests queue for this room.
    reading: Semaphore,
    /// A wait for records may be long, so nobody queues for this room.
    waiting: Semaphore,
}

/// Room for one request, which is free again when this is dropped.
pub struct Room<'a> {
    _permit: Option<SemaphorePermit<'a>>,
}

impl FetchMemory {
    /// Room for so many partitions that are read, and as many that are waited for.
    pub fn new(partitions_max: Option<u64>) -> FetchMemory {
        let partitions_max = partitions_max.and_then(|it| u32::try_from(it).ok());
        let room = || Semaphore::new(usize_of(partitions_max.unwrap_or(0).into()));
        FetchMemory { partitions_max, reading: room(), waiting: room() }
    }

    /// Waits for room to read so many partitions.
    pub async fn room_to_read(&self, partitions: usize) -> Room<'_> {
        let Some(count) = self.counted(partitions) else { return Room { _permit: None } };
        Room { _permit: self.reading.acquire_many(count).await.ok() }
    }

    /// Room to wait for records of so many partitions, if there is any.
    pub fn room_to_wait(&self, partitions: usize) -> Option<Room<'_>> {
        let Some(count) = self.counted(partitions) else { return Some(Room { _permit: None }) };
        Some(Room { _permit: Some(self.waiting.try_acquire_many(count).ok()?) })
    }

    /// A request with more partitions than there is room for takes all of the room.
    fn counted(&self, partitions: usize) -> Option<u32> {
        let most = self.partitions_max.filter(|_| UNCOUNTED_PARTITIONS_MAX < partitions)?;
        Some(u32::try_from(partitions).map_or(most, |it| it.min(most)))
    }
}
