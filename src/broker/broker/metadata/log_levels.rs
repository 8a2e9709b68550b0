//! Log levels that clients change while the server runs, as on Kafka's brokers
//! (`RuntimeLoggerManager`, KIP-412). The changes are lost when the process ends.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Mutex, PoisonError};

use tracing_subscriber::filter::{LevelFilter, ParseError, Targets};
use tracing_subscriber::reload;

use crate::broker::metadata::alterations::Operation;
use crate::broker::metadata::errors::Refusal;
use crate::wire::error::ErrorCode;

/// The logger whose level applies to all loggers that have no level of their own.
const ROOT: &str = "root";

/// The loggers that clients can name. Most are the module paths of layers, written with dots like
/// Kafka's loggers.
const LOGGERS: [&str; 10] = [
    ROOT,
    "kafka.authorizer.logger",
    "uringlog",
    "uringlog.broker",
    "uringlog.broker.coordinators",
    "uringlog.cli",
    "uringlog.log",
    "uringlog.retention",
    "uringlog.ring",
    "uringlog.shard",
];

/// Kafka's names of the levels. This server logs nothing as fatal, so FATAL lets nothing through.
const LEVELS: [(&str, LevelFilter); 6] = [
    ("DEBUG", LevelFilter::DEBUG),
    ("ERROR", LevelFilter::ERROR),
    ("FATAL", LevelFilter::OFF),
    ("INFO", LevelFilter::INFO),
    ("TRACE", LevelFilter::TRACE),
    ("WARN", LevelFilter::WARN),
];

/// Why the process could not install a new filter.
#[derive(Debug, thiserror::Error)]
pub enum FilterError {
    /// The filter has an invalid directive.
    #[error(transparent)]
    Parse(#[from] ParseError),
    /// The subscriber can't be changed.
    #[error(transparent)]
    Reload(#[from] reload::Error),
}

/// A function that installs a filter, which is given in the form of `RUST_LOG`.
type InstallFilter = Box<dyn Fn(&str) -> Result<(), FilterError> + Send + Sync>;

/// The levels that clients have set, by logger.
type LevelOverrides = BTreeMap<&'static str, LevelFilter>;

/// The log levels of this process.
pub struct LogLevels {
    base: String,
    overrides: Mutex<LevelOverrides>,
    install_filter: InstallFilter,
}

impl LogLevels {
    /// `base` is the filter that the process began with, in the form of `RUST_LOG`.
    /// `install_filter` replaces the process's filter.
    pub fn new(base: String, install_filter: InstallFilter) -> LogLevels {
        LogLevels { base, overrides: Mutex::default(), install_filter }
    }

    /// The name of every logger, with the name of its level.
    pub fn all(&self) -> Vec<(&'static str, &'static str)> {
        let overrides = self.overrides.lock().unwrap_or_else(PoisonError::into_inner);
        let filter = filter_text(&self.base, &overrides);
        // A filter on the fields of spans can't be expressed as loggers, and fails to parse here.
        let targets = filter.parse().unwrap_or_else(|_| Targets::new());
        LOGGERS.iter().map(|logger| (*logger, level_name(&targets, logger))).collect()
    }

    /// Changes levels. With `is_trial`, this only checks that the changes are valid.
    ///
    /// # Errors
    /// INVALID_CONFIG for a logger or level that doesn't exist, and INVALID_REQUEST for an
    /// operation that is not allowed. Nothing has changed then.
    pub fn alter(&self, changes: &[(String, Operation)], is_trial: bool) -> Result<(), Refusal> {
        let mut overrides = self.overrides.lock().unwrap_or_else(PoisonError::into_inner);
        let mut new_overrides = overrides.clone();
        for (name, operation) in changes {
            apply_operation(&mut new_overrides, name, operation)?;
        }
        if is_trial || new_overrides == *overrides {
            return Ok(());
        }

        let filter = filter_text(&self.base, &new_overrides);
        (self.install_filter)(&filter)
            .map_err(|error| Refusal::new(ErrorCode::UnknownServerError, error.to_string()))?;
        *overrides = new_overrides;
        Ok(())
    }
}

impl fmt::Debug for LogLevels {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("LogLevels").field("base", &self.base).finish_non_exhaustive()
    }
}

fn apply_operation(
    overrides: &mut LevelOverrides,
    name: &str,
    operation: &Operation,
) -> Result<(), Refusal> {
    let not_allowed = |operation| {
        let message =
            format!("{operation} operation is not allowed for the BROKER_LOGGER resource");
        Refusal::new(ErrorCode::InvalidRequest, message)
    };
    match operation {
        Operation::Set(level) => {
            let logger = find_logger(name)?;
            let level = parse_level(name, level)?;
            overrides.insert(logger, level);
        }
        Operation::Delete => {
            let logger = find_logger(name)?;
            if logger == ROOT {
                let message = "Removing the log level of the root logger is not allowed";
                return Err(Refusal::new(ErrorCode::InvalidRequest, message));
            }
            overrides.remove(logger);
        }
        Operation::Append(_) => return Err(not_allowed("APPEND")),
        Operation::Subtract(_) => return Err(not_allowed("SUBTRACT")),
    }
    Ok(())
}

fn find_logger(name: &str) -> Result<&'static str, Refusal> {
    let logger = LOGGERS.into_iter().find(|logger| *logger == name);
    logger.ok_or_else(|| {
        Refusal::new(ErrorCode::InvalidConfig, format!("Logger {name} does not exist!"))
    })
}

