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
use crate::shard::{Feed, Partition, ReadError, ReadSlice, ReaderEnd, Subscription, TruncateError};
use crate::units::{ByteCount, Offset, ProducerId};

/// Exposes the private field and methods of [`Partition`] that the broker needs. Each method
/// forwards to the item of the same name in `shard`, where it is documented.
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
        Partition::report(self, finding)
    }

    #[inline]
    fn check_reserve(&self) -> Result<(), AppendError> {
        Partition::check_reserve(self)
    }

    #[inline]
    fn follow_hold(&self) -> impl Future<Output = ()> {
        Partition::follow_hold(self)
    }

    #[inline]
    fn keep_writable(&self) {
        Partition::keep_writable(self)
    }

    #[inline]
    fn allocate_headroom(&self, bytes: ByteCount, loan: &mut Loan) {
        Partition::allocate_headroom(self, bytes, loan)
    }

    #[inline]
    fn make_room(&self, bytes: ByteCount, loan: &mut Loan) -> impl Future<Output = bool> {
        Partition::make_room(self, bytes, loan)
    }

    #[inline]
    fn set_damaged_from(&self, offset: Option<Offset>) {
        Partition::set_damaged_from(self, offset)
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
        Partition::catch_up(self)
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
    fn locate_before(
        &self,
        offset: Offset,
        stable: Offset,
        bytes_max: ByteCount,
        at_least_one: bool,
    ) -> impl Future<Output = Result<Option<ReadSlice>, ReadError>> {
        Partition::locate_before(self, offset, stable, bytes_max, at_least_one)
    }

    #[inline]
    fn refuse_damage(&self) {
        Partition::refuse_damage(self)
    }

    #[inline]
    fn refuses_reads(&self) -> bool {
        Partition::refuses_reads(self)
    }

    #[inline]
    fn locate_tail(
        &self,
        offset: Offset,
        limit: ReadLimit,
        stable: Option<Offset>,
        bytes_max: ByteCount,
    ) -> impl Future<Output = Option<ReadSlice>> {
        Partition::locate_tail(self, offset, limit, stable, bytes_max)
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
        Partition::admit_producer(self, id)
    }

    #[inline]
    fn lacks_segment_for(&self, batch: &BatchHeader) -> bool {
        Partition::lacks_segment_for(self, batch)
    }

    #[inline]
    fn restart_after(
        &self,
        remote: RemoteStart,
    ) -> impl Future<Output = Result<Offset, TruncateError>> {
        Partition::restart_after(self, remote)
    }

    #[inline]
    fn aborted_from_local_start(
        &self,
        local_start: Offset,
        to: Offset,
    ) -> impl Future<Output = Result<Option<Vec<Ended>>, ReadError>> {
        Partition::aborted_from_local_start(self, local_start, to)
    }

    #[inline]
    fn confirm_all(&self) -> impl Future<Output = Result<(), ReadError>> {
        Partition::confirm_all(self)
    }

    #[inline]
    fn confirm_again(&self, segment: Offset) {
        Partition::confirm_again(self, segment)
    }

    #[inline]
    fn summary(&self) -> Option<Summary> {
        Partition::summary(self)
    }

    #[inline]
    fn subscribe(&self, feed: &Arc<Feed>, key: u64, end: ReaderEnd) -> Option<Subscription> {
        Partition::subscribe(self, feed, key, end)
    }

    #[inline]
    fn notify_subscribers(&self) {
        Partition::notify_subscribers(self);
    }
}
