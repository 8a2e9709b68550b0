//! `tracing`'s macros, with the targets that operators filter by.
//!
//! By default, an event's target is its module's path, which begins with the crate's name. Log
//! filters and Kafka's logger names treat uringlog as one program, so these macros replace the
//! crate's name with `uringlog`: an event in `uringlog_engine::log` has the target `uringlog::log`.
//! The target is computed at compile time, so every subscriber sees it.

const PROGRAM: &str = "uringlog";

/// The target of the events in a module.
pub struct Target<const BYTES: usize>([u8; BYTES]);

impl<const BYTES: usize> Target<BYTES> {
    /// Builds the target for a module's path. `BYTES` must be the module's [`target_bytes`].
    pub const fn of(module: &str) -> Target<BYTES> {
        let mut bytes = [0; BYTES];
        let (program, path) = bytes.split_at_mut(PROGRAM.len());
        program.copy_from_slice(PROGRAM.as_bytes());
        path.copy_from_slice(after_crate(module));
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
    PROGRAM.len() + after_crate(module).len()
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
}
