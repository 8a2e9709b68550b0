//! What the report draws.

use super::findings::{DELETED, DESCRIPTORS, KEPT, MAX, MEMORY, P50, P99, THREADS};
use crate::record::{Kind, Picture, Recorder};

/// Declares all pictures. First of all, so that a run that breaks off has them, too.
pub fn declare(recorder: &mut Recorder) {
    recorder.picture(Picture::new(
        "memory",
        "Memory of the server over the soak",
        "Resident memory, page cache left out. A line that goes on rising is a leak, or a heap \
         that has not met its limit yet.",
        Kind::timeline(&[MEMORY], &[]),
    ));
    recorder.picture(Picture::new(
        "descriptors",
        "Descriptors and threads of the server over the soak",
        "A count of descriptors that goes on rising would mean that deleted segments are held \
         open.",
        Kind::timeline(&[DESCRIPTORS, THREADS], &[]),
    ));
    recorder.picture(Picture::new(
        "latency-drift",
        "Latency of produce-to-consume in each slice of time",
        "Level lines mean no drift: the last minutes are as the first ones. Single peaks of the \
         maximum are stalls; a median that climbs is work that grows with what was written.",
        Kind::timeline(&[P50, P99, MAX], &[]),
    ));
    recorder.picture(Picture::new(
        "logs",
        "Logs on disk, with the passes of retention that deleted something",
        "Bytes of all logs. The first passes that deleted a segment are marked.",
        Kind::timeline(&[KEPT], &[DELETED]),
    ));
    recorder.picture(Picture::new(
        "latency-heat",
        "Latency of produce-to-consume over the soak",
        "All latencies; the more frequent, the stronger the colour.",
        Kind::HeatMap { latency: "produce_to_consume_latency".to_owned() },
    ));
    recorder.picture(Picture::new(
        "percentiles",
        "Latency by percentile over the whole soak",
        "To the consumer, and to the acknowledgement, which comes first or last: what a read \
         waits for is not what an acknowledgement promises.",
        Kind::percentiles(&["produce_to_consume_latency", "produce_to_consume_acknowledged"]),
    ));
}
