//! The defaults of the plain-file engine where it replaces io_uring.
//!
//! `--engine plain-file` is the baseline that io_uring is compared with, so the table's defaults
//! are the engine's simplest form. A server that falls back to the engine needs its fastest form.

use super::ServerConfig;

const SYNCS: &str = "uringlog.plain.syncs";
const WRITES: &str = "uringlog.plain.writes";

/// The defaults after a fallback. Direct writes need no probe here, because a directory that
/// refuses them gets no write cache.
const FALLBACK_DEFAULTS: [(&str, &str); 2] = [(SYNCS, "pool"), (WRITES, "direct")];

impl ServerConfig {
    /// Takes the defaults for a host that refuses io_uring. Settings that are given stay.
    pub fn fall_back_to_plain_files(&mut self) {
        self.engine_defaults = &FALLBACK_DEFAULTS;
        if !self.given.contains_key(SYNCS) {
            self.has_sync_pool = true;
        }
        if !self.given.contains_key(WRITES) {
            self.writes_plain_files_directly = true;
        }
    }

    /// The options that would make the plain-file engine as fast as it is after a fallback.
    pub fn faster_plain_files(&self) -> Option<String> {
        let slower =
            FALLBACK_DEFAULTS.iter().filter(|(name, value)| self.value(name) != Some(value));
        let options: Vec<_> = slower.map(|(name, value)| format!("--set {name}={value}")).collect();
        (!options.is_empty()).then(|| options.join(" "))
    }

    /// The plain-file engine's settings with the values in effect.
    pub fn plain_files_summary(&self) -> String {
        let shown = |name: &str| format!("{name}={}", self.value(name).unwrap_or_default());
        [SYNCS, WRITES].map(shown).join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Sources, describe_server};
    use crate::units::ByteCount;

    fn check(set: &[&str], syncs: &str, writes: &str) {
        let set = set.iter().copied().map(str::to_owned).collect();
        let mut config = ServerConfig::load(&Sources { set, ..Sources::default() }).expect("valid");
        config.fall_back_to_plain_files();
        config.fit_memory(Some(ByteCount(64 << 20)), 1);
        assert_eq!(config.has_sync_pool, syncs == "pool");
        assert_eq!(config.writes_plain_files_directly, writes == "direct");
        for (name, value) in [(SYNCS, syncs), (WRITES, writes)] {
            let described = describe_server(&config).into_iter().find(|entry| entry.name == name);
            assert_eq!(described.expect("a setting").value.as_deref(), Some(value));
        }
    }

    #[test]
    fn a_fallback_changes_only_defaults_and_describes_them() {
        check(&[], "pool", "direct");
        check(&["uringlog.plain.syncs=inline"], "inline", "direct");
        check(&["uringlog.plain.writes=buffered"], "pool", "buffered");
    }
}
