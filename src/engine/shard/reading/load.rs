//! The job that loads a range of a cursor's file into read buffers, and checks it there.
//!
//! A cursor's loads start one after the other, as the directory's scheduler permits, and run side
//! by side. Each gets the checker from the one before it, so they are checked in order. A failure
//! only stops the cursor. The reader that gets that far handles it (`cold`).

use std::cell::Cell;
use std::ops::Range;
use std::os::fd::AsFd;
use std::rc::Rc;
use std::time::Instant;

use tokio::sync::{Mutex, oneshot};

use super::cursor::{Cursor, Failure, Loaded};
use super::pin::FilePin;
use super::trust::TrustEnd;
use super::{FirstPass, Reader};
use crate::disk::plain::{self, path_of};
use crate::disk::plan::Load;
use crate::disk::scheduler::Permit;
use crate::disk::scheduler::read_ahead::{Circumstances, Way};
use crate::disk::{DiskError, Place, page_cache};
use crate::format::names::{FileKind, SegmentFile};
use crate::log::Durability;
use crate::log::reads::batch_checker::{Checker, Doubt, Verified};
use crate::log::segments::corrupt_ranges::Boundary;
use crate::shard::plans::write_behind::check_direct_writes;
use crate::shard::runtime::{supervision, yield_briefly};
use crate::sys::residency::absent_bytes;
use crate::units::{Offset, Position, byte_count, u64_of, usize_of};

/// The number of loads that a shard has in flight, and again of those that acknowledgements wait
/// for. Each may occupy a worker.
pub(super) const LOADS_MAX: usize = 8;

/// A shard checks about this many bytes before it lets its other work run.
const TURN_BYTES_MAX: usize = 512 << 10;

/// The kernel reads no further ahead than this, on a device whose `read_ahead_kb` is up to 32 MiB.
const KERNEL_AHEAD_BYTES_MAX: u64 = 64 << 20;

/// Divides the checks of all cursors into turns.
#[derive(Default)]
pub(super) struct Pause {
    bytes_since_pause: Cell<usize>,
    /// One check at a time pauses, so that each pause is followed by one piece.
    pausing: Mutex<()>,
}

/// The range of the next load, for which the scheduler has room.
struct Admitted {
    range: Range<u64>,
    /// The bytes of the range that the page cache lacks, if the kernel tells.
    absent: Option<u64>,
    permit: Option<Permit>,
}

/// A load that is about to run.
struct Job {
    admitted: Admitted,
    pin: FilePin,
    way: Way,
    /// Whether the buffers keep the bytes for the reader.
    keeps_buffers: bool,
    /// The end of the file's batches.
    end: Boundary,
    trust_end: TrustEnd,
    previous: oneshot::Receiver<Checker>,
    next: oneshot::Sender<Checker>,
}

impl Reader {
    /// Starts the loads that a cursor wants, unless a task is at that.
    pub(super) fn start_loads(&self, cursor: &Rc<Cursor>) {
        if cursor.state().is_starting_loads || self.next_range(cursor).is_none() {
            return;
        }
        cursor.state().is_starting_loads = true;
        let reader = self.clone();
        let cursor = cursor.clone();
        supervision::spawn(async move {
            while let Some(admitted) = reader.admit(&cursor).await
                && let Some((job, load)) = reader.prepare(&cursor, admitted).await
            {
                supervision::spawn(reader.clone().run(cursor.clone(), job, load));
            }
            cursor.state().is_starting_loads = false;
        });
    }

    /// The way of a cursor's next loads, unless the page cache has their bytes.
    pub(super) fn way_of(&self, cursor: &Cursor) -> Way {
        let first_pass = self.reading.policy.get().first_pass;
        let state = cursor.state();
        let verified_offset = state.verified.map_or(Offset(0), |verified| verified.offset);
        let offset = state.next_offset.max(verified_offset);
        let has_direct_io = || check_direct_writes(&path_of(&self.place(cursor.segment))).is_ok();
        state.read_ahead.way(Circumstances {
            is_direct_allowed: first_pass != FirstPass::Splice
                && self.cell.log().config().durability() == Durability::Device
                && self.cell.log().is_named(cursor.segment, cursor.file)
                && *self.reading.has_direct_io.get_or_init(has_direct_io),
            is_device_fast: first_pass == FirstPass::Direct
                || self.reading.runner.scheduler().is_device_fast(),
            is_read_again: self.cell.reading.direct_reads.borrow().contains(offset, Instant::now()),
        })
    }

