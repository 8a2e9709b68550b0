//! An outbox: a service stores events on its disk, and a relay delivers each at least once.
//!
//! `cargo run --example outbox` fills a bounded log while the receiver is down, and delivers a part
//! of it. It then opens the store again, as after a restart, and goes on at the stored position.

use std::path::Path;

use uringlog::{Error, Log, LogOptions, Record, Store, StoredRecord};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const OUTBOX_BYTES_MAX: u64 = 2 << 20;
const EVENT_BYTES: usize = 32 << 10;
/// The relay stores its position after this many events, so a crash repeats at most as many.
const ROUND_EVENTS_MAX: u64 = 20;

struct Outbox {
    store: Store,
    events: Log,
    /// The last record holds the offset of the first event that is not delivered yet.
    positions: Log,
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
    println!("after the restart, the relay goes on at offset {}", outbox.position()?);
    fill(&outbox.events)?;
    let end = outbox.events.end();
    while outbox.position()? < end {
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
            Err(Error::Full { size, limit }) => {
                println!("full at offset {}, with {size} of {limit} bytes", events.end());
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        }
    }
}

impl Outbox {
    fn open(directory: &Path) -> Result<Outbox> {
        let store = Store::open(directory).wait()?;
        // Retention would delete undelivered events. A bounded log refuses new ones instead.
        let bounded = LogOptions::new().max_bytes(OUTBOX_BYTES_MAX);
        let events = store.open_or_create("events", bounded).wait()?;
        // Compaction leaves the newest segment alone, so small segments keep this log small.
        let compacted = LogOptions::new().compact(true).segment_bytes(1 << 20);
        let positions = store.open_or_create("positions", compacted).wait()?;

        let outbox = Outbox { store, events, positions };
        // A crash may have come between the last two steps of `relay`.
        outbox.events.delete_before(outbox.position()?).wait()?;
        Ok(outbox)
    }

    fn position(&self) -> Result<u64> {
        match self.positions.last().wait()?.and_then(|record| record.value) {
            Some(value) => Ok(str::from_utf8(&value)?.parse()?),
            None => Ok(self.events.start()),
        }
    }

    /// Delivers one round of events. The receiver can recognize a repeated event by its offset.
    fn relay(&self, mut send: impl FnMut(&StoredRecord) -> Result<()>) -> Result<()> {
        let mut position = self.position()?;
        for event in self.events.range(position..position + ROUND_EVENTS_MAX).blocking() {
            let event = event?;
            send(&event)?;
            position = event.offset + 1;
        }
        // The position is stored first, so that it never points at a deleted event.
        self.positions.append(Record::new(position.to_string()).with_key("relay")).wait()?;
        self.events.delete_before(position).wait()?;
        Ok(())
    }
}
