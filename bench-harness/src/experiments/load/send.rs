//! One connection's requests, sent when they are due, and their responses.

use std::rc::Rc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::{Bytes, BytesMut};
use tokio::sync::mpsc;
use uringlog::client::{
    Acks, Answering, ClientError, Connection, Encoded, FetchFrom, FetchLimits, decode_fetched,
    decode_produced, encode_fetch, encode_produce,
};
use uringlog::{BatchBuilder, Codec, NewRecord, now};

use super::drive::Run;
use super::idempotence::Sequencer;
use super::plan::{Kind, Reach};
use super::produce_frame;
use crate::failure::ExperimentError;

/// The size of the stamp that begins a record's value: the run's id, then the due time.
pub const STAMP_BYTES: usize = 16;

/// How long the broker may take for a batch.
pub const PRODUCE_TIMEOUT_MS: i32 = 30_000;

/// Sends a request for each due time that comes through `due`, to the partitions round-robin.
/// `partitions` has each partition's number and end offset. An idempotent producer has a
/// `sequencer`.
pub async fn serve(
    run: Rc<Run>,
    connection: Connection,
    partitions: Vec<(i32, i64)>,
    mut sequencer: Option<Sequencer>,
    mut due: mpsc::UnboundedReceiver<Duration>,
) {
    // Batches that nobody reads are all the same, which costs the harness nothing.
    let same = batch(&run, Duration::ZERO);
    let mut offsets: Vec<_> =
        partitions.iter().map(|&(partition, end)| Offsets::new(partition, end)).collect();
    let mut turn = 0;
    let batches = run.plan.request_batches;
    while let Some(due) = due.recv().await {
        let partition = partitions[turn].0;
        let is_stamped = run.plan.is_stamped || run.plan.kind == Kind::EndToEnd;
        let mut batch = if is_stamped { batch(&run, due) } else { same.clone() };
        if let Some(sequencer) = &mut sequencer {
            let mut numbered = BytesMut::from(batch);
            sequencer.number(partition, &mut numbered);
            batch = numbered.freeze();
        }
        let request = match run.plan.kind {
            Kind::Fetch => fetch(&run, &connection, partition, offsets[turn].next()),
            Kind::Produce if 1 < batches => {
                let next =
                    partitions[turn..].iter().chain(&partitions).map(|partition| partition.0);
                let request = produce_frame::encode(&connection, &run.plan, next, &batch);
                request.map(|encoded| (encoded, batches * batch.len()))
            }
            Kind::Produce | Kind::EndToEnd => produce(&run, &connection, partition, batch),
        };
        turn = (turn + batches) % partitions.len();
        let sent = match request {
            Ok((request, bytes)) => {
                let version = request.header.version;
                connection.send(request).await.map(|answering| (answering, version, bytes))
            }
            Err(error) => Err(error),
        };
        match sent {
            Ok((answering, version, bytes)) => {
                tokio::task::spawn_local(take_response(
                    run.clone(),
                    answering,
                    version,
                    bytes,
                    due,
                ));
            }
            Err(error) => run.failed(&error.to_string()),
        }
    }
}

async fn take_response(
    run: Rc<Run>,
    answering: Answering,
    version: i16,
    bytes: usize,
    due: Duration,
) {
    match respond(&run, answering, version, bytes).await {
        // An end-to-end latency ends at the consumer.
        Ok(_) if run.plan.kind == Kind::EndToEnd => run.acknowledged(due),
        Ok(bytes) => run.answered(due, bytes),
        Err(error) => run.failed(&error.to_string()),
    }
}

