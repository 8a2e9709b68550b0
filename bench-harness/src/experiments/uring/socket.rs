//! From socket to file: frames as long as Produce requests, written by linked chains, by calls, and
//! not at all.

mod client;
mod point;
mod server;
mod storage;

use std::time::Duration;

use super::point_time;
use crate::cell::Context;
use crate::failure::Failure;
use crate::measure;
use crate::record::{Better, Recorder, Table, Unit, unit};
use storage::WAYS;

const FRAME_BYTES: usize = 10_240;
const CPU_PER_FRAME: Unit = Unit { name: "CPU us/frame", better: Better::Lower };
const MB_PER_SECOND: Unit = Unit { name: "MB/s", better: Better::Higher };

/// A point's figures as they are recorded.
const FIGURES: [(&str, Unit); 5] = [
    ("frame_rate", MB_PER_SECOND),
    ("frame_cpu", CPU_PER_FRAME),
    ("frame_enters", unit::RATIO),
    ("frame_punted", unit::RATIO),
    ("frames_in_a_plan", unit::RATIO),
];

/// Every number of frames under way.
pub fn run(context: &Context, recorder: &mut Recorder) -> Result<(), Failure> {
    if measure::cores() < 2 {
        recorder.note("uring, socket: left out, as server and client need a core each.");
        return Ok(());
    }
    let heads: Vec<&str> =
        ["in flight", "way"].into_iter().chain(FIGURES.iter().map(|it| it.0)).collect();
    let mut table = Table::new("From socket to file", &heads);
    // Shorter runs are all beginning.
    let time = point_time(context).max(Duration::from_millis(60));
    for in_flight in context.parameters.numbers("in_flight") {
        recorder.vary("in_flight", in_flight);
        for (variant, way) in super::in_turn(context, &WAYS) {
            context.check()?;
            let load = (variant, measure::usize_of(in_flight));
            let values = point::measured(&context.folder, load, time)?;
            recorder.as_engine(way);
            let mut row = vec![in_flight.to_string(), way.to_owned()];
            for ((name, unit), value) in FIGURES.into_iter().zip(values) {
                if let Some(value) = value {
                    recorder.figure(name, value, unit);
                }
                row.push(value.map_or("-".to_owned(), |it| format!("{it:.2}")));
            }
            table.row(row);
        }
    }
    recorder.as_engine("none");
    recorder.table(table);
    recorder.note(
        "uring, socket: frames of 10,240 bytes on one connection, nothing synced. `network` \
         writes nothing: what remains above it is the price of writing. `chain` writes log and \
         two index entries for each plan, `due` the entries only when they are due, `late` in \
         pages; `pwrite` is `due` by system calls.",
    );
    Ok(())
}