    /// The name of a segment's `.log`.
    pub(super) fn place(&self, segment: Offset) -> Place {
        let name = SegmentFile::new(segment, FileKind::Log).to_string().into();
        Place { directory: self.cell.directory.clone(), name }
    }

    /// The end of the batches in a cursor's file that it may load.
    pub(super) fn stored_end(&self, cursor: &Cursor) -> Boundary {
        self.cell.log().stored_around(cursor.segment, cursor.start).end
    }

    /// Whether the segment still has the file, and the bytes, that a cursor began with.
    fn is_current(&self, cursor: &Cursor) -> bool {
        self.cell.cuts_begun() == cursor.cuts
            && self.cell.log().has_file(cursor.segment, cursor.file)
    }

    /// Returns the range of a cursor's next load, if it wants one.
    fn next_range(&self, cursor: &Cursor) -> Option<Range<u64>> {
        if !self.is_current(cursor) {
            cursor.fail(Failure::Ended);
        }
        let end = self.stored_end(cursor).at;
        let bytes_max = self.reading.memory().load_bytes_max(self.way_of(cursor));
        let state = cursor.state();
        // The shard itself copies what the page cache has, so such a load is short.
        let bytes_max =
            if state.was_cold { bytes_max } else { bytes_max.min(u64_of(TURN_BYTES_MAX)) };
        let range = state.read_ahead.next_load(end.0, bytes_max)?;
        let from = Position(state.read_ahead.requested_to());
        let is_wanted = state.read_ahead.is_needed()
            || self.in_memory_end((cursor.segment, cursor.file), from..end) == from;
        (is_wanted && state.failure.is_none()).then_some(range)
    }

    /// Waits until a cursor's next load may start. It needs no permit if it needs no device.
    async fn admit(&self, cursor: &Cursor) -> Option<Admitted> {
        let mut permit: Option<Permit> = None;
        loop {
            let mut range = self.next_range(cursor)?;
            if let Some(permit) = &mut permit {
                range.end = range.end.min(range.start + permit.bytes());
                permit.shorten(range.end - range.start);
            } else if cursor.state().was_cold && !cursor.is_awaited {
                let request = cursor.state().read_ahead.request(&range);
                permit = Some(self.reading.runner.scheduler().acquire(request).await);
                continue;
            }

            let descriptor = self.reading.descriptor(cursor.file);
            let absent = descriptor.and_then(|file| absent_bytes(file.as_fd(), range.clone()));
            let is_cold = absent != Some(0);
            cursor.state().was_cold = is_cold;
            if !is_cold {
                range.end = range.end.min(range.start + u64_of(TURN_BYTES_MAX));
                return Some(Admitted { range, absent, permit: None });
            }
            if permit.is_some() || cursor.is_awaited {
                return Some(Admitted { range, absent, permit });
            }
        }
    }

