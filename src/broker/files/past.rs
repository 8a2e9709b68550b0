//! What the last run has left at the root of the data directory. No partition is looked into.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::OnceLock;

use crate::broker::files::checkpoints::PartitionKey;
use crate::broker::files::directory::{DataDirectory, DirectoryError, FoundPartitions, look_into};
use crate::broker::files::doubt::Doubt;
use crate::broker::files::points::Points;
use crate::broker::files::stale::Standing;
use crate::shard::journals::Journals;

/// As of the start, when the journals have been replayed.
pub struct Past {
    /// Whether the last run ended in order.
    pub was_clean: bool,
    /// What Kafka's checkpoint files said.
    pub checkpoints: Standing,
    /// What ours says.
    pub points: Points,
    /// The partitions that had a directory.
    pub names: BTreeSet<PartitionKey>,
    pub(crate) doubt: Doubt,
    found: OnceLock<FoundPartitions>,
}

impl Past {
    /// One pass over names and checkpoints.
    ///
    /// # Errors
    /// When the directory can't be listed.
    pub fn of(root: &DataDirectory, journals: &Journals) -> Result<Past, DirectoryError> {
        let was_clean = root.was_clean && journals.were_empty;
        let doubt = Doubt::of(root.path(), was_clean, &journals.replayed);
        let (names, checkpoints) = (root.partition_names()?, Standing::new(root.checkpoints()));
        let points = Points::load(root.path());
        Ok(Past { was_clean, checkpoints, points, names, doubt, found: OnceLock::new() })
    }

    /// What is in all these directories; for when one is not what its name says.
    pub fn found(&self, root: &Path) -> &FoundPartitions {
        let look = |key @ (topic, partition): &PartitionKey| {
            Some((key.clone(), look_into(&root.join(format!("{topic}-{partition}"))).ok()?))
        };
        self.found.get_or_init(|| self.names.iter().filter_map(look).collect())
    }
}
