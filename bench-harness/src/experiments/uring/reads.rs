//! File ranges to sockets in five ways, hot and cold.
//!
//! One thread serves; one more reads from all connections, each with one request under way. A
//! *cold* point begins with none of the file in the page cache, and asks for no part twice.

mod many;
mod pipes;
mod server;

use std::fs::File;

use rustix::fs::{Advice, fadvise};

use super::cost::{Named, Outcome, Ratios, Side};
use super::point_time;
use crate::cell::Context;
use crate::failure::{Doing, ExperimentError};
use crate::measure::{self, u64_of};
use crate::record::{Better, Recorder, Unit};
use many::{Many, fill, measure_many};
use server::Mode;

const WAYS: [Named<Mode>; 5] = [
    Named { way: Mode::ReadSend, name: "read-send", side: Side::Other },
    Named { way: Mode::Sendfile, name: "sendfile", side: Side::Other },
    Named { way: Mode::Splice, name: "splice", side: Side::Ring },
    Named { way: Mode::ReadSendZeroCopy, name: "send-zc", side: Side::Ring },
    Named { way: Mode::Mapped, name: "mmap-send", side: Side::Other },
];
/// The unit of bytes read from the device. They depend on caches, so they are not judged.
const DEVICE_BYTES: Unit = Unit { name: "bytes", better: Better::None };

#[derive(Clone, Copy)]
struct Point {
    sweep: &'static str,
    response_bytes: u64,
    connections: u64,
    is_cold: bool,
}

/// Every point.
///
/// # Errors
/// Whatever the network or the disk refuses, and wrong bytes.
pub fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    if measure::cores() < 2 {
        recorder.note("uring, reads: left out, as server and readers need a core each.");
        return Ok(());
    }
    let points = points(context)?;
    let path = context.folder.join("served");
    let file = super::new_file(&path)?;
    fill(&file, context.parameters.number("read_bytes"))?;
    let mut ratios = Ratios::new("Reads");
    let progress = context.progress(u64_of(points.len() * WAYS.len()), "reads in every way");
    for point in points {
        recorder.vary("sweep", point.sweep);
        recorder.vary("answer_bytes", point.response_bytes);
        recorder.vary("connections", point.connections);
        recorder.vary("cache", point.cache());
        let mut outcomes = Vec::new();
        for way in super::in_turn(context, &WAYS) {
            context.check()?;
            outcomes.push(measure_way(context, &file, point, way, recorder)?);
            progress.advance(1);
        }
        let Point { response_bytes, connections, .. } = point;
        let label = format!("{connections} x {response_bytes} B, {}", point.cache());
        ratios.point(recorder, &label, &outcomes);
    }
    ratios.finish(recorder);
    notes(recorder);
    super::remove(&path)
}

fn points(context: &Context) -> Result<Vec<Point>, ExperimentError> {
    let parameters = &context.parameters;
    let response_bytes = parameters.number("middle_answer_bytes");
    let connections = parameters.number("middle_connections");
    let mut points = Vec::new();
    for is_cold in [false, true] {
        let middle = Point { sweep: "answer_bytes", response_bytes, connections, is_cold };
        for response_bytes in parameters.numbers("answer_bytes") {
            points.push(Point { response_bytes, ..middle });
        }
        for connections in parameters.numbers("connections") {
            points.push(Point { sweep: "connections", connections, ..middle });
        }
    }
    match points.iter().find(|point| !point.response_bytes.is_multiple_of(8)) {
        None => Ok(points),
        Some(point) => Err(ExperimentError::Usage(format!(
            "--set answer_bytes, middle_answer_bytes: answers are multiples of 8 bytes, not {}",
            point.response_bytes
        ))),
    }
}

impl Point {
    fn cache(&self) -> &'static str {
        if self.is_cold { "cold" } else { "hot" }
    }
}

fn measure_way(
    context: &Context,
    file: &File,
    point: Point,
    Named { way: mode, name: way, side }: Named<Mode>,
    recorder: &mut Recorder,
) -> Result<Outcome, ExperimentError> {
    if point.is_cold {
        fadvise(file, 0, None, Advice::DontNeed).doing("drop the file from the page cache")?;
    } else {
        touch(file)?;
    }
    let many = Many {
        mode,
        connections: u32::try_from(point.connections).expect("at most 1,024"),
        response_bytes: point.response_bytes,
        file_bytes: context.parameters.number("read_bytes"),
        is_once: point.is_cold,
        time: point_time(context),
    };
    let before = device_bytes();
    let (cost, enters) = measure_many(file, many)?;
    let read = device_bytes().zip(before).map(|(after, before)| after - before);
    let outcome = cost.record(way, side, "read", recorder);
    cost.per_operation(recorder, "read_enters", enters);
    if let Some(read) = read {
        recorder.figure("device_bytes_read", read, DEVICE_BYTES);
    }
    Ok(outcome)
}

/// Reads the whole file into the page cache.
fn touch(mut file: &File) -> Result<(), ExperimentError> {
    use std::io::{Seek, SeekFrom};
    file.seek(SeekFrom::Start(0)).doing("rewind the served file")?;
    std::io::copy(&mut file, &mut std::io::sink()).doing("read the served file").map(drop)
}

/// Returns the bytes that this process has read from devices, if the kernel reports them.
fn device_bytes() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/self/io").ok()?;
    measure::proc_field(&text, "read_bytes")?.parse().ok()
}

fn notes(recorder: &mut Recorder) {
    recorder.note(
        "uring, reads: every way is served by the same loop on one ring, which receives, sends \
         headers and waits for sockets; only the way from file to socket differs. `read-send` \
         and `send-zc` read by system call into a buffer, `sendfile` is a system call, \
         `mmap-send` sends from mapped memory. So they are better than a loop on epoll by what \
         the ring saves around them, and the ratios tell what the ring's own way adds. \
         On loopback SEND_ZC copies all the same, and pays for its second completion; only a \
         network card shows what it saves.",
    );
    recorder.note(
        "uring, reads: cold points begin with the file dropped from the page cache \
         (POSIX_FADV_DONTNEED) and jump through it; `device_bytes_read` above what was asked for \
         is the kernel's read-ahead. `read-send`, `send-zc`, `sendfile` and `mmap-send` wait for \
         the device on the thread that serves all others; a splice waits on a kernel worker. The \
         virtual machine's host may have the file in its own cache.",
    );
}
