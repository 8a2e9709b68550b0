//! Starts an engine as one shard of a [`DataDirectory`], for its *host*: the store or the broker.

use std::future::Future;
use std::ops::Range;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;

use super::data_directory::DataDirectory;
use crate::disk::reserve::{Loan, Need, Reserve};
use crate::format::journal::PartitionName;
use crate::shard::core::Core;
use crate::shard::handles::{Partition, ShardSetup};
use crate::units::{LeaderEpoch, Offset};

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
/// epoch before the log uses it.
pub type RaiseEpoch = Box<dyn Fn(&Partition, LeaderEpoch)>;

/// A callback that durably records a cut in the files outside the partition's folder. It updates
/// the partition's offsets in the checkpoint files. The future returns `None` if the server stops
/// first.
pub type RecordCut = Box<dyn Fn(PartitionName) -> Pin<Box<dyn Future<Output = RecordedCut>>>>;

/// The result of a [`RecordCut`]. The error's type belongs to the engine's owner.
pub(crate) type RecordedCut = Option<Result<(), Box<dyn std::error::Error>>>;

type NoteDeletion = Box<dyn Fn(PartitionName, Range<Offset>)>;

/// An engine's relation to a locked directory.
#[derive(Clone, Default)]
pub(crate) enum Hosting {
    /// The engine holds no lock: the caller of [`Engine::start`] does, or the engine is closed.
    #[default]
    Detached,
    /// The engine has locked the directory itself, and keeps neither a reserve nor durable points.
    Alone(Arc<DataDirectory>),
    /// The engine is one shard of a host.
    Shard(Rc<ShardSetup>),
}

impl Core {
    /// Installs the host's hooks. They refer to the host's state, which needs the engine first.
    pub fn set_hooks(&self, hooks: Hooks) {
        self.hooks.replace(hooks);
    }

    /// The setup of a host's shard. A bare engine has none, and neither has a closed one.
    pub(crate) fn setup(&self) -> Option<Rc<ShardSetup>> {
        match &*self.hosting.borrow() {
            Hosting::Shard(setup) => Some(setup.clone()),
            Hosting::Detached | Hosting::Alone(_) => None,
        }
    }

    /// The space that a host sets aside for the time when the disk is full.
    pub(crate) fn reserve(&self) -> Option<Arc<Reserve>> {
        self.setup().map(|setup| setup.directory.reserve.clone())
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
