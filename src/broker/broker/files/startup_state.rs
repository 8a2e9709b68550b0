//! The state in which the last run has left the root of the data directory. The partitions' folders
//! are read only on demand.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use crate::broker::files::checkpoints::PartitionKey;
use crate::broker::files::directory::{
    DataDirectory, DirectoryError, FoundPartitions, folder_in, look_into,
};
use crate::broker::files::member;
use crate::broker::files::stale::StartupCheckpoints;
use crate::broker::files::unclean_shutdown::UncleanShutdown;
use crate::broker::metadata::image::Image;
use crate::format::id::CLUSTER_METADATA_ID;
use crate::format::journal::PartitionName;
use crate::internals::DurablePoints;
use crate::internals::LastStop;
use crate::internals::fs;
use crate::log::Durability;
use crate::log::manager::journal::Conflict;
use crate::shard::journals::Journals;

/// The state of the directory at the start, after the journals have been replayed.
pub struct StartupState {
    /// Whether the last run ended with a clean shutdown.
    pub was_clean: bool,
    /// The content of Kafka's checkpoint files.
    pub checkpoints: StartupCheckpoints,
    /// The content of `durable-points`.
    pub points: Arc<DurablePoints>,
    /// The partitions that had a folder.
    pub names: BTreeSet<PartitionKey>,
    pub(crate) unclean_shutdown: UncleanShutdown,
    conflicts: Vec<Conflict>,
    folders: OnceLock<FoundPartitions>,
}

impl StartupState {
    /// Lists the partitions' folders and reads the checkpoint files. `mode` is the default mode.
    ///
    /// # Errors
    /// The directory can't be listed.
    pub fn of(
        root: &DataDirectory,
        journals: &Journals,
        points: Arc<DurablePoints>,
        mode: Durability,
    ) -> Result<StartupState, DirectoryError> {
        let was_clean = root.was_clean && journals.were_empty;
        let mut unclean_shutdown = UncleanShutdown::of(root.path(), was_clean, &journals.replayed);
        unclean_shutdown.note_mode(root.path(), mode);
        unclean_shutdown.warn_of_lost_cache(member::is_member(root.path()));
        let names = root.partition_names()?;
        let checkpoints = StartupCheckpoints::new(root.checkpoints());
        Ok(StartupState {
            was_clean,
            checkpoints,
            points,
            names,
            unclean_shutdown,
            conflicts: journals.replayed.conflicts.clone(),
            folders: OnceLock::new(),
        })
    }

    /// The way in which the last run has ended for partitions with this mode of durability.
    pub(crate) fn last_stop(&self, mode: Durability) -> LastStop {
        if self.unclean_shutdown.concerns(mode) {
            LastStop::LostWrites
        } else if self.was_clean {
            LastStop::Clean
        } else if self.unclean_shutdown.is_same_boot {
            LastStop::SameBoot
        } else {
            LastStop::Unknown
        }
    }

    /// The conflict with a journal that keeps a partition out of service. A conflict ends when its
    /// file is removed. Blocks only if the partition had a conflict at the start.
    pub fn conflict(&self, name: PartitionName) -> Option<&Conflict> {
        let is_gone =
            |file| fs::metadata(file).is_err_and(|error| error.kind() == ErrorKind::NotFound);
        self.conflicts.iter().find(|conflict| conflict.name == name && !is_gone(&conflict.file))
    }

    /// Describes the folders of [`StartupState::names`], which are read at the first call. This is
    /// needed only when a folder does not hold the partition that its name suggests.
    pub fn found(&self, root: &Path) -> &FoundPartitions {
        self.folders.get_or_init(|| {
            let mut folders = FoundPartitions::new();
            for key in &self.names {
                if let Ok(folder) = look_into(&folder_in(root, key)) {
                    folders.insert(key.clone(), folder);
                }
            }
            folders
        })
    }

    /// Forgets the durable points of topics that the image lacks.
    pub(crate) fn forget_other_points(&self, image: &Image) {
        self.points.retain(|name| keeps_points(image, *name));
    }
}

/// Whether a partition's durable points are kept. Those of the metadata log are, although it
/// is opened without them, because nothing else records how long that log was.
pub(crate) fn keeps_points(image: &Image, name: PartitionName) -> bool {
    name.topic == CLUSTER_METADATA_ID || image.topic_by_id(name.topic).is_some()
}
