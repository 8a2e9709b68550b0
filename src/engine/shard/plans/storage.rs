//! The disk on which a shard runs its plans: an io_uring ring, or plain system calls.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use crate::disk::plain::{PlainDisk, entry_length};
use crate::disk::writeback::WritebackPriority;
use crate::disk::{Disk, DiskError, FileId, Finished, Lane, Listed, Plan};
use crate::ring::{RingDisk, probe, sync_range};
use crate::units::ByteCount;

/// The engine that runs the plans.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EngineKind {
    /// io_uring: a plan is one chain of linked entries.
    Ring,
    /// System calls on the shard's thread. This is the fallback, and the baseline of the benchmark
    /// reports.
    PlainFile,
}

impl EngineKind {
    /// The name that `--engine` takes and that the server logs at its start.
    pub fn name(self) -> &'static str {
        match self {
            EngineKind::Ring => "uring",
            EngineKind::PlainFile => "plain-file",
        }
    }

    /// The fastest engine that runs here: the ring, or plain files where io_uring is refused.
    pub fn fastest() -> EngineKind {
        if probe::check_for_files().is_ok() { EngineKind::Ring } else { EngineKind::PlainFile }
    }
}

/// The disk of one shard.
pub enum Storage {
    /// A disk that uses io_uring.
    Ring(Box<RingDisk>),
    /// A disk that uses plain system calls.
    Plain(Box<PlainDisk>),
}

impl Storage {
    /// Returns a descriptor that becomes readable when a plan that did not finish at once can be
    /// reaped.
    ///
    /// # Errors
    /// When no descriptor is left.
    pub fn completions(&mut self) -> io::Result<OwnedFd> {
        match self {
            Storage::Ring(ring) => ring.descriptor().try_clone_to_owned(),
            Storage::Plain(plain) => plain.work_in_background(sync_range),
        }
    }

    /// Returns a descriptor of an open file, which is the disk's own if it has one.
    pub fn descriptor(&mut self, file: FileId) -> Option<Arc<OwnedFd>> {
        match self {
            Storage::Ring(ring) => ring.reader_descriptor(file),
            Storage::Plain(plain) => plain.share(file),
        }
    }

    /// Sets the priority of the background syncs.
    pub fn set_writeback_priority(&self, priority: WritebackPriority) {
        let writeback = match self {
            Storage::Ring(ring) => ring.writeback(),
            Storage::Plain(plain) => plain.writeback(),
        };
        if let Some(writeback) = writeback {
            writeback.set_writeback_priority(priority);
        }
    }

    /// Limits the write-outs and syncs in flight that no append is part of.
    pub(crate) fn limit_chains(&mut self, chains: usize) {
        match self {
            Storage::Ring(ring) => ring.limit_background_chains(chains),
            Storage::Plain(plain) => plain.limit_write_outs(chains),
        }
    }

    /// The number of bytes that were written to segments by direct I/O.
    pub fn direct_bytes(&self) -> u64 {
        match self {
            Storage::Ring(ring) => ring.counters().direct_bytes,
            Storage::Plain(plain) => plain.direct_bytes(),
        }
    }

    /// The number of descriptors that are kept for open files. It is bounded by a share of the
    /// process's limit.
    pub fn cached_descriptors(&self) -> usize {
        match self {
            Storage::Ring(ring) => ring.cached_descriptors(),
            Storage::Plain(plain) => plain.files_open(),
        }
    }

    /// Returns the ring, if this disk has one.
    pub fn ring(&mut self) -> Option<&mut RingDisk> {
        match self {
            Storage::Ring(ring) => Some(ring),
            Storage::Plain(_) => None,
        }
    }
}

impl Disk for Storage {
    fn submit(&mut self, plan: Plan) {
        match self {
            Storage::Ring(ring) => ring.submit(plan),
            Storage::Plain(plain) => plain.submit(plan),
        }
    }

    fn enter(&mut self) {
        match self {
            Storage::Ring(ring) => ring.enter(),
            Storage::Plain(plain) => plain.enter(),
        }
    }

    fn reap(&mut self, wait: bool) -> Option<Finished> {
        match self {
            Storage::Ring(ring) => ring.reap(wait),
            Storage::Plain(plain) => plain.reap(wait),
        }
    }

    fn unregister_dropped(&mut self) {
        match self {
            Storage::Ring(ring) => ring.unregister_dropped(),
            Storage::Plain(plain) => plain.unregister_dropped(),
        }
    }

    fn list(&mut self, directory: &Path) -> Result<Vec<Listed>, DiskError> {
        match self {
            Storage::Ring(ring) => ring.list(directory),
            Storage::Plain(plain) => plain.list(directory),
        }
    }

    fn length(&mut self, directory: &Path, name: &str) -> Result<ByteCount, DiskError> {
        entry_length(directory, name)
    }
}

/// The shard's disk as blocking code sees it, for example the code that opens or recovers one log.
///
/// Plans of other logs, and reads of the same log, may be in flight meanwhile. When such a plan
/// finishes, it is set aside for the engine to complete later.
pub struct Aside<'a> {
    storage: &'a mut dyn Disk,
    set_aside: &'a mut Vec<Finished>,
    /// The number of the log whose plans the blocking code runs.
    owner: u32,
    _not_send: std::marker::PhantomData<Rc<()>>,
}

impl<'a> Aside<'a> {
    /// Lends `storage` to the log numbered `owner`. All other finished plans go to `set_aside`.
    pub fn new(
        storage: &'a mut dyn Disk,
        set_aside: &'a mut Vec<Finished>,
        owner: u32,
    ) -> Aside<'a> {
        Aside { storage, set_aside, owner, _not_send: std::marker::PhantomData }
    }
}

impl Disk for Aside<'_> {
    fn submit(&mut self, plan: Plan) {
        assert!(plan.tag.owner == self.owner);
        self.storage.submit(plan);
    }

    fn enter(&mut self) {
        self.storage.enter();
    }

    fn reap(&mut self, wait: bool) -> Option<Finished> {
        loop {
            let finished = self.storage.reap(wait)?;
            let tag = finished.plan.tag;
            if tag.owner == self.owner && tag.lane != Lane::Read {
                return Some(finished);
            }
            self.set_aside.push(finished);
        }
    }

    fn unregister_dropped(&mut self) {
        self.storage.unregister_dropped();
    }

    fn list(&mut self, directory: &Path) -> Result<Vec<Listed>, DiskError> {
        self.storage.list(directory)
    }

    fn length(&mut self, directory: &Path, name: &str) -> Result<ByteCount, DiskError> {
        self.storage.length(directory, name)
    }
}
