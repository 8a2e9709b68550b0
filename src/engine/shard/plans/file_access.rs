//! Gives readers the bytes and the descriptors of the files that the shard's disk has open.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use bytes::BytesMut;

use super::storage::{EngineKind, Storage};
use crate::disk::plain::path_of;
use crate::disk::{DiskError, FileId, Lane, Place, Plan, PlanTag, Step, errors, fs};
use crate::log::CachedSuffix;
use crate::shard::core::Core;
use crate::shard::plans::blocking_read;
use crate::shard::reading::ReadError;
use crate::units::{ByteCount, Position};

/// The owner in the tag of a reader's plan. No log has this number.
const READER: u32 = u32::MAX;

impl Core {
    /// Returns the suffix of a file's range that is in the write cache.
    pub(crate) fn cached(&self, file: FileId, at: Position, length: ByteCount) -> CachedSuffix {
        let logs = self.logs.borrow();
        let end = at + length;
        match logs.get(file.owner) {
            Some(log) => log.cached(file, at..end),
            None => CachedSuffix::empty(end),
        }
    }

    /// Fills `bytes` from a file that is known to have them. The write cache is not consulted.
    pub(crate) async fn read_file(
        &self,
        file: FileId,
        at: Position,
        mut bytes: BytesMut,
    ) -> Result<BytesMut, ReadError> {
        if self.read_at_once(file, at, &mut bytes) {
            // A long scan whose reads never wait must still let the shard's other tasks run.
            tokio::task::coop::consume_budget().await;
            return Ok(bytes);
        }

        if self.options.kind == EngineKind::PlainFile
            && let Some(descriptor) = self.plain_descriptor(file).await
        {
            return blocking_read::read(descriptor, at, bytes).await.map_err(ReadError::Disk);
        }
        self.read_by_plan(file, at, bytes).await
    }

    /// Tries to fill `bytes` without a plan, because a plan costs as much as copying kilobytes.
    /// Returns whether the read succeeded. If not, the caller reads with a plan, which also reports
    /// any error.
    pub(crate) fn read_at_once(&self, file: FileId, at: Position, bytes: &mut [u8]) -> bool {
        let mut storage = self.storage.borrow_mut();
        if !storage.hold(file) {
            return false;
        }
        let is_read = storage.below().read_at_once(file, at, bytes);
        storage.release(file);
        is_read
    }

    /// Returns the descriptor of a plain file, because a plan would wait for the device on the
    /// shard's thread.
    async fn plain_descriptor(&self, file: FileId) -> Option<Arc<OwnedFd>> {
        let share = || match self.storage.borrow_mut().below() {
            Storage::Plain(plain) => plain.share(file),
            Storage::Ring(_) => None,
        };
        if share().is_none() {
            // The disk has parked the file. A read of no bytes opens it again.
            self.read_by_plan(file, Position(0), BytesMut::new()).await.ok()?;
        }
        share()
    }

    async fn read_by_plan(
        &self,
        file: FileId,
        at: Position,
        bytes: BytesMut,
    ) -> Result<BytesMut, ReadError> {
        let mut finished = self.run(self.reader_plan(Step::Read { file, at, bytes })).await;
        finished.result.map_err(|failure| ReadError::Disk(failure.error))?;
        match finished.plan.steps.pop() {
            Some(Step::Read { bytes, .. }) => Ok(bytes),
            _ => unreachable!("the plan was one read"),
        }
    }

    /// Makes a plan of one step that belongs to no log.
    pub(crate) fn reader_plan(&self, step: Step) -> Plan {
        let tag = PlanTag { owner: READER, lane: Lane::Read, number: self.read_number() };
        Plan { tag, steps: [step].into_iter().collect() }
    }

    /// Returns a new descriptor for an open file, for use on another thread.
    pub(crate) fn lend(&self, file: FileId) -> Result<OwnedFd, DiskError> {
        let descriptor = match self.storage.borrow_mut().below() {
            Storage::Ring(ring) => ring.lend(file),
            Storage::Plain(plain) => plain.lend(file),
        };
        self.reap();
        descriptor
    }

    /// Returns a descriptor of an open file, which is the disk's own if it has one.
    pub(crate) fn descriptor(&self, file: FileId) -> Option<Arc<OwnedFd>> {
        let shared = match self.storage.borrow_mut().below() {
            Storage::Ring(ring) => ring.descriptor_of(file).cloned(),
            Storage::Plain(plain) => plain.share(file),
        };
        shared.or_else(|| self.lend(file).ok().map(Arc::new))
    }
}

/// Opens a file for reading.
pub(crate) fn open_to_read(place: &Place) -> Result<Arc<OwnedFd>, DiskError> {
    let flags = rustix::fs::OFlags::RDONLY | rustix::fs::OFlags::NONBLOCK;
    let file = fs::open_flags(path_of(place), flags).map_err(errors::of_errno)?;
    Ok(Arc::new(file.into()))
}