    /// Chooses a load's way, and takes its buffers. Returns `None` for read-ahead that finds none.
    async fn prepare(&self, cursor: &Cursor, admitted: Admitted) -> Option<(Job, Load)> {
        let reading = &self.reading;
        let length = admitted.range.end - admitted.range.start;
        let mut way =
            if admitted.is_mostly_present() { Way::PageCache } else { self.way_of(cursor) };
        // Bytes whose presence in the page cache cannot be tested are not spliced from there.
        let mut keeps_buffers = way == Way::Direct
            || admitted.absent.is_none()
            || cursor.state().read_ahead.must_keep_buffers();
        let is_needed = cursor.state().read_ahead.is_needed();
        let memory = reading.memory();
        let reserve =
            if is_needed { memory.reserve_for_page_cache() } else { memory.reserve_for_waiting() };
        if keeps_buffers && !reading.make_room(length + reserve) {
            if !is_needed {
                return None;
            }
            way = Way::PageCache;
            keeps_buffers = false;
        }
        if !self.is_current(cursor) {
            cursor.fail(Failure::Ended);
            return None;
        }

        let pin = self.pin(cursor.segment, cursor.file);
        let uses_device = admitted.absent != Some(0) || cursor.state().has_kernel_read_ahead;
        if way == Way::PageCache && uses_device {
            self.prepare_page_cache(cursor, &admitted.range);
        }
        let (next, receiver) = oneshot::channel();
        let previous = std::mem::replace(&mut cursor.state().checker, receiver);
        cursor.state().read_ahead.begin_load(admitted.range.end);
        if !keeps_buffers {
            cursor.state().read_ahead.note_unkept();
        }
        let end = self.stored_end(cursor);
        let trust_end = self.trust().end_flag.clone();

        let load = Load {
            at: Position(admitted.range.start),
            length: usize_of(length),
            direct: (way == Way::Direct).then(|| self.place(cursor.segment)),
            buffers: reading.take_buffers(usize_of(length)).await,
        };
        Some((Job { admitted, pin, way, keeps_buffers, end, trust_end, previous, next }, load))
    }

    /// Prepares for a cursor's next load to bring bytes from the device into the page cache.
    /// If any of them are trusted, other readers would take them for checked.
    fn prepare_page_cache(&self, cursor: &Cursor, load: &Range<u64>) {
        let descriptor = self.reading.descriptor(cursor.file);
        let is_absent = |part: Range<Position>| {
            let absent = |file| absent_bytes(AsFd::as_fd(file), part.start.0..part.end.0);
            descriptor.as_ref().and_then(absent) != Some(0)
        };
        let reach = Position(load.end + KERNEL_AHEAD_BYTES_MAX).min(self.stored_end(cursor).at);
        let range = Position(load.start)..reach;
        let is_buffered = self.are_writes_buffered();
        if self.trust().within((cursor.segment, cursor.file), range, is_buffered).any(is_absent) {
            self.end_trust();
        }

        let Some(descriptor) = descriptor else { return };
        let scheduler = self.reading.runner.scheduler();
        let is_device_spare = scheduler.is_device_fast() && !scheduler.has_appends();
        let mut state = cursor.state();
        if state.read_ahead.allows_kernel_read_ahead(self.reading.memory(), is_device_spare) {
            state.has_kernel_read_ahead = true;
            page_cache::allow_read_ahead(descriptor.as_fd());
        } else {
            page_cache::stop_read_ahead(descriptor.as_fd());
        }
    }

    async fn run(self, cursor: Rc<Cursor>, job: Job, load: Load) {
        let range = Position(job.admitted.range.start)..Position(job.admitted.range.end);
        let outcome = self.fill(&cursor, job.admitted, load).await;
        // A direct load has opened the file by a name that the cleaner may have taken since.
        let is_own_file =
            job.way == Way::PageCache || self.cell.log().is_named(cursor.segment, cursor.file);
        drop(job.pin);
        // The load before this one has failed the cursor if it passes on no checker.
        let Ok(mut checker) = job.previous.await else { return };
        let load = match outcome {
            _ if !is_own_file || !self.is_current(&cursor) => return cursor.fail(Failure::Ended),
            Ok(load) => load,
            Err(DiskError::UnexpectedEnd) => {
                return cursor.fail(Failure::Check(Doubt::Batch(Position(range.end.0 - 1))));
            }
            Err(error) => return cursor.fail(Failure::Disk(error)),
        };

        let mut found = Verified::default();
        let result = self.check(&load, &mut checker, job.end, &mut found).await;
        let buffers = job.keeps_buffers.then_some(load.buffers);
        cursor.state().add(Loaded { range: range.clone(), buffers }, &checker, found);
        self.note_checked(&cursor, (job.way == Way::PageCache).then_some((range, job.trust_end)));
        match result {
            Ok(()) => {
                // The cursor may be gone.
                let _ = job.next.send(checker);
                cursor.changed.notify_waiters();
            }
            Err(doubt) => cursor.fail(Failure::Check(doubt)),
        }
    }

