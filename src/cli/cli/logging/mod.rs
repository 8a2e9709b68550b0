//! Sets up logging: each event becomes one line on standard error.

mod line;
mod writer;

use std::backtrace::Backtrace;
use std::io::{self, IsTerminal, Write};
use std::panic::PanicHookInfo;
use std::sync::OnceLock;

use clap::ValueEnum;
use tracing::{Level, Subscriber};
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, reload};

use self::line::{Event, Style};
use self::writer::{Losses, Writer};
use super::output;
use crate::broker::authorization::audit;
use crate::broker::metadata::log_levels::{FilterError, LogLevels};
use crate::config::commands::complete_for_log;
use crate::monitor::dropped_lines;
use crate::shard::RETENTION_TARGET;

/// `--log-format`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum LogFormat {
    /// Time, level, message and fields.
    Text,
    /// One object a line.
    Json,
    /// Text with a priority in front and no time, as under systemd.
    Journald,
}

static STYLE: OnceLock<Style> = OnceLock::new();

/// The background writer. Only a server has one; other commands can afford to block on their
/// reader.
static WRITER: OnceLock<Writer> = OnceLock::new();

/// Starts logging at `level`. Without a level, `RUST_LOG` applies, and without that the log has
/// warnings, the audit log and the deletions by retention.
pub(super) fn start(level: Option<&str>, format: LogFormat) -> LogLevels {
    STYLE.get_or_init(|| Style {
        is_json: format == LogFormat::Json,
        has_priority: format == LogFormat::Journald || is_journal(),
        has_colour: io::stderr().is_terminal() && console::colors_enabled_stderr(),
    });
    let filter = level.map(EnvFilter::new).or_else(|| EnvFilter::try_from_default_env().ok());
    let default = format!("warn,{}=info,{RETENTION_TARGET}=info", audit::TARGET);
    let filter = filter.unwrap_or_else(|| EnvFilter::new(default));
    let base = filter.to_string();
    let (filter, handle) = reload::Layer::new(filter);
    tracing_subscriber::registry().with(Lines).with(filter).init();
    let apply = move |filter: &str| -> Result<(), FilterError> {
        let filter = EnvFilter::try_new(filter)?;
        handle.reload(filter)?;
        Ok(())
    };
    LogLevels::new(base, Box::new(apply))
}

/// Moves writing to a background thread, so that no other thread blocks on a standard error that
/// nobody reads.
pub(super) fn detach() -> io::Result<()> {
    let describe = |count| {
        let text = format!("{count} log lines were dropped, because standard error was not read");
        Event::new(Level::WARN, "uringlog", &text).line(style())
    };
    let writer = Writer::start(io::stderr(), Losses { count: dropped_lines::count, describe })?;
    WRITER.get_or_init(|| writer);
    std::panic::set_hook(Box::new(log_panic));
    Ok(())
}

/// Waits a moment for the lines that are not written yet. Called before the process ends.
pub(super) fn flush() {
    if let Some(writer) = WRITER.get() {
        writer.flush();
    }
}

/// Prints the lines that scripts wait for. In JSON they are events, which the log gets too.
pub(super) fn announce(lines: &[String]) {
    if !style().is_json {
        return print(format!("{}\n", complete_for_log(&lines.join("\n"))));
    }
    let events = lines.iter().map(|line| Event::new(Level::INFO, "uringlog", line).line(style()));
    let text: String = events.collect();
    if identity(io::stdout()) != identity(io::stderr()) {
        print(text.clone());
    }
    emit(text);
}

/// Prints on standard output, which may be the same stalled pipe as standard error.
fn print(text: String) {
    let losses = Losses { count: || (), describe: |_| String::new() };
    match Writer::start(io::stdout(), losses) {
        Ok(writer) => {
            writer.write(text);
            writer.flush();
        }
        // A write error is ignored, because a script may exit as soon as it has seen its line.
        Err(_) => drop(io::stdout().write_all(text.as_bytes())),
    }
}

/// Logs an event of the server's start or stop, whatever the log level. On a terminal, the text
/// appears without time and level.
pub(super) fn say(text: &str) {
    if is_for_people() && io::stderr().is_terminal() {
        emit(output::lines(&output::printable(text)));
    } else {
        write(&Event::new(Level::INFO, "uringlog", text));
    }
}

/// Prints advice of several lines, but only if the log's format is meant for people.
pub(super) fn advise(text: &str) {
    if is_for_people() {
        emit(output::lines(text));
    }
}

/// Logs the reason why the server exits.
pub(super) fn fail(reason: &str) {
    if is_for_people() {
        emit(output::lines(&format!("uringlog: {reason}")));
    } else {
        write(&Event::new(Level::ERROR, "uringlog", reason));
    }
}

fn is_for_people() -> bool {
    !style().is_json && !style().has_priority
}

fn style() -> Style {
    STYLE.get().copied().unwrap_or_default()
}

/// Whether standard error is connected to journald. Child processes inherit `JOURNAL_STREAM`, so
/// the variable counts only if it names this process's standard error (systemd.exec(5)).
fn is_journal() -> bool {
    let stream = std::env::var("JOURNAL_STREAM").ok();
    stream.is_some() && stream == identity(io::stderr())
}

/// The device and the inode of a stream, as systemd writes them.
fn identity(stream: impl std::os::fd::AsFd) -> Option<String> {
    let stat = rustix::fs::fstat(stream).ok()?;
    Some(format!("{}:{}", stat.st_dev, stat.st_ino))
}

fn log_panic(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let name = thread.name().unwrap_or("?");
    let trace = Backtrace::capture();
    if is_for_people() {
        emit(format!("thread '{name}' {panic}\n{trace}\n"));
    } else {
        write(&Event::new(Level::ERROR, "uringlog", &format!("thread {name} {panic}; {trace}")));
    }
    flush();
    // A build that unwinds would live on without its shards, and no supervisor would restart it.
    std::process::abort();
}

fn write(event: &Event) {
    emit(event.line(style()));
}

/// Writes the text in one piece, so that no other thread's line lands inside it. Write errors are
/// ignored.
fn emit(text: String) {
    match WRITER.get() {
        Some(writer) => writer.write(text),
        None => drop(io::stderr().write_all(text.as_bytes())),
    }
}

struct Lines;

impl<S: Subscriber> Layer<S> for Lines {
    fn on_event(&self, logged: &tracing::Event<'_>, _: Context<'_, S>) {
        let mut event = Event::new(*logged.metadata().level(), logged.metadata().target(), "");
        logged.record(&mut event);
        write(&event);
    }
}
