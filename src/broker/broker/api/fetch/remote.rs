//! A consumer's read of offsets that only the bucket has. The partition gives no records until
//! their download is there, so the request's other partitions never wait for the store.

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

/// Completes `reading`, or returns the offset at which the read goes on in the local segments.
pub async fn read(
    broker: &BrokerShard,
    partition: &Partition,
    wanted: RemoteRead,
    reading: &mut Reading<ResponsePart>,
) -> Option<Offset> {
    let is_readable = partition.cell().log().check_readable().is_ok() && !partition.refuses_reads();
    let Some(tier) = broker.shared.tier.as_ref().filter(|_| is_readable) else {
        fail(reading, Progress::default());
        reading.is_final = !is_readable;
        return None;
    };
    let seen = tier.progress();
    let reader = RemoteReader::new(tier, partition)?;
    match reader.read(wanted).await {
        Ok(None) => return Some(reader.offsets.end),
        Ok(Some(RemoteRecords { slice, .. })) if slice.length() == 0 => {}
        Ok(Some(RemoteRecords { slice, aborted })) => {
            let aborted = aborted.into_iter().map(aborted_response);
            reading.response.aborted = wanted.is_committed.then(|| aborted.collect());
            reading.response.records = Records::Slice(byte_count(slice.length()));
            reading.records = Some(ResponsePart::Remote(Box::new(slice)));
            reading.meter = Some(partition.cell().meter.bytes_out.clone());
            reading.is_final = true;
        }
        Err(Miss::Pending) => reading.download = Some(seen),
        Err(Miss::Failed) => fail(reading, seen),
    }
    None
}

/// OFFSET_OUT_OF_RANGE would make the consumer skip. The error waits like a miss, because some
/// clients repeat a failed request without a pause.
fn fail(reading: &mut Reading<ResponsePart>, seen: Progress) {
    let refused = Reading::refused(reading.response.index, ErrorCode::KafkaStorageError);
    *reading = Reading { end: reading.end, is_final: false, download: Some(seen), ..refused };
}
