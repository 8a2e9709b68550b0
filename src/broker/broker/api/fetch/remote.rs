//! A consumer's read of offsets that only the bucket has. The partition gives no records until
//! they are downloaded, so the request's other partitions never wait for the bucket.

use super::part::{Reading, aborted_response};
use crate::broker::state::BrokerShard;
use crate::internals::PartitionInternals;
use crate::net::ResponsePart;
use crate::shard::Partition;
use crate::tiered::downloads::{Miss, Progress};
use crate::tiered::reader::{RemoteRead, RemoteReader, RemoteRecords};
use crate::units::{Offset, byte_count};
use crate::wire::error::ErrorCode;
use crate::wire::fetch::Records;

/// Reads from the bucket into `reading`, and returns `None`. If the bucket has no records from the
/// requested offset on, it returns the offset at which the read continues in the local segments.
pub async fn read(
    broker: &BrokerShard,
    partition: &Partition,
    request: RemoteRead,
    reading: &mut Reading<ResponsePart>,
) -> Option<Offset> {
    let is_readable = partition.cell().log().check_readable().is_ok() && !partition.refuses_reads();
    if !is_readable {
        fail(reading, Progress::default());
        reading.is_final = true;
        return None;
    }
    let Some(tier) = &broker.shared.tier else {
        fail(reading, Progress::default());
        return None;
    };

    let progress = tier.progress();
    let reader = RemoteReader::new(tier, partition)?;
    match reader.read(request).await {
        Ok(None) => return Some(reader.offsets.end),
        // The first batch exceeds the limit. It is in an older segment, so no wait would help.
        Ok(Some(RemoteRecords { slice, .. })) if slice.length() == 0 => reading.is_final = true,
        Ok(Some(RemoteRecords { slice, aborted })) => {
            let aborted = aborted.into_iter().map(aborted_response);
            reading.response.aborted = request.is_committed.then(|| aborted.collect());
            reading.response.records = Records::Slice(byte_count(slice.length()));
            reading.records = Some(ResponsePart::Remote(Box::new(slice)));
            reading.meter = Some(partition.cell().meter.bytes_out.clone());
            reading.is_final = true;
        }
        Err(Miss::Pending) => reading.download = Some(progress),
        Err(Miss::Failed) => fail(reading, progress),
    }
    None
}

/// Sets KAFKA_STORAGE_ERROR, because OFFSET_OUT_OF_RANGE would make the consumer skip records. The
/// request still waits as for a download, since some clients repeat a failed request at once.
fn fail(reading: &mut Reading<ResponsePart>, progress: Progress) {
    let refused = Reading::refused(reading.response.index, ErrorCode::KafkaStorageError);
    *reading = Reading { end: reading.end, is_final: false, download: Some(progress), ..refused };
}
