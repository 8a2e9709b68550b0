//! The shallow dump, which prints a log's batches without their records.
//!
//! The main thread goes from header to header and prints the lines, while worker threads compute
//! the CRCs. The lines keep the order of the file, so an error appears after all batches before the
//! damage.
//!
//! The main thread reads small batches itself, and shares its read buffer (a [`Window`]) with the
//! workers. A large batch is read by the worker that checks it.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::mpsc::{self, Receiver, Sender, SyncSender};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use super::items::{BatchItem, Item};
use super::log::{self, RecordPrinter};
use super::{DumpError, Printer, legacy};
use crate::disk::log_file::{BatchFrame, LogFile, LogFileError, Window};
use crate::format::batch::{ATTRIBUTES_AT, HEADER_BYTES, MAGIC_V2};
use crate::units::{u64_of, usize_of};

/// A job is handed to a worker when its batches reach this size.
const JOB_BYTES: u64 = 1 << 20;
/// The most batches in one job.
const JOB_BATCHES_MAX: usize = 4096;
/// The number of jobs for each worker that may have been handed over and not yet printed.
const JOBS_PER_THREAD: usize = 4;
/// The most workers. The page cache delivers no more bytes to a larger number.
const THREADS_MAX: usize = 8;
/// The size of a worker's reads. So many bytes are still in the core's own cache when the CRC is
/// computed.
const PIECE_BYTES: u64 = 256 << 10;

/// Consecutive batches, each with its line.
type Batches = Vec<(BatchFrame, BatchItem)>;
/// Consecutive batches with the results of their CRC checks.
type Checked = io::Result<Batches>;

/// Batches whose CRCs are to be checked.
struct Job {
    batches: Batches,
    /// The buffer that holds all of the batches, if they are small.
    window: Option<Window>,
    result: SyncSender<Checked>,
}

impl Job {
    fn run(mut self, file: &File, buffer: &mut ReadBuffer) {
        let outcome = match self.window {
            Some(window) => {
                check_in_window(&mut self.batches, window);
                Ok(())
            }
            None => check_in_file(&mut self.batches, file, buffer),
        };
        // If writing the output has failed, nobody waits for the result any more.
        let _ = self.result.send(outcome.map(|()| self.batches));
    }
}

/// Prints every batch up to position `end`, and returns the position after the last one.
///
/// # Errors
/// [`DumpError`], after all batches before the fault have been printed.
pub fn dump(
    log: &mut LogFile,
    end: u64,
    records: &mut RecordPrinter<'_, '_>,
) -> Result<u64, DumpError> {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let full_jobs = usize_of(end / JOB_BYTES);
    let workers_max = cores.min(THREADS_MAX).min(full_jobs);
    log.read_heads();
    let file = log.shared();

    thread::scope(|scope| {
        let (jobs, queue) = mpsc::channel();
        let queue = Arc::new(Mutex::new(queue));
        let mut workers = 0;
        for _ in 0..workers_max {
            let queue = queue.clone();
            let file = file.clone();
            let started =
                thread::Builder::new().spawn_scoped(scope, move || run_worker(&file, &queue));
            workers += usize::from(started.is_ok());
        }

        let mut scanner = Scanner {
            workers,
            jobs,
            file: &file,
            pending: Batches::new(),
            window: None,
            in_flight: VecDeque::new(),
            buffer: ReadBuffer::default(),
        };
        let stop = scanner.run(log, end, records);
        // The remaining batches come before the place where the scan has stopped or failed.
        scanner.print_all(log, records.printer)?;

        match stop? {
            Stop::End(at) => Ok(at),
            Stop::UnknownCodec(frame) => {
                // `batch_item` prints the unfinished line, and returns the error.
                let header = log.head(frame)?;
                log::batch_item(log, frame, header, records.printer)?;
                Ok(frame.at)
            }
        }
    })
}

fn run_worker(file: &File, queue: &Mutex<Receiver<Job>>) {
    let mut buffer = ReadBuffer::default();
    loop {
        let next = queue.lock().unwrap_or_else(PoisonError::into_inner).recv();
        let Ok(job) = next else { return };
        job.run(file, &mut buffer);
    }
}

/// The reason why a scan has stopped.
enum Stop {
    /// Less than a whole batch follows this position.
    End(u64),
    /// This batch names a codec that doesn't exist.
    UnknownCodec(BatchFrame),
}

/// The state of the main thread.
struct Scanner<'a> {
    /// The number of workers. Without any, the main thread runs each job itself.
    workers: usize,
    jobs: Sender<Job>,
    file: &'a File,
    /// The batches for the next job.
    pending: Batches,
    /// The buffer that holds all pending batches, if they are small.
    window: Option<Window>,
    /// The results of the jobs that have not been printed yet, in the order of the file.
    in_flight: VecDeque<Receiver<Checked>>,
    /// The buffer for the jobs that the main thread runs.
    buffer: ReadBuffer,
}

