//! One shard's part of a ShareFetch: it acquires records in its partitions, or waits for some.

use std::ops::Range;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::select_all;
use tokio::time::{Instant, sleep_until};

use super::batches::Batch;
use super::read::{Read, ReadOutcome};
use super::{driver, find, key_of, uptime};
use crate::broker::clients::copies::Transfer;
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::broker::state::share_partitions::{LoadState, Loaded};
use crate::coordinator::share::{Acquired, Demand, SessionKey, SharePartition};
use crate::internals::EngineInternals;
use crate::internals::PartitionInternals;
use crate::shard::{Partition, ReaderEnd, Watch};
use crate::tiered::downloads::Miss;
use crate::units::{ByteCount, Offset, Timestamp, u64_of};
use crate::wire::error::ErrorCode;

/// The size of one read, unless its first batch is larger.
const READ_BYTES_MAX: u64 = 1 << 20;
/// The most reads in one visit to a partition. This bound is needed because reads of aborted
/// records count against none of the fetch's limits.
const READS_MAX: usize = 256;
/// The pause of a share-partition whose read has to wait for memory or a download, or has failed.
const PENDING_PAUSE: Duration = Duration::from_millis(10);
const FAILED_PAUSE: Duration = Duration::from_millis(500);
/// A waiting fetch whose own lock has timed out leaves the records to other members for so long.
/// Clients fetch in the background, so a stuck application would otherwise use up the attempts.
const TIMED_OUT_PAUSE: Duration = Duration::from_millis(200);

/// In a cluster, a fetched share-partition without locks is compared with its stored state at this
/// interval, because the group's coordinator tells only its own broker of a reset.
const COMPARE_EVERY: Duration = Duration::from_secs(2);

/// A fetch, with the limits that it has left. It goes from shard to shard.
#[derive(Clone)]
pub struct Fetcher {
    pub session: SessionKey,
    pub demand: Demand,
    /// The bytes that the fetch may still return. Its first batch is returned even if that is
    /// larger.
    pub bytes_left: u64,
    /// The bytes that the fetch may still copy into memory, where they stay until the client reads.
    pub copy_bytes_left: u64,
    /// The bytes that the fetch still waits for. While this is above zero, the fetch acquires
    /// nothing, and only subtracts the bytes that it finds.
    pub bytes_lacking: u64,
    /// Whether it has met a share-partition that is being loaded.
    pub has_met_loading: bool,
}

/// A partition of a fetch.
#[derive(Clone, Copy)]
pub struct PartitionToFetch {
    pub location: Location,
    /// Whether the session fetches it for the first time.
    pub is_new: bool,
}

/// The offsets that a fetch has acquired in a partition, and whole batches that have them.
#[derive(Default)]
pub struct Delivery {
    pub acquired: Vec<Acquired>,
    pub batches: Vec<Transfer>,
}

/// The partitions that have given records or an error.
pub type Outcomes = Vec<(Location, Result<Delivery, ErrorCode>)>;

impl Fetcher {
    /// Visits the partitions in their order.
    pub async fn visit(
        &mut self,
        broker: &Rc<BrokerShard>,
        targets: &[PartitionToFetch],
    ) -> Outcomes {
        broker.open_all(targets.iter().map(|target| target.location)).await;
        let mut outcomes = Vec::new();
        for target in targets {
            let mut delivery = Delivery::default();
            match self.visit_one(broker, target, &mut delivery).await {
                _ if !delivery.acquired.is_empty() => {
                    outcomes.push((target.location, Ok(delivery)));
                }
                Err(code) => outcomes.push((target.location, Err(code))),
                Ok(()) => {}
            }
        }
        outcomes
    }

