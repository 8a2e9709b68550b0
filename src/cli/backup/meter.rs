//! Counts the bytes of a backup or a restore, to show the progress and to limit the rate.

use std::io::{self, IsTerminal, Write};
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use indicatif::{DecimalBytes, ProgressBar, ProgressFinish, ProgressStyle};

use crate::units::u64_of;

/// One read has the bytes that the rate allows in a tenth of a second, within these bounds.
const READ_BYTES_MIN: u64 = 4 << 10;
const READ_BYTES_MAX: u64 = 1 << 20;

/// Time that was spent on other work shortens the next wait, but by no more than this.
const CREDIT_MAX: Duration = Duration::from_millis(50);

/// The interval between lines of progress, which replace the bar if standard error is no terminal.
const LINE_EVERY: Duration = Duration::from_secs(1);

pub struct Meter {
    /// The command's name, which begins each line.
    command: &'static str,
    rate: Option<NonZeroU64>,
    /// The time by which the rate allows all bytes that were read so far.
    due: Mutex<Instant>,
    bar: ProgressBar,
    /// The time of the last line of progress; `None` if no such lines are written.
    last_line: Option<Mutex<Instant>>,
    shows_progress: bool,
    cloned_bytes: AtomicU64,
}

impl Meter {
    pub fn new(command: &'static str, rate: Option<NonZeroU64>, shows_progress: bool) -> Meter {
        let is_terminal = io::stderr().is_terminal();
        let writes_lines = shows_progress && !is_terminal;
        let bar = if shows_progress { ProgressBar::new(0) } else { ProgressBar::hidden() };
        let template = "{prefix} {bar:30} {decimal_bytes} of {decimal_total_bytes}, \
                        {decimal_bytes_per_sec}, {eta} left";
        bar.set_style(ProgressStyle::with_template(template).expect("a template of its own words"));
        bar.set_prefix(command);
        bar.set_length(0);
        Meter {
            command,
            rate,
            due: Mutex::new(Instant::now()),
            bar: bar.with_finish(ProgressFinish::AndClear),
            last_line: writes_lines.then(|| Mutex::new(Instant::now())),
            shows_progress,
            cloned_bytes: AtomicU64::new(0),
        }
    }

    /// The number of bytes to read at a time.
    pub fn chunk_bytes(&self) -> u64 {
        match self.rate {
            Some(rate) => (rate.get() / 10).clamp(READ_BYTES_MIN, READ_BYTES_MAX),
            None => READ_BYTES_MAX,
        }
    }

    /// Raises the number of bytes that are to be read.
    pub fn add_to_total(&self, bytes: u64) {
        self.bar.inc_length(bytes);
    }

    /// Counts a chunk that was read, and sleeps as long as the rate requires.
    pub fn count_and_throttle(&self, chunk: &[u8]) {
        let bytes = u64_of(chunk.len());
        if let Some(rate) = self.rate {
            let cost = Duration::from_micros(bytes * 1_000_000 / rate);
            let mut due = self.due.lock().unwrap_or_else(PoisonError::into_inner);
            let now = Instant::now();
            let earliest = now.checked_sub(CREDIT_MAX).unwrap_or(now);
            *due = (*due).max(earliest) + cost;
            let wait = due.saturating_duration_since(now);
            drop(due);
            std::thread::sleep(wait);
        }
        self.advance(bytes);
    }

    /// Shows bytes as done, without counting them against the rate.
    pub fn advance(&self, bytes: u64) {
        self.bar.inc(bytes);
        let Some(last_line) = &self.last_line else { return };
        let mut last_line = last_line.lock().unwrap_or_else(PoisonError::into_inner);
        if last_line.elapsed() >= LINE_EVERY {
            *last_line = Instant::now();
            let done = self.bar.position();
            let total = self.bar.length().unwrap_or(0);
            let percent = done * 100 / total.max(1);
            self.print(&format!("{} of {} ({percent}%)", DecimalBytes(done), DecimalBytes(total)));
        }
    }

    /// Prints a line that says what the command does or waits for.
    pub fn print(&self, text: &str) {
        if self.shows_progress {
            let line = format!("{}: {text}\n", self.command);
            // A closed standard error must not fail the command.
            let _ = self.bar.suspend(|| io::stderr().write_all(line.as_bytes()));
        }
    }

    /// Notes bytes that share their blocks with the source.
    pub fn count_cloned(&self, bytes: u64) {
        self.cloned_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub fn cloned_bytes(&self) -> u64 {
        self.cloned_bytes.load(Ordering::Relaxed)
    }
}
