//! Reads and followers: from offsets and times, behind deletions, and at damage.

use std::os::unix::fs::FileExt;
use std::time::{Duration, UNIX_EPOCH};

use uringlog::{Codec, Error};

use super::*;

#[test]
fn records_come_back_whole_from_the_middle_of_a_batch_with_every_codec() {
    let directory = directory();
    let store = open(directory.path());
    let time = |second| UNIX_EPOCH + Duration::from_secs(second);
    for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let log = create(&store, &format!("{codec:?}"), LogOptions::new().compression(codec));
        let batch = [
            Record::new("first").with_time(time(10)),
            Record::new("").with_key("k").with_header("h", "1").with_time(time(20)),
            Record::tombstone("k").with_time(time(30)),
        ];
        assert_eq!(log.append_batch(batch).wait(), Ok(0));
        let read = log.read(1, 5).wait().expect("readable");
        assert_eq!(offsets(&read), [1, 2]);
        assert_eq!((read[0].key.as_deref(), read[0].time), (Some(&b"k"[..]), time(20)));
        assert_eq!(read[0].headers, [("h".to_owned(), "1".into())]);
        assert_eq!((read[0].value.as_deref(), &read[1].value), (Some(&b""[..]), &None));
        assert_eq!(log.read(0, 1).wait().map(|records| offsets(&records)), Ok(vec![0]));
        let found = [0, 11, 30, 31].map(|second| log.offset_at(time(second)).wait());
        assert_eq!(found, [Ok(Some(0)), Ok(Some(1)), Ok(Some(2)), Ok(None)]);
        assert_eq!(log.read(3, 1).wait(), Ok(Vec::new()));
        for offset in [4, u64::MAX] {
            assert_eq!(log.read(offset, 1).wait(), Err(Error::BeyondEnd { offset, end: 3 }));
        }
    }
}

#[test]
fn a_follower_gets_old_and_new_records_and_ends_with_the_store() {
    let directory = directory();
    let store = open(directory.path());
    let log = create(&store, "log", LogOptions::new());
    append_numbers(&log, 0..5);
    let mut follower = log.follow(3).blocking().map(|next| next.map(|record| record.offset));
    assert_eq!([follower.next(), follower.next()], [Some(Ok(3)), Some(Ok(4))]);
    std::thread::scope(|scope| {
        scope.spawn(|| append_numbers(&log, 5..100));
        assert!(follower.by_ref().take(95).eq((5..100).map(Ok)));
    });
    drop(store);
    assert_eq!(follower.next(), None);
    assert_eq!(Vec::from_iter(log.follow(99).blocking()), [Err(Error::Closed)]);
}

#[test]
fn a_follower_learns_that_its_log_was_deleted() {
    let directory = directory();
    let store = open(directory.path());
    let follower = create(&store, "log", LogOptions::new()).follow(0);
    store.delete("log").wait().expect("deleted");
    assert_eq!(Vec::from_iter(follower.blocking()), [Err(Error::NotFound("log".to_owned()))]);
}

#[test]
fn a_reader_that_retention_has_overtaken_is_told_where_the_log_starts() {
    let directory = directory();
    let store = open(directory.path());
    let log = create(&store, "log", LogOptions::new().segment_bytes(MIB));
    for _ in 0..6 {
        log.append(Record::new(vec![0; 600_000])).wait().expect("stored");
    }
    let follower = log.follow(0);
    log.configure(log.options().retention_bytes(MIB)).wait().expect("configured");
    eventually("retention", || log.start() == 4);
    assert_eq!(log.read(1, 1).wait(), Err(Error::Overtaken { offset: 1, start: 4 }));
    let last = follower.blocking().last();
    assert!(matches!(last, Some(Err(Error::Overtaken { start: 4, .. }))), "{last:?}");
    eventually("the removal of files", || segment_count(&directory.path().join("log-0")) == 2);
}

