//! Loads the bytes that the page cache lacks, at the pace that the directory's scheduler sets.
//!
//! Direct writes leave nothing in the page cache, so a consumer that lags reads from the device. A
//! read that finds its range cold begins a *stream*, and waits until workers have loaded the range,
//! piece by piece. While further reads continue the stream, the bytes after them are loaded too.
//!
//! The worker that has loaded a piece also checks its batches, if they are not trusted yet. A
//! failed load or check costs only speed, because the reader then makes its own.

use std::cell::{Cell, OnceCell, RefCell};
use std::future::Future;
use std::ops::Range;
use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustc_hash::FxHashMap;
use tokio::sync::Notify;

use super::Reading;
use super::checks::{Check, GoodBatches};
use crate::disk::FileId;
use crate::disk::page_cache::{self, HUGE_PAGE_BYTES, Presence, Source};
use crate::disk::scheduler::{Lag, Permit, REQUEST_BYTES_MIN, Request};
use crate::disk::workers::Workers;
use crate::shard::plans::PlanRunner;
use crate::shard::runtime::{on, supervision};
use crate::units::{Position, u64_of};

/// A stream loads at most this far ahead of its reader.
const AHEAD_BYTES_MAX: u64 = 8 << 20;

/// The bounds and the first value of a shard's *budget*: the bytes that all its streams together
/// load ahead. The budget is halved when the kernel has evicted such bytes before they were read,
/// and grows by one part in [`BUDGET_GROWTH`] of the other reads.
const BUDGET_BYTES_MIN: u64 = 1 << 20;
const BUDGET_BYTES_MAX: u64 = 128 << 20;
const BUDGET_BYTES_FIRST: u64 = 16 << 20;
const BUDGET_GROWTH: u64 = 64;

/// The number of streams that a shard remembers. Further cold reads are loaded without read-ahead.
const STREAMS_MAX: usize = 4096;
/// The number of threads that load pieces for one shard. They mostly wait for the device.
const LOADERS_MAX: usize = 8;

/// A stream is forgotten after this time without a read. A fetch of many partitions may take
/// seconds to return to one of them.
const IDLE_MAX: Duration = Duration::from_secs(5);

/// A read of at least this many bytes is likely to be spliced, so each of its pages is tested. A
/// shorter one is only sampled, because its copy notices any missing page.
const TESTED_BYTES_MIN: u64 = 128 << 10;

/// The read-ahead of one shard.
pub(super) struct ReadAhead {
    /// The streams, by the number of their log.
    streams: RefCell<FxHashMap<u32, Vec<Rc<Stream>>>>,
    stream_count: Cell<usize>,
    /// The number of streams that have had a second read, and so are read ahead of.
    continued_count: Cell<usize>,
    budget: Cell<u64>,
    pub(super) loaders: Workers,
    /// These threads load what acknowledgements wait for.
    awaited_loaders: Workers,
}

/// A read that is about to be made.
pub(crate) struct PlannedRead {
    pub file: FileId,
    pub descriptor: Arc<OwnedFd>,
    /// The bytes that the reader gets.
    pub range: Range<u64>,
    /// The end of the bytes that are read for that, as by a check.
    pub touched_end: u64,
    /// The end of the bytes that only the file has.
    pub stored_end: u64,
    /// The log's count of appended bytes.
    pub inflow: u64,
    /// Whether acknowledgements wait for the read, so that it is no background work.
    pub is_awaited: bool,
    /// The result of testing each page of `range`, if that was necessary.
    pub presence: OnceCell<Presence>,
}

/// The file of a stream.
pub(crate) trait StreamFile: Clone + 'static {
    /// Returns a descriptor for one piece. Thousands of streams may wait, and must hold none.
    fn descriptor(&self) -> Option<Arc<OwnedFd>>;

    /// Returns the check that is due once a range is in memory.
    async fn check(&self, _range: Range<Position>) -> Option<Check> {
        None
    }

    fn note_checked(&self, _good: GoodBatches) {}
}

/// Housekeeping has its file open, and checks the batches itself.
impl StreamFile for Arc<OwnedFd> {
    fn descriptor(&self) -> Option<Arc<OwnedFd>> {
        Some(self.clone())
    }
}