    /// Waits until another visit may find something, or until the deadline.
    pub async fn wait(
        mut self,
        broker: &BrokerShard,
        targets: &[PartitionToFetch],
        mut deadline: Instant,
    ) {
        let mut watch = Watch::new(self.reader_end(), targets.len());
        let mut all = Vec::new();
        for target in targets {
            let key = key_of(&self.session.group, target.location);
            let Ok((partition, loaded)) = find(broker, &key) else { return };
            let Some(loaded) = loaded else {
                deadline = deadline.min(Instant::now() + FAILED_PAUSE);
                continue;
            };
            let end = self.end_of(&partition);
            if self.next_to_acquire(broker, &loaded, Offset(0)..end).is_some() {
                deadline = deadline.min(loaded.paused_until.get());
            }
            // An append need not wake the fetch while the window of in-flight records is full.
            let is_open = self.next_to_acquire(broker, &loaded, end..Offset::MAX).is_some();
            watch.add(partition, if is_open { end } else { Offset::MAX });
            all.push(loaded);
        }
        let has_loaded = self.has_met_loading
            && all.iter().all(|loaded| loaded.stage.get() != LoadState::Loading);
        if has_loaded || deadline <= Instant::now() {
            return;
        }
        let session = self.demand.owner.session;
        let timeout =
            all.iter().filter_map(|loaded| loaded.look(|state| state.deadline_of(session))?).min();
        let available =
            Vec::from_iter(all.iter().map(|loaded| Box::pin(loaded.available.notified())));
        tokio::select! {
            biased;
            _ = async { select_all(available).await }, if !all.is_empty() => {}
            () = watch.wait() => {}
            () = sleep_until(deadline) => {}
        }
        if timeout.is_some_and(|timeout| timeout <= uptime(broker)) {
            sleep_until(Instant::now() + TIMED_OUT_PAUSE).await;
        }
    }

    async fn visit_one(
        &mut self,
        broker: &Rc<BrokerShard>,
        target: &PartitionToFetch,
        delivery: &mut Delivery,
    ) -> Result<(), ErrorCode> {
        let key = key_of(&self.session.group, target.location);
        let (partition, loaded) = find(broker, &key)?;
        if partition.cell().log().check_readable().is_err() || partition.refuses_reads() {
            return Err(ErrorCode::KafkaStorageError);
        }
        let Some(loaded) = loaded.or_else(|| driver::start(broker, key, &partition)) else {
            return Ok(());
        };
        let session = self.demand.owner.session;
        if target.is_new || may_have_missed_reset(broker, &loaded, session) {
            loaded.newest_session.update(|newest| newest.max(session));
            loaded.compare_with_stored();
        }
        loaded.last_used.set(Instant::now());
        if loaded.stage.get() == LoadState::Loading {
            self.has_met_loading = true;
            return Ok(());
        }
        let log_start = partition.cursors().log_start;
        if loaded.look(|state| state.in_flight().start < log_start) == Some(true) {
            broker.shares.update(&loaded, |state| state.advance_start(log_start));
        }
        let has_any =
            self.next_to_acquire(broker, &loaded, Offset(0)..self.end_of(&partition)).is_some();
        if !has_any || loaded.last_used.get() < loaded.paused_until.get() {
            return Ok(());
        }
        let outcome = Box::pin(self.acquire(broker, &partition, &loaded, delivery)).await;
        let bytes = u64_of(delivery.batches.iter().map(uncounted_bytes).sum());
        partition.cell().meter.bytes_out.fetch_add(bytes, Ordering::Relaxed);
        broker.engine.core().stats.bytes_out.add(bytes);
        match outcome {
            Ok(()) => Ok(()),
            Err(Miss::Pending) => {
                loaded.paused_until.set(Instant::now() + PENDING_PAUSE);
                Ok(())
            }
            Err(Miss::Failed) => {
                loaded.paused_until.set(Instant::now() + FAILED_PAUSE);
                Err(ErrorCode::KafkaStorageError)
            }
        }
    }

