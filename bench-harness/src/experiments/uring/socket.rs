//! From socket to file: the server writes batches of 10 KB by linked chains, and by system calls.

use std::time::Duration;

use super::point_time;
use crate::cell::{Context, EngineName, Mode};
use crate::experiments::load::{Kind, Pace, Plan};
use crate::experiments::loads::grid;
use crate::experiments::loads::setup::Setup;
use crate::failure::ExperimentError;
use crate::measure::usize_of;
use crate::record::Recorder;

const WRITES: &str = "uringlog.ring.writes";
const SETUPS: [Setup; 3] = [
    Setup { name: "chains", engine: EngineName::Uring, settings: &[(WRITES, "chains")] },
    Setup { name: "inline", engine: EngineName::Uring, settings: &[(WRITES, "inline")] },
    Setup { name: "plain-file", engine: EngineName::PlainFile, settings: &[] },
];
const TURNS: u8 = 4;
/// A shorter turn measures only its own start.
const TURN_MIN: Duration = Duration::from_millis(15);
/// A turn ends early after about 50 MB, which bounds the disk space.
const TURN_REQUESTS_MAX: u64 = 5000;

/// Compares the servers at every number of requests in flight.
pub fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    let context = &context.in_mode(Mode::PageCache);
    for in_flight in context.parameters.numbers("in_flight") {
        recorder.vary("in_flight", in_flight);
        let plan = Plan {
            pace: Pace::Closed { requests_max: TURN_REQUESTS_MAX },
            in_flight: usize_of(in_flight),
            batch_records: 10,
            record_bytes: 1000,
            counted: (point_time(context) / u32::from(TURNS)).max(TURN_MIN),
            ..Plan::new(Kind::Produce, "", "load")
        };
        let title = format!("From socket to file, {in_flight} in flight");
        grid::compare(context, recorder, &title, &SETUPS, &plan, TURNS.into())?;
    }
    recorder.note(
        "uring, socket: batches of 10 KB on one connection to a server in page-cache mode. With \
         `chains` the ring engine hands its writes to io_uring, and with `inline` it makes system \
         calls for them. `plain-file` is the plain-file engine.",
    );
    Ok(())
}
