//! Keeps a server's uploads and deletions apart. Keys come from the content, so a topic whose
//! tiering was switched off and on again uploads the very keys that are being deleted.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::format::remote::RemotePartition;
use crate::units::Offset;

/// The changes that are under way, and the events that the deleting task has yet to notice.
#[derive(Default)]
pub struct Activity {
    /// The partitions whose objects are being changed. The lock is never held during I/O.
    changes: Mutex<BTreeMap<RemotePartition, Change>>,
    is_survey_requested: AtomicBool,
    has_backup_begun: AtomicBool,
}

/// A change of one partition's objects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    /// Segments are uploaded, from this base offset on.
    Upload(Offset),
    /// Segments are deleted, whatever their offsets.
    DeleteAll,
}

/// Ends its change when it is dropped.
pub struct Guard<'a> {
    activity: &'a Activity,
    partition: &'a RemotePartition,
}

impl Activity {
    /// Returns `None` while the partition has another change.
    pub fn begin<'a>(
        &'a self,
        partition: &'a RemotePartition,
        change: Change,
    ) -> Option<Guard<'a>> {
        let mut changes = self.lock();
        (!changes.contains_key(partition)).then(|| {
            changes.insert(partition.clone(), change);
            Guard { activity: self, partition }
        })
    }

    /// The base offset from which the partition's segments are being uploaded.
    pub fn uploading_from(&self, partition: &RemotePartition) -> Option<Offset> {
        match self.lock().get(partition)? {
            Change::Upload(base) => Some(*base),
            Change::DeleteAll => None,
        }
    }

    /// Tells the deleting task that a partition may no longer need some of its objects.
    pub fn request_survey(&self) {
        self.is_survey_requested.store(true, Ordering::Release);
    }

    /// Whether a survey was requested since the last call.
    pub fn take_survey_request(&self) -> bool {
        self.is_survey_requested.swap(false, Ordering::Acquire)
    }

    /// Tells the deleting task that a backup of this server has begun, which will change the pins.
    pub fn note_backup(&self) {
        self.has_backup_begun.store(true, Ordering::Release);
    }

    /// Whether a backup has begun since the last call.
    pub fn take_backup_notice(&self) -> bool {
        self.has_backup_begun.swap(false, Ordering::Acquire)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<RemotePartition, Change>> {
        self.changes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Guard<'_> {
    fn drop(&mut self) {
        self.activity.lock().remove(self.partition);
    }
}
