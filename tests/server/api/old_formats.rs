//! Segments in message formats 0 and 1, as topics have them that came from older clusters.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use uringlog::format::batch::Codec;
use uringlog::format::codec::{self, Levels};

use crate::support::batch::{now, of};
use crate::support::process::{Broker, Launch};
use crate::support::{ENGINES, sampled, wait};

const THEN: i64 = 1_500_000_000_000;
const KEYS: i64 = 7;

fn message(magic: u8, codec: Codec, offset: i64, time: i64, key: &[u8], value: &[u8]) -> Vec<u8> {
    let mut body = vec![magic, codec.attribute() as u8];
    if magic == 1 {
        body.extend(time.to_be_bytes());
    }
    for part in [key, value] {
        body.extend((part.len() as u32).to_be_bytes());
        body.extend(part);
    }
    let mut crc = flate2::Crc::new();
    crc.update(&body);
    let size = (body.len() as u32 + 4).to_be_bytes();
    [&offset.to_be_bytes()[..], &size, &crc.sum().to_be_bytes(), &body].concat()
}

/// Five records from `first` on, each with its offset as value.
fn five(magic: u8, codec: Codec, first: i64, time: i64) -> Vec<u8> {
    let base = if magic == 1 && codec != Codec::None { first } else { 0 };
    let one = |at: i64| {
        let key = (at % KEYS).to_string();
        let value = at.to_string();
        message(magic, Codec::None, at - base, time + at, key.as_bytes(), value.as_bytes())
    };
    let plain: Vec<u8> = (first..first + 5).flat_map(one).collect();
    if codec == Codec::None {
        return plain;
    }
    let packed = codec::compress(codec, Levels::default(), &plain).expect("it packs");
    message(magic, codec, first + 4, time + first + 4, b"", &packed)
}

/// Twenty records in every codec; the last ones are shorter than a header of format 2.
fn segment(magic: u8, base: i64, time: i64) -> Vec<u8> {
    let codecs = [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::None];
    (0..).zip(codecs).flat_map(|(at, codec)| five(magic, codec, base + 5 * at, time)).collect()
}

fn path(launch: &Launch, base: i64) -> PathBuf {
    launch.place().join(format!("old-0/{base:020}.log"))
}

/// The folder of a broker of that time: format 0 from offset 0 on, format 1 from 20 on.
pub fn left(engine: &str, time: i64) -> Launch {
    let launch = Launch::new(engine);
    fs::create_dir(launch.place().join("old-0")).expect("it is ours");
    for (magic, base) in [(0, 0), (1, 20)] {
        let mut file = fs::File::create(path(&launch, base)).expect("it is ours");
        std::io::Write::write_all(&mut file, &segment(magic, base, time)).expect("written");
        file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(1 << 30)).expect("set");
    }
    launch
}

fn printed(launch: &Launch, broker: &Broker) -> Vec<i64> {
    let address = format!("127.0.0.1:{}", broker.port());
    let ran = launch.command(&["consume", "old"]).env("URINGLOG_BOOTSTRAP", address).output();
    let ran = ran.expect("it runs");
    assert!(ran.status.success(), "{ran:?}");
    String::from_utf8_lossy(&ran.stdout)
        .lines()
        .map(|line| line.parse().expect("a number"))
        .collect()
}

#[test]
fn old_messages_are_served_as_they_are_and_format_2_follows() {
    for engine in sampled(ENGINES) {
        let launch = left(engine, THEN);
        let broker = launch.start();
        let mut client = broker.connect();
        client.create("old", 1, &[("retention.ms", "-1"), ("segment.ms", "9000000000000")]);
        let mut fetched =
            |offset, bytes| client.fetch("old", 0, offset, bytes).records.expect("some");
        assert_eq!(fetched(0, 1 << 20), segment(0, 0, THEN));
        assert_eq!(fetched(27, 1), five(1, Codec::Snappy, 25, THEN));
        assert_eq!(client.list_offset("old", 0, THEN + 32), (0, 32));
        assert_eq!(client.list_offset("old", 0, 0), (0, 20), "the first that has a time");
        assert_eq!(client.list_offset("old", 0, -3), (0, 39));
        assert_eq!(client.accepted("old", 0, of(&["40"])), 40);
        let broker = broker.kill().start().stop().1.start();
        assert_eq!(printed(&launch, &broker), Vec::from_iter(0..41));
        broker.stop();
        let verified =
            launch.command(&["verify", "--deep"]).arg(launch.place()).output().expect("ran");
        assert!(verified.status.success(), "{verified:?}");
        assert!(String::from_utf8_lossy(&verified.stdout).contains("message format 1"));
    }
}

#[test]
fn damage_among_old_messages_costs_only_itself() {
    let launch = left("uring", THEN);
    let mut bytes = segment(1, 20, THEN);
    bytes[50] ^= 1;
    bytes.pop();
    fs::write(path(&launch, 20), bytes).expect("it is ours");
    let broker = launch.start();
    broker.connect().create("old", 1, &[("retention.ms", "-1")]);
    assert_eq!(printed(&launch, &broker), Vec::from_iter((0..20).chain(25..39)));
}

#[test]
fn compaction_rewrites_old_messages_in_format_2() {
    let launch = left("uring", THEN).set("log.cleaner.backoff.ms=50");
    // With the key of offset 34, the last one of a packed message.
    fs::write(path(&launch, 40), message(1, Codec::None, 41, THEN, b"6", b"41")).expect("ours");
    fs::write(path(&launch, 42), "").expect("it is ours");
    let broker = launch.start();
    let mut client = broker.connect();
    client.create("old", 1, &[("cleanup.policy", "compact")]);
    wait::until("it is cleaned", || printed(&launch, &broker) == [33, 35, 36, 37, 38, 39, 41]);
    let bytes = client.fetch("old", 0, 0, 1).records.expect("some");
    let header = uringlog::format::batch::BatchHeader::decode(&bytes).expect("format 2");
    let found = (header.base_offset, header.last_offset_delta, header.codec());
    assert_eq!((found, header.max_timestamp.0), ((33, 0, Ok(Codec::Lz4)), THEN + 33));
}

#[test]
fn retention_goes_by_the_files_time_only_where_messages_have_none() {
    let launch = left("plain-file", now().0).set("log.initial.task.delay.ms=0");
    let broker = launch.set("log.retention.check.interval.ms=50").start();
    let mut client = broker.connect();
    client.create("old", 1, &[]);
    wait::until("a segment is gone", || client.list_offset("old", 0, -2).1 != 0);
    assert_eq!(client.list_offset("old", 0, -2), (0, 20));
}
