//! Gives the files of every contender the same state in the page cache.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use rustix::fs::{Advice, fadvise};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Cache {
    Warm,
    Cold,
}

impl Cache {
    /// Evicts all files under `directory`. For a warm cache it then reads them, so that the result
    /// does not depend on how they were written.
    pub fn prepare(self, directory: &Path) -> io::Result<()> {
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            let result = if path.is_dir() { self.prepare(&path) } else { self.prepare_file(&path) };
            match result {
                // An open contender may rename or remove a file in the background.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                other => other?,
            }
        }
        Ok(())
    }

    fn prepare_file(self, path: &Path) -> io::Result<()> {
        let mut file = File::open(path)?;
        // The kernel evicts only clean pages.
        file.sync_data()?;
        fadvise(&file, 0, None, Advice::DontNeed)?;
        if self == Cache::Warm {
            io::copy(&mut file, &mut io::sink())?;
        }
        Ok(())
    }
}
