//! A program that was written against release 0.4.0 (91cfbff0). It must keep compiling as it is.

use std::error::Error;

use uringlog::{
    AppendError, AppendOrigin, Appended, BatchBuilder, ByteCount, Codec, Cursors, Durability,
    EdgeKind, Engine, EngineError, EngineKind, EngineOptions, Follow, Guard, HighWatermarkWait,
    LeaderEpoch, LogConfig, NewRecord, Offset, Partition, PartitionId, PartitionSpec, Reached,
    ReadError, RecordBatch, RecordView, RecordsIter, RuntimeKind, Timestamp, TopicId, TopicName,
    WriteBehind, edge, now, runtime,
};

#[expect(unused_imports, reason = "the paths only have to exist")]
mod paths {
    use uringlog::disk::{Place, Plan, mmap::Chunk};
    use uringlog::format::{batch::BatchHeader, codec, schema::TRANSACTIONS, stored};
    use uringlog::log::{AdvanceError, CleanupPolicy, LogState, Opening, RecoveryReport};
    use uringlog::ring::{RingOptions, probe::probe};
    use uringlog::shard::{CleanerOptions, FoundRecord, JournalOptions, ReadSlice, ShardStats};
    use uringlog::units::{ProducerId, Sequence};
    #[cfg(feature = "server")]
    use uringlog::{
        backup, broker, bucket, cli, client, config, coordinator, ingest, inspect, monitor, net,
        query, replica, rest, security, server, tiered, wire,
    };
    #[cfg(feature = "server")]
    use uringlog::{
        broker::{Server, ServerOptions, chores, http, metrics, start, topics},
        client::{Client, ClientError, ClientOptions, Connection},
        format::{acl, group_records, kraft, kraft_snapshot::SnapshotId, schema::METADATA},
    };
}

#[test]
fn a_program_of_the_last_release_stores_and_reads_a_record() -> Result<(), Box<dyn Error>> {
    let directory = tempfile::tempdir()?;
    let mut options = EngineOptions::new(directory.path(), EngineKind::fastest());
    options.write_behind = None::<WriteBehind>;
    let kind: EdgeKind = RuntimeKind::Tokio;
    edge::run(kind, async {
        let engine: Result<Engine, EngineError> = Engine::open_directory(options);
        let engine = engine?;
        let partition = engine.open_or_create(spec()?).await?;
        let offset = append(&partition).await?;
        runtime::yield_to_reactor().await;
        let batch = read(&partition, offset).await?;
        let mut records = RecordsIter::new(batch.header(), batch.payload());
        let record: RecordView<'_> = records.next().ok_or("no record")??;
        assert_eq!(record.value, Some(&b"departed"[..]));
        let cursors: Cursors = partition.cursors();
        assert_eq!(cursors.durable_end, Offset(1));
        assert_eq!(engine.close().await, []);
        Ok(())
    })?
}

fn spec() -> Result<PartitionSpec, Box<dyn Error>> {
    Ok(PartitionSpec {
        topic: TopicName::new("flights")?,
        partition: PartitionId(0),
        topic_id: TopicId::random(),
        config: LogConfig::defaults(Durability::Device),
        leader_epoch: LeaderEpoch(0),
    })
}

async fn append(partition: &Partition) -> Result<Offset, AppendError> {
    let time: Timestamp = now();
    let mut batch = BatchBuilder::new(Codec::None);
    batch.push(&NewRecord::value(time, b"departed"));
    let origin: Guard = AppendOrigin::Unverified;
    let appended: Appended = partition.append_guarded(batch.build(), origin)?;
    let acknowledgement: Reached = partition.reached(appended.due);
    let acknowledgement: HighWatermarkWait = acknowledgement;
    acknowledgement.await?;
    Ok(appended.base_offset)
}

async fn read(partition: &Partition, offset: Offset) -> Result<RecordBatch, ReadError> {
    let bytes = partition.read(offset, ByteCount(1 << 20)).await?;
    let mut follow: Follow = partition.follow(offset);
    let batch = follow.next().await?;
    assert_eq!(batch.as_bytes(), bytes);
    Ok(batch)
}
