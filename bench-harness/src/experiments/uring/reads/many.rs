//! Many connections that all read: each has one request under way, and asks again when its response
//! is there.

use std::cell::{Cell, RefCell};
use std::fs::File;
use std::rc::Rc;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::server::{self, Mode, Served};
use crate::engines::server::block_on;
use crate::experiments::uring::cost::Cost;
use crate::experiments::uring::{connection, join, when_ready};
use crate::failure::{Doing, ExperimentError};
use crate::measure::{self, u64_of, usize_of};
use crate::record::Latency;

const CLIENT_CORE: usize = 1;
const WORD_BYTES: u64 = 8;

/// The load of one measurement: how many connections read how much, and for how long.
#[derive(Clone, Copy)]
pub struct Many {
    pub mode: Mode,
    pub connections: u32,
    /// A multiple of eight, and not above `file_bytes`.
    pub response_bytes: u64,
    pub file_bytes: u64,
    /// Whether each part of the file is read once at most.
    pub is_once: bool,
    /// The time after which no more requests are sent.
    pub time: Duration,
}

/// Fills the file with 8-byte words that each identify their position.
pub fn fill(file: &File, bytes: u64) -> Result<(), ExperimentError> {
    use std::os::unix::fs::FileExt;
    const PIECE_WORDS: u64 = (1 << 20) / WORD_BYTES;
    let words = bytes / WORD_BYTES;
    for from in (0..words).step_by(usize_of(PIECE_WORDS)) {
        let piece: Vec<u8> = (from..words.min(from + PIECE_WORDS)).flat_map(word).collect();
        file.write_all_at(&piece, from * WORD_BYTES).doing("write the served file")?;
    }
    rustix::fs::fdatasync(file).doing("sync the served file")
}

/// Every eight bytes of the file differ from all other eight.
fn word(number: u64) -> [u8; size_of::<u64>()] {
    const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;
    number.wrapping_mul(SPREAD).to_le_bytes()
}

impl Many {
    fn slots(&self) -> u64 {
        self.file_bytes / self.response_bytes
    }

    /// Returns the file position of request `number`. A slot is a part of the file as long as one
    /// response. The stride is coprime to the number of slots, so every slot is visited.
    fn position(&self, number: u64) -> u64 {
        let slots = self.slots();
        // The stride is far from one, so that the kernel's read-ahead sees no sequence.
        let mut stride = (slots * 5 / 13).max(1);
        while 1 < greatest_common_divisor(stride, slots) {
            stride += 1;
        }
        number % slots * stride % slots * self.response_bytes
    }
}

fn greatest_common_divisor(one: u64, other: u64) -> u64 {
    if other == 0 { one } else { greatest_common_divisor(other, one % other) }
}

/// Runs a server of the file and its readers. Returns the cost, and how often the server entered
/// its ring.
///
/// A latency lasts from the request to the last byte of its response. CPU time is that of the
/// server and its kernel workers, which are counted every few milliseconds.
///
/// # Errors
/// Whatever fails, and a response with other bytes than the file.
pub fn measure_many(file: &File, many: Many) -> Result<(Cost, u64), ExperimentError> {
    assert!(many.response_bytes.is_multiple_of(WORD_BYTES));
    assert!(0 < many.slots());
    let file = file.try_clone().doing("share the served file")?;
    let ends: std::io::Result<(Vec<_>, Vec<_>)> =
        (0..=many.connections).map(|_| connection()).collect();
    let (mut streams, sockets) = ends.doing("connect")?;
    // An extra, idle connection keeps the server running until the clocks are read.
    let idle = streams.pop();
    let (ready, told) = mpsc::channel();
    let server = thread::spawn(move || server::serve(file, many.mode, sockets, &ready));
    let (server, ()) = when_ready(server, &told)?;
    let process = measure::process_cpu();
    let own = measure::thread_cpu();
    let readers = thread::spawn(move || read(streams, many));
    let mut workers = measure::kernel_workers();
    while !readers.is_finished() {
        thread::sleep(Duration::from_millis(5));
        workers = workers.max(measure::kernel_workers());
    }
    let outcome = join(readers);
    let all = measure::process_cpu() - process;
    let own = measure::thread_cpu() - own;
    drop(idle);
    let Served { enters, traced } = join(server)?;
    let Readers { latency, responses, wall, cpu } = outcome?;
    let cpu = all.saturating_sub(cpu + own);
    let bytes = responses * many.response_bytes;
    Ok((Cost { operations: responses, bytes, wall, cpu, traced, workers, latency }, enters))
}