/// The job of a worker.
struct Piece {
    descriptor: Option<Arc<OwnedFd>>,
    range: Range<u64>,
    permit: Option<Permit>,
    check: Option<Check>,
}

/// Consecutive reads of one file.
struct Stream {
    file: FileId,
    is_awaited: bool,
    progress: RefCell<Progress>,
    piece_loaded: Notify,
}

struct Progress {
    last_read: Range<u64>,
    last_read_at: Instant,
    stored_end: u64,
    /// The bytes that were read before the last read.
    consumed: u64,
    lag: Lag,
    /// A reader waits, or has waited, for the bytes up to here.
    needed_to: u64,
    /// The pieces are to reach this far.
    goal: u64,
    /// The next piece begins here.
    started_to: u64,
    /// The check of the next piece begins here.
    checks_to: Position,
    /// The starts of the pieces in flight.
    loading: Vec<u64>,
    has_task: bool,
    /// The place from which the latest piece came.
    source: Source,
}

impl Reading {
    /// Starts to load what the read lacks and what may follow it. If the read has to wait, returns
    /// the future for that.
    pub(crate) fn begin_load<File: StreamFile>(
        self: &Rc<Self>,
        read: &PlannedRead,
        file: File,
    ) -> Option<impl Future<Output = ()> + use<File>> {
        let stream = self.read_ahead.stream_for(read, &self.runner)?;
        let mut progress = stream.progress.borrow_mut();
        if progress.consumed == 0 && progress.last_read.start < read.range.start {
            self.read_ahead.continued_count.update(|count| count + 1);
        }
        progress.advance(read, self.read_ahead.share());
        if !progress.has_task && progress.started_to < progress.goal {
            progress.has_task = true;
            supervision::spawn(start_pieces(self.clone(), stream.clone(), file));
        }
        let touched_end = read.touched_end;
        let is_loaded = touched_end <= progress.loaded_to();
        drop(progress);
        (!is_loaded).then_some(async move {
            while stream.progress.borrow().loaded_to() < touched_end {
                stream.piece_loaded.notified().await;
            }
        })
    }
}

impl ReadAhead {
    pub fn new() -> ReadAhead {
        ReadAhead {
            streams: RefCell::default(),
            stream_count: Cell::new(0),
            continued_count: Cell::new(0),
            awaited_loaders: Workers::new("read-ahead", LOADERS_MAX),
            budget: Cell::new(BUDGET_BYTES_FIRST),
            loaders: Workers::new("read-ahead", LOADERS_MAX),
        }
    }

    /// Forgets the streams whose readers are gone.
    pub fn expire(&self) {
        let mut by_log = self.streams.borrow_mut();
        by_log.retain(|_, streams| {
            streams.retain(|stream| !stream.progress.borrow().is_idle());
            !streams.is_empty()
        });
        self.stream_count.set(by_log.values().map(Vec::len).sum());
        let continued =
            by_log.values().flatten().filter(|stream| 0 < stream.progress.borrow().consumed);
        self.continued_count.set(continued.count());
    }

    /// Whether a stream has begun the check of a range for a reader that has yet to get there.
    pub fn has_checked(&self, file: FileId, range: Range<Position>) -> bool {
        let by_log = self.streams.borrow();
        by_log.get(&file.owner).into_iter().flatten().any(|stream| {
            let progress = stream.progress.borrow();
            stream.file == file
                && progress.last_read.start < range.start.0
                && range.end <= progress.checks_to
        })
    }

    /// Each stream's part of the budget.
    fn share(&self) -> u64 {
        self.budget.get() / u64_of(self.continued_count.get().max(1))
    }

