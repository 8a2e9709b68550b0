//! The client's thread: keeps a number of frames under way on its connection.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use super::FRAME_BYTES;
use super::server::ANSWER_BYTES;
use crate::failure::{Doing, Failure};
use crate::measure::{self, u64_of};

const CORE: usize = 1;
/// A run ends early when it has sent 512 MiB.
const FRAMES_MAX: usize = (512 << 20) / FRAME_BYTES;

/// What the client did; `cpu` is that of its own thread.
pub struct Sent {
    pub frames: u64,
    pub cpu: Duration,
    pub wall: Duration,
}

/// Sends until time or frames are used up, and waits for the last answer.
pub fn drive(stream: &TcpStream, in_flight: usize, time: Duration) -> Result<Sent, Failure> {
    measure::pin(CORE)?;
    let started = Instant::now();
    let frames = keep_sending(stream, in_flight, started + time);
    let frames = u64_of(frames.doing("send frames and receive answers")?);
    Ok(Sent { frames, cpu: measure::thread_cpu(), wall: started.elapsed() })
}

fn keep_sending(mut stream: &TcpStream, in_flight: usize, until: Instant) -> io::Result<usize> {
    let frames = frame().repeat(in_flight);
    let mut answers = vec![0; ANSWER_BYTES * in_flight];
    let (mut sent, mut answer_bytes) = (0, 0);
    loop {
        let answered = answer_bytes / ANSWER_BYTES;
        if Instant::now() < until {
            let due = (answered + in_flight).min(FRAMES_MAX) - sent;
            stream.write_all(&frames[..due * FRAME_BYTES])?;
            sent += due;
        }
        if answered == sent {
            return Ok(sent);
        }
        match stream.read(&mut answers)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => answer_bytes += count,
        }
    }
}

fn frame() -> Vec<u8> {
    let rest = u32::try_from(FRAME_BYTES - size_of::<u32>()).expect("frames are below 4 GiB");
    let mut frame = rest.to_be_bytes().to_vec();
    frame.resize(FRAME_BYTES, 0x5a);
    frame
}
