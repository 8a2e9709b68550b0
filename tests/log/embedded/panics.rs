//! In a program that unwinds, a panic fails every call, and loses no acknowledged record.

use std::collections::BTreeSet;
use std::panic::PanicHookInfo;
use std::path::Path;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use uringlog::disk::faults::FaultHook;
use uringlog::shard::Poisoned;
use uringlog::{
    Durability, Engine, EngineKind, EngineOptions, Error, Log, LogOptions, PartitionSpec, Record,
    Store, StoreOptions, TopicName, runtime,
};

use super::child::{self, Role, Task};

/// The names of the threads that have panicked.
static PANICKED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

#[test]
fn a_panic_fails_every_call_and_loses_nothing() {
    child::run_on_both_engines(Role::Panic);
}

/// Returns whether a panic is one that this test has caused.
pub fn note_if_expected(panic: &PanicHookInfo<'_>) -> bool {
    let name = std::thread::current().name().unwrap_or_default().to_owned();
    PANICKED.lock().expect("nobody panics with it").insert(name);
    let message = panic.payload_as_str().unwrap_or_default();
    message == "an injected panic" || message.starts_with("a job of the pool")
}

pub fn run(task: &Task) {
    for nth in 1..=24 {
        panic_while_appending(&task.directory, nth);
    }
    panic_while_recovering(&task.directory);
    panic_in_wakers(&task.directory);
    panic_in_a_bare_engine(&task.history);

    let panicked = PANICKED.lock().expect("nobody panics with it").clone();
    assert!(panicked.contains("uringlog-0"), "{panicked:?}");
    assert!(panicked.contains("opening"), "{panicked:?}");
    assert!(panicked.contains("sync") || task.has_io_uring, "{panicked:?}");
}

fn options(faults: &FaultHook) -> StoreOptions {
    StoreOptions::new().threads(2).faults(faults.clone())
}

fn open_log(store: &Store, name: &str) -> Log {
    let options = LogOptions::new().segment_bytes(1 << 20);
    store.open_or_create(name, options).wait().expect("the log opens")
}

/// Small and large values take turns, so that the appends take every route and roll segments.
fn value(offset: u64) -> String {
    format!("{offset:>10}").repeat(if offset.is_multiple_of(2) { 1 } else { 40_000 })
}

fn panic_while_appending(directory: &Path, nth: u64) {
    let faults = FaultHook::new();
    let store = Store::open_with(directory, options(&faults)).wait().expect("the store opens");
    let busy = open_log(&store, "busy");
    let idle = open_log(&store, "idle");
    let mut waiting = idle.follow(0).blocking();
    let first = busy.end();

    faults.delay_syncs(1, Duration::from_micros(1));
    faults.panic_at(nth);
    let mut acknowledged = first;
    let error = loop {
        match busy.append(Record::new(value(acknowledged))).wait() {
            Ok(offset) => acknowledged = offset + 1,
            Err(error) => break error,
        }
    };
    assert_eq!(error, Error::Poisoned);
    assert_eq!(waiting.next(), Some(Err(Error::Poisoned)));
    assert_is_poisoned(store, &idle, directory);

    let store = Store::open_with(directory, StoreOptions::new().threads(2)).wait().expect("free");
    let busy = open_log(&store, "busy");
    assert!(acknowledged <= busy.end());
    for (offset, record) in (first..).zip(busy.read(first, usize::MAX).wait().expect("readable")) {
        assert!(record.value == Some(value(offset).into()), "offset {offset}");
    }
}

fn assert_is_poisoned(store: Store, log: &Log, directory: &Path) {
    assert_eq!(log.append(Record::new("late")).wait(), Err(Error::Poisoned));
    assert_eq!(log.read(0, 1).wait(), Err(Error::Poisoned));
    assert_eq!(store.delete(log.name()).wait(), Err(Error::Poisoned));
    assert_eq!(store.close().wait(), Err(Error::Poisoned));
    drop(store);
    assert!(!directory.join(".kafka_cleanshutdown").exists());
}

fn panic_while_recovering(directory: &Path) {
    std::fs::remove_file(directory.join(".kafka_cleanshutdown")).expect("the store was closed");
    let faults = FaultHook::new();
    faults.panic_at(1);
    let opened = Store::open_with(directory, options(&faults)).wait();
    assert_eq!(opened.err(), Some(Error::Poisoned));
}

struct PanickingWaker;

impl Wake for PanickingWaker {
    fn wake(self: Arc<Self>) {
        panic!("an injected panic");
    }
}

/// The second waker panics while the store fails the remaining calls.
fn panic_in_wakers(directory: &Path) {
    let store = Store::open(directory).wait().expect("the store opens");
    let logs = ["busy", "idle"].map(|name| open_log(&store, name));
    let mut tails = logs.each_ref().map(|log| log.follow(log.end()));
    let waker = Waker::from(Arc::new(PanickingWaker));
    for tail in &mut tails {
        let mut next = Box::pin(tail.next());
        assert!(Pin::new(&mut next).poll(&mut Context::from_waker(&waker)).is_pending());
    }
    child::wait_until("the panic", || logs[1].append(Record::new("news")).wait().is_err());
    assert_is_poisoned(store, &logs[0], directory);
}

fn panic_in_a_bare_engine(directory: &Path) {
    let faults = FaultHook::new();
    let defaults = EngineOptions::new(directory, EngineKind::fastest());
    let options = EngineOptions { faults: Some(faults.clone()), ..defaults };
    let spec = PartitionSpec::new(TopicName::new("events").expect("valid"), Durability::Device);
    let outcome = Engine::run_with(options, async |engine| {
        let partition = engine.open_or_create(spec.clone()).await?;
        // A panic in a task of the program is not the engine's.
        runtime::spawn(async { panic!("an injected panic") });
        partition.append_record(None, b"first").await?;
        faults.panic_at(1);
        Ok(partition.append_record(None, b"second").await?)
    });
    assert_eq!(outcome.expect_err("it has panicked").to_string(), Poisoned.to_string());

    let reopened =
        Engine::run(directory, async |engine| Ok(engine.open_or_create(spec).await?.cursors()));
    assert!(1 <= reopened.expect("the directory is free").log_end.0);
}
