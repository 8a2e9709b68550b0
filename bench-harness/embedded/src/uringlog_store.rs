//! uringlog's store with its default options, written to by tokio tasks.

use std::path::Path;

use tokio::runtime::Builder;
use uringlog_engine::{Log, LogOptions, Record, Store};

use crate::contender::{AnyError, Contender, Purpose};
use crate::load::{Load, Until};

pub struct UringlogStore {
    store: Store,
    logs: Vec<Log>,
    load: Load,
}

impl Contender for UringlogStore {
    const NAME: &'static str = "uringlog";

    fn open(directory: &Path, load: Load, _: Purpose) -> Result<Self, AnyError> {
        let store = Store::open(directory).wait()?;
        let open = |number| store.open_or_create(format!("log-{number}"), LogOptions::new());
        let openings: Vec<_> = (0..load.logs).map(open).collect();
        let logs = openings.into_iter().map(|log| log.wait()).collect::<Result<_, _>>()?;
        Ok(UringlogStore { store, logs, load })
    }

    fn append(&self, until: Until) -> Result<u64, AnyError> {
        let runtime = Builder::new_multi_thread().build()?;
        let value = self.load.value();
        let logs = self.logs.iter().cycle().take(self.load.writers);
        let spawn = |log: &Log| runtime.spawn(write(log.clone(), value.clone(), until));
        let tasks: Vec<_> = logs.map(spawn).collect();
        tasks.into_iter().map(|task| runtime.block_on(task)?).sum()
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

async fn write(log: Log, value: Vec<u8>, until: Until) -> Result<u64, AnyError> {
    let mut appended = 0;
    while !until.is_reached(appended) {
        log.append(Record::new(&value)).await?;
        appended += 1;
    }
    Ok(appended)
}