    /// Fills a load's buffers, and tells the scheduler what the device has done.
    async fn fill(
        &self,
        cursor: &Cursor,
        admitted: Admitted,
        mut load: Load,
    ) -> Result<Load, DiskError> {
        let reading = &self.reading;
        let stats = &reading.stats;
        let counter = if load.direct.is_some() {
            &stats.direct_read_bytes
        } else {
            &stats.buffered_read_bytes
        };
        counter.add(u64_of(load.length));
        if admitted.absent == Some(0)
            && !cursor.state().has_kernel_read_ahead
            && let Some(descriptor) = reading.descriptor(cursor.file)
        {
            return plain::load(&descriptor, &mut load).map(|()| load);
        }

        let in_flight =
            if cursor.is_awaited { &reading.awaited_loads } else { &reading.background_loads };
        let _place = in_flight.acquire().await;
        let scheduler = reading.runner.scheduler();
        let start_us = scheduler.now_us();
        let load = reading.load(cursor.file, load).await?;
        if !admitted.is_mostly_present() {
            scheduler.note_load(admitted.absent.unwrap_or(0).min(u64_of(load.length)), start_us);
            if let Some(permit) = admitted.permit {
                permit.complete();
            }
        }
        Ok(load)
    }

    /// Passes the bytes of a load that are new to the checker, in turns.
    async fn check(
        &self,
        load: &Load,
        checker: &mut Checker,
        end: Boundary,
        found: &mut Verified,
    ) -> Result<(), Doubt> {
        let first = usize_of((checker.at() - load.at).0);
        for start in (first..load.length).step_by(TURN_BYTES_MAX) {
            let piece = start..load.length.min(start + TURN_BYTES_MAX);
            self.reading.pause.before(piece.len()).await;
            for bytes in load.buffers.parts(piece) {
                checker.check(bytes, end, found)?;
            }
        }
        let is_at_end = load.at + byte_count(load.length) == end.at;
        if is_at_end && checker.verified().is_none() { Err(Doubt::Entry) } else { Ok(()) }
    }

    /// Trusts the verified bytes that a cursor has loaded through the page cache. `cached` is the
    /// load that was just checked, if it took that way.
    fn note_checked(&self, cursor: &Cursor, cached: Option<(Range<Position>, TrustEnd)>) {
        let mut state = cursor.state();
        if let Some((load, trust_end)) = cached {
            let start = match &state.cached {
                Some((run, end)) if load.start <= run.end && !end.is_set() => run.start,
                Some(_) | None => load.start.max(cursor.start),
            };
            state.cached = Some((start..load.end, trust_end));
        }
        let Some(((run, trust_end), verified)) = state.cached.as_ref().zip(state.verified) else {
            return;
        };
        let range = run.start..run.end.min(verified.at);
        if !range.is_empty() && !trust_end.is_set() {
            self.trust().note_checked(cursor.file, range, state.has_transactions);
        }
    }
}

impl Admitted {
    /// Such a load spares the device most of its work, and says nothing about its speed.
    fn is_mostly_present(&self) -> bool {
        self.absent.is_some_and(|absent| 2 * absent < self.range.end - self.range.start)
    }
}

impl Pause {
    /// Lets the shard's other work run first, if a piece of this size would make the turn too long.
    async fn before(&self, bytes: usize) {
        if TURN_BYTES_MAX < self.bytes_since_pause.get() + bytes {
            let _pausing = self.pausing.lock().await;
            yield_briefly().await;
            self.bytes_since_pause.set(0);
        }
        self.bytes_since_pause.update(|total| total + bytes);
    }
}
