//! Gives readers the descriptors of the files that the shard's disk has open, and runs their loads.

use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use bytes::BytesMut;

use super::Reading;
use crate::disk::plain::{self, path_of};
use crate::disk::plan::Load;
use crate::disk::{DiskError, FileId, Place, Step, errors, fs};
use crate::log::CachedSuffix;
use crate::shard::plans::EngineKind;
use crate::shard::runtime::on;
use crate::units::Position;

impl Reading {
    /// Returns the suffix of a file's range that is in the write cache.
    pub(super) fn cached(&self, file: FileId, range: Range<Position>) -> CachedSuffix {
        match self.partitions.logs().get(file.owner) {
            Some(log) => log.cached(file, range),
            None => CachedSuffix::empty(range.end),
        }
    }

    /// Returns a descriptor of an open file. Returns `None` if the disk has parked the file, or the
    /// process has no descriptor left. Thousands of readers may wait, so none holds it meanwhile.
    pub(crate) fn descriptor(&self, file: FileId) -> Option<Arc<OwnedFd>> {
        let mut storage = self.runner.storage();
        if !storage.acquire(file) {
            return None;
        }
        let descriptor = storage.below().descriptor(file);
        storage.release(file);
        drop(storage);
        // No event would come for the completions that the ring has collected meanwhile.
        self.runner.reap_collected();
        descriptor
    }

    /// Runs a load of a pinned file, on the ring or else on another thread. It needs no further
    /// descriptor.
    pub(super) async fn load(&self, file: FileId, load: Load) -> Result<Load, DiskError> {
        if self.runner.kind() == EngineKind::Ring {
            let step = self.run_step(Step::Load { file, load: Box::new(load) }).await?;
            let Step::Load { load, .. } = step else { unreachable!("the plan was one load") };
            return Ok(*load);
        }
        loop {
            let descriptor = self.runner.storage().below().descriptor(file);
            if let Some(descriptor) = descriptor {
                return self.load_on_worker(descriptor, load).await;
            }
            // The disk has parked the file. A read of no bytes opens it again.
            self.run_step(Step::Read { file, at: Position(0), bytes: BytesMut::new() }).await?;
        }
    }

    pub(super) async fn load_on_worker(
        &self,
        descriptor: Arc<OwnedFd>,
        mut load: Load,
    ) -> Result<Load, DiskError> {
        on(&self.loaders, move || plain::load(&descriptor, &mut load).map(|()| load)).await
    }

    /// Runs a plan of one step, and returns the step with its buffers.
    async fn run_step(&self, step: Step) -> Result<Step, DiskError> {
        let mut finished = self.runner.run(self.runner.unowned_plan(step)).await;
        finished.result.map_err(|failure| failure.error)?;
        Ok(finished.plan.steps.pop().expect("the plan had a step"))
    }
}

/// Opens a file for reading.
pub(crate) fn open_to_read(place: &Place) -> Result<Arc<OwnedFd>, DiskError> {
    let flags = rustix::fs::OFlags::RDONLY | rustix::fs::OFlags::NONBLOCK;
    let file = fs::open_flags(path_of(place), flags).map_err(errors::of_errno)?;
    Ok(Arc::new(file.into()))
}
