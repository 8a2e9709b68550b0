//! What the process logs, and where: one line an event, on standard error.

mod line;

use std::io::{self, IsTerminal, Write};
use std::sync::OnceLock;

use clap::ValueEnum;
use tracing::{Level, Subscriber};
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, reload};

use self::line::{Event, Style};
use super::output;
use crate::broker::authorization::audit;
use crate::broker::metadata::log_levels::LogLevels;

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

/// Logs from this level on; without one as `RUST_LOG` says, or else warnings and the audit log.
pub(super) fn start(level: Option<&str>, format: LogFormat) -> LogLevels {
    STYLE.get_or_init(|| Style {
        is_json: format == LogFormat::Json,
        has_priority: format == LogFormat::Journald || is_journal(),
        has_colour: io::stderr().is_terminal() && console::colors_enabled_stderr(),
    });
    if !is_for_people() {
        std::panic::set_hook(Box::new(|panic| {
            let (thread, trace) = (std::thread::current(), std::backtrace::Backtrace::capture());
            let text = format!("thread {} {panic}; {trace}", thread.name().unwrap_or("?"));
            write(&Event::new(Level::ERROR, "uringlog", &text));
        }));
    }
    let filter = level.map(EnvFilter::new).or_else(|| EnvFilter::try_from_default_env().ok());
    let filter = filter.unwrap_or_else(|| EnvFilter::new(format!("warn,{}=info", audit::TARGET)));
    let base = filter.to_string();
    let (filter, handle) = reload::Layer::new(filter);
    tracing_subscriber::registry().with(Lines).with(filter).init();
    let apply = move |filter: &str| {
        let filter = EnvFilter::try_new(filter).map_err(|error| error.to_string())?;
        handle.reload(filter).map_err(|error| error.to_string())
    };
    LogLevels::new(base, Box::new(apply))
}

/// An event of the server's start or stop, said at any level: bare on a terminal.
pub(super) fn say(text: &str) {
    match is_for_people() && io::stderr().is_terminal() {
        true => output::say(&output::printable(text)),
        false => write(&Event::new(Level::INFO, "uringlog", text)),
    }
}

/// Advice of several lines, which is no event.
pub(super) fn advise(text: &str) {
    if is_for_people() {
        output::say(text);
    }
}

/// Why the server ends.
pub(super) fn fail(reason: &str) {
    match is_for_people() {
        true => output::say(&format!("uringlog: {reason}")),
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

/// In one write, so that no other thread's line lands inside. That nobody listens is no failure.
fn write(event: &Event) {
    let _ = io::stderr().write_all(event.line(style()).as_bytes());
}

struct Lines;

impl<S: Subscriber> Layer<S> for Lines {
    fn on_event(&self, logged: &tracing::Event<'_>, _: Context<'_, S>) {
        let mut event = Event::new(*logged.metadata().level(), logged.metadata().target(), "");
        logged.record(&mut event);
        write(&event);
    }
}