#[test]
fn a_damaged_batch_is_named_and_costs_no_other_record() {
    for (is_compacted, is_recovered) in [(false, false), (true, false), (false, true), (true, true)]
    {
        let directory = directory();
        let store = open(directory.path());
        let log = create(&store, "log", LogOptions::new());
        // Each record has its own key, so that a round of compaction keeps all of them.
        for number in 0..5 {
            let record = Record::new(format!("number {number}")).with_key(number.to_string());
            log.append(record).wait().expect("stored");
        }
        log.configure(log.options().compact(is_compacted)).wait().expect("configured");
        drop(store);
        let segment = directory.path().join("log-0/00000000000000000000.log");
        let bytes = std::fs::read(&segment).expect("a segment");
        let at = bytes.windows(8).position(|window| window == b"number 2").expect("the record");
        let file = std::fs::File::options().write(true).open(segment).expect("a segment");
        file.write_all_at(b"damage", u64::try_from(at).expect("small")).expect("written");
        if is_recovered {
            // Without these files the opening checks every batch, and moves the damaged one away.
            for name in [".kafka_cleanshutdown", "durable-points"] {
                std::fs::remove_file(directory.path().join(name)).expect("removed");
            }
        }

        for _reopening in 0..2 {
            let store = open(directory.path());
            let log = store.log("log").wait().expect("the log opens");
            let damaged = Error::Damaged { offsets: 2..3 };
            assert_eq!(offsets(&read_all(&log)), [0, 1]);
            assert_eq!(log.read(2, 10).wait(), Err(damaged.clone()));
            let followed =
                log.follow(1).blocking().take(4).map(|next| next.map(|record| record.offset));
            assert_eq!(Vec::from_iter(followed), [Ok(1), Err(damaged), Ok(3), Ok(4)]);
        }
    }
}

#[test]
fn the_gaps_of_compaction_are_no_damage_even_after_it_is_turned_off() {
    let directory = directory();
    let store = open(directory.path());
    let log = create(&store, "log", LogOptions::new().segment_bytes(MIB));
    // A round skips a segment that is not flushed yet. The sizes grow, so that such a segment is
    // more than half of the log afterwards, and causes another round.
    for bytes in [600_000, 610_000, 620_000, 630_000] {
        log.append(Record::new(vec![0; bytes]).with_key("key")).wait().expect("stored");
    }
    log.configure(log.options().compact(true)).wait().expect("configured");
    eventually("compaction", || offsets(&read_all(&log)) == [2, 3]);
    log.configure(log.options().compact(false)).wait().expect("configured");
    drop(store);
    let store = open(directory.path());
    let log = store.log("log").wait().expect("the log opens");
    assert_eq!(log.read(0, 10).wait().map(|records| offsets(&records)), Ok(vec![2, 3]));
}

#[test]
fn a_range_ends_by_itself_and_the_last_record_can_be_appended_again() {
    let directory = directory();
    let store = open(directory.path());
    let log = create(&store, "log", LogOptions::new());
    assert_eq!(log.last().wait(), Ok(None));
    for bytes in [1, 600_000, 1, 200_000, 200_000, 1] {
        log.append(Record::from(vec![1; bytes]).with_header("a", "b")).wait().expect("stored");
    }
    log.delete_before(1).wait().expect("it is deleted");
    let ranges = [log.range(..), log.range(2..=3), log.range(4..99), log.range(6..)];

    let mut last = log.last().wait().expect("it is readable").expect("there is one");
    last.offset = log.append(last.clone().into()).wait().expect("it is stored");
    assert_eq!(log.last().wait(), Ok(Some(last)));
    for (range, expected) in ranges.into_iter().zip([1..6, 2..4, 4..6, 6..6]) {
        let records = range.blocking().collect::<Result<Vec<_>, _>>().expect("they are readable");
        assert_eq!(offsets(&records), Vec::from_iter(expected));
    }
}

/// No checksum covers the offset of a batch.
#[test]
fn a_flipped_offset_never_gives_a_record_another_number() {
    for (batch, bit) in (0..7).flat_map(|batch| [(batch, 1), (batch, 2), (batch, 4)]) {
        let directory = directory();
        let store = open(directory.path());
        let log = create(&store, "log", LogOptions::new());
        // Every second batch gets an index entry.
        for first in (0..16).step_by(2) {
            log.append_batch([first, first + 1].map(|number| Record::new([number; 1_500])))
                .wait()
                .expect("they are stored");
        }
        drop(store);
        let path = directory.path().join("log-0/00000000000000000000.log");
        let mut bytes = std::fs::read(&path).expect("it is there");
        let store = open(directory.path());
        let at = batch * bytes.len() / 8 + 7;
        bytes[at] ^= bit;
        std::fs::write(path, bytes).expect("it is ours");

        let log = store.log("log").wait().expect("it is there");
        let false_offset = u64::try_from(2 * batch).expect("it is small") ^ u64::from(bit);
        let mut records = log.read(false_offset, 1).wait().unwrap_or_default();
        records.extend(log.range(..).blocking().flatten());
        assert!(12 <= records.len(), "{batch} {bit}: {:?}", offsets(&records));
        for record in records {
            assert_eq!(
                u64::from(record.value.expect("a value")[0]),
                record.offset,
                "{batch} {bit}"
            );
        }
    }
}
