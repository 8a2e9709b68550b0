//! The log inside a program of one's own: no network, one thread, io_uring underneath.
//!
//! `cargo run --example embed [DIRECTORY]` opens the directory (made when absent, removed at the
//! end when none is named), appends to partition 0 of the topic `measurements`, and follows it.
//! Run twice on one directory, the second run goes on where the first one ended.

use std::error::Error;

use uringlog::{
    BatchBuilder, Codec, Durability, Engine, NewRecord, Offset, Partition, PartitionSpec,
    RecordBatch, RecordsIter, TopicName, now,
};

const BATCHES: usize = 100;
const RECORDS_A_BATCH: usize = 10;

fn main() -> Result<(), Box<dyn Error>> {
    // The directory is held meanwhile: a second program on it is told who holds it.
    if let Some(directory) = std::env::args_os().nth(1) {
        return Engine::run(directory, write_and_follow);
    }
    let directory = std::env::temp_dir().join(format!("measurements-{}", std::process::id()));
    Engine::run(&directory, write_and_follow)?;
    Ok(std::fs::remove_dir_all(directory)?)
}

async fn write_and_follow(engine: &Engine) -> Result<(), Box<dyn Error>> {
    let spec = PartitionSpec::new(TopicName::new("measurements")?, Durability::Device);
    let partition = engine.open_or_create(spec).await?;
    let begin = partition.cursors().log_end;

    // Nothing is waited for here: what is appended in one go is written, and synced, as one.
    let mut acknowledgements = Vec::new();
    for number in 0..BATCHES {
        let appended = partition.append(batch(number))?;
        acknowledgements.push(partition.wait_for_high_watermark(appended.due));
    }
    assert_eq!(follow(&partition, begin).await?, BATCHES * RECORDS_A_BATCH);
    for acknowledgement in acknowledgements {
        acknowledgement.await?;
    }

    let cursors = partition.cursors();
    println!("appended {begin} to {}, all of it on the device", cursors.log_end);
    assert_eq!(cursors.durable_end, cursors.log_end);
    Ok(())
}

fn batch(number: usize) -> RecordBatch {
    let mut batch = BatchBuilder::new(Codec::None);
    for record in 0..RECORDS_A_BATCH {
        let value = format!("measurement {}", number * RECORDS_A_BATCH + record);
        batch.push(&NewRecord::value(now(), value.as_bytes()));
    }
    batch.build()
}

/// Reads what was appended, as it becomes durable; says how many records came.
async fn follow(partition: &Partition, begin: Offset) -> Result<usize, Box<dyn Error>> {
    let mut follow = partition.follow(begin);
    let mut records = 0;
    while records < BATCHES * RECORDS_A_BATCH {
        let batch = follow.next().await?;
        for record in RecordsIter::new(batch.header(), batch.payload()) {
            let expected = format!("measurement {records}");
            assert_eq!(record?.value, Some(expected.as_bytes()));
            records += 1;
        }
    }
    Ok(records)
}
