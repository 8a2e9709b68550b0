//! A shard's view of its *host*, the store or the broker, and of the directory that the host holds.

use std::cell::{Ref, RefCell};
use std::future::Future;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;

use super::data_directory::{CloseError, DataDirectory, Stop};
use crate::disk::reserve::{Loan, Need, Reserve};
use crate::disk::workers::Workers;
use crate::format::journal::PartitionName;
use crate::units::{LeaderEpoch, Offset, TopicId};

/// The number of partitions that one shard opens at a time. The threads mostly wait for the device.
pub const OPENINGS_MAX: usize = 32;

/// The decisions that a host can take over from its engine.
#[derive(Default)]
pub struct Hooks {
    /// Raises the leader epoch after a loss. Without it, only the log's own epoch is raised.
    pub raise_epoch: Option<RaiseEpoch>,
    /// Records a truncation in the host's own files.
    pub record_cut: Option<RecordCut>,
    /// Says whether a partition still exists, so that its durable points are worth writing.
    pub keeps_points: Option<Box<dyn Fn(PartitionName) -> bool>>,
    /// Learns of the offsets that a partition's log start has passed.
    pub note_deletion: Option<NoteDeletion>,
}

/// A hook that raises a partition's leader epoch. It is set where clients have to learn of the new
/// epoch before the log uses it. It gets the partition's topic and the number of its log.
pub type RaiseEpoch = Box<dyn Fn(TopicId, u32, LeaderEpoch)>;

/// A callback that durably records a cut in the files outside the partition's folder. It updates
/// the partition's offsets in the checkpoint files. The future returns `None` if the server stops
/// first.
pub type RecordCut = Box<dyn Fn(PartitionName) -> Pin<Box<dyn Future<Output = RecordedCut>>>>;

/// The result of a [`RecordCut`]. The error's type belongs to the engine's owner.
pub(crate) type RecordedCut = Option<Result<(), Box<dyn std::error::Error>>>;

type NoteDeletion = Box<dyn Fn(PartitionName, Range<Offset>)>;

/// An engine's relation to a locked directory.
pub(crate) enum Hosting {
    /// The engine holds no lock: the caller of `Engine::start` does, or the engine is closed.
    Detached,
    /// The engine has locked the directory itself, and keeps neither a reserve nor durable points.
    Alone(Arc<DataDirectory>),
    /// The engine is one shard of a host.
    Shard { directory: Arc<DataDirectory>, shares_heap: bool },
}

/// A shard's share of the data directory.
pub struct Host {
    hooks: RefCell<Hooks>,
    workers: Workers,
    reporter: Workers,
    /// This field holds the directory's lock, and so is dropped last.
    hosting: RefCell<Hosting>,
}

impl Host {
    pub(crate) fn new() -> Host {
        Host {
            hooks: RefCell::default(),
            // Two more threads are for the files at the top of the data directory.
            workers: Workers::new("opening", OPENINGS_MAX + 2),
            reporter: Workers::new("losses", 1),
            hosting: RefCell::new(Hosting::Detached),
        }
    }

    /// The threads that open partitions and do the broker's other blocking work.
    pub fn workers(&self) -> &Workers {
        &self.workers
    }

    /// The thread that writes loss reports. There is only one, so that a second attempt at a report
    /// runs after the first.
    pub(crate) fn reporter(&self) -> &Workers {
        &self.reporter
    }

    /// Installs the host's hooks. They refer to the host's state, which needs the engine first.
    pub fn set_hooks(&self, hooks: Hooks) {
        self.hooks.replace(hooks);
    }

    pub(crate) fn hooks(&self) -> Ref<'_, Hooks> {
        self.hooks.borrow()
    }

    pub(crate) fn set_hosting(&self, hosting: Hosting) {
        self.hosting.replace(hosting);
    }

    /// The directory of a host's shard. A bare engine has none, and neither has a closed one.
    pub(crate) fn directory(&self) -> Option<Ref<'_, Arc<DataDirectory>>> {
        let directory = Ref::filter_map(self.hosting.borrow(), |hosting| match hosting {
            Hosting::Shard { directory, .. } => Some(directory),
            Hosting::Detached | Hosting::Alone(_) => None,
        });
        directory.ok()
    }

    /// Retires the journals of a directory that the engine has locked itself.
    pub(crate) fn retire_own_journals(&self) -> Result<(), CloseError> {
        match &*self.hosting.borrow() {
            // The engine does not know whether it has opened every log of the directory.
            Hosting::Alone(directory) => directory.close(Stop::Unrecovered),
            Hosting::Detached | Hosting::Shard { .. } => Ok(()),
        }
    }

    pub(crate) fn shares_heap(&self) -> bool {
        matches!(*self.hosting.borrow(), Hosting::Shard { shares_heap: true, .. })
    }

    /// The space that a host sets aside for the time when the disk is full.
    pub(crate) fn reserve(&self) -> Option<Arc<Reserve>> {
        self.directory().map(|directory| directory.reserve.clone())
    }

    /// Takes back the pieces of the reserve that were given up. Returns whether it got them all.
    pub(crate) fn take_back_reserve(&self) -> bool {
        self.reserve().is_none_or(|reserve| reserve.take_back())
    }

    /// Opens a loan from the reserve, if the shard has a reserve.
    pub(crate) fn loan(&self, need: Need, purpose: &'static str) -> Option<Loan> {
        self.reserve().map(|reserve| reserve.loan(need, purpose))
    }
}
