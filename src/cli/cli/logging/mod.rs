//! What the process logs, and where: one line an event, on standard error.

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

/// Only a server has one. Any other command may as well wait for its reader.
static WRITER: OnceLock<Writer> = OnceLock::new();

/// Logs from this level on; without one as `RUST_LOG` says, or else warnings, the audit log
/// and the deletions by retention.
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

/// From here on no thread waits for a standard error that nobody reads.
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

/// Prints lines on standard output, which may be the same stalled pipe as standard error.
pub(super) fn print(lines: &[String]) {
    let text = lines.join("\n") + "\n";
    let losses = Losses { count: || (), describe: |_| String::new() };
    match Writer::start(io::stdout(), losses) {
        Ok(writer) => {
            writer.write(text);
            writer.flush();
        }
        // A script that has seen its line may have left.
        Err(_) => drop(io::stdout().write_all(text.as_bytes())),
    }
}

/// An event of the server's start or stop, said at any level: bare on a terminal.
pub(super) fn say(text: &str) {
    match is_for_people() && io::stderr().is_terminal() {
        true => emit(output::lines(&output::printable(text))),
        false => write(&Event::new(Level::INFO, "uringlog", text)),
    }
}

/// Advice of several lines, which is no event.
pub(super) fn advise(text: &str) {
    if is_for_people() {
        emit(output::lines(text));
    }
}

/// Why the server ends.
pub(super) fn fail(reason: &str) {
    match is_for_people() {
        true => emit(output::lines(&format!("uringlog: {reason}"))),
        false => write(&Event::new(Level::ERROR, "uringlog", reason)),
    }
}

/// Whether the log is JSON, whose readers don't see the plain lines of standard output.
pub(super) fn is_json() -> bool {
    style().is_json
}

fn is_for_people() -> bool {
    !style().is_json && !style().has_priority
}

fn style() -> Style {
    STYLE.get().copied().unwrap_or_default()
}

/// Children inherit the variable, so it counts only if it names our own standard error
/// (systemd.exec(5)).
fn is_journal() -> bool {
    let own = rustix::fs::fstat(io::stderr()).map(|it| format!("{}:{}", it.st_dev, it.st_ino));
    own.is_ok_and(|own| std::env::var("JOURNAL_STREAM") == Ok(own))
}

fn log_panic(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let name = thread.name().unwrap_or("?");
    let trace = Backtrace::capture();
    match is_for_people() {
        true => emit(format!("thread '{name}' {panic}\n{trace}\n")),
        false => {
            write(&Event::new(Level::ERROR, "uringlog", &format!("thread {name} {panic}; {trace}")))
        }
    }
    flush();
}

fn write(event: &Event) {
    emit(event.line(style()));
}

/// In one write, so that no other thread's line lands inside. That nobody listens is no failure.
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
