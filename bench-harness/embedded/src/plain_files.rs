//! A growing file for each log, with one `write` and one `fdatasync` for each timed append.
//!
//! It has no framing, checksum or recovery, so it is a baseline and not a peer.

use std::fs::File;
use std::io::{self, BufReader, Write};
use std::path::Path;

use crate::contender::{AnyError, Contender, Purpose};
use crate::load::{Load, Until};
use crate::threads::run_writers;

const READ_BYTES: usize = 1 << 20;

pub struct PlainFiles {
    files: Vec<File>,
    load: Load,
    purpose: Purpose,
}

impl Contender for PlainFiles {
    const NAME: &'static str = "write-fdatasync";

    fn open(directory: &Path, load: Load, purpose: Purpose) -> Result<Self, AnyError> {
        let mut options = File::options();
        options.create(true).read(true).append(true);
        let open = |number| options.open(directory.join(format!("log-{number}")));
        let files = (0..load.logs).map(open).collect::<Result<_, _>>()?;
        File::open(directory)?.sync_all()?;
        Ok(PlainFiles { files, load, purpose })
    }

    fn append(&self, until: Until) -> Result<u64, AnyError> {
        let value = self.load.value();
        run_writers(self.load.writers, until, |writer| {
            let mut file = &self.files[writer % self.files.len()];
            file.write_all(&value)?;
            match self.purpose {
                Purpose::Append => Ok(file.sync_data()?),
                // These appends are not timed, and their syncs would take minutes on a slow disk.
                Purpose::Keep => Ok(()),
            }
        })
    }

    fn read_all(&mut self) -> Result<usize, AnyError> {
        let mut bytes = 0;
        for file in &self.files {
            bytes += io::copy(&mut BufReader::with_capacity(READ_BYTES, file), &mut io::sink())?;
        }
        Ok(usize::try_from(bytes)?)
    }

    fn close(self) -> Result<(), AnyError> {
        Ok(())
    }
}
