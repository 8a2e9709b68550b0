//! The two files that mark a data directory as a *store*: a directory that the library's `store`
//! layer manages. Kafka ignores both.
//!
//! ```text
//! uringlog-store, at the root     uringlog-config, in each log's folder
//! 1           version             1                         version
//!                                 kD7F0aVNRkO1yHkMyR0M0A    topic id
//!                                 35 false                  log start; whether ever compacted
//!                                 cleanup.policy=delete     Kafka's topic configs, one a line
//!                                 retention.ms=-1
//!                                 1c291ca3                  CRC-32C of the lines above
//! ```
//!
//! A config has version 2 if it has any of these further lines, which follow the topic configs:
//!
//! ```text
//! uringlog.derived=true false     whether segment.bytes and segment.ms follow the log's limits
//! uringlog.bytes.max=1048576      the size at which appends are refused
//! uringlog.truncatable=true
//! uringlog.first.dirty=20         the first offset that compaction has not covered
//! uringlog.truncate=17            a cut that has begun; or uringlog.restart=17
//! ```

use std::collections::BTreeMap;

use crate::format::checksums::with_version_and_crc;
use crate::format::{id, text};
use crate::units::{Offset, TopicId};

/// The name of the file that marks a store.
pub const MARKER_NAME: &str = "uringlog-store";
/// The content of that file.
pub const MARKER: &str = "1\n";
/// The name of a log's [`StoredConfig`].
pub const CONFIG_NAME: &str = "uringlog-config";
/// The maximum size of either file.
pub const BYTES_MAX: u64 = 4096;
const EXTRA_PREFIX: &str = "uringlog.";

/// Whether these are the bytes of a marker whose version this release reads.
pub fn is_known_marker(bytes: &[u8]) -> bool {
    text::of(bytes).is_some_and(|content| content.trim() == MARKER.trim())
}

/// The state that a store keeps for one log, apart from its segments.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredConfig {
    /// The id in the folder's `partition.metadata`.
    pub topic: TopicId,
    /// The records before this offset were deleted on request. Retention may have deleted more.
    pub log_start: Offset,
    /// Whether compaction is on or once was, so that missing offsets are no sign of damage.
    pub was_compacted: bool,
    /// The log's options as Kafka's topic configs. Unlimited retention is explicit, as -1.
    pub configs: BTreeMap<String, String>,
    /// The state for which Kafka has no config.
    pub extras: Extras,
}

/// The lines that version 2 adds to a [`StoredConfig`].
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Extras {
    /// Whether the size and the age of segments are derived. It is `None` for a log without limits,
    /// and for one that has had its limits since a release that derived nothing.
    pub derived: Option<(bool, bool)>,
    /// The size at which appends are refused.
    pub bytes_max: Option<u64>,
    /// Whether each append is a batch of its own, so that the log can be cut.
    pub is_truncatable: bool,
    /// The first offset that compaction has not covered.
    pub first_dirty: Option<Offset>,
    /// A cut that the files may have only in part. It is completed before the log opens.
    pub cut: Option<Cut>,
}

/// A removal of a log's newest records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cut {
    /// The records from this offset on are removed.
    Truncate(Offset),
    /// All records are removed, and the next one gets this offset.
    Restart(Offset),
}

impl Cut {
    /// The end of the log after the cut.
    pub fn end(self) -> Offset {
        let (Cut::Truncate(end) | Cut::Restart(end)) = self;
        end
    }
}

impl Extras {
    fn lines(&self) -> impl Iterator<Item = String> {
        let lines = [
            self.derived.map(|(bytes, age)| format!("derived={bytes} {age}")),
            self.bytes_max.map(|bytes| format!("bytes.max={bytes}")),
            self.is_truncatable.then(|| "truncatable=true".to_owned()),
            self.first_dirty.map(|offset| format!("first.dirty={offset}")),
            self.cut.map(|cut| match cut {
                Cut::Truncate(offset) => format!("truncate={offset}"),
                Cut::Restart(offset) => format!("restart={offset}"),
            }),
        ];
        lines.into_iter().flatten().map(|line| format!("{EXTRA_PREFIX}{line}\n"))
    }

    fn parse_line(&mut self, name: &str, value: &str) -> Option<()> {
        let offset = || Offset::from_wire(value.parse().ok()?);
        match name {
            "derived" => {
                let (bytes, age) = value.split_once(' ')?;
                self.derived = Some((bytes.parse().ok()?, age.parse().ok()?));
            }
            "bytes.max" => self.bytes_max = Some(value.parse().ok()?),
            "truncatable" => self.is_truncatable = value.parse().ok()?,
            "first.dirty" => self.first_dirty = Some(offset()?),
            "truncate" => self.cut = Some(Cut::Truncate(offset()?)),
            "restart" => self.cut = Some(Cut::Restart(offset()?)),
            _ => return None,
        }
        Some(())
    }
}

impl StoredConfig {
    /// Returns the file's content.
    pub fn print(&self) -> String {
        let mut lines = format!("{}\n{} {}\n", self.topic, self.log_start, self.was_compacted);
        for (name, value) in &self.configs {
            lines.extend([name, "=", value, "\n"]);
        }
        lines.extend(self.extras.lines());
        with_version_and_crc(if self.extras == Extras::default() { "1" } else { "2" }, &lines)
    }

    /// Notes that the files have the whole of the cut that had begun.
    pub fn end_cut(&mut self) {
        if let Some(Cut::Restart(offset)) = self.extras.cut.take() {
            self.log_start = offset;
        }
    }

    /// Reads the file. Returns `None` if it is damaged, edited, or of another version.
    pub fn parse(bytes: &[u8]) -> Option<StoredConfig> {
        let mut lines = str::from_utf8(bytes).ok()?.lines();
        let _version = lines.next()?;
        let _crc = lines.next_back()?;
        let mut extras = Extras::default();
        let topic = TopicId(id::decode(lines.next()?).ok()?);
        let (log_start, was_compacted) = lines.next()?.split_once(' ')?;
        let mut configs = BTreeMap::new();
        for line in lines {
            let (name, value) = line.split_once('=')?;
            match name.strip_prefix(EXTRA_PREFIX) {
                Some(name) => extras.parse_line(name, value)?,
                None => drop(configs.insert(name.to_owned(), value.to_owned())),
            }
        }
        let config = StoredConfig {
            topic,
            log_start: Offset::from_wire(log_start.parse().ok()?)?,
            was_compacted: was_compacted.parse().ok()?,
            configs,
            extras,
        };
        // This also checks the version and the checksum.
        (config.print().as_bytes() == bytes).then_some(config)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_config_reads_back_and_no_changed_byte_passes() {
        let config = StoredConfig {
            topic: TopicId([7; 16]),
            log_start: Offset(35),
            was_compacted: true,
            configs: [("retention.ms".to_owned(), "-1".to_owned())].into(),
            extras: Extras::default(),
        };
        assert!(config.print().starts_with("1\n"), "earlier releases read it");
        check(config.clone());
        let extras = Extras {
            derived: Some((true, false)),
            bytes_max: Some(9),
            is_truncatable: true,
            first_dirty: Some(Offset(36)),
            cut: Some(Cut::Truncate(Offset(40))),
        };
        check(StoredConfig { extras, ..config });
    }

    fn check(config: StoredConfig) {
        let bytes = config.print().into_bytes();
        assert_eq!(StoredConfig::parse(&bytes), Some(config));
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert_eq!(StoredConfig::parse(&changed), None, "byte {at}");
        }
    }
}
