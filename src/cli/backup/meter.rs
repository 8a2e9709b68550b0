//! Counts the bytes of a backup or a restore: shows its progress, and holds it to its rate.

use std::io::{self, IsTerminal, Write};
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use indicatif::{DecimalBytes, ProgressBar, ProgressFinish, ProgressStyle};

use crate::units::u64_of;

/// One read takes a tenth of a second at the rate, within these bounds.
const READ_BYTES_MIN: u64 = 4 << 10;
const READ_BYTES_MAX: u64 = 1 << 20;

/// So much time that went into other work than waiting still counts towards the rate.
const CREDIT_MAX: Duration = Duration::from_millis(50);

/// How often a line is written where standard error is no terminal.
const LINE_EVERY: Duration = Duration::from_secs(1);

pub struct Meter {
    /// The command's name, which begins each line.
    command: &'static str,
    rate: Option<NonZeroU64>,
    /// When the bytes read so far are paid for.
    due: Mutex<Instant>,
    bar: ProgressBar,
    /// When the last line was written; `None` if there are none.
    said: Option<Mutex<Instant>>,
    shows_progress: bool,
    cloned: AtomicU64,
}

impl Meter {
    pub fn new(command: &'static str, rate: Option<NonZeroU64>, shows_progress: bool) -> Meter {
        let is_terminal = io::stderr().is_terminal();
        let bar = if shows_progress { ProgressBar::new(0) } else { ProgressBar::hidden() };
        let form = "{prefix} {bar:30} {decimal_bytes} of {decimal_total_bytes}, \
                    {decimal_bytes_per_sec}, {eta} left";
        bar.set_style(ProgressStyle::with_template(form).expect("a template of its own words"));
        bar.set_prefix(command);
        bar.set_length(0);
        Meter {
            command,
            rate,
            due: Mutex::new(Instant::now()),
            bar: bar.with_finish(ProgressFinish::AndClear),
            said: (shows_progress && !is_terminal).then(|| Mutex::new(Instant::now())),
            shows_progress,
            cloned: AtomicU64::new(0),
        }
    }

    /// How much to read at a time.
    pub fn read_bytes(&self) -> u64 {
        self.rate.map_or(READ_BYTES_MAX, |it| (it.get() / 10).clamp(READ_BYTES_MIN, READ_BYTES_MAX))
    }

    /// So many more bytes are to be read.
    pub fn expect(&self, bytes: u64) {
        self.bar.inc_length(bytes);
    }

    /// These were read; waits as long as the rate says.
    pub fn count(&self, bytes: &[u8]) {
        let bytes = u64_of(bytes.len());
        if let Some(rate) = self.rate {
            let mut due = self.due.lock().unwrap_or_else(PoisonError::into_inner);
            let now = Instant::now();
            let earliest = now.checked_sub(CREDIT_MAX).unwrap_or(now);
            *due = (*due).max(earliest) + Duration::from_micros(bytes * 1_000_000 / rate);
            let wait = due.saturating_duration_since(now);
            drop(due);
            std::thread::sleep(wait);
        }
        self.pass(bytes);
    }

    /// These are done without a cost.
    pub fn pass(&self, bytes: u64) {
        self.bar.inc(bytes);
        let Some(said) = &self.said else { return };
        let mut said = said.lock().unwrap_or_else(PoisonError::into_inner);
        if LINE_EVERY <= said.elapsed() {
            *said = Instant::now();
            let done = self.bar.position();
            let total = self.bar.length().unwrap_or(0);
            let percent = done * 100 / total.max(1);
            self.say(&format!("{} of {} ({percent}%)", DecimalBytes(done), DecimalBytes(total)));
        }
    }

    /// Says what the backup does or waits for.
    pub fn say(&self, text: &str) {
        if self.shows_progress {
            // That nobody listens is no failure.
            let line = format!("{}: {text}\n", self.command);
            let _ = self.bar.suspend(|| io::stderr().write_all(line.as_bytes()));
        }
    }

    pub fn count_cloned(&self, bytes: u64) {
        self.cloned.fetch_add(bytes, Ordering::Relaxed);
    }

    pub fn cloned(&self) -> u64 {
        self.cloned.load(Ordering::Relaxed)
    }
}
