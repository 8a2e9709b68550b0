//! The library's counterpart of `uringlog produce` and `uringlog consume` in the stage `kernels`.
//!
//! `store-lines append ENGINE DIRECTORY` appends each line of its input as a record, and prints the
//! offset of each acknowledged record. `store-lines read ENGINE DIRECTORY` prints every record's
//! offset and value.

use std::io;
use std::sync::mpsc;
use std::thread;

use uringlog::{EngineKind, Log, LogOptions, Record, Store, StoreOptions};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const USAGE: &str = "usage: store-lines append|read uring|plain-file DIRECTORY";
const SEGMENT_BYTES: u64 = 1 << 20;
/// Appends overlap, so that a kill finds some of them unfinished.
const IN_FLIGHT_MAX: usize = 32;

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [action, engine, directory] = arguments.as_slice() else { return Err(USAGE.into()) };
    let kind = match engine.as_str() {
        "uring" => EngineKind::Ring,
        "plain-file" => EngineKind::PlainFile,
        _ => return Err(USAGE.into()),
    };

    let store = Store::open_with(directory, StoreOptions::new().engine(kind)).wait()?;
    let options = LogOptions::new().segment_bytes(SEGMENT_BYTES);
    let log = store.open_or_create("lines", options).wait()?;
    match action.as_str() {
        "append" => append(log)?,
        "read" => read(&log)?,
        _ => return Err(USAGE.into()),
    }
    Ok(store.close().wait()?)
}

fn append(log: Log) -> Result<()> {
    let (sender, in_flight) = mpsc::sync_channel(IN_FLIGHT_MAX);
    let appender = thread::spawn(move || -> Result<()> {
        for line in io::stdin().lines() {
            let pending = log.append(Record::new(line?));
            sender.send(pending).map_err(|_| "an earlier append has failed")?;
        }
        Ok(())
    });
    for pending in in_flight {
        let offset = pending.wait()?;
        println!("{offset}");
    }
    appender.join().expect("the thread does not panic")
}

fn read(log: &Log) -> Result<()> {
    for record in log.range(..).blocking() {
        let record = record?;
        let value = record.value.unwrap_or_default();
        println!("{} {}", record.offset, str::from_utf8(&value)?);
    }
    Ok(())
}
