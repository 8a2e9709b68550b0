//! A lookup by time goes on past segments that lack its answer: on "none" a consumer seeks to the
//! end, and skips every record before it.

use std::fs;

use uringlog::units::Timestamp;

use crate::admin::delete_records;
use crate::support::process::{Broker, Launch};
use crate::support::{ENGINES, batch};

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
    for engine in ENGINES {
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
    for engine in ENGINES {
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
    for engine in ENGINES {
        let broker = filled(engine, &[1_000, 2_050, 2_000, 3_000]);
        assert_eq!(delete_records(&mut broker.connect(), "t", 2), (0, 2));
        assert_eq!(offsets(&broker, [0, 2_000, 2_050, 3_001]), [2, 2, 3, -1]);
    }
}
