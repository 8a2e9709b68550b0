//! A lookup by time goes on past segments that lack its response: on "none" a consumer seeks to the
//! end, and skips every record before it.

use std::fs;

use uringlog::{BatchBuilder, Codec, NewRecord, Timestamp};

use crate::api::admin::delete_records;
use crate::support::process::{Broker, Launch};
use crate::support::{ENGINES, batch, sampled};

/// A record for each of these times. One that is over 100 ms ahead of its segment begins the next.
fn filled(engine: &str, times: &[i64]) -> Broker {
    let broker = Launch::new(engine).set("log.initial.task.delay.ms=3600000").start();
    let mut client = broker.connect();
    client.create("t", 1, &[("retention.ms", "-1"), ("segment.ms", "100")]);
    for time in times {
        client.accepted("t", 0, batch::at(Timestamp(*time), &["value"]));
    }
    broker
}

fn offsets<const N: usize>(broker: &Broker, times: [i64; N]) -> [i64; N] {
    let mut client = broker.connect();
    times.map(|time| {
        let (error, offset) = client.list_offset("t", 0, time);
        assert_eq!(error, 0);
        offset
    })
}

#[test]
fn a_segment_that_a_power_cut_left_empty_hides_no_later_record() {
    for engine in sampled(ENGINES) {
        let (_, launch) = filled(engine, &[1_000, 2_000, 3_000, 4_000]).stop();
        for kind in ["log", "index", "timeindex"] {
            fs::write(launch.place().join(format!("t-0/{:020}.{kind}", 1)), "").expect("ours");
        }
        let found = offsets(&launch.start(), [1_000, 2_000, 3_000, 4_000, 4_001, -3]);
        assert_eq!(found, [0, 2, 2, 3, -1, 3]);
    }
}

#[test]
fn records_are_found_behind_an_emptied_time_index() {
    for engine in sampled(ENGINES) {
        let (_, launch) = filled(engine, &[1_000, 1_050, 2_000]).stop();
        let index = launch.place().join(format!("t-0/{:020}.timeindex", 0));
        let before = fs::read(&index).expect("ours");
        fs::write(&index, "").expect("ours");
        assert_eq!(offsets(&launch.start(), [0, 1_050, 1_051]), [0, 1, 2]);
        assert_eq!(fs::read(&index).expect("ours"), before);
    }
}

#[test]
fn deleted_records_hide_no_later_one() {
    for engine in sampled(ENGINES) {
        let broker = filled(engine, &[1_000, 2_050, 2_000, 3_000]);
        assert_eq!(delete_records(&mut broker.connect(), "t", 2), (0, 2));
        assert_eq!(offsets(&broker, [0, 2_000, 2_050, 3_001]), [2, 2, 3, -1]);
    }
}

#[test]
fn an_emptied_time_index_is_rebuilt_where_times_begin_within_the_segment() {
    for value_bytes in [10, 3_000] {
        let broker = Launch::new("auto").start();
        let mut client = broker.connect();
        client.create("t", 1, &[("retention.ms", "-1"), ("internal.segment.bytes", "20000")]);
        for time in [-1, -1, -1, 1_000] {
            client.accepted("t", 0, batch::at(Timestamp(time), &[vec![0; value_bytes]]));
        }
        client.accepted("t", 0, batch::at(Timestamp(2_000), &[[0; 19_900]]));
        let (_, launch) = broker.stop();
        fs::write(launch.place().join(format!("t-0/{:020}.timeindex", 0)), "").expect("ours");
        assert_eq!(offsets(&launch.start(), [0, 1_000, 1_001]), [3, 3, 4]);
    }
}

#[test]
fn the_largest_time_is_that_of_a_record_that_is_left() {
    // They fall by and large, with ties within batches and across segments.
    let times: Vec<i64> =
        (0..60).map(|number| 1_000 - number / 7 * 2 + number * number % 11).collect();
    for engine in sampled(ENGINES) {
        let broker = Launch::new(engine).set("log.initial.task.delay.ms=3600000").start();
        let mut client = broker.connect();
        client.create("t", 1, &[("retention.ms", "-1"), ("internal.segment.bytes", "20000")]);
        for three in times.chunks(3) {
            let mut builder = BatchBuilder::new(Codec::None);
            for time in three {
                builder.push(&NewRecord::value(Timestamp(*time), &[0; 1_500]));
            }
            client.accepted("t", 0, builder.build().as_bytes().to_vec());
        }
        for start in 0..=60 {
            assert_eq!(delete_records(&mut client, "t", start), (0, start));
            let left = (0..).zip(&times).filter(|(offset, _)| start <= *offset);
            let newest = left.min_by_key(|(_, time)| -**time).map_or(-1, |record| record.0);
            assert_eq!(offsets(&broker, [-3]), [newest], "from {start} on");
        }
    }
}

#[test]
fn an_empty_segment_does_not_win_among_those_without_times() {
    let broker = Launch::new("auto").start();
    broker.connect().create("t", 1, &[("internal.segment.bytes", "1024")]);
    for _ in 0..2 {
        broker.connect().accepted("t", 0, batch::at(Timestamp::NONE, &[[0; 600]]));
    }
    let (_, launch) = broker.stop();
    fs::write(launch.place().join(format!("t-0/{:020}.log", 0)), "").expect("ours");
    assert_eq!(offsets(&launch.start(), [-3]), [1]);
}
