//! Gives readers the bytes and the descriptors of the files that the shard's disk has open.

/// The owner in the tag of a reader's plan. No log has this number.
const READER: u32 = u32::MAX;

/// The number of files whose mappings a shard keeps for further tests. Making one costs several
/// times as much as the test.
const MAPPINGS_MAX: usize = 64;

use std::ops::Range;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::sync::Arc;

use bytes::BytesMut;

use super::PlanRunner;
use super::storage::{EngineKind, Storage};
use crate::disk::page_cache::{self, Presence};
use crate::disk::plain::path_of;
use crate::disk::{DiskError, FileId, Lane, Place, Plan, PlanTag, Step, errors, fs};
use crate::log::CachedSuffix;
use crate::shard::plans::blocking_read;
use crate::sys::residency::Residency;
use crate::units::{ByteCount, Position};

impl PlanRunner {
    /// Returns the suffix of a file's range that is in the write cache.
    pub(crate) fn cached(&self, file: FileId, at: Position, length: ByteCount) -> CachedSuffix {
        let logs = self.partitions.logs();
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
    ) -> Result<BytesMut, DiskError> {
        if self.read_at_once(file, at, &mut bytes) {
            // A long scan whose reads never wait must still let the shard's other tasks run.
            tokio::task::coop::consume_budget().await;
            return Ok(bytes);
        }

        if self.kind == EngineKind::PlainFile
            && let Some(descriptor) = self.plain_descriptor(file).await
        {
            return blocking_read::read(descriptor, at, bytes).await;
        }
        self.read_by_plan(file, at, bytes).await
    }

    /// Tries to fill `bytes` without a plan, because a plan costs as much as copying kilobytes.
    /// Returns whether the read succeeded. If not, the caller reads with a plan, which also reports
    /// any error.
    fn read_at_once(&self, file: FileId, at: Position, bytes: &mut [u8]) -> bool {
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
        if self.share_plain(file).is_none() {
            // The disk has parked the file. A read of no bytes opens it again.
            self.read_by_plan(file, Position(0), BytesMut::new()).await.ok()?;
        }
        self.share_plain(file)
    }

    async fn read_by_plan(
        &self,
        file: FileId,
        at: Position,
        bytes: BytesMut,
    ) -> Result<BytesMut, DiskError> {
        let mut finished = self.run(self.reader_plan(Step::Read { file, at, bytes })).await;
        finished.result.map_err(|failure| failure.error)?;
        match finished.plan.steps.pop() {
            Some(Step::Read { bytes, .. }) => Ok(bytes),
            _ => unreachable!("the plan was one read"),
        }
    }

    /// Makes a plan of one step that belongs to no log.
    pub(super) fn reader_plan(&self, step: Step) -> Plan {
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

    /// Returns the descriptor of a plain file, which is not parked until [`PlanRunner::release`].
    /// Returns `None` with io_uring, and if the shard has no room to keep the file open.
    pub(crate) fn hold_plain(&self, file: FileId) -> Option<Arc<OwnedFd>> {
        let descriptor = self.share_plain(file)?;
        let is_held = self.storage.borrow_mut().hold(file);
        is_held.then_some(descriptor)
    }

    pub(crate) fn release(&self, file: FileId) {
        self.storage.borrow_mut().release(file);
    }

    fn share_plain(&self, file: FileId) -> Option<Arc<OwnedFd>> {
        match self.storage.borrow_mut().below() {
            Storage::Plain(plain) => plain.share(file),
            Storage::Ring(_) => None,
        }
    }

    /// Tests each page of a range of a file.
    pub(crate) fn presence(
        &self,
        file: FileId,
        descriptor: BorrowedFd<'_>,
        range: Range<u64>,
    ) -> Presence {
        let mut mappings = self.mappings.borrow_mut();
        let residency = mappings.remove(&file).or_else(|| Residency::of(descriptor));
        let presence = page_cache::presence_by(residency.as_ref(), descriptor, range);
        if let Some(residency) = residency
            && mappings.len() < MAPPINGS_MAX
        {
            mappings.insert(file, residency);
        }
        presence
    }

    /// Drops the mappings of the files that a plan closes. Otherwise the shard would be the one to
    /// free the blocks of a deleted file, which takes long.
    pub(super) fn drop_closed_mappings(&self, plan: &Plan) {
        let mut mappings = self.mappings.borrow_mut();
        if mappings.is_empty() {
            return;
        }
        for step in &plan.steps {
            if let Step::Close { file } = step {
                mappings.remove(file);
            }
        }
    }

    pub(crate) fn drop_mappings(&self) {
        self.mappings.borrow_mut().clear();
    }
}

/// Opens a file for reading.
pub(crate) fn open_to_read(place: &Place) -> Result<Arc<OwnedFd>, DiskError> {
    let flags = rustix::fs::OFlags::RDONLY | rustix::fs::OFlags::NONBLOCK;
    let file = fs::open_flags(path_of(place), flags).map_err(errors::of_errno)?;
    Ok(Arc::new(file.into()))
}