    /// Returns the stream that a read continues or begins, or `None` for a read from memory.
    fn stream_for(&self, read: &PlannedRead, runner: &PlanRunner) -> Option<Rc<Stream>> {
        let mut by_log = self.streams.borrow_mut();
        let known = by_log.get(&read.file.owner).map_or(&[][..], Vec::as_slice);
        let continued = known.iter().position(|stream| stream.is_continued_by(read));
        if let Some(index) = continued {
            // Only a stream that has reached warm bytes is tested, since a test loads a cold page.
            let progress = known[index].progress.borrow();
            let would_wait = progress.loaded_to() < read.touched_end;
            if would_wait && progress.source == Source::Memory && !read.is_cold(runner) {
                return None;
            }
            if !known[index].has_lost_pages(read) {
                let growth = (read.range.end - read.range.start) / BUDGET_GROWTH;
                self.budget.update(|budget| (budget + growth).min(BUDGET_BYTES_MAX));
                return Some(known[index].clone());
            }
            self.budget.update(|budget| (budget / 2).max(BUDGET_BYTES_MIN));
        } else if !read.is_cold(runner) {
            return None;
        }

        // The new stream takes over from one that has lost its pages or has ended with its segment.
        let predecessor =
            continued.or_else(|| known.iter().position(|stream| stream.precedes(read)));
        let stream = Rc::new(Stream::new(read, predecessor.map(|index| &*known[index])));
        let streams = by_log.entry(read.file.owner).or_default();
        if let Some(index) = predecessor {
            streams[index] = stream.clone();
        } else if self.stream_count.get() < STREAMS_MAX {
            streams.push(stream.clone());
            self.stream_count.update(|count| count + 1);
        }
        Some(stream)
    }
}

impl PlannedRead {
    /// A short read is sampled together with the bytes after it. A header walk may have loaded all
    /// of it, and a run of such reads needs read-ahead most.
    fn is_cold(&self, runner: &PlanRunner) -> bool {
        if TESTED_BYTES_MIN <= self.range.end - self.range.start {
            let test = || runner.presence(self.file, self.descriptor.as_fd(), self.range.clone());
            return *self.presence.get_or_init(test) == Presence::Partial;
        }
        let end = self.range.end.max(self.range.start + REQUEST_BYTES_MIN).min(self.stored_end);
        page_cache::lacks(self.descriptor.as_fd(), Position(self.range.start)..Position(end))
    }
}

impl Stream {
    fn new(read: &PlannedRead, predecessor: Option<&Stream>) -> Stream {
        let start = read.range.start;
        let before = predecessor.map(|stream| stream.progress.borrow());
        let progress = Progress {
            last_read: start..start,
            last_read_at: Instant::now(),
            stored_end: read.stored_end,
            consumed: before.as_ref().map_or(0, |before| before.consumed),
            lag: before.as_ref().map_or(Lag::new(read.inflow), |before| before.lag),
            needed_to: start,
            goal: start,
            started_to: start - start % REQUEST_BYTES_MIN,
            checks_to: Position(start),
            loading: Vec::new(),
            has_task: false,
            source: Source::Device,
        };
        let progress = RefCell::new(progress);
        Stream {
            file: read.file,
            is_awaited: read.is_awaited,
            progress,
            piece_loaded: Notify::new(),
        }
    }

    /// The read may begin within the last one, of which a response may have taken only a part.
    fn is_continued_by(&self, read: &PlannedRead) -> bool {
        let progress = self.progress.borrow();
        let reach = progress.last_read.start..=progress.needed_to.max(progress.started_to);
        self.file == read.file
            && self.is_awaited == read.is_awaited
            && reach.contains(&read.range.start)
    }

    fn precedes(&self, read: &PlannedRead) -> bool {
        let progress = self.progress.borrow();
        read.range.start == 0 && progress.stored_end <= progress.needed_to
    }

    /// Tests only the ends of the read. Its start has the oldest pages, unless the read before has
    /// just used the same huge page.
    fn has_lost_pages(&self, read: &PlannedRead) -> bool {
        const TESTED_BYTES: u64 = 128 << 10;
        let start = read.range.start;
        let end = read.range.end.min(self.progress.borrow().loaded_to()).max(start);
        let first_end = end.min(start + TESTED_BYTES);
        let last_start = end.saturating_sub(TESTED_BYTES).max(first_end);
        let lacks =
            |from, to| page_cache::lacks(read.descriptor.as_fd(), Position(from)..Position(to));
        lacks(start, first_end) || lacks(last_start, end)
    }
}

