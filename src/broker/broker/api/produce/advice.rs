//! The text of a refused append, for the producer and the log.

use crate::broker::state::BrokerShard;
use crate::disk::reserve::{NO_INODES, lacks_only_inodes};
use crate::log::AppendError;

/// Describes the error, with advice for the operator.
pub fn message(broker: &BrokerShard, error: &AppendError) -> String {
    if let AppendError::NoSpace { reason } = error
        && lacks_only_inodes(broker.shared.log_dir().path())
    {
        return format!("no space left for the partition: {reason}; {NO_INODES}");
    }
    let message = message_on_records(broker, error);
    match (error, broker.shared.config.journal_advice()) {
        (AppendError::NoSpace { .. }, Some(advice)) => format!("{message}. Also, {advice}"),
        _ => message,
    }
}

/// Describes the refusal of a batch with a single record for its size, or returns `None` for other
/// errors. The log's own advice, smaller batches, cannot help then.
pub fn for_single_record(error: &AppendError) -> Option<String> {
    let cause = match error {
        AppendError::MessageTooLarge { size, limit } => {
            format!("the batch has {size} bytes, max.message.bytes of the topic allows {limit}")
        }
        AppendError::DecompressedTooLarge { size, limit } => format!(
            "the batch of {size} bytes has more than {limit} bytes when decompressed, the limit \
             (uringlog.decompressed.bytes.max)"
        ),
        AppendError::RecordListTooLarge { size, limit } => format!(
            "the batch has {size} bytes, a segment of the topic holds {limit} (segment.bytes)"
        ),
        _ => return None,
    };
    Some(format!("{cause}; it has only one record, so raise the limit or make the record smaller"))
}

/// On a server with a bucket, the log's own advice for a full disk would do harm: retention deletes
/// all of a topic's records in the bucket before it frees a byte of the disk.
fn message_on_records(broker: &BrokerShard, error: &AppendError) -> String {
    let AppendError::NoSpace { reason } = error else { return error.to_string() };
    let Some(tier) = &broker.shared.tier else { return error.to_string() };

    let remedy = if tier.status.keeps_segments_on_disk() {
        "the upload to the bucket is stalled, and the status page says why; mend that, or add space"
    } else {
        "tiered segments leave the disk by themselves after their upload to the bucket; wait for \
         that, or add space. In a topic that is not tiered, trim only what its consumers have read"
    };
    format!(
        "no space left for the partition: {reason}; {remedy}. A shorter retention of a tiered \
         topic first deletes all of its records in the bucket"
    )
}
