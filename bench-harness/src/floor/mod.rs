//! The floor: the least that a durable broker must do for producers, on one thread and one ring.
//!
//! It receives requests, checks each batch's CRC, walks its records, and copies it to a write cache
//! and a journal record. One durable write then acknowledges all requests of a turn. Segments are
//! written and synced later, and acknowledgements wait while too much is unsynced.
//!
//! The floor is a reference for measurements. It has one topic and no metadata, reads, recovery,
//! producer state or limits, and it ends at the first invalid request or failed write.

mod blocks;
mod connections;
mod partition;
mod protocol;
mod store;

use std::net::{Ipv4Addr, TcpListener};
use std::os::fd::AsRawFd;
use std::path::PathBuf;

use rustix::process::{Signal, set_parent_process_death_signal};

use crate::failure::{Doing, ExperimentError};
use crate::sys::{Op, Ring};
use connections::Connections;
use store::Store;

const RING_ENTRIES: u32 = 4096;

/// The command line of the floor's process.
#[derive(clap::Args)]
pub struct Options {
    /// A new folder for the journal and the segments.
    #[arg(long)]
    dir: PathBuf,
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    partitions: u64,
    #[arg(long)]
    journal_bytes: u64,
}

/// Serves on a free port of the loopback device, until the thread that started the process ends.
pub fn serve(options: &Options) -> Result<(), ExperimentError> {
    set_parent_process_death_signal(Some(Signal::KILL)).doing("tie the floor to its starter")?;
    let mut ring = Ring::new(RING_ENTRIES).doing("make a ring")?;
    let mut store = Store::create(options)?;
    let mut connections = Connections::default();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).doing("listen")?;
    let listen = || vec![Op::PollReadable { socket: listener.as_raw_fd() }];
    ring.push(0, listen()).doing("listen")?;
    println!("ready: broker 0 on {}, the floor", listener.local_addr().doing("listen")?);
    let mut finished = Vec::new();
    loop {
        ring.submit_and_wait(1).doing("wait for the ring")?;
        ring.reap(&mut finished);
        for chain in finished.drain(..) {
            match chain.ops[0] {
                Op::PollReadable { .. } => {
                    connections.accept(&listener, &mut ring).doing("accept a connection")?;
                    ring.push(0, listen()).doing("listen")?;
                }
                Op::Receive { .. } => {
                    connections.receive(chain, &mut store, &mut ring)?;
                    // A measurement ends with everything synced, as it does on an idle uringlog.
                    if connections.is_empty() {
                        store.queue_all();
                    }
                }
                _ if chain.tag == store::JOURNAL_TAG => {
                    store.complete_commit(chain)?;
                    connections.acknowledge();
                }
                _ => store.complete_write_out(chain)?,
            }
        }
        if store.can_commit() {
            store.commit(&mut ring).doing("write the journal")?;
            connections.begin_commit();
        }
        store.write_out(&mut ring).doing("write a segment")?;
    }
}