/// Parses Kafka's name of a level. `logger` is needed only for the message of a refusal.
fn parse_level(logger: &str, text: &str) -> Result<LevelFilter, Refusal> {
    if let Some((_, level)) = LEVELS.into_iter().find(|(name, _)| *name == text) {
        return Ok(level);
    }
    let valid_names = LEVELS.map(|(name, _)| name).join(", ");
    let message = format!(
        "Cannot set the log level of {logger} to {text} as it is not a supported log level. \
         Valid log levels are {valid_names}"
    );
    Err(Refusal::new(ErrorCode::InvalidConfig, message))
}

/// Builds a filter in the form of `RUST_LOG`. The overrides come last, because a later directive
/// wins over an earlier one.
fn filter_text(base: &str, overrides: &LevelOverrides) -> String {
    let mut directives = Vec::new();
    if !base.is_empty() {
        directives.push(base.to_owned());
    }
    for (&logger, level) in overrides {
        if logger == ROOT {
            directives.push(level.to_string());
        } else {
            directives.push(format!("{}={level}", target_of(logger)));
        }
    }
    directives.join(",")
}

/// The `tracing` target of a logger.
fn target_of(logger: &str) -> String {
    logger.replace('.', "::")
}

/// Kafka's name of the level that a logger has under this filter.
fn level_name(targets: &Targets, logger: &str) -> &'static str {
    let logger_level = if logger == ROOT {
        targets.default_level().unwrap_or(LevelFilter::OFF)
    } else {
        level_of(targets, &target_of(logger))
    };
    let entry = LEVELS.into_iter().find(|(_, level)| *level == logger_level);
    entry.map_or("FATAL", |(name, _)| name)
}

/// The most verbose level that the filter enables for a target.
fn level_of(targets: &Targets, target: &str) -> LevelFilter {
    use tracing::Level;
    for level in [Level::TRACE, Level::DEBUG, Level::INFO, Level::WARN, Level::ERROR] {
        if targets.would_enable(target, &level) {
            return LevelFilter::from_level(level);
        }
    }
    LevelFilter::OFF
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    /// Levels that begin with this filter, and the filters that were applied.
    fn levels(base: &str) -> (LogLevels, Arc<Mutex<Vec<String>>>) {
        let applied = Arc::new(Mutex::new(Vec::new()));
        let seen = applied.clone();
        let apply = move |filter: &str| {
            seen.lock().expect("one thread").push(filter.to_owned());
            Ok(())
        };
        (LogLevels::new(base.to_owned(), Box::new(apply)), applied)
    }

    fn level(levels: &LogLevels, logger: &str) -> &'static str {
        levels.all().into_iter().find(|(name, _)| *name == logger).expect("a logger").1
    }

    fn set(name: &str, level: &str) -> Vec<(String, Operation)> {
        vec![(name.to_owned(), Operation::Set(level.to_owned()))]
    }

    fn delete(name: &str) -> Vec<(String, Operation)> {
        vec![(name.to_owned(), Operation::Delete)]
    }

    #[test]
    fn a_level_counts_for_what_lies_below_until_it_is_deleted() {
        let (levels, applied) = levels("warn");
        assert!(levels.all().iter().all(|(_, level)| *level == "WARN"), "{:?}", levels.all());
        levels.alter(&set("uringlog.broker", "DEBUG"), false).expect("a logger and a level");
        assert_eq!(level(&levels, "uringlog.broker.coordinators"), "DEBUG");
        assert_eq!((level(&levels, "uringlog.shard"), level(&levels, ROOT)), ("WARN", "WARN"));
        levels.alter(&set(ROOT, "FATAL"), false).expect("a logger and a level");
        assert_eq!(level(&levels, "uringlog.shard"), "FATAL");
        levels.alter(&delete("uringlog.broker"), false).expect("a logger");
        levels.alter(&delete("uringlog.ring"), false).expect("it has no level of its own");
        assert_eq!(level(&levels, "uringlog.broker"), "FATAL");
        let expected =
            ["warn,uringlog::broker=debug", "warn,off,uringlog::broker=debug", "warn,off"];
        assert_eq!(*applied.lock().expect("one thread"), expected);
    }

    #[test]
    fn the_first_filter_is_shown_as_it_counts() {
        let (levels, _) = levels("info,uringlog::shard=trace");
        assert_eq!((level(&levels, ROOT), level(&levels, "uringlog.shard")), ("INFO", "TRACE"));
        levels.alter(&set("uringlog.shard", "ERROR"), false).expect("a logger and a level");
        assert_eq!(level(&levels, "uringlog.shard"), "ERROR");
        assert_eq!(level(&self::levels("").0, ROOT), "ERROR", "what an empty filter lets through");
        assert_eq!(level(&self::levels("off").0, ROOT), "FATAL");
    }

    #[test]
    fn refusals_have_kafkas_words_and_change_nothing() {
        let (levels, applied) = levels("warn");
        let refused = |changes: &[_]| {
            let refusal = levels.alter(changes, false).expect_err("refused");
            (refusal.code, refusal.message)
        };
        let both = [set(ROOT, "DEBUG"), set("no.such", "DEBUG")].concat();
        let unknown = (ErrorCode::InvalidConfig, "Logger no.such does not exist!".to_owned());
        assert_eq!(refused(&both), unknown);
        assert_eq!(refused(&delete("no.such")), unknown);
        let (code, message) = refused(&set(ROOT, "debug"));
        assert_eq!(code, ErrorCode::InvalidConfig);
        assert!(message.ends_with("DEBUG, ERROR, FATAL, INFO, TRACE, WARN"), "{message}");
        assert_eq!(refused(&delete(ROOT)).0, ErrorCode::InvalidRequest);
        let append = [(ROOT.to_owned(), Operation::Append("DEBUG".to_owned()))];
        assert_eq!(refused(&append).0, ErrorCode::InvalidRequest);
        levels.alter(&set(ROOT, "DEBUG"), true).expect("could be done");
        assert!(applied.lock().expect("one thread").is_empty());
    }
}
