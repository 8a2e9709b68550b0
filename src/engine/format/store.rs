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

use std::collections::BTreeMap;

use crate::format::checksums::{with_crc, without_crc};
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
}

impl StoredConfig {
    /// Returns the file's content.
    pub fn print(&self) -> String {
        let mut lines = format!("{}\n{} {}\n", self.topic, self.log_start, self.was_compacted);
        for (name, value) in &self.configs {
            lines.extend([name, "=", value, "\n"]);
        }
        with_crc(&lines)
    }

    /// Reads the file. Returns `None` if it is damaged, edited, or of another version.
    pub fn parse(bytes: &[u8]) -> Option<StoredConfig> {
        let mut lines = without_crc(bytes)?.lines();
        let topic = TopicId(id::decode(lines.next()?).ok()?);
        let (log_start, was_compacted) = lines.next()?.split_once(' ')?;
        let mut configs = BTreeMap::new();
        for line in lines {
            let (name, value) = line.split_once('=')?;
            configs.insert(name.to_owned(), value.to_owned());
        }
        Some(StoredConfig {
            topic,
            log_start: Offset::from_wire(log_start.parse().ok()?)?,
            was_compacted: was_compacted.parse().ok()?,
            configs,
        })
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
        };
        let bytes = config.print().into_bytes();
        assert_eq!(StoredConfig::parse(&bytes), Some(config));
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert_eq!(StoredConfig::parse(&changed), None, "byte {at}");
        }
    }
}
