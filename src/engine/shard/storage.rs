//! The disk under a shard: the ring, or plain files.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::rc::Rc;

use crate::disk::plain::{PlainDisk, entry_length, read_at};
use crate::disk::writeback::WritebackPriority;
use crate::disk::{Aligned, Disk, DiskError, FileId, Finished, Lane, Listed, Plan};
use crate::ring::{RingDisk, sync_range};
use crate::units::{ByteCount, Position};

/// Which engine runs the plans.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EngineKind {
    /// io_uring: a plan is one chain of linked entries.
    Ring,
    /// System calls on the shard's thread: what the reports compare with, and the fallback.
    PlainFile,
}

impl EngineKind {
    /// As `--engine` and the start lines name it.
    pub fn name(self) -> &'static str {
        match self {
            EngineKind::Ring => "uring",
            EngineKind::PlainFile => "plain-file",
        }
    }
}

/// The disk of one shard.
pub enum Storage {
    /// The ring.
    Ring(Box<RingDisk>),
    /// Plain files.
    Plain(Box<PlainDisk>),
}

impl Storage {
    /// What becomes readable when plans that were not over at once can be reaped.
    ///
    /// # Errors
    /// When no descriptor is left.
    pub fn completions(&mut self) -> io::Result<OwnedFd> {
        match self {
            Storage::Ring(ring) => ring.descriptor().try_clone_to_owned(),
            Storage::Plain(plain) => plain.work_in_background(sync_range),
        }
    }

    /// Whether all of the bytes were read: by the ring only if that takes no waiting.
    pub fn read_at_once(&self, file: FileId, at: Position, bytes: &mut [u8]) -> bool {
        match self {
            Storage::Ring(ring) => ring.read_cached(file, at, bytes),
            Storage::Plain(plain) => {
                plain.share(file).is_some_and(|it| read_at(&it, at, bytes).is_ok())
            }
        }
    }

    /// Tells the background syncs.
    pub fn set_writeback_priority(&self, priority: WritebackPriority) {
        let writeback = match self {
            Storage::Ring(ring) => ring.writeback(),
            Storage::Plain(plain) => plain.writeback(),
        };
        if let Some(writeback) = writeback {
            writeback.set_writeback_priority(priority);
        }
    }

    /// Bytes that were written past the page cache to segments.
    pub fn direct_bytes(&self) -> u64 {
        match self {
            Storage::Ring(ring) => ring.counters().direct_bytes,
            Storage::Plain(plain) => plain.direct_bytes(),
        }
    }

    /// Descriptors that are kept for open files, up to a share of the process's.
    pub fn cached_descriptors(&self) -> usize {
        match self {
            Storage::Ring(ring) => ring.cached_descriptors(),
            Storage::Plain(plain) => plain.files_open(),
        }
    }

    /// The ring, when this is one and splices are to be had.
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

    fn register(&mut self, buffer: &mut Aligned) {
        match self {
            Storage::Ring(ring) => ring.register(buffer),
            Storage::Plain(plain) => plain.register(buffer),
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

/// The disk as straight-line code uses it (opening a log, recovering one) while plans of other
/// logs, and reads of the same one, are in flight: those are kept aside when they finish, for the
/// engine to complete.
pub struct Aside<'a> {
    storage: &'a mut dyn Disk,
    aside: &'a mut Vec<Finished>,
    owner: u32,
    _not_send: std::marker::PhantomData<Rc<()>>,
}

impl<'a> Aside<'a> {
    /// Lends `storage` to the log numbered `owner`; whatever else finishes goes to `aside`.
    pub fn new(storage: &'a mut dyn Disk, aside: &'a mut Vec<Finished>, owner: u32) -> Aside<'a> {
        Aside { storage, aside, owner, _not_send: std::marker::PhantomData }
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
            self.aside.push(finished);
        }
    }

    fn register(&mut self, buffer: &mut Aligned) {
        self.storage.register(buffer);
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
