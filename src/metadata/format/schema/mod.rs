//! The schemas of the records in Kafka's internal topics. Each text file lists the fields in the
//! notation of the engine's `format::schema`.

#[cfg(test)]
mod read;

use std::sync::LazyLock;

pub use uringlog_engine::format::schema::*;

/// The records of `__cluster_metadata`.
pub static METADATA: LazyLock<Topic> = LazyLock::new(|| topic(include_str!("metadata.txt")));
/// The records of `__consumer_offsets`.
pub static GROUPS: LazyLock<Topic> = LazyLock::new(|| topic(include_str!("groups.txt")));
/// The records of `__share_group_state`.
pub static SHARE_STATE: LazyLock<Topic> = LazyLock::new(|| topic(include_str!("share_state.txt")));
/// The records of `__remote_log_metadata`.
pub static REMOTE_LOG: LazyLock<Topic> = LazyLock::new(|| topic(include_str!("remote_log.txt")));
/// The values of control records, by the type in their key.
pub static CONTROL: LazyLock<Topic> = LazyLock::new(|| topic(include_str!("control.txt")));
/// The `subscription` (number 0) and the `assignment` (number 1) of a member of a classic consumer
/// group.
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
