//! What the last run has left at the root of the data directory. No partition is looked into.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::OnceLock;

use crate::broker::files::checkpoints::PartitionKey;
use crate::broker::files::directory::{DataDirectory, DirectoryError, FoundPartitions, look_into};
use crate::broker::files::member;
use crate::broker::files::stale::StartupCheckpoints;
use crate::broker::files::unclean_shutdown::UncleanShutdown;
use crate::broker::metadata::image::Image;
use crate::format::id::CLUSTER_METADATA_ID;
use crate::format::journal::PartitionName;
use crate::internals::RecoveryCheckpoints;
use crate::internals::fs;
use crate::log::journal::Conflict;
use crate::shard::journals::Journals;

/// As of the start, when the journals have been replayed.
pub struct StartupState {
    /// Whether the last run ended in order.
    pub was_clean: bool,
    /// What Kafka's checkpoint files said.
    pub checkpoints: StartupCheckpoints,
    /// What ours says.
    pub points: RecoveryCheckpoints,
    /// The partitions that had a directory.
    pub names: BTreeSet<PartitionKey>,
    pub(crate) unclean_shutdown: UncleanShutdown,
    conflicts: Vec<Conflict>,
    found: OnceLock<FoundPartitions>,
}

impl StartupState {
    /// One pass over names and checkpoints.
    ///
    /// # Errors
    /// When the directory can't be listed.
    pub fn of(root: &DataDirectory, journals: &Journals) -> Result<StartupState, DirectoryError> {
        let was_clean = root.was_clean && journals.were_empty;
        let unclean_shutdown = UncleanShutdown::of(root.path(), was_clean, &journals.replayed);
        unclean_shutdown.warn_of_lost_cache(member::is_member(root.path()));
        let names = root.partition_names()?;
        let checkpoints = StartupCheckpoints::new(root.checkpoints());
        let points = RecoveryCheckpoints::load(root.path());
        Ok(StartupState {
            was_clean,
            checkpoints,
            points,
            names,
            unclean_shutdown,
            conflicts: journals.replayed.conflicts.clone(),
            found: OnceLock::new(),
        })
    }

    /// The conflict with a journal that keeps a partition out of service. Blocks if there was one.
    pub fn conflict(&self, name: PartitionName) -> Option<&Conflict> {
        let is_gone = |file| fs::metadata(file).is_err_and(|it| it.kind() == ErrorKind::NotFound);
        self.conflicts.iter().find(|it| it.name == name && !is_gone(&it.file))
    }

    /// What is in all these directories; for when one is not what its name says.
    pub fn found(&self, root: &Path) -> &FoundPartitions {
        let look = |key @ (topic, partition): &PartitionKey| {
            Some((key.clone(), look_into(&root.join(format!("{topic}-{partition}"))).ok()?))
        };
        self.found.get_or_init(|| self.names.iter().filter_map(look).collect())
    }

    /// Forgets the recovery checkpoints of topics that the image lacks.
    pub(crate) fn forget_other_points(&self, image: &Image) {
        self.points.retain(|name| keeps_points(image, *name));
    }
}

/// The metadata log is opened without a point, but only its point says how far it had come.
pub(crate) fn keeps_points(image: &Image, name: PartitionName) -> bool {
    name.topic == CLUSTER_METADATA_ID || image.topic_by_id(name.topic).is_some()
}
