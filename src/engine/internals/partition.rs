//! The broker's access to a [`Partition`].

use std::rc::Rc;
use std::sync::Arc;

use tokio::sync::oneshot;

use super::damage::Finding;
use super::{Clocks, PartitionCell};
use crate::disk::reserve::Loan;
use crate::format::batch::{BatchHeader, RecordBatch};
use crate::log::producers::Ended;
use crate::log::{
    AppendError, AppendOrigin, Appended, OpenError, PartitionLog, ReadLimit, RemoteStart, Summary,
};
use crate::shard::upkeep::allocate_headroom;
use crate::shard::{Feed, Partition, ReadError, ReadSlice, ReaderEnd, Subscription, TruncateError};
use crate::units::{ByteCount, Offset, ProducerId};

/// Exposes the private field and methods of [`Partition`] that the broker needs. Each method
/// delegates to the item of the same name in `shard`, where it is documented.
pub trait PartitionInternals {
    fn cell(&self) -> &Rc<PartitionCell>;
    fn report(&self, finding: Finding) -> oneshot::Receiver<()>;
    fn keep_writable(&self);
    fn check_reserve(&self) -> Result<(), AppendError>;
    fn allocate_headroom(&self, bytes: ByteCount, loan: &mut Loan);
    fn make_room(&self, bytes: ByteCount, loan: &mut Loan) -> impl Future<Output = bool>;
    fn set_damaged_from(&self, offset: Option<Offset>);
    fn damaged_from(&self) -> Option<Offset>;
    fn is_intact(&self) -> bool;
    fn truncate_committed(&self, to: Offset)
    -> impl Future<Output = Result<Offset, TruncateError>>;
    fn stored_bytes_from(
        &self,
        offset: Offset,
    ) -> impl Future<Output = Result<ByteCount, ReadError>>;
    fn heal(&self) -> impl Future<Output = Result<(), TruncateError>>;
    fn abandon(&self) -> impl Future<Output = ()>;
    fn last_record(&self) -> Option<u64>;
    fn catch_up(&self);
    fn follow_hold(&self) -> impl Future<Output = ()>;
    fn append_at(
        &self,
        batch: RecordBatch,
        origin: AppendOrigin,
        now: Clocks,
    ) -> Result<Appended, AppendError>;
    fn prioritize(&self);
    fn locate_before(
        &self,
        offset: Offset,
        stable: Offset,
        bytes_max: ByteCount,
        at_least_one: bool,
    ) -> impl Future<Output = Result<Option<ReadSlice>, ReadError>>;
    fn refuse_damage(&self);
    fn refuses_reads(&self) -> bool;
    fn locate_tail(
        &self,
        offset: Offset,
        limit: ReadLimit,
        stable: Option<Offset>,
        bytes_max: ByteCount,
    ) -> impl Future<Output = Option<ReadSlice>>;
    fn change_remote<T>(&self, change: impl FnOnce(&mut PartitionLog) -> T) -> T;
    fn set_local_limit(&self, limit: Option<ByteCount>);
    fn evict(&self, limit: Offset) -> usize;
    fn restore_snapshot(&self, base: Offset, bytes: Vec<u8>) -> Result<(), OpenError>;
    fn admit_producer(&self, id: ProducerId) -> Result<(), AppendError>;
    fn lacks_segment_for(&self, batch: &BatchHeader) -> bool;
    fn restart_after(
        &self,
        remote: RemoteStart,
    ) -> impl Future<Output = Result<Offset, TruncateError>>;
    fn aborted_from_local_start(
        &self,
        local_start: Offset,
        to: Offset,
    ) -> impl Future<Output = Result<Option<Vec<Ended>>, ReadError>>;
    fn confirm_all(&self) -> impl Future<Output = Result<(), ReadError>>;
    fn confirm_again(&self, segment: Offset);
    fn summary(&self) -> Option<Summary>;
    fn subscribe(&self, feed: &Arc<Feed>, key: u64, end: ReaderEnd) -> Option<Subscription>;
    fn notify_subscribers(&self);
}

impl PartitionInternals for Partition {
    #[inline]
    fn cell(&self) -> &Rc<PartitionCell> {
        &self.cell
    }

    #[inline]
    fn report(&self, finding: Finding) -> oneshot::Receiver<()> {
        self.reader().report(finding)
    }

    #[inline]
    fn check_reserve(&self) -> Result<(), AppendError> {
        self.core.upkeep.check_reserve(&self.cell)
    }

    #[inline]
    fn follow_hold(&self) -> impl Future<Output = ()> {
        self.core.upkeep.follow_hold(&self.cell)
    }

    #[inline]
    fn keep_writable(&self) {
        self.cell.upkeep.keep_writable()
    }

    #[inline]
    fn allocate_headroom(&self, bytes: ByteCount, loan: &mut Loan) {
        allocate_headroom(&self.cell, bytes, loan)
    }

