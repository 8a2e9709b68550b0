//! Read-ahead for consumers that catch up on records which the page cache lacks.
//!
//! Direct writes leave nothing in the page cache, so a consumer that lags reads from the device.
//! The kernel's own read-ahead is mostly shorter than one fetch, and the device would idle while a
//! response is checked and sent and the next fetch comes back.
//!
//! Every few megabytes, a read *probes*: it asks whether the page cache has a byte further on. If
//! the byte is missing, the read begins a *stream*. While further reads continue the stream, a
//! worker thread loads the bytes after them, one *piece* at a time. No read waits for that thread
//! or relies on it, and [`super::checks`] treats loaded bytes like any others, so a failure here
//! costs only speed.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::disk::workers::Workers;
use crate::disk::{FileId, page_cache};
use crate::shard::engine::{Core, on};
use crate::shard::partition::Partition;
use crate::shard::supervision;
use crate::units::{ByteCount, Offset, Position};

/// A read probes if its range includes a multiple of this distance. The probed byte lies the same
/// distance beyond the end of the read.
const PROBE_DISTANCE: ByteCount = ByteCount(2 << 20);

/// A piece is loaded when a reader is this close to its start.
const AHEAD_BYTES: ByteCount = ByteCount(8 << 20);

/// The size of a piece. After each piece, the thread may serve another stream.
const PIECE_BYTES: u64 = 4 << 20;

/// The number of streams that one shard may have. With so many the device is busy, and further
/// readers get only the kernel's read-ahead.
const STREAMS_MAX: usize = 16;

/// The number of threads that load pieces for one shard. They mostly wait for the device.
const LOADERS_MAX: usize = 4;

/// A stream ends when no read has continued it for so long.
const IDLE_MAX: Duration = Duration::from_secs(1);

/// The read-ahead of one shard.
pub(crate) struct ReadAhead {
    streams: RefCell<Vec<Rc<Stream>>>,
    loaders: Workers,
}

/// Consecutive reads of one file.
struct Stream {
    file: FileId,
    last_read: Cell<ReadRange>,
    /// The next piece begins here, unless the reader has passed it.
    loaded_to: Cell<Position>,
    is_loading: Cell<bool>,
}

/// One read of a file.
#[derive(Clone, Copy)]
struct ReadRange {
    start: Position,
    end: Position,
    /// The end of the batches that the file had at that time.
    stored_end: Position,
    time: Instant,
}

impl Partition {
    /// Notes that a reader gets a range of a segment, and reads ahead of it if that is of use.
    pub(super) fn read_ahead(&self, segment: Offset, file: FileId, range: Range<Position>) {
        let next_probe_point = Position(range.start.0.next_multiple_of(PROBE_DISTANCE.0));
        let should_probe = next_probe_point < range.end;
        let stream = self.core.read_ahead.stream_at(file, range.start);
        if stream.is_none() && !should_probe {
            return;
        }

        let stored_end = self.cell.log().stored_around(segment, range.start).end.at;
        let read =
            ReadRange { start: range.start, end: range.end, stored_end, time: Instant::now() };
        match stream {
            Some(stream) => continue_stream(&self.core, stream, read),
            None => begin_stream_if_cold(&self.core, file, read),
        }
    }
}

impl ReadAhead {
    pub(crate) fn new() -> ReadAhead {
        ReadAhead { streams: RefCell::default(), loaders: Workers::new("read-ahead", LOADERS_MAX) }
    }

    /// Returns the stream that a read from this position continues, and removes the streams that
    /// have ended. The position may lie within the stream's last read, because a response may have
    /// included only a part of that read.
    fn stream_at(&self, file: FileId, at: Position) -> Option<Rc<Stream>> {
        let mut streams = self.streams.borrow_mut();
        streams.retain(|stream| !stream.has_ended());
        let is_continued = |stream: &&Rc<Stream>| {
            let last = stream.last_read.get();
            stream.file == file && last.start < at && at <= last.end
        };
        streams.iter().find(is_continued).cloned()
    }
}

impl Stream {
    /// A stream never ends during a load. It still counts against [`STREAMS_MAX`], so that loads
    /// cannot pile up on a stalled device.
    fn has_ended(&self) -> bool {
        let last = self.last_read.get();
        let has_read_all = last.stored_end <= last.end;
        let is_over = has_read_all || IDLE_MAX <= last.time.elapsed();
        is_over && !self.is_loading.get()
    }

    /// The range to load next, if the reader is close enough to it.
    fn next_piece(&self) -> Option<Range<Position>> {
        let last = self.last_read.get();
        let start = self.loaded_to.get().max(last.end);
        if last.stored_end <= start || last.end + AHEAD_BYTES <= start {
            return None;
        }
        let next_boundary = Position((start.0 + 1).next_multiple_of(PIECE_BYTES));
        Some(start..next_boundary.min(last.stored_end))
    }
}

/// Probes a byte beyond `read`, and begins a stream if the page cache lacks that byte.
fn begin_stream_if_cold(core: &Core, file: FileId, read: ReadRange) {
    let probed = read.end + PROBE_DISTANCE;
    if read.stored_end <= probed || STREAMS_MAX <= core.read_ahead.streams.borrow().len() {
        return;
    }
    let Ok(descriptor) = core.lend(file) else { return };
    if page_cache::lacks(&descriptor, probed) {
        // The first piece begins beyond the kernel's own read-ahead. Otherwise the kernel would
        // treat the loads as a continuation of that read-ahead, and keep its short windows and
        // small folios.
        let first_piece = (probed + PROBE_DISTANCE).0.next_multiple_of(PROBE_DISTANCE.0);
        let stream = Stream {
            file,
            last_read: Cell::new(read),
            loaded_to: Cell::new(Position(first_piece)),
            is_loading: Cell::new(false),
        };
        core.read_ahead.streams.borrow_mut().push(Rc::new(stream));
    }
}

/// Records the stream's latest read, and starts to load if a piece is due.
fn continue_stream(core: &Rc<Core>, stream: Rc<Stream>, read: ReadRange) {
    stream.last_read.set(read);
    if stream.is_loading.get() || stream.next_piece().is_none() {
        return;
    }
    let Ok(descriptor) = core.lend(stream.file) else { return };
    stream.is_loading.set(true);
    supervision::spawn(load(core.clone(), stream, Arc::new(descriptor)));
}

/// Loads pieces until the stream is far enough ahead of its reader.
async fn load(core: Rc<Core>, stream: Rc<Stream>, descriptor: Arc<OwnedFd>) {
    while let Some(piece) = stream.next_piece() {
        stream.loaded_to.set(piece.end);
        let descriptor = descriptor.clone();
        // The reader meets the same failure when it gets there, and reports it.
        let _ = on(&core.read_ahead.loaders, move || page_cache::load(&descriptor, piece)).await;
    }
    stream.is_loading.set(false);
}
