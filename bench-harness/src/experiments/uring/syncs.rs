//! Ways to make one append durable before the next: appends of one size to one file.
//!
//! They don't do the same: `sync_file_range` leaves metadata and the device's cache alone, so that
//! a crash may lose what it has written; direct writes come in whole blocks, so that the block at
//! the log's end is written again by the next append, from a copy that is kept in memory.

use std::fs::File;
use std::io::IoSlice;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::ReadWriteFlags;
use uringlog::disk::{Aligned, BLOCK_BYTES};

use super::cost::{Cost, Named, Outcome, Ratios, Side};
use super::point_time;
use crate::cell::Context;
use crate::failure::{Doing, DoingTo, ExperimentError};
use crate::measure::{u64_of, usize_of};
use crate::record::Recorder;
use crate::sys::write_range_out;
use crate::sys::write_ring::{Append, Appended, RingSetup, WriteRing};

/// The largest size of a file. The ways that preallocate reserve this much.
const FILE_BYTES_MAX: u64 = 256 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    /// A linked chain of write and fdatasync.
    RingLinked,
    Fdatasync,
    /// A write and fdatasync, into room allocated beforehand.
    Preallocated,
    /// A file that syncs each write (`O_DSYNC`).
    OpenDsync,
    /// A write that syncs itself (`RWF_DSYNC`).
    WriteDsync,
    /// `O_DIRECT` into allocated room, and fdatasync.
    Direct,
    /// `O_DIRECT` into allocated room, each write syncing itself.
    DirectDsync,
    SyncFileRange,
    /// Nothing is synced.
    None,
}

const WAYS: [Named<Way>; 9] = [
    Named { way: Way::RingLinked, name: "ring-linked", side: Side::Ring },
    Named { way: Way::Fdatasync, name: "fdatasync", side: Side::Other },
    Named { way: Way::Preallocated, name: "preallocated", side: Side::Other },
    Named { way: Way::OpenDsync, name: "o_dsync", side: Side::Other },
    Named { way: Way::WriteDsync, name: "rwf_dsync", side: Side::Other },
    Named { way: Way::Direct, name: "o_direct", side: Side::Other },
    Named { way: Way::DirectDsync, name: "o_direct-dsync", side: Side::Other },
    Named { way: Way::SyncFileRange, name: "sync_file_range", side: Side::Aside },
    Named { way: Way::None, name: "not-synced", side: Side::Aside },
];

impl Way {
    fn is_direct(self) -> bool {
        matches!(self, Way::Direct | Way::DirectDsync)
    }

    fn is_allocated(self) -> bool {
        self.is_direct() || self == Way::Preallocated
    }

    fn open(self, path: &Path) -> Result<File, ExperimentError> {
        let mut options = File::options();
        options.read(true).write(true).create_new(true);
        if self.is_direct() {
            options.custom_flags(libc::O_DIRECT);
        }
        if self == Way::OpenDsync {
            options.custom_flags(libc::O_DSYNC);
        }
        let file = options.open(path).doing_to("make", path)?;
        if self.is_allocated() {
            let room = fallocate(&file, FallocateFlags::empty(), 0, FILE_BYTES_MAX);
            room.doing_to("allocate room for", path)?;
            file.sync_all().doing_to("sync", path)?;
        }
        Ok(file)
    }
}

/// Every size.
pub fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    let mut ratios = Ratios::new("One durable append");
    let sizes = context.parameters.numbers("synced_bytes");
    let progress = context.progress(u64_of(sizes.len() * WAYS.len()), "ways to sync");
    for bytes in sizes {
        recorder.vary("synced_bytes", bytes);
        let mut outcomes = Vec::new();
        for way in super::in_turn(context, &WAYS) {
            context.check()?;
            outcomes.extend(measure_way(context, bytes, way, recorder)?);
            progress.advance(1);
        }
        ratios.point(recorder, &format!("{bytes} B"), &outcomes);
    }
    ratios.finish(recorder);
    recorder.note(
        "uring, syncs: one append at a time to one file. `o_direct` writes whole blocks: it \
         rewrites the block at the log's end (`rewritten_bytes` for one append) and pads the last \
         one. `preallocated`, `o_direct` and `o_direct-dsync` write into room that was allocated, \
         so that the file's length, which a plain log's sync must write, doesn't change. \
         `sync_file_range` is not durable: neither metadata nor the device's cache is written. It \
         and `not-synced` are shown beside the others and are nobody's best.",
    );
    Ok(())
}

