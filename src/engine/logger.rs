//! `tracing`'s macros, with the targets that operators filter by.
//!
//! By default, an event's target is its module's path, which begins with the crate's name. Log
//! filters and Kafka's logger names treat uringlog as one program, so these macros replace the
//! crate's name with `uringlog`: an event in `uringlog_engine::log` has the target `uringlog::log`.
//! The target is computed at compile time, so every subscriber sees it.

const PROGRAM: &str = "uringlog";

/// The modules whose events were released under another path, which operators' filters may name.
const RELEASED_PATHS: &[(&str, &str)] = &[
    ("::log::manager::journal::replay", "::log::journal::replay"),
    ("::log::manager::journal::replay::all_partitions", "::log::journal::replay::placing"),
    ("::log::manager::journal::replay::found", "::log::journal::replay::found"),
    ("::log::segments::index_check::jobs", "::log::index_check::jobs"),
    ("::log::segments::mismatches", "::log::mismatches"),
    ("::shard::core", "::shard::turn"),
    ("::shard::directory::data_directory", "::shard::data_directory"),
    ("::shard::directory::durable_points", "::shard::durable_points"),
    ("::shard::directory::journal_preparation", "::shard::journals"),
    ("::shard::directory::losses", "::shard::losses"),
    ("::shard::directory::space_claims", "::shard::disk_space"),
    ("::shard::directory::writeback_errors", "::shard::writeback_errors"),
    ("::shard::handles::engine", "::shard::engine"),
    ("::shard::handles::shard_setup", "::shard::hosting"),
    ("::shard::partitions::cell", "::shard::partition"),
    ("::shard::plans::running_journal", "::shard::journal"),
    ("::shard::reading::index_lookup", "::shard::reader::entries"),
    ("::shard::reading::txn_indexes", "::shard::txn_indexes"),
    ("::shard::runtime::thread", "::shard::thread"),
    ("::shard::upkeep::cleaner", "::shard::cleaner"),
    ("::shard::upkeep::full_disk", "::shard::full_disk"),
    ("::shard::upkeep::producer_limit", "::shard::producer_limit"),
    ("::shard::upkeep::resumption", "::shard::background_tasks"),
    ("::shard::upkeep::retention", "::shard::background_tasks"),
];

/// The target of the events in a module.
pub struct Target<const BYTES: usize>([u8; BYTES]);

impl<const BYTES: usize> Target<BYTES> {
    /// Builds the target for a module's path. `BYTES` must be the module's [`target_bytes`].
    pub const fn of(module: &str) -> Target<BYTES> {
        let mut bytes = [0; BYTES];
        let (program, path) = bytes.split_at_mut(PROGRAM.len());
        program.copy_from_slice(PROGRAM.as_bytes());
        path.copy_from_slice(target_path(module));
        Target(bytes)
    }

    /// The target as `tracing` takes it.
    pub const fn as_str(&self) -> &str {
        match str::from_utf8(&self.0) {
            Ok(target) => target,
            Err(_) => panic!("a module's path was cut at a colon"),
        }
    }
}

/// The length of a module's target.
pub const fn target_bytes(module: &str) -> usize {
    PROGRAM.len() + target_path(module).len()
}

/// The part of a module's target that follows the program's name.
const fn target_path(module: &str) -> &[u8] {
    let path = after_crate(module);
    let mut rest = RELEASED_PATHS;
    while let [(current, released), others @ ..] = rest {
        // Unlike `==`, this comparison is allowed in a constant.
        if path.eq_ignore_ascii_case(current.as_bytes()) {
            return released.as_bytes();
        }
        rest = others;
    }
    path
}

/// A module's path from its first colon on.
const fn after_crate(module: &str) -> &[u8] {
    let mut rest = module.as_bytes();
    while let [first, others @ ..] = rest
        && *first != b':'
    {
        rest = others;
    }
    rest
}

/// Logs with one of `tracing`'s macros, to the given target or else to the module's.
#[doc(hidden)]
#[macro_export]
macro_rules! log_event {
    ($level:ident, target: $target:expr, $($event:tt)+) => {
        ::tracing::$level!(target: $target, $($event)+)
    };
    ($level:ident, $($event:tt)+) => {{
        use $crate::internals::logger::{Target, target_bytes};
        const MODULE_TARGET: Target<{ target_bytes(module_path!()) }> = Target::of(module_path!());
        ::tracing::$level!(target: MODULE_TARGET.as_str(), $($event)+)
    }};
}

#[doc(hidden)]
#[macro_export]
macro_rules! log_error {
    ($($event:tt)+) => { $crate::log_event!(error, $($event)+) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! log_warn {
    ($($event:tt)+) => { $crate::log_event!(warn, $($event)+) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! log_info {
    ($($event:tt)+) => { $crate::log_event!(info, $($event)+) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! log_debug {
    ($($event:tt)+) => { $crate::log_event!(debug, $($event)+) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! log_trace {
    ($($event:tt)+) => { $crate::log_event!(trace, $($event)+) };
}

pub use {
    log_debug as debug, log_error as error, log_info as info, log_trace as trace, log_warn as warn,
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_names_the_program_in_place_of_the_crate() {
        const MODULE: &str = "uringlog_engine::log::append";
        let target = Target::<{ target_bytes(MODULE) }>::of(MODULE);
        assert_eq!(target.as_str(), "uringlog::log::append");
    }

    #[test]
    fn a_module_that_has_moved_keeps_its_target() {
        const MODULE: &str = "uringlog_engine::shard::upkeep::cleaner";
        let target = Target::<{ target_bytes(MODULE) }>::of(MODULE);
        assert_eq!(target.as_str(), "uringlog::shard::cleaner");
    }

    #[test]
    fn each_released_path_belongs_to_a_file_that_logs() {
        for (module, _) in RELEASED_PATHS {
            let path = format!("{}{}", env!("CARGO_MANIFEST_DIR"), module.replace("::", "/"));
            let read = |ending| std::fs::read_to_string(format!("{path}{ending}"));
            let source = read(".rs").or_else(|_| read("/mod.rs")).unwrap_or_default();
            assert!(source.contains("logger::"), "{path} is missing, or logs nothing");
        }
    }
}