impl Progress {
    /// Notes the stream's next read, and moves the goal. `share` limits the read-ahead.
    fn advance(&mut self, read: &PlannedRead, share: u64) {
        let step = read.range.start - self.last_read.start;
        self.consumed += step;
        self.lag.advance(step, read.inflow);
        self.last_read = read.range.clone();
        self.last_read_at = Instant::now();
        self.stored_end = read.stored_end;
        self.checks_to = self.checks_to.max(Position(read.range.start));
        self.needed_to = self.needed_to.max(read.touched_end);

        let ahead = (2 * self.consumed).min(AHEAD_BYTES_MAX).min(share);
        // The goal moves in large steps, or short reads would lead to short pieces.
        let alignment =
            (ahead / 2).next_power_of_two().clamp(REQUEST_BYTES_MIN, AHEAD_BYTES_MAX / 2);
        let goal = (self.needed_to + ahead).next_multiple_of(alignment);
        self.goal = goal.min(self.stored_end).max(self.needed_to);
    }

    /// The request for the next piece, if one is wanted.
    fn next_request(&self) -> Option<Request> {
        let bytes = self.goal.saturating_sub(self.started_to).min(AHEAD_BYTES_MAX);
        (0 < bytes).then(|| Request { bytes, class: self.lag.class() })
    }

    fn start_piece(&mut self, bytes: u64) -> Range<u64> {
        let start = self.started_to;
        self.loading.push(start);
        self.started_to += bytes;
        // A long piece ends with a huge page, so that the next ones consist of whole ones.
        if HUGE_PAGE_BYTES <= bytes && self.started_to < self.stored_end {
            self.started_to = page_cache::huge_page_start(self.started_to);
        }
        start..self.started_to
    }

    fn loaded_to(&self) -> u64 {
        self.loading.first().copied().unwrap_or(self.started_to)
    }

    fn is_idle(&self) -> bool {
        IDLE_MAX <= self.last_read_at.elapsed() && self.needed_to <= self.loaded_to()
    }
}

/// Starts one piece after the other, as the scheduler permits, until the stream is at its goal.
async fn start_pieces(reading: Rc<Reading>, stream: Rc<Stream>, file: impl StreamFile) {
    loop {
        let Some(request) = stream.progress.borrow().next_request() else { break };
        let mut permit = if stream.is_awaited {
            None
        } else {
            Some(reading.runner.scheduler().acquire(request).await)
        };
        // Awaited pieces load side by side, and their reader goes on after the first.
        let bytes = permit.as_ref().map_or(request.bytes.min(HUGE_PAGE_BYTES), Permit::bytes);
        let range = stream.progress.borrow_mut().start_piece(bytes);
        if let Some(permit) = &mut permit {
            permit.shorten(range.end - range.start);
        }
        let checks_to = stream.progress.borrow().checks_to;
        let check = file.check(checks_to..Position(range.end)).await;
        if let Some(check) = &check {
            let mut progress = stream.progress.borrow_mut();
            progress.checks_to = progress.checks_to.max(check.until);
        }
        let piece = Piece { descriptor: file.descriptor(), range, permit, check };
        supervision::spawn(load_piece(reading.clone(), stream.clone(), file.clone(), piece));
    }
    stream.progress.borrow_mut().has_task = false;
}

async fn load_piece(reading: Rc<Reading>, stream: Rc<Stream>, file: impl StreamFile, piece: Piece) {
    let start = piece.range.start;
    let ReadAhead { loaders, awaited_loaders, .. } = &reading.read_ahead;
    let workers = if stream.is_awaited { awaited_loaders } else { loaders };
    // The reader meets the same failure when it gets there, and reports it.
    if let Some((source, checked)) = on(workers, move || piece.run()).await {
        stream.progress.borrow_mut().source = source;
        if let Some(good) = checked {
            file.note_checked(good);
        }
    }
    stream.progress.borrow_mut().loading.retain(|other| *other != start);
    stream.piece_loaded.notify_waiters();
}

impl Piece {
    /// Loads and checks the piece. The permit ends with the load, so the device goes on meanwhile.
    fn run(self) -> Option<(Source, Option<GoodBatches>)> {
        let descriptor = self.descriptor?;
        let source = match self.permit {
            Some(permit) => permit.load(descriptor.as_fd(), self.range).ok()?,
            None => page_cache::load(descriptor.as_fd(), self.range).ok()?,
        };
        Some((source, self.check.and_then(|check| check.run_ahead(descriptor))))
    }
}
