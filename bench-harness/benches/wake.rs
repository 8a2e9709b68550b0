//! How one shard should wake another: by an eventfd, or by a message from ring to ring. Two pinned
//! threads sleep in epoll, as shards do, and wake each other in turn; a round trip is two wake-ups.

use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::sync::{Barrier, OnceLock};
use std::time::Instant;

use io_uring::{IoUring, opcode, squeue, types};
use rustix::event::{EventfdFlags, epoll, eventfd};
use uringlog::ring::affinity;

const ROUNDS: usize = 9;
const TRIPS: u32 = 10_000;

#[derive(Clone, Copy, Debug)]
enum Way {
    Eventfd,
    MsgRing,
}

/// How a thread is reached.
struct Address {
    eventfd: OwnedFd,
    ring: RawFd,
}

fn main() {
    let mut ways = [(Way::Eventfd, Vec::new()), (Way::MsgRing, Vec::new())];
    for _ in 0..ROUNDS {
        for (way, rounds) in &mut ways {
            let addresses = [OnceLock::new(), OnceLock::new()];
            let both = Barrier::new(2);
            let play = |side| play(*way, side, &addresses, &both).expect("io_uring works here");
            rounds.push(std::thread::scope(|scope| {
                scope.spawn(|| play(1));
                scope.spawn(|| play(0)).join().expect("it has played")
            }));
        }
    }
    for (way, mut us) in ways {
        us.sort_by(f64::total_cmp);
        let least = us[0];
        let median = us[ROUNDS / 2];
        let most = us[ROUNDS - 1];
        println!("{way:?}: {median:.1} us a round trip ({least:.1} to {most:.1})");
    }
}

/// Microseconds a round trip.
fn play(
    way: Way,
    side: usize,
    addresses: &[OnceLock<Address>; 2],
    both: &Barrier,
) -> std::io::Result<f64> {
    let cores = affinity::allowed_cores();
    affinity::pin_current_thread(cores[side % cores.len()]).map_err(std::io::Error::other)?;
    let mut ring: IoUring =
        IoUring::builder().setup_single_issuer().setup_coop_taskrun().build(8)?;
    let own = Address { eventfd: eventfd(0, EventfdFlags::NONBLOCK)?, ring: ring.as_raw_fd() };
    let poll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    let data = epoll::EventData::new_u64(0);
    let edges = epoll::EventFlags::IN | epoll::EventFlags::ET;
    epoll::add(&poll, &own.eventfd, data, edges)?;
    // SAFETY: `ring` owns the descriptor until this function ends.
    epoll::add(&poll, unsafe { BorrowedFd::borrow_raw(own.ring) }, data, edges)?;
    addresses[side].get_or_init(|| own);
    let other = addresses[1 - side].wait();
    let message = opcode::MsgRingData::new(types::Fd(other.ring), 0, 0, None).build();
    let message = message.flags(squeue::Flags::SKIP_SUCCESS);
    let began = Instant::now();
    let mut events = Vec::with_capacity(2);
    for turn in (0..TRIPS).flat_map(|_| [0, 1]) {
        match (turn == side, way) {
            (true, Way::Eventfd) => drop(rustix::io::write(&other.eventfd, &1_u64.to_ne_bytes())?),
            (true, Way::MsgRing) => {
                // SAFETY: the entry points to no memory.
                unsafe { ring.submission().push(&message) }.expect("the queue is empty");
                ring.submit()?;
            }
            (false, _) => {
                events.clear();
                rustix::io::retry_on_intr(|| {
                    epoll::wait(&poll, rustix::buffer::spare_capacity(&mut events), None)
                })?;
                ring.completion().for_each(drop);
            }
        }
    }
    both.wait();
    Ok(began.elapsed().as_secs_f64() * 1e6 / f64::from(TRIPS))
}