impl Scanner<'_> {
    fn run(
        &mut self,
        log: &mut LogFile,
        end: u64,
        records: &mut RecordPrinter<'_, '_>,
    ) -> Result<Stop, DumpError> {
        let mut at = 0;
        let mut bytes_since_printing = 0;
        while let Some(frame) = log.batch(at, end)? {
            at = frame.end();
            if frame.magic < MAGIC_V2 {
                self.print_all(log, records.printer)?;
                legacy::dump_batch(log, frame, records)?;
                continue;
            }

            let header = log.head(frame)?;
            let Ok(codec) = header.codec() else { return Ok(Stop::UnknownCodec(frame)) };
            let window = log.lend(frame)?;
            self.switch_window(window);
            let item =
                BatchItem { header, magic: frame.magic, at: frame.at, codec, is_valid: false };
            self.pending.push((frame, item));

            bytes_since_printing += frame.size;
            if JOB_BYTES <= bytes_since_printing || JOB_BATCHES_MAX <= self.pending.len() {
                bytes_since_printing = 0;
                self.submit_pending();
                self.print_down_to(self.workers * JOBS_PER_THREAD, log, records.printer)?;
            }
        }
        Ok(Stop::End(at))
    }

    /// Notes the window that holds the next batch. All batches of a job share one window or have
    /// none, so a change of the window begins a new job.
    fn switch_window(&mut self, next: Option<&Window>) {
        let current_position = self.window.as_ref().map(|window| window.at);
        let next_position = next.map(|window| window.at);
        if current_position != next_position {
            self.submit_pending();
            self.window = next.cloned();
        }
    }

    /// Makes a job of the pending batches, and hands the job to the workers.
    fn submit_pending(&mut self) {
        if self.pending.is_empty() {
            return;
        }
        let (result, receiver) = mpsc::sync_channel(1);
        let batches = std::mem::take(&mut self.pending);
        let job = Job { batches, window: self.window.clone(), result };
        if self.workers == 0 {
            job.run(self.file, &mut self.buffer);
        } else {
            self.jobs.send(job).expect("the threads wait for jobs");
        }
        self.in_flight.push_back(receiver);
    }

    /// Checks and prints all batches that the scan has found so far.
    fn print_all(&mut self, log: &LogFile, printer: &mut Printer<'_>) -> Result<(), DumpError> {
        self.submit_pending();
        self.print_down_to(0, log, printer)
    }

    /// Waits for the oldest jobs and prints their batches, until at most `jobs_left` are in flight.
    fn print_down_to(
        &mut self,
        jobs_left: usize,
        log: &LogFile,
        printer: &mut Printer<'_>,
    ) -> Result<(), DumpError> {
        while jobs_left < self.in_flight.len() {
            let Some(receiver) = self.in_flight.pop_front() else { break };
            let checked = receiver.recv().expect("a thread answers every job");
            for (_, item) in checked.map_err(LogFileError::read(log.path()))? {
                printer.print(&Item::Batch(&item))?;
            }
        }
        Ok(())
    }
}

/// The part of the file that a thread has read last.
#[derive(Default)]
struct ReadBuffer {
    bytes: Vec<u8>,
    /// The position of the first byte in the file.
    at: u64,
}

impl ReadBuffer {
    /// Returns the first bytes of the range `from..end`: as many as the buffer has, and at least
    /// one. If the buffer must be refilled, it reads ahead no further than `read_ahead_end`.
    fn read(&mut self, file: &File, from: u64, end: u64, read_ahead_end: u64) -> io::Result<&[u8]> {
        let buffered_range = self.at..self.at + u64_of(self.bytes.len());
        if !buffered_range.contains(&from) {
            self.bytes.resize(usize_of(PIECE_BYTES.min(read_ahead_end - from)), 0);
            self.at = from;
            file.read_exact_at(&mut self.bytes, from)?;
        }
        let available = &self.bytes[usize_of(from - self.at)..];
        let count = available.len().min(usize_of(end - from));
        Ok(&available[..count])
    }
}

/// Whether a batch is long enough for its header. A shorter one is never valid.
fn has_whole_header(frame: &BatchFrame) -> bool {
    u64_of(HEADER_BYTES) <= frame.size
}

/// Sets `is_valid` for batches that are in memory.
fn check_in_window(batches: &mut Batches, window: Window) {
    for (frame, item) in batches {
        if !has_whole_header(frame) {
            continue;
        }
        let start = usize_of(frame.at - window.at);
        let end = usize_of(frame.end() - window.at);
        item.is_valid =
            crc32c::crc32c(&window.bytes[start + ATTRIBUTES_AT..end]) == item.header.crc;
    }
}

/// Sets `is_valid` for consecutive batches that have to be read from the file.
fn check_in_file(batches: &mut Batches, file: &File, buffer: &mut ReadBuffer) -> io::Result<()> {
    let Some(job_end) = batches.last().map(|(frame, _)| frame.end()) else { return Ok(()) };
    // The file may have changed since the buffer was filled for an earlier job.
    buffer.bytes.clear();

    for (frame, item) in batches {
        if !has_whole_header(frame) {
            continue;
        }
        let mut at = frame.at + u64_of(ATTRIBUTES_AT);
        let mut crc = 0;
        while at < frame.end() {
            let bytes = buffer.read(file, at, frame.end(), job_end)?;
            crc = crc32c::crc32c_append(crc, bytes);
            at += u64_of(bytes.len());
        }
        item.is_valid = crc == item.header.crc;
    }
    Ok(())
}
