//! Read-ahead for consumers that catch up on records which the page cache lacks.
//!
//! Direct writes leave nothing in the page cache, so a consumer that lags reads from the device.
//! The kernel's own read-ahead is mostly shorter than one fetch, and the device would idle while a
//! response is checked and sent and the next fetch comes back.
//!
//! Every few megabytes a read probes a byte further on. If that byte is cold, the read begins a
//! *stream*. While further reads continue the stream, another thread loads the bytes after them.
//! No read waits for that thread or relies on it, and [`super::checks`] treats loaded bytes like
//! any others, so a failure here costs only speed.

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
use crate::shard::runtime;
use crate::units::{ByteCount, Offset, Position};

/// A read probes if it has a byte at a multiple of this, and probes so far beyond its end.
const PROBE_DISTANCE: ByteCount = ByteCount(2 << 20);

/// A piece is loaded when a reader is this close to its start.
const AHEAD_BYTES: ByteCount = ByteCount(8 << 20);

/// The bytes that a thread loads before another stream has its turn.
const PIECE_BYTES: u64 = 4 << 20;

/// The streams of one shard. Further readers have the kernel's read-ahead: the device is busy then.
const STREAMS_MAX: usize = 16;

/// The threads of one shard that load. They mostly wait for the device.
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
    last_read: Cell<Read>,
    /// The next piece begins here, unless the reader has passed it.
    loaded_to: Cell<Position>,
    is_loading: Cell<bool>,
}

/// One read of a file.
#[derive(Clone, Copy)]
struct Read {
    start: Position,
    end: Position,
    /// The end of the batches that the file had at that time.
    stored_end: Position,
    time: Instant,
}

impl Partition {
    /// Notes that a reader gets a range of a segment, and reads ahead of it if that is of use.
    pub(super) fn read_ahead(&self, segment: Offset, file: FileId, range: Range<Position>) {
        let is_probing = range.start.0.next_multiple_of(PROBE_DISTANCE.0) < range.end.0;
        let stream = self.core.read_ahead.stream_at(file, range.start);
        if stream.is_none() && !is_probing {
            return;
        }
        let stored_end = self.cell.log().stored_around(segment, range.start).end.at;
        let read = Read { start: range.start, end: range.end, stored_end, time: Instant::now() };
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

    /// The stream that a read from this position continues. A response may have had only a part of
    /// the last read.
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
    /// A stream keeps its place while it loads, so that a stalled device can't pile up loads.
    fn has_ended(&self) -> bool {
        let last = self.last_read.get();
        let is_over = last.stored_end <= last.end || IDLE_MAX <= last.time.elapsed();
        is_over && !self.is_loading.get()
    }

    /// The range to load next, if the reader is close enough to it.
    fn next_piece(&self) -> Option<Range<Position>> {
        let last = self.last_read.get();
        let start = self.loaded_to.get().max(last.end);
        let end = Position((start.0 + 1).next_multiple_of(PIECE_BYTES));
        let is_due = start < last.stored_end.min(last.end + AHEAD_BYTES);
        is_due.then(|| start..end.min(last.stored_end))
    }
}

fn begin_stream_if_cold(core: &Core, file: FileId, read: Read) {
    let probed = read.end + PROBE_DISTANCE;
    if read.stored_end <= probed || STREAMS_MAX <= core.read_ahead.streams.borrow().len() {
        return;
    }
    let Ok(descriptor) = core.lend(file) else { return };
    if page_cache::lacks(&descriptor, probed) {
        // The first piece begins beyond the kernel's own read-ahead. Otherwise the loads would
        // continue that, and keep its short windows and small folios.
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

fn continue_stream(core: &Rc<Core>, stream: Rc<Stream>, read: Read) {
    stream.last_read.set(read);
    if stream.is_loading.get() || stream.next_piece().is_none() {
        return;
    }
    let Ok(descriptor) = core.lend(stream.file) else { return };
    stream.is_loading.set(true);
    runtime::spawn(load(core.clone(), stream, Arc::new(descriptor)));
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
