//! Fills and empties the page cache, and counts resident memory and the bytes read from devices.

use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::Path;

use rustix::fs::{Advice, fadvise};
use rustix::process::Pid;

use crate::failure::{DoingTo, ExperimentError};
use crate::measure::{proc_bytes, proc_field};

/// Drops what the page cache holds of a file, as far as nobody has it mapped. Bytes that are not on
/// the device yet stay: sync them first. File systems that live in memory keep everything.
pub fn drop_file(path: &Path) -> Result<(), ExperimentError> {
    let file = File::open(path).doing_to("open", path)?;
    fadvise(&file, 0, None, Advice::DontNeed).doing_to("drop the page cache of", path)
}

/// Brings a file to the device, so that [`drop_file`] drops all of it.
pub fn sync_file(path: &Path) -> Result<(), ExperimentError> {
    File::open(path).and_then(|file| file.sync_all()).doing_to("sync", path)
}

/// Brings everything to the device that the folder's file system has left to write.
pub fn sync_file_system(folder: &Path) -> Result<(), ExperimentError> {
    let opened = File::open(folder).doing_to("open", folder)?;
    rustix::fs::syncfs(opened).doing_to("sync the file system of", folder)
}

/// Syncs and drops every file below a folder.
pub fn drop_folder(path: &Path) -> Result<(), ExperimentError> {
    if path.is_file() {
        return sync_file(path).and_then(|()| drop_file(path));
    }
    let mut entries = fs::read_dir(path).doing_to("list", path)?;
    entries.try_for_each(|entry| drop_folder(&entry.doing_to("list", path)?.path()))
}

/// Reads a partition's `.log` files into the page cache, where direct writes do not leave them.
pub fn load_logs(folder: &Path) -> Result<(), ExperimentError> {
    for entry in fs::read_dir(folder).doing_to("list", folder)? {
        let path = entry.doing_to("list", folder)?.path();
        if path.extension().is_some_and(|extension| extension == "log") {
            let file = File::open(&path).doing_to("open", &path)?;
            let mut reader = BufReader::with_capacity(1 << 20, file);
            io::copy(&mut reader, &mut io::sink()).doing_to("read", &path)?;
        }
    }
    Ok(())
}

/// Bytes that this process had devices read so far, its kernel workers included.
pub fn device_bytes() -> u64 {
    device_bytes_of(rustix::process::getpid())
}

/// The bytes that a process has read from devices so far, its kernel workers included.
pub fn device_bytes_of(pid: Pid) -> u64 {
    let text = fs::read_to_string(format!("/proc/{}/io", pid.as_raw_nonzero())).unwrap_or_default();
    proc_field(&text, "read_bytes").and_then(|bytes| bytes.parse().ok()).unwrap_or_default()
}

/// Memory that a process really has.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Resident {
    /// Its own: heap and stacks, in bytes.
    pub anonymous: u64,
    /// The resident bytes of mapped files.
    pub files: u64,
}

impl Resident {
    /// Reads the resident memory of this process, counted page by page.
    pub fn now() -> Resident {
        parse(&fs::read_to_string("/proc/self/smaps_rollup").unwrap_or_default())
    }
}

fn parse(text: &str) -> Resident {
    let bytes = |name: &str| proc_bytes(text, name).unwrap_or_default();
    let anonymous = bytes("Anonymous");
    Resident { anonymous, files: bytes("Rss").saturating_sub(anonymous) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_read_from_the_kernels_text() {
        let text = "55 - 7f [rollup]\nRss:               3488 kB\nAnonymous:           96 kB\n";
        assert_eq!(parse(text), Resident { anonymous: 96 << 10, files: 3392 << 10 });
        let now = Resident::now();
        assert!(0 < now.anonymous && 0 < now.files, "{now:?}");
        assert!(now.anonymous < crate::machine::memory_bytes());
    }

    #[test]
    fn a_dropped_file_is_read_from_its_device_again() {
        let folder = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).expect("a folder");
        let path = folder.path().join("file");
        fs::write(&path, vec![7; 1 << 20]).expect("a file");
        sync_file(&path).expect("synced");
        let before = device_bytes();
        drop_file(&path).expect("dropped");
        assert_eq!(fs::read(&path).expect("it is there"), vec![7; 1 << 20]);
        let kind = crate::measure::file_system(folder.path()).expect("a name");
        let read = device_bytes() - before;
        if kind == "tmpfs" || kind == "overlay" {
            return crate::skip::skip("tmpfs and overlayfs count no reads of a device");
        }
        assert!(1 << 20 <= read, "{read} bytes of {kind}");
    }
}