/// Awaits and checks the response, and returns the bytes of records that the request moved.
async fn respond(
    run: &Run,
    answering: Answering,
    version: i16,
    bytes: usize,
) -> Result<usize, ExperimentError> {
    let connection = answering.connection().clone();
    let body = answering.body().await?;
    if run.plan.kind == Kind::Fetch {
        let fetched = decode_fetched(&connection, version, body)?;
        fetched.iter().try_for_each(|one| one.check())?;
        return Ok(fetched.iter().map(|one| one.records.len()).sum());
    }
    if 1 < run.plan.request_batches {
        produce_frame::check(&body, run.plan.request_batches)?;
    } else if run.plan.acks != Acks::None {
        decode_produced(&connection, version, body)?;
    }
    Ok(bytes)
}

fn produce(
    run: &Run,
    connection: &Connection,
    partition: i32,
    batch: Bytes,
) -> Result<(Encoded, usize), ClientError> {
    let bytes = batch.len();
    let to = (run.plan.topic.as_str(), partition);
    let how = (run.plan.acks, PRODUCE_TIMEOUT_MS);
    Ok((encode_produce(connection, to, batch, how)?, bytes))
}

fn fetch(
    run: &Run,
    connection: &Connection,
    partition: i32,
    offset: i64,
) -> Result<(Encoded, usize), ClientError> {
    let topic = run.plan.topic.clone();
    let bytes_max = run.plan.fetch_bytes;
    let limits = FetchLimits { bytes_max, ..FetchLimits::default() };
    let from = FetchFrom { topic, partition, offset, bytes_max };
    Ok((encode_fetch(connection, &[from], limits)?, 0))
}

/// Builds the plan's batch. Its records say that they were `due` then.
pub fn batch(run: &Run, due: Duration) -> Bytes {
    let mut value = vec![b'x'; run.plan.record_bytes];
    let due = u64::try_from(due.as_nanos()).expect("a run is far shorter than 500 years");
    value[..8].copy_from_slice(&run.id.to_be_bytes());
    value[8..STAMP_BYTES].copy_from_slice(&due.to_be_bytes());
    if run.plan.reach == Reach::Keyed {
        return keyed_batch(run.plan.batch_records, &value);
    }
    let mut batch = BatchBuilder::new(Codec::None);
    let now = now();
    for _ in 0..run.plan.batch_records {
        batch.push(&NewRecord::value(now, &value));
    }
    batch.build().freeze()
}

/// The time at which the batch of a stamped value was due.
pub fn due_at(value: &[u8]) -> Option<SystemTime> {
    let (start, rest) = value.split_first_chunk()?;
    let nanos = u64::from_be_bytes(*start).checked_add(u64::from_be_bytes(*rest.first_chunk()?))?;
    Some(UNIX_EPOCH + Duration::from_nanos(nanos))
}

/// Each record has a key of 16 bytes. A broker doesn't look at which partition a key belongs to.
pub fn keyed_batch(records: usize, value: &[u8]) -> Bytes {
    let mut batch = BatchBuilder::new(Codec::None);
    let now = now();
    for number in 0..records {
        let key = format!("key-{number:012}");
        batch.push(&NewRecord { key: Some(key.as_bytes()), ..NewRecord::value(now, value) });
    }
    batch.build().freeze()
}

/// Offsets that jump about in what a partition holds, the same in every run.
struct Offsets {
    end: i64,
    state: u64,
}

impl Offsets {
    fn new(partition: i32, end: i64) -> Offsets {
        Offsets { end, state: u64::from(partition.unsigned_abs()) + 1 }
    }

    fn next(&mut self) -> i64 {
        // Knuth's linear congruential generator; its upper bits are the good ones.
        self.state = self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let upper = i64::try_from(self.state >> 33).expect("31 bits");
        upper % self.end.max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_stay_inside_and_move_about() {
        let mut offsets = Offsets::new(0, 1_000);
        let some: Vec<_> = (0..1_000).map(|_| offsets.next()).collect();
        assert!(some.iter().all(|offset| (0..1_000).contains(offset)));
        assert!(some.iter().any(|offset| *offset < 100));
        assert!(some.iter().any(|offset| 900 <= *offset));
        assert_eq!(Offsets::new(0, 0).next(), 0);
    }
}