struct Readers {
    latency: Latency,
    responses: u64,
    wall: Duration,
    cpu: Duration,
}

/// The state that the tasks of the readers' thread share.
struct Shared {
    many: Many,
    next: Cell<u64>,
    until: Instant,
    latency: RefCell<Latency>,
}

fn read(ends: Vec<std::net::TcpStream>, many: Many) -> Result<Readers, ExperimentError> {
    measure::pin(CLIENT_CORE)?;
    let cpu = measure::thread_cpu();
    block_on(async {
        let mut streams = Vec::new();
        for end in ends {
            end.set_nonblocking(true).doing("set O_NONBLOCK")?;
            streams.push(TcpStream::from_std(end).doing("watch a socket")?);
        }
        let started = Instant::now();
        let shared = Rc::new(Shared {
            many,
            next: Cell::new(0),
            until: started + many.time,
            latency: RefCell::new(Latency::new()),
        });
        let each = |stream| tokio::task::spawn_local(keep_reading(stream, Rc::clone(&shared)));
        let tasks: Vec<_> = streams.into_iter().map(each).collect();
        let mut responses = 0;
        for task in tasks {
            let outcome = task.await;
            responses +=
                outcome.map_err(|_| ExperimentError::Wrong("a reader panicked".to_owned()))??;
        }
        let wall = started.elapsed();
        let cpu = measure::thread_cpu() - cpu;
        let latency = shared.latency.take();
        Ok(Readers { latency, responses, wall, cpu })
    })
}

async fn keep_reading(mut stream: TcpStream, shared: Rc<Shared>) -> Result<u64, ExperimentError> {
    let many = shared.many;
    let mut bytes = vec![0; usize_of(WORD_BYTES + many.response_bytes)];
    let mut responses = 0;
    loop {
        let number = shared.next.get();
        let is_spent = many.is_once && many.slots() <= number;
        if is_spent || shared.until <= Instant::now() {
            return Ok(responses);
        }
        shared.next.set(number + 1);
        let at = many.position(number);
        let mut request = at.to_le_bytes().to_vec();
        request.extend(many.response_bytes.to_le_bytes());
        let asked = Instant::now();
        stream.write_all(&request).await.doing("ask")?;
        stream.read_exact(&mut bytes).await.doing("read an answer")?;
        shared.latency.borrow_mut().record(asked.elapsed());
        check(&bytes, at, many.response_bytes)?;
        responses += 1;
    }
}

/// Checks the response's length, and that its first and last words are those of the file's range.
fn check(response: &[u8], at: u64, length: u64) -> Result<(), ExperimentError> {
    let (header, range) = response.split_first_chunk::<8>().expect("an answer has a header");
    let first = at / WORD_BYTES;
    let last = (at + length) / WORD_BYTES - 1;
    let is_right = u64::from_le_bytes(*header) == u64_of(range.len())
        && range.starts_with(&word(first))
        && range.ends_with(&word(last));
    match is_right {
        true => Ok(()),
        false => {
            Err(ExperimentError::Wrong(format!("the answer for position {at} has other bytes")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn many(mode: Mode) -> Many {
        Many {
            mode,
            connections: 3,
            response_bytes: 40_000,
            file_bytes: 1 << 20,
            is_once: true,
            time: Duration::from_secs(20),
        }
    }

    #[test]
    fn every_part_is_read_once_in_every_mode() {
        if crate::refusal::lacks_io_uring() {
            return;
        }
        if measure::cores() < 2 {
            return crate::skip::skip("it needs two cores");
        }
        let file = tempfile::tempfile().expect("a file");
        fill(&file, 1 << 20).expect("room for it");
        let modes =
            [Mode::ReadSend, Mode::Sendfile, Mode::Splice, Mode::ReadSendZeroCopy, Mode::Mapped];
        for mode in modes {
            let (read, _) = measure_many(&file, many(mode)).expect("answers");
            assert_eq!(read.operations, 26, "{mode:?}");
            assert_eq!(read.latency.total().len(), 26, "{mode:?}");
        }
    }

    #[test]
    fn positions_are_all_different() {
        for file_bytes in [40_000, 80_000, 1 << 20, 13_000_000] {
            let many = Many { file_bytes, ..many(Mode::Mapped) };
            let mut seen: Vec<u64> = (0..many.slots()).map(|slot| many.position(slot)).collect();
            seen.sort_unstable();
            let expected: Vec<u64> =
                (0..many.slots()).map(|slot| slot * many.response_bytes).collect();
            assert_eq!(seen, expected);
        }
    }
}