/// An appender of one way, and what it has done.
struct Appender {
    way: Way,
    file: File,
    ring: Option<WriteRing>,
    batch: Vec<u8>,
    /// For direct writes: the bytes after the last whole block. `block` is the buffer of a write.
    tail: Vec<u8>,
    block: Aligned,
    end: u64,
    rewritten: u64,
}

/// Measures and records one way. Returns `None` if the file system refuses that way.
fn measure_way(
    context: &Context,
    bytes: u64,
    Named { way, name, side }: Named<Way>,
    recorder: &mut Recorder,
) -> Result<Option<Outcome>, ExperimentError> {
    let path = context.folder.join("synced");
    let file = match way.open(&path) {
        Ok(file) => file,
        Err(failure) => {
            recorder.note(&format!("uring, syncs: {name} can't be had here: {failure}"));
            // The file may have been created before the failure.
            let _ = std::fs::remove_file(&path);
            return Ok(None);
        }
    };
    let mut appender = Appender::new(way, file, bytes)?;
    // The first append is a warm-up, and is not measured.
    appender.append()?;
    appender.rewritten = 0;
    let cost = Cost::of_repeated(point_time(context), FILE_BYTES_MAX / bytes - 1, bytes, || {
        appender.append()
    })?;
    let rewritten = appender.rewritten;
    appender.check(&path, 1 + cost.operations)?;
    super::remove(&path)?;
    let outcome = cost.record(name, side, "synced_write", recorder);
    cost.per_operation(recorder, "rewritten_bytes", rewritten);
    Ok(Some(outcome))
}

impl Appender {
    fn new(way: Way, file: File, bytes: u64) -> Result<Appender, ExperimentError> {
        let ring = match way {
            Way::RingLinked => {
                let files = vec![file.try_clone().doing("share the file")?];
                let ring = WriteRing::new(RingSetup::Cooperative, files, 1, usize_of(bytes));
                Some(ring.doing("make a ring")?)
            }
            _ => None,
        };
        let batch = vec![0x5a; usize_of(bytes)];
        // The buffer has room for the rewritten tail before the batch, and for padding after it.
        let block = Aligned::new(usize_of(bytes) + 2 * BLOCK_BYTES);
        Ok(Appender { way, file, ring, batch, tail: Vec::new(), block, end: 0, rewritten: 0 })
    }

    fn append(&mut self) -> Result<(), ExperimentError> {
        match self.way {
            Way::RingLinked => self.by_ring()?,
            Way::Direct | Way::DirectDsync => self.directly()?,
            Way::WriteDsync => {
                let parts = [IoSlice::new(&self.batch)];
                let flags = ReadWriteFlags::DSYNC;
                let written = rustix::io::pwritev2(&self.file, &parts, self.end, flags);
                whole(written.doing("write")?, self.batch.len())?;
            }
            Way::Fdatasync
            | Way::Preallocated
            | Way::OpenDsync
            | Way::SyncFileRange
            | Way::None => self.file.write_all_at(&self.batch, self.end).doing("write")?,
        }
        match self.way {
            Way::Fdatasync | Way::Preallocated | Way::Direct => {
                self.file.sync_data().doing("sync")?;
            }
            Way::SyncFileRange => self.write_out()?,
            Way::RingLinked | Way::OpenDsync | Way::WriteDsync | Way::DirectDsync | Way::None => {}
        }
        self.end += u64_of(self.batch.len());
        Ok(())
    }

    fn write_out(&self) -> Result<(), ExperimentError> {
        let signed = |bytes: u64| i64::try_from(bytes).expect("files are below 8 EiB");
        let bytes = signed(u64_of(self.batch.len()));
        write_range_out(&self.file, signed(self.end), bytes).doing("sync_file_range")
    }

