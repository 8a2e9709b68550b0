//! uringlog's store with its default options, written to by threads or by tokio tasks.

use std::collections::VecDeque;
use std::path::Path;

use tokio::runtime::Builder;
use uringlog_engine::{Log, LogOptions, Pending, Record, Store};

use crate::contender::{AnyError, Contender, Purpose};
use crate::load::{Load, Until};
use crate::threads::{run_threads, run_writers};

/// Each writer is a thread that blocks, as with the peers.
pub struct UringlogStore {
    store: Store,
    logs: Vec<Log>,
    load: Load,
}

/// Each writer is a task on a multi-thread runtime.
pub struct UringlogTasks(UringlogStore);

impl Contender for UringlogStore {
    const NAME: &'static str = "uringlog";
    const CAN_PIPELINE: bool = true;

    fn open(directory: &Path, load: Load, _: Purpose) -> Result<Self, AnyError> {
        let store = Store::open(directory).wait()?;
        let open = |number| store.open_or_create(format!("log-{number}"), LogOptions::new());
        let openings: Vec<_> = (0..load.logs).map(open).collect();
        let logs = openings.into_iter().map(|log| log.wait()).collect::<Result<_, _>>()?;
        Ok(UringlogStore { store, logs, load })
    }

    fn append(&self, until: Until) -> Result<u64, AnyError> {
        let value = self.load.value();
        let append =
            |writer: usize| self.logs[writer % self.logs.len()].append(Record::new(&value));
        if self.load.in_flight == 1 {
            return run_writers(self.load.writers, until, |writer| {
                append(writer).wait()?;
                Ok(())
            });
        }
        run_threads(self.load.writers, |writer| {
            write_pipelined(self.load.in_flight, until, || append(writer))
        })
    }

    fn read_all(&mut self) -> Result<usize, AnyError> {
        let mut bytes = 0;
        for log in &self.logs {
            let mut offset = log.start();
            while offset < log.end() {
                let records = log.read(offset, self.load.records_per_read()).wait()?;
                offset = records.last().ok_or("a read before the end was empty")?.offset + 1;
                let values = records.iter().filter_map(|record| record.value.as_ref());
                bytes += values.map(|value| value.len()).sum::<usize>();
            }
        }
        Ok(bytes)
    }

    fn close(self) -> Result<(), AnyError> {
        Ok(self.store.close().wait()?)
    }
}

impl Contender for UringlogTasks {
    const NAME: &'static str = "uringlog-tasks";

    fn open(directory: &Path, load: Load, purpose: Purpose) -> Result<Self, AnyError> {
        UringlogStore::open(directory, load, purpose).map(UringlogTasks)
    }

    fn append(&self, until: Until) -> Result<u64, AnyError> {
        let UringlogStore { logs, load, .. } = &self.0;
        let runtime = Builder::new_multi_thread().build()?;
        let value = load.value();
        let spawn = |log: &Log| runtime.spawn(write(log.clone(), value.clone(), until));
        let tasks: Vec<_> = logs.iter().cycle().take(load.writers).map(spawn).collect();
        tasks.into_iter().map(|task| runtime.block_on(task)?).sum()
    }

    fn read_all(&mut self) -> Result<usize, AnyError> {
        self.0.read_all()
    }

    fn close(self) -> Result<(), AnyError> {
        self.0.close()
    }
}

fn write_pipelined(
    in_flight_max: usize,
    until: Until,
    append: impl Fn() -> Pending<u64>,
) -> Result<u64, AnyError> {
    let mut in_flight = VecDeque::with_capacity(in_flight_max);
    let mut appended = 0;
    while !until.is_reached(appended) {
        in_flight.push_back(append());
        appended += 1;
        if in_flight.len() == in_flight_max {
            in_flight.pop_front().expect("an append was just added").wait()?;
        }
    }
    for pending in in_flight {
        pending.wait()?;
    }
    Ok(appended)
}

async fn write(log: Log, value: Vec<u8>, until: Until) -> Result<u64, AnyError> {
    let mut appended = 0;
    while !until.is_reached(appended) {
        log.append(Record::new(&value)).await?;
        appended += 1;
    }
    Ok(appended)
}
