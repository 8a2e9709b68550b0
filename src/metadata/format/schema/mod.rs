//! The field lists of the internal topics' records, in the engine's notation for them.

#[cfg(test)]
mod read;

use std::sync::LazyLock;

pub use uringlog_engine::format::schema::*;

/// `__cluster_metadata`.
pub static METADATA: LazyLock<Topic> = LazyLock::new(|| topic(include_str!("metadata.txt")));
/// `__consumer_offsets`.
pub static GROUPS: LazyLock<Topic> = LazyLock::new(|| topic(include_str!("groups.txt")));
/// `__share_group_state`.
pub static SHARE_STATE: LazyLock<Topic> = LazyLock::new(|| topic(include_str!("share_state.txt")));
/// `__remote_log_metadata`.
pub static REMOTE_LOG: LazyLock<Topic> = LazyLock::new(|| topic(include_str!("remote_log.txt")));
/// Values of control records, by the type in their key.
pub static CONTROL: LazyLock<Topic> = LazyLock::new(|| topic(include_str!("control.txt")));
/// What members of classic consumer groups write into `subscription` (0) and `assignment` (1).
pub static CONSUMER: LazyLock<Topic> = LazyLock::new(|| topic(include_str!("consumer.txt")));

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_list_is_read() {
        for (topic, keys, values) in [
            (&METADATA, 0, 27),
            (&GROUPS, 22, 22),
            (&TRANSACTIONS, 1, 1),
            (&SHARE_STATE, 2, 2),
            (&REMOTE_LOG, 0, 4),
            (&CONTROL, 0, 5),
            (&CONSUMER, 0, 2),
        ] {
            assert_eq!((topic.keys.len(), topic.values.len()), (keys, values));
        }
        assert_eq!(METADATA.values[&3].name, "PARTITION_RECORD");
    }
}
