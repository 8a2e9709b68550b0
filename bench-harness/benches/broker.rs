//! Micro-benchmarks of Produce and Fetch frames, and of decisions and changes among ACLs:
//! `cargo bench -p bench-harness --bench broker`.

use std::hint::black_box;
use std::sync::Arc;

use bytes::BytesMut;
use criterion::{BatchSize, BenchmarkId, Criterion, Throughput};
use uringlog::broker::authorization::Resource::Topic;
use uringlog::broker::authorization::cache::Cache;
use uringlog::broker::authorization::decide::Rights;
use uringlog::broker::metadata::acls::Acls;
use uringlog::config::AuthorizerConfig;
use uringlog::format::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use uringlog::format::batch::{Codec, RecordBatch};
use uringlog::format::record::{BatchBuilder, NewRecord};
use uringlog::units::{Timestamp, byte_count, u64_of};
use uringlog::wire::error::ErrorCode;
use uringlog::wire::fetch::FetchRequest;
use uringlog::wire::produce::{PartitionResponse, ProduceFrame, ProduceResponse};
use uringlog::wire::text::InvalidIds;
use uringlog::wire::write::Writer;

const NOW: Timestamp = Timestamp(1_700_000_000_000);
/// The newest versions that name topics by name.
const PRODUCE_VERSION: i16 = 12;
const FETCH_VERSION: i16 = 12;

/// A batch of records of up to 1,000 bytes each.
fn batch_of(bytes: usize) -> RecordBatch {
    let value = vec![b'v'; bytes.min(1_000)];
    let mut builder = BatchBuilder::new(Codec::None);
    for _ in 0..bytes.div_ceil(1_000) {
        let value = Some(value.as_slice());
        builder.push(&NewRecord { timestamp: NOW, key: None, value, headers: &[] });
    }
    builder.build()
}

/// The body of a Produce request for so many partitions of one topic.
fn produce_body(partitions: usize, bytes: usize) -> BytesMut {
    let batch = batch_of(bytes);
    let mut writer = Writer::new(true, partitions * (bytes + 200) + 100);
    writer.text(None);
    writer.i16(-1);
    writer.i32(30_000);
    writer.array(Some(1));
    writer.text(Some("flights"));
    writer.array(Some(partitions));
    for index in 0..partitions {
        writer.i32(i32::try_from(index).expect("few"));
        let length = byte_count(batch.as_bytes().len());
        writer.records_length(length).expect("below 2 GiB");
        writer.raw(batch.as_bytes());
        writer.no_tags();
    }
    writer.no_tags();
    writer.no_tags();
    writer.into_bytes()
}

fn fetch_body(partitions: usize) -> BytesMut {
    let mut writer = Writer::new(true, partitions * 40 + 100);
    // Replica, wait, least and most bytes, isolation, session and its epoch.
    for value in [-1, 500, 1, 50 << 20] {
        writer.i32(value);
    }
    writer.i8(0);
    writer.i32(0);
    writer.i32(-1);
    writer.array(Some(1));
    writer.text(Some("flights"));
    writer.array(Some(partitions));
    for index in 0..partitions {
        writer.i32(i32::try_from(index).expect("few"));
        writer.i32(-1);
        writer.i64(1_000_000);
        writer.i32(-1);
        writer.i64(-1);
        writer.i32(1 << 20);
        writer.no_tags();
    }
    writer.no_tags();
    writer.array(Some(0));
    writer.text(Some(""));
    writer.no_tags();
    writer.into_bytes()
}

fn frames(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("frames");
    for partitions in [1_usize, 100] {
        group.throughput(Throughput::Elements(u64_of(partitions)));
        let produce = produce_body(partitions, 10_000);
        group.bench_function(BenchmarkId::new("Produce walk", partitions), |bencher| {
            bencher.iter_batched(
                || produce.clone(),
                |body| {
                    ProduceFrame::walk(body, PRODUCE_VERSION, InvalidIds::Replace)
                        .expect("well-formed")
                },
                BatchSize::SmallInput,
            );
        });
        let frame =
            ProduceFrame::walk(produce, PRODUCE_VERSION, InvalidIds::Replace).expect("well-formed");
        let index = |number| i32::try_from(number).expect("few");
        let responses: Vec<PartitionResponse> = (0..partitions)
            .map(|number| PartitionResponse::refused(index(number), ErrorCode::None))
            .collect();
        group.bench_function(BenchmarkId::new("Produce answer", partitions), |bencher| {
            let response = ProduceResponse {
                version: PRODUCE_VERSION,
                correlation_id: 7,
                topics: &frame.topics,
                partitions: &responses,
                nodes: &[],
                throttle_ms: 0,
            };
            bencher.iter(|| black_box(&response).encode().expect("it is short"));
        });
        let fetch = fetch_body(partitions);
        group.bench_function(BenchmarkId::new("Fetch decode", partitions), |bencher| {
            bencher.iter_batched(
                || fetch.clone(),
                |body| FetchRequest::decode(body, FETCH_VERSION).expect("well-formed"),
                BatchSize::SmallInput,
            );
        });
    }
    group.finish();
}

/// Every ACL has a user of its own, and every tenth is a prefix.
fn acl(number: u128, topics: u128) -> Acl {
    Acl {
        resource_type: ResourceType::Topic,
        name: format!("team-{}.events", number % topics),
        pattern: if number.is_multiple_of(10) {
            PatternType::Prefixed
        } else {
            PatternType::Literal
        },
        principal: format!("User:service-{number}"),
        host: "*".to_owned(),
        operation: Operation::Write,
        permission: Permission::Allow,
    }
}

fn authorization(criterion: &mut Criterion, count: u128, topics: u128) {
    let mut acls = Acls::default();
    let mut clients = Vec::new();
    for number in 0..count {
        assert!(acls.insert(number.to_be_bytes(), &acl(number, topics)));
    }
    // In another order than they lie in memory.
    for acl in (0..count).map(|number| acl(number * 7919 % count, topics)) {
        clients.push((Arc::<str>::from(acl.principal), acl.name));
    }
    let config = &AuthorizerConfig::default();
    let address = [10, 0, 0, 1].into();
    let mut turns = clients.iter().cycle().map(|(principal, topic)| {
        (Rights { config, acls: &acls, principal, address }, Topic(topic))
    });
    let mut cache = Cache::new(&[7; 16]);
    let mut group = criterion.benchmark_group(format!("{count} ACLs on {topics} topics"));
    group.bench_function("cached", |bencher| {
        bencher.iter(|| {
            turns.next().map(|(who, what)| assert!(cache.allows(who, Operation::Write, what)))
        });
    });
    group.bench_function("first", |bencher| {
        bencher.iter(|| {
            turns.next().map(|(who, what)| assert!(who.rule(Operation::Write, what).allows()))
        });
    });
    let new = acl(count + 1, topics);
    group.bench_function("next image", |bencher| {
        bencher.iter(|| black_box(&mut acls.clone()).insert([u8::MAX; 16], &new));
    });
    group.finish();
}

fn main() {
    let mut criterion = Criterion::default().configure_from_args();
    frames(&mut criterion);
    for (count, topics) in [(100, 100), (100_000, 100_000), (100_000, 1)] {
        authorization(&mut criterion, count, topics);
    }
    criterion.final_summary();
}