    #[inline]
    fn make_room(&self, bytes: ByteCount, loan: &mut Loan) -> impl Future<Output = bool> {
        self.core.upkeep.make_room(&self.cell, bytes, loan)
    }

    #[inline]
    fn set_damaged_from(&self, offset: Option<Offset>) {
        self.core.partitions.set_damaged_from(&self.cell, offset)
    }

    #[inline]
    fn damaged_from(&self) -> Option<Offset> {
        Partition::damaged_from(self)
    }

    #[inline]
    fn is_intact(&self) -> bool {
        Partition::is_intact(self)
    }

    #[inline]
    fn truncate_committed(
        &self,
        to: Offset,
    ) -> impl Future<Output = Result<Offset, TruncateError>> {
        Partition::truncate_committed(self, to)
    }

    #[inline]
    fn stored_bytes_from(
        &self,
        offset: Offset,
    ) -> impl Future<Output = Result<ByteCount, ReadError>> {
        Partition::stored_bytes_from(self, offset)
    }

    #[inline]
    fn heal(&self) -> impl Future<Output = Result<(), TruncateError>> {
        Partition::heal(self)
    }

    #[inline]
    fn abandon(&self) -> impl Future<Output = ()> {
        Partition::abandon(self)
    }

    #[inline]
    fn last_record(&self) -> Option<u64> {
        Partition::last_record(self)
    }

    #[inline]
    fn catch_up(&self) {
        self.core.upkeep.catch_up(&self.cell)
    }

    #[inline]
    fn append_at(
        &self,
        batch: RecordBatch,
        origin: AppendOrigin,
        now: Clocks,
    ) -> Result<Appended, AppendError> {
        Partition::append_at(self, batch, origin, now)
    }

    #[inline]
    fn prioritize(&self) {
        Partition::prioritize(self)
    }

    #[inline]
    async fn locate_before(
        &self,
        offset: Offset,
        stable: Offset,
        bytes_max: ByteCount,
        at_least_one: bool,
    ) -> Result<Option<ReadSlice>, ReadError> {
        self.reader().locate_before(offset, stable, bytes_max, at_least_one).await
    }

    #[inline]
    fn refuse_damage(&self) {
        self.reader().refuse_damage()
    }

    #[inline]
    fn refuses_reads(&self) -> bool {
        self.cell.refuses_reads()
    }

    #[inline]
    async fn locate_tail(
        &self,
        offset: Offset,
        limit: ReadLimit,
        stable: Option<Offset>,
        bytes_max: ByteCount,
    ) -> Option<ReadSlice> {
        self.reader().locate_tail(offset, limit, stable, bytes_max).await
    }

    #[inline]
    fn change_remote<T>(&self, change: impl FnOnce(&mut PartitionLog) -> T) -> T {
        Partition::change_remote(self, change)
    }

    #[inline]
    fn set_local_limit(&self, limit: Option<ByteCount>) {
        Partition::set_local_limit(self, limit)
    }

    #[inline]
    fn evict(&self, limit: Offset) -> usize {
        Partition::evict(self, limit)
    }

    #[inline]
    fn restore_snapshot(&self, base: Offset, bytes: Vec<u8>) -> Result<(), OpenError> {
        Partition::restore_snapshot(self, base, bytes)
    }

    #[inline]
    fn admit_producer(&self, id: ProducerId) -> Result<(), AppendError> {
        self.core.upkeep.admit_producer(&self.cell, id)
    }

    #[inline]
    fn lacks_segment_for(&self, batch: &BatchHeader) -> bool {
        self.core.upkeep.lacks_segment_for(&self.cell, batch)
    }

    #[inline]
    async fn restart_after(&self, remote: RemoteStart) -> Result<Offset, TruncateError> {
        self.truncator().restart_after(remote).await
    }

    #[inline]
    async fn aborted_from_local_start(
        &self,
        local_start: Offset,
        to: Offset,
    ) -> Result<Option<Vec<Ended>>, ReadError> {
        self.reader().aborted_from_local_start(local_start, to).await
    }

    #[inline]
    async fn confirm_all(&self) -> Result<(), ReadError> {
        self.reader().confirm_all().await
    }

    #[inline]
    fn confirm_again(&self, segment: Offset) {
        self.reader().confirm_again(segment)
    }

    #[inline]
    fn summary(&self) -> Option<Summary> {
        self.core.partitions.summary(self.number)
    }

    #[inline]
    fn subscribe(&self, feed: &Arc<Feed>, key: u64, end: ReaderEnd) -> Option<Subscription> {
        self.core.partitions.subscribe(self.number, feed, key, end)
    }

    #[inline]
    fn notify_subscribers(&self) {
        self.core.partitions.notify_subscribers(self.number);
    }
}
