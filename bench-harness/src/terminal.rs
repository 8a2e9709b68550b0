//! Shows the progress of a run: as bars on a terminal, and as plain lines elsewhere.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io::{ErrorKind, IsTerminal, Write};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::failure::{Doing, ExperimentError};

/// A task that ends sooner shows no bar.
const SHOWN_AFTER: Duration = Duration::from_secs(2);
/// The interval between a task's progress lines when there is no terminal.
const LINE_EVERY: Duration = Duration::from_secs(10);

/// Prints a command's result to standard output. A reader that has left, as `head` does, is no
/// error.
pub fn print_result(text: &str) -> Result<(), ExperimentError> {
    match writeln!(std::io::stdout(), "{text}") {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        written => written.doing("write to standard output"),
    }
}

/// The output to the user. Clones share their state.
#[derive(Clone, Debug)]
pub struct Terminal {
    bars: Option<MultiProgress>,
    is_quiet: bool,
    is_brief: bool,
    /// The bodies of the tables that were printed so far.
    tables: Arc<Mutex<BTreeSet<String>>>,
}

impl Terminal {
    /// Writes to standard output and standard error.
    pub fn new() -> Terminal {
        let bars = std::io::stderr().is_terminal().then(MultiProgress::new);
        Terminal { bars, is_quiet: false, is_brief: false, tables: Arc::default() }
    }

    /// Leaves the experiments' tables out, for a command that prints its own findings.
    pub fn brief(self) -> Terminal {
        Terminal { is_brief: true, ..self }
    }

    /// Discards all output.
    #[cfg(test)]
    pub fn quiet() -> Terminal {
        Terminal { bars: None, is_quiet: true, is_brief: true, tables: Arc::default() }
    }

    /// Prints a result to standard output.
    pub fn print(&self, text: &str) {
        // A closed pipe at the other end is no reason to stop measuring.
        self.above_bars(|| drop(writeln!(std::io::stdout(), "{text}")));
    }

    /// Prints a table, unless one with the same body was printed before.
    pub fn print_table(&self, title: &str, body: &str) {
        if self.is_brief {
            return;
        }
        let is_new = self.tables.lock().expect("nobody panics with it").insert(body.to_owned());
        if is_new {
            self.print(&format!("{title}\n{body}"));
        } else {
            self.print(&format!("{title}: the same as before\n"));
        }
    }

    /// Prints a message to standard error.
    pub fn tell(&self, text: &str) {
        // After a hang-up the write fails, and the run must still remove its files.
        self.above_bars(|| drop(writeln!(std::io::stderr(), "{text}")));
    }

    fn above_bars(&self, write: impl FnOnce()) {
        match &self.bars {
            Some(bars) => bars.suspend(write),
            None if self.is_quiet => {}
            None => write(),
        }
    }

    /// Starts tracking the progress of a task with `total` steps. It shows no time left, because
    /// steps differ too much in length.
    pub fn task(&self, total: u64, what: &str) -> Task {
        let bar = ProgressBar::with_draw_target(Some(total), ProgressDrawTarget::hidden());
        let style = "{msg:36!} [{bar:30}] {pos}/{len}, {elapsed} gone";
        let style = ProgressStyle::with_template(style).expect("the template is a constant");
        bar.set_style(style.progress_chars("=> "));
        bar.set_message(what.to_owned());
        let last_line = Cell::new(Instant::now());
        let is_shown = Cell::new(false);
        Task { terminal: self.clone(), bar, last_line, is_shown }
    }
}

/// The progress of a running task.
pub struct Task {
    terminal: Terminal,
    bar: ProgressBar,
    /// The time of the last progress line, or of the task's start.
    last_line: Cell<Instant>,
    is_shown: Cell<bool>,
}

impl Task {
    /// Records that `steps` more steps are done.
    pub fn advance(&self, steps: u64) {
        self.bar.inc(steps);
        match &self.terminal.bars {
            Some(bars) => {
                if !self.is_shown.get() && SHOWN_AFTER <= self.bar.elapsed() {
                    self.is_shown.set(true);
                    bars.add(self.bar.clone());
                    self.bar.tick();
                }
            }
            None => self.print_line_if_due(),
        }
    }

    fn print_line_if_due(&self) {
        if self.last_line.get().elapsed() < LINE_EVERY {
            return;
        }
        self.last_line.set(Instant::now());
        let done = self.bar.position();
        let total = self.bar.length().unwrap_or_default();
        let what = self.bar.message();
        self.terminal.tell(&format!("  {what}: {done} of {total}"));
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
        if let Some(bars) = &self.terminal.bars {
            bars.remove(&self.bar);
        }
    }
}
