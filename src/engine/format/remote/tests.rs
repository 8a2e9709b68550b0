//! Round trips and damage of the three formats, and the spans of a catalog.

use super::*;
use crate::format::checkpoint::EpochStart;
use crate::units::{BrokerId, LeaderEpoch, u64_of};

fn segment(base: u64, end: u64) -> RemoteSegment {
    RemoteSegment {
        id: SegmentId { log: [1; 8], indexes: [2; 4], manifest: [3; 4] },
        base: Offset(base),
        end: Offset(end),
        size: ByteCount(5000),
        max_timestamp: Timestamp(1_700_000_000_000),
        index_bytes: [8, 12, 10, 8, 0],
    }
}

fn catalog(segments: &[(u64, u64)]) -> Catalog {
    let topic = TopicName::new("a-b").expect("a valid name");
    let topic_id = TopicId([7; 16]);
    let partition = RemotePartition { topic, topic_id, partition: PartitionId(3) };
    let mut catalog = Catalog::new(partition, Offset(0));
    for &(base, end) in segments {
        catalog.push(segment(base, end));
    }
    let entry = |(epoch, start)| EpochStart { epoch: LeaderEpoch(epoch), start: Offset(start) };
    Catalog { epochs: [(9, 0), (10, 4)].map(entry).into(), ..catalog }
}

fn spans(catalog: &Catalog, from: u64) -> Vec<(u64, u64)> {
    catalog.spans_from(Offset(from)).map(|span| (span.segment.base.0, span.end.0)).collect()
}

/// Each proper prefix of the bytes, and each variant with one bit flipped.
fn damaged(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let flipped = (0..8 * bytes.len()).map(|bit| {
        let mut copy = bytes.to_vec();
        copy[bit / 8] ^= 1 << (bit % 8);
        copy
    });
    flipped.chain((0..bytes.len()).map(|length| bytes[..length].to_vec()))
}

#[test]
fn each_offset_is_in_at_most_one_span() {
    let mut catalog = catalog(&[(0, 10), (10, 20), (20, 22), (15, 30), (35, 40)]);
    assert_eq!(spans(&catalog, 0), [(0, 10), (10, 15), (15, 30), (35, 40)]);
    assert_eq!(spans(&catalog, 30), [(35, 40)]);
    catalog.advance_log_start(Offset(15));
    catalog.truncate(Offset(25));
    assert_eq!(spans(&catalog, 0), [(15, 25)]);
    catalog.advance_log_start(Offset(25));
    assert_eq!(catalog.segments, []);
}

#[test]
fn a_damaged_catalog_is_refused() {
    let catalog = catalog(&[(0, 10), (10, 20)]);
    let bytes = catalog.encode();
    assert_eq!(Catalog::decode(&bytes), Ok(catalog));
    assert!(damaged(&bytes).all(|copy| Catalog::decode(&copy) == Err(CatalogError::Damaged)));
    let newer = [2_i32.to_be_bytes(), crc32c::crc32c(&[0, 0, 0, 2]).to_be_bytes()].concat();
    assert_eq!(Catalog::decode(&newer), Err(CatalogError::Newer(2)));
}

#[test]
fn a_damaged_manifest_never_describes_another_segment() {
    let Catalog { partition, epochs, .. } = catalog(&[]);
    let broker = BrokerId(1);
    let uploaded = Timestamp(5);
    let mut manifest = Manifest { partition, segment: segment(0, 10), epochs, broker, uploaded };
    manifest.segment.id.manifest = manifest.checksum();
    let bytes = manifest.encode();
    assert_eq!(Manifest::decode(&bytes).as_ref(), Some(&manifest));
    for read in damaged(&bytes).filter_map(|copy| Manifest::decode(&copy)) {
        assert_eq!(Manifest { broker, uploaded, ..read }, manifest);
    }
}

#[test]
fn the_table_has_room_for_the_worst_sizes_of_batches() {
    for sizes in [&[][..], &[61], &[61, 1 << 20, 61, 1 << 20, 61], &[(1 << 19) + 1; 7], &[9 << 20]]
    {
        let mut table = BlockTable { first_open: Some(Offset(2)), ..BlockTable::default() };
        for (end, size) in (1..).zip(sizes) {
            *table.add_batch(ByteCount(*size), Offset(end), Timestamp(7)) = 99;
        }
        assert_eq!(table.blocks.len(), sizes.len());
        let segment = RemoteSegment { size: ByteCount(sizes.iter().sum()), ..segment(0, 10) };
        let bytes = table.encode(segment.id.log);
        let range = segment.table_range();
        assert_eq!(u64_of(bytes.len()), range.end - range.start);
        assert_eq!(BlockTable::decode(&segment, &table.encode([9; 8])), None);
        assert_eq!(BlockTable::decode(&segment, &bytes), Some(table));
        assert!(damaged(&bytes).all(|copy| BlockTable::decode(&segment, &copy).is_none()));
    }
}

#[test]
fn keys_are_those_of_the_plugin() {
    let key = catalog(&[]).partition.key(&segment(10, 20), ObjectKind::Manifest);
    let name = "00000000000000000010-AQEBAQEBAQECAgICAwMDAw.rsm-manifest";
    assert_eq!(key, format!("a-b-BwcHBwcHBwcHBwcHBwcHBw/3/{name}"));
    assert_eq!(ObjectName::parse(name).map(|object| object.id), Some(segment(10, 20).id));
    assert_eq!(ObjectName::parse(&name[1..]), None);
}