    /// Alternates between reading and acquiring. The share-partition's state is checked again after
    /// each read, as it may have changed meanwhile.
    async fn acquire(
        &mut self,
        broker: &BrokerShard,
        partition: &Partition,
        loaded: &Loaded,
        delivery: &mut Delivery,
    ) -> Result<(), Miss> {
        let _alone = loaded.reading.lock().await;
        let mut rest = Offset(0)..self.end_of(partition);
        for _ in 0..READS_MAX {
            let Some(wanted) = self.next_to_acquire(broker, loaded, rest.clone()) else { break };
            rest.start = wanted.start;
            let read = Read {
                broker,
                partition,
                wanted,
                end: rest.end,
                bytes_max: ByteCount(self.bytes_left.min(READ_BYTES_MAX)),
                copy_bytes_max: ByteCount(self.copy_bytes_left),
                is_first: !self.demand.has_records,
                is_committed: self.demand.config.is_committed,
            };
            if self.bytes_lacking != 0 {
                let bytes_max = ByteCount(self.bytes_lacking);
                let found = Read { bytes_max, ..read }.measure().await;
                self.bytes_lacking =
                    found.map_or(0, |bytes| self.bytes_lacking.saturating_sub(bytes.0));
                break;
            }
            let found = read.run().await?;
            // The release at a session's end would miss the locks that are taken after it.
            let is_open =
                broker.shared.share_sessions().is_open(&self.session, self.demand.owner.session);
            if !is_open || partition.leadership() != Some(loaded.leader_epoch) {
                break;
            }
            // Records that were deleted during the read must not pass for a gap in the log.
            let log_start = partition.cursors().log_start;
            broker.shares.update(loaded, |state| state.advance_start(log_start));
            let next = broker.shares.update(loaded, |state| match found {
                ReadOutcome::Batches(batches, _) if batches.is_empty() => Err(Miss::Failed),
                ReadOutcome::Batches(batches, bytes) => {
                    let now = uptime(broker);
                    let acquired = &mut delivery.acquired;
                    let sent = self.take(state, batches, &mut rest, now, acquired);
                    if let Some(range) = sent {
                        self.charge_copy(&bytes);
                        delivery.batches.push(bytes.narrow(range));
                    }
                    Ok(rest.start)
                }
                ReadOutcome::Gap(end) => {
                    state.pass_over(rest.start..end);
                    Ok(end)
                }
                ReadOutcome::ResponseFull => {
                    self.demand.records_left = 0;
                    Ok(rest.end)
                }
            });
            loaded.work.notify_one();
            rest.start = next.unwrap_or(Ok(rest.end))?;
        }
        Ok(())
    }

    /// Counts a copy whole, because any part of it keeps all of it in memory.
    fn charge_copy(&mut self, transfer: &Transfer) {
        if let Transfer::Copied(bytes) = transfer {
            self.copy_bytes_left = self.copy_bytes_left.saturating_sub(u64_of(bytes.len()));
        }
    }

    /// Acquires from the batches at the start of `rest`, and archives the offsets that have no
    /// records for consumers. Returns the bytes from the first acquired batch to the last.
    fn take(
        &mut self,
        state: &mut SharePartition,
        batches: Vec<Batch>,
        rest: &mut Range<Offset>,
        now: Timestamp,
        acquired: &mut Vec<Acquired>,
    ) -> Option<Range<usize>> {
        let mut sent: Option<Range<usize>> = None;
        for Batch { range, offsets, is_deliverable } in batches {
            let size = u64_of(range.end - sent.as_ref().map_or(range.start, |sent| sent.end));
            if self.demand.has_records && self.bytes_left < size {
                self.demand.records_left = 0;
            }
            if state.next_to_acquire(rest.clone(), &self.demand).is_none() {
                break;
            }
            let offsets = offsets.start.max(rest.start)..offsets.end;
            state.pass_over(rest.start..if is_deliverable { offsets.start } else { offsets.end });
            rest.start = offsets.end;
            if state.acquire(offsets, &mut self.demand, now, acquired) {
                self.bytes_left = self.bytes_left.saturating_sub(size);
                sent = Some(sent.map_or(range.start, |sent| sent.start)..range.end);
            }
        }
        sent
    }

    fn next_to_acquire(
        &mut self,
        broker: &BrokerShard,
        loaded: &Loaded,
        within: Range<Offset>,
    ) -> Option<Range<Offset>> {
        loaded.look(|state| {
            self.demand.span_max = broker.shares.span_max(loaded, state);
            if loaded.stage.get() != LoadState::Ready {
                return None;
            }
            state.next_to_acquire(within, &self.demand)
        })?
    }

    fn reader_end(&self) -> ReaderEnd {
        if self.demand.config.is_committed {
            ReaderEnd::LastStable
        } else {
            ReaderEnd::HighWatermark
        }
    }

    fn end_of(&self, partition: &Partition) -> Offset {
        self.reader_end().of(&partition.cell().log())
    }
}

/// A reset and a deletion need a group without members, so a new session often follows them.
fn may_have_missed_reset(broker: &BrokerShard, loaded: &Loaded, session: u64) -> bool {
    if loaded.newest_session.get() < session {
        return true;
    }
    let is_due = broker.is_member() && COMPARE_EVERY <= loaded.last_compared.get().elapsed();
    // A failed comparison unloads the state, which must not cost a consumer its locks.
    is_due && loaded.is_at_rest()
}

/// The bytes that the traffic counters lack. A slice of a file counts itself when it is sent.
fn uncounted_bytes(transfer: &Transfer) -> usize {
    match transfer {
        Transfer::Lent(_) => 0,
        Transfer::Copied(bytes) => bytes.len(),
        Transfer::Remote(slice) => slice.length(),
    }
}
