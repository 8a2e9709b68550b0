//! Prints a group member's records on another thread.
//!
//! A write to a slow pipe blocks. On the runtime's only thread it would stop the heartbeats and the
//! commits, and the group would go on without the member.

use std::io::Write;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::follower::{Chunk, Cursor};
use super::print::Printer;
use crate::cli::command::CommandError;

/// A printer that is either idle or busy with one chunk.
pub(super) struct Printing<W> {
    /// `None` while the other thread has the printer.
    idle: Option<Printer<W>>,
    busy: Option<BoxFuture<'static, std::thread::Result<Finished<W>>>>,
    /// The progress in the chunk that was begun last.
    progress: Option<Arc<Progress>>,
}

/// The printer as the other thread gives it back, and the result of printing the chunk.
struct Finished<W> {
    printer: Printer<W>,
    printed: Result<(), CommandError>,
}

/// The state of one chunk, which both threads share.
struct Progress {
    /// The chunk's cursor.
    start: Cursor,
    /// The first offset that has not been flushed to the output.
    next: AtomicI64,
    is_cancelled: AtomicBool,
}

impl<W: Write + Send + 'static> Printing<W> {
    pub(super) fn new(printer: Printer<W>) -> Printing<W> {
        Printing { idle: Some(printer), busy: None, progress: None }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.busy.is_some()
    }

    /// Whether as many records are printed as were asked for.
    pub(super) fn is_complete(&self) -> bool {
        self.idle.as_ref().is_some_and(|printer| printer.remaining == 0)
    }

    pub(super) fn begin(&mut self, chunk: Chunk) {
        let mut printer = self.idle.take().expect("one chunk is printed at a time");
        let start = chunk.cursor;
        let is_cancelled = AtomicBool::new(false);
        let progress = Arc::new(Progress { start, next: start.next.into(), is_cancelled });
        self.progress = Some(progress.clone());
        let printing = crate::tasks::spawn_blocking(move || {
            let printed = print(&mut printer, &chunk, &progress);
            Finished { printer, printed }
        });
        self.busy = Some(printing.boxed());
    }

    /// Makes the printer stop after the record that it is writing.
    pub(super) fn cancel(&self) {
        if let Some(progress) = &self.progress {
            progress.is_cancelled.store(true, Ordering::Relaxed);
        }
    }

    /// Waits until the printer is idle. It is cancel safe.
    pub(super) async fn finish(&mut self) -> Result<(), CommandError> {
        let Some(busy) = &mut self.busy else { return Ok(()) };
        let Finished { printer, printed } = busy.await.expect("printing does not panic");
        self.idle = Some(printer);
        self.busy = None;
        printed
    }

    /// Returns the last chunk's cursor, and the range of its offsets that have been flushed.
    pub(super) fn printed(&self) -> Option<(Cursor, Range<i64>)> {
        let Progress { start, next, .. } = self.progress.as_deref()?;
        Some((*start, start.next..next.load(Ordering::Relaxed)))
    }
}

fn print<W: Write>(
    printer: &mut Printer<W>,
    chunk: &Chunk,
    progress: &Progress,
) -> Result<(), CommandError> {
    let flush = |out: &mut W, next: i64| -> Result<(), CommandError> {
        out.flush().map_err(CommandError::Output)?;
        progress.next.store(next, Ordering::Relaxed);
        Ok(())
    };
    let end = printer.print_while(chunk, |out, next| {
        flush(out, next)?;
        Ok(!progress.is_cancelled.load(Ordering::Relaxed))
    })?;
    flush(&mut printer.out, end)
}