    fn by_ring(&mut self) -> Result<(), ExperimentError> {
        let ring = self.ring.as_mut().expect("this way has a ring");
        let bytes = u32::try_from(self.batch.len()).expect("at most 16 MiB");
        let append = Append { file: 0, at: self.end, bytes, is_synced: true };
        ring.push(append).doing("queue a chain")?;
        let mut over = Vec::new();
        while over.is_empty() {
            ring.submit_and_wait().doing("enter")?;
            ring.reap(&mut over);
        }
        match over.as_slice() {
            [Appended { write, sync: 0, .. }] if u32::try_from(*write) == Ok(bytes) => Ok(()),
            [Appended { write, sync, .. }, ..] => {
                Err(ExperimentError::Wrong(format!("a write gave {write}, its sync {sync}")))
            }
            [] => unreachable!("it waits for one"),
        }
    }

    /// Appends with direct I/O: writes the partial last block again from `tail`, then the batch,
    /// padded to whole blocks.
    fn directly(&mut self) -> Result<(), ExperimentError> {
        let at = self.end - u64_of(self.tail.len());
        self.rewritten += u64_of(self.tail.len());
        let mut content = std::mem::take(&mut self.tail);
        content.extend_from_slice(&self.batch);
        let padded = content.len().next_multiple_of(BLOCK_BYTES);
        self.block.set_length(padded);
        let memory = &mut self.block.memory_mut()[..padded];
        memory[..content.len()].copy_from_slice(&content);
        memory[content.len()..].fill(0);
        self.tail = content.split_off(content.len() - content.len() % BLOCK_BYTES);
        let flags = match self.way {
            Way::DirectDsync => ReadWriteFlags::DSYNC,
            _ => ReadWriteFlags::empty(),
        };
        let parts = [IoSlice::new(self.block.bytes())];
        let written = rustix::io::pwritev2(&self.file, &parts, at, flags).doing("write")?;
        whole(written, padded)
    }

    /// Checks that the file has the length of all appends, and ends with the batch.
    fn check(self, path: &Path, appends: u64) -> Result<(), ExperimentError> {
        let whole = appends * u64_of(self.batch.len());
        if self.way.is_allocated() {
            self.file.set_len(whole).doing_to("cut", path)?;
        }
        // The file is opened again, because an `O_DIRECT` descriptor reads whole blocks only.
        let file = File::open(path).doing_to("open", path)?;
        let length = file.metadata().doing_to("look at", path)?.len();
        let mut last = vec![0; self.batch.len()];
        if 0 < appends {
            let at = length.saturating_sub(u64_of(last.len()));
            file.read_exact_at(&mut last, at).doing_to("read", path)?;
        }
        match length == whole && (appends == 0 || last == self.batch) {
            true => Ok(()),
            false => Err(ExperimentError::Wrong(format!(
                "{appends} appends of {} bytes have left {length} bytes, or others",
                self.batch.len()
            ))),
        }
    }
}

fn whole(written: usize, wanted: usize) -> Result<(), ExperimentError> {
    match written == wanted {
        true => Ok(()),
        false => Err(ExperimentError::Wrong(format!("{written} of {wanted} bytes were written"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_way_leaves_all_bytes_and_direct_writes_repeat_the_tail() {
        if crate::refusal::lacks_io_uring() {
            return;
        }
        let folder = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).expect("a folder");
        for Named { way, name, .. } in WAYS {
            let path = folder.path().join(name);
            let Ok(file) = way.open(&path) else {
                crate::skip::skip(&format!("this file system refuses the way {name}"));
                continue;
            };
            let mut appender = Appender::new(way, file, 3000).expect("an appender");
            for _ in 0..4 {
                appender.append().expect("room");
            }
            // 0, then 3,000 of the first, 6,000 - 4,096 of the first two, 9,000 - 8,192.
            let expected = if way.is_direct() { 3000 + 1904 + 808 } else { 0 };
            assert_eq!(appender.rewritten, expected, "{name}");
            appender.check(&path, 4).unwrap_or_else(|failure| panic!("{name}: {failure}"));
        }
    }
}
