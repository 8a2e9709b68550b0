//! When a fetch with a minimum of bytes waits. `scripts/test tuning` compares that with Kafka.

use std::time::{Duration, Instant};

use kafka_protocol::messages::FetchRequest;

use crate::support::batch::large;
use crate::support::client::{Client, FETCH, fetch_request};
use crate::support::process::Launch;
use crate::support::wait::ENDLESS;

const SHORT_WAIT: Duration = Duration::from_millis(200);

/// Asks both partitions for their first records.
fn request(bytes_min: i32, partition_bytes_max: i32, bytes_max: i32) -> FetchRequest {
    let mut request = fetch_request("topic", 0, 0, partition_bytes_max);
    let second = request.topics[0].partitions[0].clone().with_partition(1);
    request.topics[0].partitions.push(second);
    request.with_min_bytes(bytes_min).with_max_bytes(bytes_max)
}

fn fetch(client: &mut Client, request: FetchRequest, wait: Duration) -> usize {
    let wait_ms = i32::try_from(wait.as_millis()).expect("an hour at most");
    let response = client.call(&request.with_max_wait_ms(wait_ms), FETCH);
    let partitions = response.responses[0].partitions.iter();
    partitions.map(|partition| partition.records.as_ref().map_or(0, |records| records.len())).sum()
}

/// The client gives up long before an endless wait is over.
#[test]
fn a_read_that_has_reached_a_limit_counts_as_that_limit() {
    for shards in [1, 2] {
        let broker = Launch::new("auto").shards(shards).start();
        let mut client = broker.connect();
        client.create("topic", 2, &[]);
        for seed in 0..20 {
            client.accepted("topic", i32::from(seed % 2 == 0), large(seed, 30_000));
        }
        for isolation in [0, 1] {
            for (bytes_min, partition_bytes_max, bytes_max) in [
                (100_000, 50_000, 1 << 20),
                (100_000, 1 << 20, 100_000),
                // The second partition's first batch does not fit.
                (50_000, 20_000, 1 << 20),
            ] {
                let request = request(bytes_min, partition_bytes_max, bytes_max);
                let bytes = fetch(&mut client, request.with_isolation_level(isolation), ENDLESS);
                assert!((30_000..bytes_min as usize).contains(&bytes), "{bytes} of {bytes_min}");
            }

            for request in [request(100_001, 50_000, 1 << 20), request(700_000, 1 << 20, 1 << 20)] {
                let began = Instant::now();
                fetch(&mut client, request.with_isolation_level(isolation), SHORT_WAIT);
                assert!(SHORT_WAIT <= began.elapsed(), "the limits or the log hold too little");
            }
        }
    }
}
