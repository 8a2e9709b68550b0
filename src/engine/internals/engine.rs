//! The broker's access to an [`Engine`].

use std::rc::Rc;

use super::{Core, LentSlice, ReadPolicy, StateLimits};
use crate::disk::plain::PlainDisk;
use crate::disk::workers::Workers;
use crate::format::journal::PartitionName;
use crate::log::{LogSpec, PartitionLog};
use crate::shard::{Engine, EngineError, Partition, PartitionSpec, ReadSlice};
use crate::units::ByteCount;

/// Exposes the private field and methods of [`Engine`] that the broker needs. Each method delegates
/// to the item of the same name in `shard`, where it is documented.
pub trait EngineInternals {
    fn core(&self) -> &Rc<Core>;
    fn cached_descriptors(&self) -> usize;
    fn suspects(&self) -> Vec<PartitionName>;
    fn pass_record(&self, record: u64) -> bool;
    fn await_record(&self, record: u64) -> impl Future<Output = bool>;
    fn spawn_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T>;
    fn open_on_worker<T: Send + 'static, E: From<EngineError> + Send + 'static>(
        &self,
        spec: PartitionSpec,
        workers: &Workers,
        work: impl FnOnce(&mut PlainDisk, LogSpec) -> Result<(PartitionLog, T), E> + Send + 'static,
    ) -> impl Future<Output = Result<(Partition, T), E>>;
    fn borrow_slice(&self, lent: LentSlice) -> ReadSlice;
    fn limit_state(&self, limits: StateLimits);
    fn set_read_policy(&self, policy: ReadPolicy);
    fn has_spare_buffers(&self, buffered: ByteCount) -> bool;
}

impl EngineInternals for Engine {
    #[inline]
    fn core(&self) -> &Rc<Core> {
        &self.core
    }

    #[inline]
    fn cached_descriptors(&self) -> usize {
        self.core.runner.cached_descriptors()
    }

    #[inline]
    fn suspects(&self) -> Vec<PartitionName> {
        self.core.partitions.suspects()
    }

    #[inline]
    fn pass_record(&self, record: u64) -> bool {
        Engine::pass_record(self, record)
    }

    #[inline]
    fn await_record(&self, record: u64) -> impl Future<Output = bool> {
        Engine::await_record(self, record)
    }

    #[inline]
    fn spawn_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> {
        Engine::spawn_blocking(self, work)
    }

    #[inline]
    fn open_on_worker<T: Send + 'static, E: From<EngineError> + Send + 'static>(
        &self,
        spec: PartitionSpec,
        workers: &Workers,
        work: impl FnOnce(&mut PlainDisk, LogSpec) -> Result<(PartitionLog, T), E> + Send + 'static,
    ) -> impl Future<Output = Result<(Partition, T), E>> {
        Engine::open_on_worker(self, spec, workers, work)
    }

    #[inline]
    fn borrow_slice(&self, lent: LentSlice) -> ReadSlice {
        self.core.reading.borrow_slice(lent)
    }

    #[inline]
    fn limit_state(&self, limits: StateLimits) {
        self.core.upkeep.limit_state(limits)
    }

    #[inline]
    fn set_read_policy(&self, policy: ReadPolicy) {
        self.core.reading.set_policy(policy)
    }

    #[inline]
    fn has_spare_buffers(&self, buffered: ByteCount) -> bool {
        self.core.reading.has_spare_buffers(buffered)
    }
}
