//! The parsers of a data directory's small files. What they accept survives being written again.

use uringlog::format::journal::{self, Record, Superblock};
use uringlog::format::names::{PartitionDirectory, SegmentFile};
use uringlog::format::{
    aborted, checkpoint, clean_shutdown, durable_points, index, journal_count, partition_metadata,
    producer_snapshot, properties,
};
use uringlog::log::producers::{Ended, Producers};

use super::dice::Dice;
use super::records::THEN;
use super::recovery::{self, GENERATION};
use super::runner::{PARSER_HEAP, Target};
use super::{damage, mutate};
use crate::counting;

type Parser = fn(&[u8]) -> bool;

const TEXTS: &[(&str, Parser)] = &[
    ("0\n2\norders 0 15\na.b-c 12 0\n", |bytes| {
        let again = |entries: &[_]| {
            checkpoint::parse_offsets(checkpoint::print_offsets(entries).as_bytes())
        };
        let parsed = checkpoint::parse_offsets(bytes);
        parsed
            .map(|entries| {
                assert_eq!(again(&entries).map(|reread| reread.len()), Ok(entries.len()))
            })
            .is_ok()
    }),
    ("0\n3\n0 0\n2 17\n5 400\n", |bytes| {
        let again =
            |entries: &[_]| checkpoint::parse_epochs(checkpoint::print_epochs(entries).as_bytes());
        checkpoint::parse_epochs(bytes)
            .map(|entries| assert_eq!(again(&entries), Ok(entries)))
            .is_ok()
    }),
    (include_str!("../../data/golden/format/meta.properties"), |bytes| {
        let again = |meta: &_| properties::parse(properties::print(meta, THEN).as_bytes());
        properties::parse(bytes).map(|meta| assert_eq!(again(&meta), Ok(meta))).is_ok()
    }),
    (include_str!("../../data/golden/format/partition.metadata"), |bytes| {
        let again = |id| partition_metadata::parse(partition_metadata::print(id).as_bytes());
        partition_metadata::parse(bytes).map(|id| assert_eq!(again(id), Ok(id))).is_ok()
    }),
    (r#"{"version":0,"brokerEpoch":12}"#, |bytes| clean_shutdown::parse(bytes).is_some()),
    ("0\n2\n", |bytes| journal_count::parse(bytes).is_some()),
    ("00000000000000001465.timeindex.swap", |bytes| {
        let name = String::from_utf8_lossy(bytes);
        SegmentFile::parse(&name).map(|file| assert_eq!(file.to_string(), name)).is_some()
    }),
    ("a-b.c-10.8fd47db399ca40089b2daad731c1a743-delete", |bytes| {
        PartitionDirectory::parse(&String::from_utf8_lossy(bytes))
            .map(|directory| directory.to_string())
            .is_ok()
    }),
];

#[test]
fn checkpoints() {
    let _alone = counting::alone();
    Target { name: "checkpoints", slice: 20_000, long: 12_000_000, heap: PARSER_HEAP }.run(
        |case| {
            let (valid, parse) = case.dice.pick(TEXTS);
            assert!(parse(valid.as_bytes()), "{valid}");
            case.mutants(valid.as_bytes(), mutate::text, parse);
        },
    );
}

#[test]
fn indexes() {
    let offsets: Parser = |bytes| {
        let used = &bytes[..index::offset_index_used(bytes)];
        let found = (index::floor_by_offset(used, 9), index::floor_by_position(used, 500));
        index::upper_position(used, 500);
        let all = || index::offset_entries(used);
        let scanned = (
            all().rfind(|entry| entry.relative_offset <= 9),
            all().rfind(|entry| entry.position <= 500),
        );
        index::check_offset_index(used).map(|()| assert_eq!(found, scanned)).is_ok()
    };
    let times: Parser = |bytes| {
        let used = &bytes[..index::time_index_used(bytes)];
        let time = THEN.0 + 4_000;
        let found = index::floor_by_timestamp(used, time);
        let scanned = index::time_entries(used).rfind(|entry| entry.timestamp <= time);
        index::check_time_index(used).map(|()| assert_eq!(found, scanned)).is_ok()
    };
    let ended: Parser = |bytes| {
        aborted::entries(bytes)
            .all(|entry| entry.is_ok_and(|aborted| Ended::of_entry(&aborted).is_some()))
    };
    run("indexes", 8_000_000, &[("index", offsets), ("timeindex", times), ("txnindex", ended)]);
}

#[test]
fn snapshots() {
    let parse: Parser = |bytes| {
        let Ok(entries) = producer_snapshot::decode(bytes) else { return false };
        let again = Producers::of_entries(&entries, THEN, 86_400_000).snapshot();
        producer_snapshot::decode(&again).expect("its own snapshot");
        true
    };
    run("snapshots", 5_000_000, &[("snapshot", parse)]);
}

#[test]
fn points() {
    let parse: Parser = |bytes| {
        let points =
            durable_points::frames(bytes).into_iter().flatten().filter_map(|frame| frame.1);
        let restored = points.filter_map(|point| Producers::restore(&point.producers, THEN));
        0 < restored
            .map(|producers| producers.snapshot().len() + producers.save().len())
            .sum::<usize>()
    };
    run("points", 4_000_000, &[(durable_points::FILE_NAME, parse)]);
}

#[test]
fn journals() {
    let parse: Parser = |bytes| {
        let mut starts =
            (journal::RECORDS_START as usize..bytes.len()).step_by(journal::BLOCK_BYTES);
        let entries =
            |at| Record::parse(&bytes[at..], GENERATION).map(|record| record.entries().count());
        Superblock::newest(bytes).is_ok() && starts.all(|at| entries(at).is_some())
    };
    run("journals", 4_000_000, &[("journal", parse)]);
}

/// On the files of these kinds that some histories leave.
fn run(name: &'static str, long: u64, parsers: &[(&str, Parser)]) {
    let _alone = counting::alone();
    let files = Vec::from_iter((0..20).flat_map(|seed| recovery::history(&mut Dice(seed)).1));
    let of_kind = |kind| files.iter().filter(move |file| damage::kind(&file.0) == kind);
    let samples =
        Vec::from_iter(parsers.iter().map(|parser| (parser, Vec::from_iter(of_kind(parser.0)))));
    Target { name, slice: 10_000, long, heap: PARSER_HEAP }.run(|case| {
        let ((kind, parse), files) = case.dice.among(&samples);
        let (_, valid) = case.dice.pick(files);
        case.mutants(valid, |dice, bytes| damage::file(dice, kind, bytes), parse);
    });
}

#[test]
fn a_journal_whose_numbers_cannot_be_added_to_is_refused_whatever_its_checksums_say() {
    let _alone = counting::alone();
    let mut files = (0..).flat_map(|seed| recovery::history(&mut Dice(seed)).1);
    let (_, valid) = files.find(|file| damage::kind(&file.0) == "journal").expect("some have one");
    let record = journal::RECORDS_START as usize;
    // Nothing, the generation, a record's sequence, an entry's position.
    for at in [100, 16, record + 32, record + 96] {
        let mut bytes = valid.clone();
        bytes[at] = 0xff;
        bytes.chunks_mut(journal::BLOCK_BYTES).for_each(damage::seal_journal_block);
        let is_read = Superblock::newest(&bytes).is_ok()
            && Record::parse(&bytes[record..], GENERATION).is_some();
        assert_eq!(is_read, at == 100, "{at}");
    }
}
