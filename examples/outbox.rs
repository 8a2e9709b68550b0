//! An outbox: a service stores events on its disk, and a relay delivers each at least once.
//!
//! `cargo run --example outbox` fills a bounded log while the receiver is down, and delivers a part
//! of it. It then opens the store again, as after a restart, and delivers the rest.
//!
//! The relay deletes what it has delivered, so the log's start is its position. An append to a
//! second log could not record that on a full disk, whereas a deletion may use the store's reserve.

use std::cell::Cell;
use std::path::Path;

use uringlog::{Error, Log, LogOptions, Record, Store, StoredRecord};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const OUTBOX_BYTES_MAX: u64 = 2 << 20;
const EVENT_BYTES: usize = 32 << 10;
/// The relay deletes after this many events, so a crash repeats at most as many.
const ROUND_EVENTS_MAX: u64 = 20;

pub(crate) struct Outbox {
    store: Store,
    pub(crate) events: Log,
    /// The offset of the first event that is not delivered yet.
    position: Cell<u64>,
}

fn main() -> Result<()> {
    let directory = std::env::temp_dir().join(format!("outbox-{}", std::process::id()));
    let mut received = Vec::new();
    let mut send = |event: &StoredRecord| {
        received.push(event.offset);
        Ok(())
    };

    let outbox = Outbox::open(&directory)?;
    fill(&outbox.events)?;
    outbox.relay(&mut send)?;
    outbox.store.close().wait()?;

    let outbox = Outbox::open(&directory)?;
    println!("after the restart, the relay goes on at offset {}", outbox.position.get());
    fill(&outbox.events)?;
    let end = outbox.events.end();
    while outbox.position.get() < end {
        outbox.relay(&mut send)?;
    }
    println!("delivered {} events; {} bytes are left", received.len(), outbox.events.size());
    assert_eq!(received, Vec::from_iter(0..end));

    outbox.store.close().wait()?;
    Ok(std::fs::remove_dir_all(directory)?)
}

/// Appends events until the log refuses one. A service would then ask its caller to try later.
fn fill(events: &Log) -> Result<()> {
    loop {
        match events.append(Record::from(vec![b'.'; EVENT_BYTES])).wait() {
            Ok(_offset) => {}
            Err(error @ (Error::Full { .. } | Error::DiskFull(_))) => {
                println!("at offset {}, {error}", events.end());
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        }
    }
}

impl Outbox {
    pub(crate) fn open(directory: &Path) -> Result<Outbox> {
        let store = Store::open(directory).wait()?;
        // Retention would delete undelivered events. A bounded log refuses new ones instead.
        let bounded = LogOptions::new().max_bytes(OUTBOX_BYTES_MAX);
        let events = store.open_or_create("events", bounded).wait()?;
        Ok(Outbox { store, position: Cell::new(events.start()), events })
    }

    /// Delivers one round of events. The receiver can recognize a repeated event by its offset.
    pub(crate) fn relay(&self, mut send: impl FnMut(&StoredRecord) -> Result<()>) -> Result<()> {
        let first = self.position.get();
        for event in self.events.range(first..first + ROUND_EVENTS_MAX).blocking() {
            match event {
                Ok(event) => {
                    send(&event)?;
                    self.position.set(event.offset + 1);
                }
                Err(Error::Damaged { offsets }) => {
                    eprintln!("the events {offsets:?} are damaged, and cannot be delivered");
                    self.position.set(offsets.end);
                }
                Err(error) => return Err(error.into()),
            }
        }
        match self.events.delete_before(self.position.get()).wait() {
            // If even the reserve is used up, a later round deletes these events too.
            Ok(()) | Err(Error::DiskFull(_)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}
